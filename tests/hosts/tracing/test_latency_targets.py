"""Latency by method, and goals."""

import asyncio

import pytest
from prometheus_client.parser import text_string_to_metric_families

import quorate
from quorate.hosts.agents.health.latency_targets import Window
from quorate.hosts.agents.model.method_latency import Timing
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.tracing.witness import Witness
from tests.inspection import exposition
from tests.scenarios import run_scenario


def scraped(host, method):
    text = exposition(host).decode()
    return {
        sample.labels.get("le", sample.name.removeprefix("quorate_method_")): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if (sample.labels.get("class"), sample.labels.get("method")) == ("witness", method)
    }


async def test_every_kind_of_call_is_counted_once():
    async with one_on_b(Witness) as (cluster, one):
        b = cluster.hosts["b"]
        await b.agents.start(Witness, "two", hints={"host": "b"})
        await one.hand_on("stumble", "told")
        await one.look("shared")
        one.tell.take(1)
        for fails in (one.options(timeout=0.1).note("late"), one.unknown(), one.job(1)):
            with pytest.raises(quorate.QuorateError):
                await fails
        await pause(0.1)
        wanted = {"stumble": (2, 1), "look": (1, 0), "note": (1, 1), "job": (1, 1)}
        for method, counts in wanted.items():
            found = scraped(b, method)
            assert (found["seconds_count"], found["failed_total"]) == counts, method
        assert scraped(b, "job")["seconds_sum"] >= 1
        assert not scraped(b, "unknown") and not scraped(cluster.hosts["a"], "look")


async def a_crowd():
    """No turn is slow: the calls wait for each other."""
    async with one_on_b(Witness) as (cluster, one):
        a, b, _ = cluster.hosts.values()
        events = asyncio.create_task(anext(a.topic("quorate").watch("goals.*")))
        await one.note("it has come up")
        await one.take(0.15)
        assert scraped(b, "take")["goal_met"] == 1
        await asyncio.gather(*(one.take(0.15) for _ in range(3)))
        await pause(3)
        found = scraped(b, "take")
        assert (found["goal_met"], found["late_total"]) == (0, 2), "not seen"
        assert [found[le] for le in ("0.1", "0.25", "0.5", "+Inf")] == [0, 2, 4, 4]
        goal = {"ms": 200, "ratio": 0.9, "calls": 4, "late": 2, "met": False}
        assert (await a.agents.describe("one"))["goals"] == {"take": goal}
        event = await events
        assert event.subject == "goals.missed"
        assert event.value.items() >= {"kind": "witness", "method": "take", "host": "b"}.items()


def test_a_missed_goal_is_shown_and_reported(caplog):
    run_scenario(a_crowd())
    assert caplog.text.count("witness.take misses its goal on host b") == 1


def test_injected_the_wait_in_the_mailbox_is_not_counted(monkeypatch):
    add = Timing.add
    monkeypatch.setattr(Timing, "add", lambda self, took_s, ok: add(self, min(took_s, 0.15), ok))
    with pytest.raises(AssertionError, match="not seen"):
        run_scenario(a_crowd())


@pytest.mark.parametrize(
    ("late_until", "in_time", "expected"), [(1, 0, [0]), (130, 0, [0, 60, 120, 180]), (130, 9, [])]
)
def test_a_missed_goal_is_reported_once_a_minute_until_it_is_met(late_until, in_time, expected):
    timing = Timing(quorate.within(ms=200, ratio=0.9))
    window, found = Window(timing, timing.goal), []
    for second in range(300):
        for took_s in [0.2] * in_time + [0.201] * (second < late_until):
            timing.add(took_s, True)
        found += [second] * window.should_report(second)
    assert found == expected and window.shown()["met"]
