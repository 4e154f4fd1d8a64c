"""Background asks wait for a busy agent as in a plain queue: all are handled, in order."""

import asyncio
import os
import random
from contextlib import asynccontextmanager
from functools import partial

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.core.calls.background_calls import begin_background
from quorate.hosts.agents.activation import mailbox
from quorate.hosts.agents.messaging.call_deadlines import CallDeadlines
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.model import message
from quorate.hosts.agents.model.envelope import encode_call
from tests.combined.overload.load import cluster_of, counted, offer, outcome
from tests.combined.overload.test_clients import NarrowClient

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]
ON_HOSTS = pytest.mark.parametrize("hosts", [1, 3])
LINES, TURN_S = 60, 0.25
"""Together three times the default timeout."""
handled = []


class Document(quorate.Agent):
    async def append(self, line, seconds=TURN_S, payload=b""):
        await asyncio.sleep(seconds)  # tidy-ok: virtual time
        handled.append(line)

    async def read(self):
        await asyncio.sleep(TURN_S / 5)  # tidy-ok: virtual time


class Unlimited(Document):
    turn_timeout_s = None


@asynccontextmanager
async def document_on(hosts, cls=Document, **conditions):
    """Yield the hosts and a proxy. The first host has the proxy, and the last has the agent."""
    handled.clear()
    async with cluster_of(hosts, **conditions) as cluster:
        members = list(cluster.hosts.values())
        members[-1].agents.register(cls)
        await members[-1].agents.start(cls, "document")
        yield members, members[0].agents.get("document")


def in_background(work, limit_s=None):
    async def marked():
        begin_background(random.Random(1), limit_s)
        return await work

    return asyncio.create_task(marked())


async def send_lines(append, count=LINES, gap_s=0.0):
    """Send numbered lines without waiting for the replies, and return their outcomes."""
    calls = []
    for line in range(count):
        calls.append(asyncio.create_task(outcome(partial(append, line))))
        await asyncio.sleep(gap_s)  # tidy-ok: virtual time
    return await asyncio.gather(*calls)


def assert_plain_queue(outcomes):
    assert counted(outcomes) == {"ok": len(outcomes)}
    assert handled == list(range(len(outcomes)))


FORMS = {
    "awaited": lambda proxy: proxy,
    "pending": lambda proxy: proxy.ask,
    "retried": lambda proxy: proxy.options(retry=3),
    "timeout": lambda proxy: proxy.options(timeout=30, retry=3).ask,
}


@pytest.mark.heavy_combinations
@ON_HOSTS
@pytest.mark.parametrize(("form", "gap_s"), [*((form, 0.05) for form in FORMS), ("pending", 0)])
async def test_all_asks_are_handled_in_order(hosts, gap_s, form):
    async with document_on(hosts) as (_, document):
        append = FORMS[form](document).append
        assert_plain_queue(await in_background(send_lines(append, gap_s=gap_s)))


def test_injected_bug_refused_asks_are_resent(monkeypatch):
    """A host that ignores the option, as earlier releases do, still handles every ask."""
    monkeypatch.setattr(message, "WAIT_S", "unused")
    monkeypatch.setattr(mailbox, "WAIT_S", "unused")
    with pytest.raises(AssertionError):
        run(test_all_asks_are_handled_in_order(3, 0, "pending"))
    assert sorted(handled) == list(range(LINES))


async def test_the_asks_of_a_client_are_handled_in_order():
    async with document_on(3) as (members, _):
        client = NarrowClient(members[0])
        carrier = asyncio.create_task(client.carry())

        def append(line):
            ask = "document", "append", encode_call((line,), {}, ""), {"stream": 60_000}, None
            return client.call("agents.ask", (ask,))

        assert_plain_queue(await send_lines(append))
        carrier.cancel()


@pytest.mark.heavy_combinations
@ON_HOSTS
@pytest.mark.parametrize(("cls", "seconds"), [(Document, 20), (Unlimited, 8)])
async def test_asks_keep_their_order_behind_a_long_turn(hosts, cls, seconds):
    async with document_on(hosts, cls) as (_, document):
        document.tell.append("long", seconds)
        outcomes = await in_background(send_lines(document.append, gap_s=0.1))
        handled.remove("long")
        assert_plain_queue(outcomes)


@pytest.mark.parametrize("after_s", [2.4, 7.3])
async def test_asks_keep_their_order_while_the_agent_moves(after_s):
    async with document_on(3) as (members, document):
        sending = in_background(send_lines(document.append, gap_s=0.1))
        for host in members[:2]:
            host.agents.register(Document)
        for host in members[:2]:
            await asyncio.sleep(after_s)  # tidy-ok: virtual time
            await host.agents.move("document", host.id)
        assert_plain_queue(await sending)


async def test_asks_and_a_tell_keep_their_order_on_a_full_link():
    async def send():
        outcomes = asyncio.create_task(send_lines(append, 100, gap_s=0.1))
        await asyncio.sleep(11)  # tidy-ok: virtual time
        document.tell.append("last", 0)
        return await outcomes

    async with document_on(3, bytes_per_s=4e5) as (_, document):
        append = partial(document.append, seconds=0, payload=os.urandom(200_000))
        outcomes = await in_background(send())
        await document.options(timeout=30).read()
        assert handled.pop() == "last"
        assert_plain_queue(outcomes)


def test_injected_bug_a_full_link_refuses_asks(monkeypatch):
    monkeypatch.setattr(MessageRouter, "keep_waiting", lambda *_: False)
    with pytest.raises(AssertionError):
        run(test_asks_and_a_tell_keep_their_order_on_a_full_link())


@pytest.mark.heavy_combinations
@ON_HOSTS
@pytest.mark.parametrize(
    ("limit", "gap_s"), [("timeout", 0), ("timeout and retry", 0.05), ("work", 0.05)]
)
async def test_asks_that_run_out_of_time_are_refused_for_good(hosts, gap_s, limit):
    async with document_on(hosts) as (_, document):
        options = {"timeout and retry": {"timeout": 8, "retry": 3}, "timeout": {"timeout": 8}}
        append = document.options(**options.get(limit, {})).append
        limit_s = 16 if limit == "work" else None
        outcomes = await in_background(send_lines(append, gap_s=gap_s), limit_s)
        await asyncio.sleep(10)  # tidy-ok: virtual time
        started = [line for line, (name, _) in enumerate(outcomes) if name != "Overloaded"]
        assert handled == started
        assert 7.5 / TURN_S <= len(started) < LINES
        assert max(seconds for _, seconds in outcomes) < 9


@ON_HOSTS
async def test_an_agent_that_hangs_ends_the_waiting_asks(hosts):
    async with document_on(hosts, Unlimited) as (_, document):
        outcomes = await in_background(
            send_lines(lambda line: document.append(line, 1000 if line == 40 else TURN_S))
        )
        assert handled == list(range(40))
        assert counted(outcomes[40:]).keys() <= {"Timeout", "OutcomeUnknown"}
        assert max(seconds for _, seconds in outcomes) < 40 * TURN_S + 15


@pytest.mark.parametrize("end", ["cancelled", "host stopped"])
async def test_asks_stop_waiting_when_their_caller_has_left(end):
    async with document_on(3) as (members, document):
        sending = in_background(send_lines(document.append, 200))
        await asyncio.sleep(6)  # tidy-ok: virtual time
        if end == "host stopped":
            await members[0].stop()
        sending.cancel()
        await asyncio.sleep(20)  # tidy-ok: virtual time
        assert len(handled) < 20 / TURN_S


async def test_asks_are_not_resent_after_their_host_seemed_to_have_left():
    async with document_on(3) as (members, document):
        sending = in_background(send_lines(document.append))
        await asyncio.sleep(1)  # tidy-ok: virtual time
        members[-1].runtime.agents.parts.deadlines.on_peer_down(members[0].id)
        outcomes = counted(await sending)
        assert handled == list(range(outcomes["ok"])) and 0 < len(handled) < LINES


def test_injected_bug_abandoned_asks_keep_waiting(monkeypatch):
    monkeypatch.setattr(CallDeadlines, "on_cancel", lambda *_: None)
    with pytest.raises(AssertionError):
        run(test_asks_stop_waiting_when_their_caller_has_left("cancelled"))


@pytest.mark.parametrize(("hosts", "priority"), [(3, None), (1, None), (1, "high")])
async def test_a_burst_does_not_starve_other_callers(hosts, priority):
    async with document_on(hosts) as (members, document):
        sending = in_background(send_lines(document.append))
        reader = members[-1].agents.get("document").options(priority=priority)
        assert counted(await (await offer(reader.read, 4, 10))) == {"ok": 40}
        assert_plain_queue(await sending)


def test_injected_bug_nobody_passes_a_burst(monkeypatch):
    monkeypatch.setattr(mailbox, "with_backlog_last", list)
    with pytest.raises(AssertionError):
        run(test_a_burst_does_not_starve_other_callers(3, None))


async def test_an_overload_by_other_senders_does_not_starve_background_asks():
    async with document_on(3) as (members, document):
        load = asyncio.create_task(offer(members[-1].agents.get("document").read, 40, 30))
        await asyncio.sleep(8)  # tidy-ok: virtual time
        assert_plain_queue(await in_background(send_lines(document.append, 3)))
        assert not load.done()
        await (await load)
