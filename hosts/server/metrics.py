"""Exports a host's status and statistics as Prometheus metrics.

This is the only module that imports prometheus_client. It uses no global registry: each scrape
reads `status()`, `statistics()` and the cluster's health. `*_total` values are counters, other
numbers are gauges, and strings are omitted.
"""

import asyncio
import math
import tomllib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from aiohttp import web
from prometheus_client import ProcessCollector
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from quorate.core.errors import Stopped
from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.core.version import VERSION
from quorate.hosts.api.health import CRITICAL, KINDS
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.cluster import status_of
from quorate.hosts.operations.fields import Empty
from quorate.hosts.operations.json_values import to_json
from quorate.hosts.server import metric_names
from quorate.hosts.server.metric_names import Labels, Sample
from quorate.hosts.server.request import Request
from quorate.hosts.server.responses import ok

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host

COUNTS: web.AppKey[Callable[[], Mapping[str, Any]]] = web.AppKey("counts")
"""The API's own counters: connections, write requests and refusals."""

RENDERED_QUEUES = 50
"""How many queues a scrape renders before it lets other tasks run."""

SURVEY_TIMEOUT_S = 5.0
"""The default of `quorate health`, so that both call the same hosts silent."""
SURVEY_WAIT_S = 0.5
SURVEY_EVERY_S = 5.0
SURVEY_VALID_S = 300.0


class HealthSampler:
    """Surveys the cluster's health for the scrapes of one host.

    All scrapes share one survey, so their number does not add traffic. A survey that waits for a
    silent host continues in the background, and the scrape reports the previous result.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._surveys: list[asyncio.Task[None]] = []
        """The latest survey, if there was one."""
        self._samples: list[Sample] = []
        self._sampled_at = -math.inf

    async def samples(self) -> list[Sample]:
        """Return `quorate_health_problems`, or nothing if the health is unknown."""
        now = self._host.runtime.clock.monotonic
        if now() >= self._sampled_at + SURVEY_EVERY_S:
            if all(survey.done() for survey in self._surveys):
                self._surveys = [start_task(self._host.runtime.loop, self._survey())]
            await asyncio.wait(self._surveys, timeout=SURVEY_WAIT_S)
        return self._samples if now() < self._sampled_at + SURVEY_VALID_S else []

    async def _survey(self) -> None:
        with suppress(Stopped):
            verdict = await self._host.survey.health(SURVEY_TIMEOUT_S)
            # The zeros tell a healthy cluster from one whose health is unknown.
            counts = Counter(
                {(kind, "critical" if kind in CRITICAL else "warning", ""): 0 for kind in KINDS}
            )
            # With a series for each member, the steps of a rolling restart do not add up.
            counts.update(
                (problem["kind"], problem["level"], member)
                for problem in verdict["problems"]
                for member in problem["hosts"] or [""]
            )
            self._samples = [
                (
                    "quorate_health_problems",
                    (("kind", kind), ("level", level), ("member", member)),
                    count,
                )
                for (kind, level, member), count in counts.items()
            ]
            self._sampled_at = self._host.runtime.clock.monotonic()

    async def close(self) -> None:
        """End the survey in progress."""
        await cancel_and_wait(self._surveys)


HEALTH = web.AppKey("health", HealthSampler)


@cache
def help_texts() -> dict[str, str]:
    """Return the description of each metric, by its name."""
    sections = tomllib.loads(Path(__file__).with_name("metric_descriptions.toml").read_text("utf8"))
    return {name: text for section in sections.values() for name, text in section.items()}


async def statistics(http: Request, call: Call, request: Empty) -> web.Response:
    """Return this host's counters and those of the API, under their internal names."""
    return ok(to_json({**await _statistics_of(call.host), "admin": http.app[COUNTS]()}))


async def _statistics_of(host: Host) -> dict[str, Any]:
    if not host.status()["in_service"]:
        return host.statistics()
    return await host.runtime.queues.gather_for(host.statistics)


async def scrape(http: Request, call: Call, request: Empty) -> web.Response:
    """Return this host's statistics in the Prometheus text format."""
    host = call.host
    health = await http.app[HEALTH].samples()
    stalled = await host.survey.stalled.find() if host.status()["in_service"] else None
    if host.status()["in_service"]:
        host.runtime.disk.refresh()
    found = await _statistics_of(host)
    queues = found.get("agents", {}).pop("queues", {})
    families = _host_families(host, {**found, "admin": http.app[COUNTS]()}, stalled)
    text = generate_latest(_Collector([*families, *_families(health, host.id)]))
    text += await _queue_exposition(queues, host.id)
    return web.Response(body=text, headers={"Content-Type": CONTENT_TYPE_LATEST})


async def _queue_exposition(queues: Mapping[str, Any], host: str) -> bytes:
    """Render the metrics of the queues a few at a time, keeping each family's lines together."""
    families: dict[str, list[bytes]] = {}
    rows = iter(queues.items())
    while page := dict(islice(rows, RENDERED_QUEUES)):
        await asyncio.sleep(0)
        for family in _families(metric_names.current({"agents": {"queues": page}}), host):
            text = generate_latest(_Collector([family]))
            parts = families.setdefault(family.name, [])
            parts.append(text.split(b"\n", 2)[2] if parts else text)  # HELP and TYPE come once
    return b"".join(part for parts in families.values() for part in parts)


class _Collector(Collector):
    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        return self._families


def _host_families(
    host: Host, statistics: Mapping[str, Any], stalled: Mapping[str, Any] | None
) -> Iterable[Metric]:
    methods = statistics.get("agents", {}).get("methods", ())
    samples = [*_status_samples(status_of(host)), *metric_names.current(statistics)]
    samples += [sample for row in methods for sample in _method_samples(row)]
    if stalled:
        samples.append(("quorate_runs_suspended", (), stalled["suspended"]))
        samples.append(("quorate_runs_undo_waits", (), stalled["undo_waits"]))
        samples.append(("quorate_agents_without_class", (), stalled["without_class"]))
    yield from _families(samples, host.id)
    for name, row in statistics.get("latency", {}).items():
        yield _histogram(name, ("host",), {(host.id,): row})
    if lines := statistics.get("overload", {}).get("lines"):
        waits = {(host.id, name): line["latency"] for name, line in lines.items()}
        yield _histogram("wait", ("host", "line"), waits)
    if methods:
        rows = {(host.id, row["kind"], row["method"]): row for row in methods}
        yield _histogram("method", ("host", "class", "method"), rows)
    yield from ProcessCollector(registry=None).collect()


def _histogram(what: str, labels: tuple[str, ...], rows: Mapping[Any, Any]) -> Metric:
    name = f"quorate_{what}_seconds"
    family = HistogramMetricFamily(name, help_texts()[name], labels=labels)
    for values, row in rows.items():
        family.add_metric(values, list(row["buckets"].items()), row["sum_s"])
    return family


def _method_samples(row: Mapping[str, Any]) -> Iterator[Sample]:
    labels = (("class", row["kind"]), ("method", row["method"]))
    yield "quorate_method_failed_total", labels, row["failed"]
    if goal := row.get("goal"):
        yield "quorate_method_late_total", labels, row["late"]
        yield "quorate_method_goal_seconds", labels, goal["ms"] / 1000
        yield "quorate_method_goal_ratio", labels, goal["ratio"]
        yield "quorate_method_goal_met", labels, goal["met"]


def _status_samples(status: Mapping[str, Any]) -> Iterator[Sample]:
    yield "quorate_build_info", (("version", VERSION),), 1.0
    yield "quorate_is_leader", (), float(status.get("leader") == status["host"])
    yield "quorate_has_leader", (), float(status.get("leader") is not None)
    for name in ("term", "commit_index", "applied_index", "last_index", "revision"):
        if isinstance(status.get(name), int):
            yield f"quorate_{name}", (), status[name]
    certificates: Mapping[str, Any] = status.get("certificates") or {}
    for whose in ("own", "authority"):
        ends_at = certificates.get(f"{whose}_ends_at")
        if ends_at is not None:
            label = (("certificate", whose),)
            yield "quorate_certificate_ends_timestamp_seconds", label, ends_at
    if certificates:
        yield "quorate_certificate_files_refused", (), float(bool(certificates["problem"]))
    for member in status.get("members", ()):
        if isinstance(member.get("lag"), int):
            yield "quorate_member_lag_entries", (("member", member["id"]),), member["lag"]


def _families(samples: Iterable[Sample], host: str) -> list[Metric]:
    """Group samples into metric families and add the `host` label. The first duplicate wins."""
    gathered: dict[str, Metric] = {}
    seen: set[tuple[str, Labels]] = set()
    for name, labels, value in samples:
        if (name, labels) in seen:
            continue
        seen.add((name, labels))
        names = ["host", *(label for label, _ in labels)]
        family = gathered.get(name)
        if family is None:
            kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            text = help_texts().get(name) or name.replace("_", " ")
            family = gathered[name] = kind(name, text, labels=names)
        cast("GaugeMetricFamily", family).add_metric([host, *(text for _, text in labels)], value)
    return list(gathered.values())
