"""How suspects wait for each other at the gate of a process, in virtual time."""

import asyncio

import pytest

from quorate.hosts.workers.crash_gate import APART_FIRST_S, GATHER_S, CrashGate, GateTicket


@pytest.mark.parametrize("leaves_s", [0.01, 3.0, 100.0])
async def test_a_suspect_enters_when_the_other_kind_has_left_or_its_time_is_over(
    monkeypatch, leaves_s
):
    waits, wait = [], asyncio.Event.wait
    monkeypatch.setattr(asyncio.Event, "wait", lambda event: waits.append(1) or wait(event))
    loop, gate = asyncio.get_running_loop(), CrashGate()
    began = loop.time()
    one, two = GateTicket(gate, "job", 1), GateTicket(gate, "job", 1)
    await gate.keep_apart(one)
    await gate.keep_apart(two)
    loop.call_later(leaves_s / 2, one.leave)
    loop.call_later(leaves_s, two.leave)
    await asyncio.gather(*(gate.keep_apart(GateTicket(gate, "agent", 1)) for _ in range(2)))
    assert loop.time() - began == pytest.approx(min(leaves_s, APART_FIRST_S), abs=0.005)
    assert len(waits) <= 4
    assert not gate.try_keep_apart(GateTicket(gate, "job", 1))


async def test_the_line_admits_by_rank_and_goes_on_after_a_cancellation():
    loop, gate = asyncio.get_running_loop(), CrashGate()
    began, starts = loop.time(), {}

    async def run(rank, takes_s):
        ticket = GateTicket(gate, "agent", 2)
        await gate.line_up(ticket, rank, 2.0)
        starts[rank] = loop.time() - began
        loop.call_later(takes_s, ticket.leave)

    tasks = [asyncio.ensure_future(run(*piece)) for piece in ((1, 1), (4, 1), (3, 1), (2, 60))]
    loop.call_later(0.1, tasks[1].cancel)
    await asyncio.wait(tasks)
    assert starts == pytest.approx({3: GATHER_S, 2: GATHER_S + 1, 1: 2.0}, abs=0.005)


async def test_an_isolated_suspect_excludes_only_its_own_kind_and_only_for_its_limit():
    gate = CrashGate()
    ordinary = gate.enter(GateTicket(gate, "job"))
    gate.start(ordinary, 60)
    suspect = gate.enter(GateTicket(gate, "job", 2), is_isolated=True)
    assert not await gate.wait(lambda: gate.shared_s(suspect), 1)
    asyncio.get_running_loop().call_later(1, ordinary.leave)
    assert await gate.wait(lambda: gate.shared_s(suspect), 2)
    gate.start(suspect, 5)
    assert (gate.closed_s("job"), gate.closed_s("group")) == pytest.approx((5, 0), abs=0.005)
