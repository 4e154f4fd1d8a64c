"""Scrapes the hosts of a virtual cluster, as Prometheus does."""

import asyncio
from collections import defaultdict
from functools import cache
from types import SimpleNamespace

from prometheus_client.parser import text_string_to_metric_families

from quorate.hosts.operations.fields import Empty
from quorate.hosts.server import metrics


class Scraper:
    def __init__(self):
        self.app = cache(
            lambda host: {metrics.COUNTS: dict, metrics.HEALTH: metrics.HealthSampler(host)}
        )
        self.series = defaultdict(dict)
        """{labels: {seconds: value}}, in which None marks a series as stale."""

    async def scrape(self, host, names=("quorate_health_problems",)):
        """Return the samples of the metrics with these names."""
        http = SimpleNamespace(app=self.app(host))
        response = await metrics.scrape(http, SimpleNamespace(host=host), Empty())
        lines = [line for line in response.text.splitlines() if line.partition("{")[0] in names]
        families = text_string_to_metric_families("\n".join(lines))
        return [sample for family in families for sample in family.samples]

    async def problems(self, host):
        samples = await self.scrape(host)
        assert samples, "the health is unknown"
        return {
            (sample.labels["kind"], sample.labels["level"], sample.labels["member"])
            for sample in samples
            if sample.value
        }

    async def record(self, targets, names, step_s):
        """Scrape until cancelled. `targets` returns {ID: host, or None if its port is closed}."""
        loop = asyncio.get_running_loop()
        began, previous, at_s = loop.time(), set(), 0
        while True:
            values = {}
            for host_id, host in targets().items():
                target = (("job", "quorate"), ("instance", host_id))
                values[("__name__", "up"), *target] = float(host is not None)
                for sample in await self.scrape(host, names) if host else ():
                    labels = (("__name__", sample.name), *target, *sample.labels.items())
                    values[labels] = sample.value
            for labels in previous | values.keys():
                self.series[labels][at_s] = values.get(labels)
            previous = set(values)
            at_s += step_s
            await asyncio.sleep(began + at_s - loop.time())  # tidy-ok: virtual time
