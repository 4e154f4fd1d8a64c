"""A trace ID propagates through every feature, and never leaks into unrelated work."""

import asyncio
import logging
from contextlib import nullcontext
from contextvars import copy_context

import pytest

import quorate
from quorate.hosts.agents.reminders.metadata import NAMESPACE
from quorate.hosts.cli.logs import LogLines
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.tracing.witness import NOTHING, ORDER, SEEN, TRACE, Witness, an_order, had, see
from tests.scenarios import run_scenario

DELIVERIES = ("at_most_once", "at_least_once", "exactly_once")
AGENTS = {"here": "two", "with the commit": "two", "job": "", "next stage": "", "taken": ""}
HEARD = ("heard strong", "heard eventual", "heard in a turn")
AGENTS |= {"watched": "", **dict.fromkeys(HEARD, "listener")}
PLACES = (
    *(*HEARD, "watched"),
    *(f"{how} {delivery}" for how in ("ask", "tell") for delivery in DELIVERIES),
    *("here", "shared", "blocking", "stream", "with the commit", "timer"),
    *("reminder", "step", "run", "own step", "undo", "job", "next stage", "taken"),
)


class Listener(quorate.Agent):
    @quorate.on("orders", agent="listener")
    async def hear(self, message):
        see(f"heard {message.subject}")


async def first_stage(_):
    see("job")


async def next_stage(_):
    see("next stage")


async def through_everything():
    """What the group keeps is handled after the agent's host has died."""
    async with one_on_b(Witness, Listener) as (cluster, one):
        a = cluster.hosts["a"]
        await pause(0.5)
        line = a.pipeline("line", first_stage, next_stage)
        with an_order():
            job = await line.put(1)
            await a.queue("by hand").put(1)
            two = await a.agents.start(Witness, "two", hints={"host": "a"})
            await two.note("here")
            for delivery in DELIVERIES:
                await one.options(delivery=delivery).note(f"ask {delivery}")
                one.options(delivery=delivery).tell.note(f"tell {delivery}")
            await one.look("shared")
            await one.block()
            assert [piece async for piece in one.pieces()] == [1]
            await one.hand_on("note", "with the commit")
            await one.tick(after=0.1)
            assert await two.record() == [["order-7", TRACE]]
            for level in ("strong", "eventual"):
                await (
                    a.store("orders", consistency="eventual")
                    .events("7")
                    .append(level, consistency=level)
                )
                await a.topic("orders").publish(level, 1, consistency=level)
            await one.publish()
            await one.later("reminder", after=2)
            run = await a.runs.start(one.job(2))
        await pause(0.5)
        await cluster.kill("b")
        with pytest.raises(ValueError, match="at first"):
            await run
        await pause(0.5)
        worker = asyncio.create_task(line.work())
        await job
        worker.cancel()
        with quorate.traced(await anext(a.queue("by hand").take())):
            see("taken")
        with quorate.traced(await anext(a.topic("orders").watch(after=0))):
            see("watched")
        events = await cluster.hosts["c"].store("orders", consistency="eventual").events("7").read()
        assert [(one.correlation_id, one.traceparent[3:35]) for one in events] == [ORDER[:2]] * 2
        with quorate.traced(events[0]):
            see("event")
        assert had("event") == [("order-7", TRACE, None)]
        with an_order():
            await a.agents.stop("two")
        await pause(0.1)
    lost = [place for place in PLACES if had(place) != [ORDER]]
    assert not lost, f"lost in {lost}"
    assert set(had("on_activate")) == set(had("on_stop")) == {NOTHING}


def test_one_id_goes_through_everything_and_into_the_log(caplog):
    caplog.set_level(logging.INFO, "shop")
    run_scenario(through_everything())
    records = {record.message: record for record in caplog.records if record.name == "shop"}
    for place in PLACES:
        record = records[place]
        assert record.quorate_agent == AGENTS.get(place, "one")
        assert (record.quorate_correlation_id, record.quorate_trace_id) == ORDER[:2]
    line = f"step [agent=one host=b correlation_id=order-7 trace_id={TRACE}]"
    assert LogLines().format(records["step"]) == line
    assert records["run"].quorate_host in ("a", "c")
    logging.getLogger("shop").info("outside", extra={"agent": "mine", "host": "too"})
    assert LogLines().format(caplog.records[-1]) == "outside"


def test_its_spans_are_one_tree(spans, started, caplog):
    run_scenario(through_everything())
    names = {span.context.span_id: span.name for span in started} | {0x00F067AA0BA902B7: "caller"}
    assert {f"{span.context.trace_id:032x}" for span in spans()} == {TRACE}
    assert {span.context.trace_state["shop"] for span in spans()} == {"1"}
    assert {(names[span.parent.span_id], span.name) for span in spans()} >= {
        ("caller", "Witness.pieces"),
        ("caller", "job line"),
        ("Witness.publish", "Listener.hear"),
        ("Witness.hand_on", "Witness.note"),
        ("Witness.later", "Witness.on_reminder"),
        ("Witness.job run", "Witness.step far"),
        ("Witness.job run", "Witness.step own"),
    }
    failed = {span.name for span in spans() if not span.status.is_ok}
    assert failed == {"Witness.step own", "Witness.job run"}
    assert dict(spans()[0].attributes) == {
        "quorate.agent": "two",
        "quorate.host": "a",
        "quorate.class": "witness",
        "quorate.correlation_id": "order-7",
    }
    assert not [record for record in caplog.records if "opentelemetry" in record.name]


def test_spans_follow_the_program_and_its_sampling(spans):
    from opentelemetry import trace

    async def scenario():
        async with one_on_b(Witness) as (_, one):
            with trace.get_tracer("shop").start_as_current_span("checkout"):
                await one.note("within")
            await one.note("alone")
            with quorate.traced({"traceparent": f"00-{TRACE}-{1:016x}-00"}):
                await one.note("not sampled")
            with pytest.raises(quorate.Cancelled):
                await one.options(timeout=0.1, on_cancel="stop").take(1)

    run_scenario(scenario())
    within, checkout, alone, stopped = spans()
    assert within.parent.span_id == checkout.context.span_id and alone.parent is None
    assert had("not sampled") == [("", TRACE, None)]
    assert stopped.attributes["error.type"] == "Cancelled"


async def one_after_the_other():
    async with one_on_b(Witness) as (_, one):
        await one.meddle()  # while no context propagates and turns take the fast path
        await one.note("after")
        await one.look("after")
        assert had("after") == [NOTHING] * 2, "leaked"
        asked = []
        for ordered in (True, False) * 2:
            with an_order() if ordered else nullcontext():
                asked += [one.ask.meddle(), one.ask.note("ask"), one.ask.look(f"look {ordered}")]
                one.options(delivery="at_least_once").tell.note("tell")
        await asyncio.gather(*asked, pause(0.2))
        assert had("ask") == had("tell") == [ORDER, NOTHING] * 2, "leaked"
        assert had("look True") + had("look False") == [ORDER] * 2 + [NOTHING] * 2


def test_nothing_leaks_into_the_next_turn():
    run_scenario(one_after_the_other())


def test_injected_fault_a_queued_tell_takes_the_context_of_a_later_call(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.messaging.tell_queues.Context", copy_context)
    with pytest.raises(AssertionError, match="leaked"):
        run_scenario(one_after_the_other())


@pytest.mark.parametrize(
    ("left_out", "scenario", "found"),
    [
        ("hosts.agents.activation.turn_runner.in_use", one_after_the_other, "leaked"),
        ("hosts.agents.reminders.metadata.keep", through_everything, r"lost in \['reminder'\]"),
        ("hosts.runs.local_runs.capture", through_everything, r"lost in \['step'"),
    ],
)
def test_an_injected_fault_is_found(monkeypatch, left_out, scenario, found):
    monkeypatch.setattr(f"quorate.{left_out}", lambda *_: None)
    with pytest.raises(AssertionError, match=found):
        run_scenario(scenario())


async def test_the_request_id_is_that_of_the_call_at_hand():
    async with one_on_b(Witness) as (cluster, one):
        await cluster.hosts["a"].agents.start(Witness, "two")
        await one.options(request_id="r-1").note("calls")
        await one.note("calls")
        await one.options(request_id="r-2").look("calls")
        for _ in range(2):
            await one.hand_on("stumble", "told")
        await one.later("reminder", every=0.4)
        await pause(1)
    ids = {where: [one.request_id for one in seen] for where, seen in SEEN.items()}
    assert ids["calls"] == ["r-1", "", "r-2"]
    assert ids["told"][0] == ids["told"][1] != ids["told"][2]
    assert len(set(ids["reminder"])) == len(ids["reminder"]) > 1


async def test_reminders_and_timers_keep_what_they_were_set_with(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.reminders.metadata.REST_S", 0)
    monkeypatch.setattr("quorate.hosts.agents.state.buffer.STRONG_WRITES_MAX", 120)

    async with one_on_b(Witness) as (cluster, one):
        a = cluster.hosts["a"]
        at = a.runtime.group.clock.wall() + 1
        with an_order():
            await one.later("often", every=2)
            await one.tick(every=2)
            await one.later("replaced", at=at)
            await one.later("fits", "does not fit", writes=119, after=1)
        await one.later("replaced", at=at)
        await pause(7)
        assert had("often") == had("timer") == [ORDER] + [("order-7", "", "acme")] * 2
        assert had("replaced") == had("does not fit") == [NOTHING] and had("fits") == [ORDER]
        assert len(a.runtime.group.machine.kv_range(ns=NAMESPACE)) == 1
        await a.agents.stop("one")
        await pause(6)
        assert not a.runtime.group.machine.kv_range(ns=NAMESPACE)
