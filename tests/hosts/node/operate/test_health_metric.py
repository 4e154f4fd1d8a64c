"""A scrape reports the verdict of health, quickly and with one survey at a time."""

import asyncio

from quorate.hosts.api.health import KINDS
from quorate.hosts.node.health import collect
from quorate.hosts.server import metrics
from tests.hosts.node.health.test_health import led_by_a
from tests.hosts.node.operate.scrapes import Scraper
from tests.hosts.runs.hosts import pause
from tests.hosts.test_disk_reserve import AMPLE, FULL, set_free


async def test_every_kind_is_exported_and_follows_health():
    scraper = Scraper()
    async with led_by_a() as (cluster, a, b, c):
        counts = {sample.labels["kind"]: sample.value for sample in await scraper.scrape(a)}
        assert counts == dict.fromkeys(KINDS, 0)

        b.survey.admin_certificates = lambda: {"ending": ["own"], "own_ends_at": 0}
        c.survey.token_problems["read.token"] = "it is missing"
        await pause(metrics.SURVEY_EVERY_S + 1)
        assert await scraper.problems(a) == {
            ("certificate", "warning", "b"),
            ("token_file", "warning", "c"),
        }
        await set_free(cluster, FULL)
        await pause(metrics.SURVEY_EVERY_S)
        assert ("no_space", "critical", "a") in await scraper.problems(a)
        await set_free(cluster, 100 * AMPLE)
        await cluster.kill(b)
        await cluster.kill(c)
        await pause(10)
        assert await scraper.problems(a) == {
            ("no_quorum", "critical", "a"),
            ("down", "warning", "b"),
            ("down", "warning", "c"),
        }


async def test_a_silent_host_neither_delays_scrapes_nor_is_asked_by_each():
    scraper, requests = Scraper(), []
    async with led_by_a() as (_, a, _, c):
        c.runtime.group.requests.handle(
            collect.HEALTH_REPORT, lambda peer, *_: requests.append(peer)
        )
        for _ in range(3):
            async with asyncio.timeout(metrics.SURVEY_WAIT_S + 0.1):
                scrapes = await asyncio.gather(*(scraper.scrape(a) for _ in range(3)))
            assert not any(scrapes), "an unknown health must not look like a good one"
        await pause(metrics.SURVEY_TIMEOUT_S)
        assert await scraper.problems(a) == {("silent", "warning", "c")}
        assert requests == ["a", "b"]

        await pause(15)
        async with asyncio.timeout(metrics.SURVEY_WAIT_S + 0.1):
            assert await scraper.problems(a) == {("silent", "warning", "c")}
        await pause(metrics.SURVEY_TIMEOUT_S)


async def test_a_survey_that_never_ends_removes_the_metric_but_not_the_scrape(monkeypatch):
    scraper = Scraper()
    monkeypatch.setattr(metrics, "SURVEY_VALID_S", 10)
    async with led_by_a() as (_, a, _, _):
        assert await scraper.scrape(a)
        a.survey.health = lambda timeout_s: asyncio.Event().wait()
        await pause(10)
        assert not await scraper.scrape(a)
        assert await scraper.scrape(a, ["quorate_has_leader"])
        await scraper.app(a)[metrics.HEALTH].close()
