"""When a link is full, a response waits for room or its caller gets an error at once. No caller
waits for a dropped message.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from quorate import Host
from quorate.core.errors import OutcomeUnknown
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher, Row
from quorate.hosts.agents.model import envelope as wire
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Keeper, Scribe

PEER_BUFFER_BYTES_MAX = 4 << 20


@contextmanager
def full(host: Host) -> Iterator[list[Any]]:
    """Make this host's outgoing links full, except for urgent messages."""
    batcher = host.runtime.agents.parts.envelopes
    send, refused = batcher._send, []

    def refuse(peer: str, message: dict[str, Any], lane: Lane) -> bool:
        if lane is Lane.URGENT:
            return send(peer, message, lane)
        refused.append(message)
        return False

    batcher._send = refuse
    try:
        yield refused
    finally:
        batcher._send = send


async def answers(harness: AgentCluster) -> list[Any]:
    """Of three asks whose answers found no room at first."""
    a, b, _ = harness.hosts
    scribe = await a.agents.start(Scribe, harness.name(), hints={"host": "b"})
    assert await scribe.note("first") == 1
    with full(b) as refused:
        pending = [asyncio.ensure_future(scribe.note(n)) for n in range(3)]
        await until(lambda: refused)
        await asyncio.sleep(0.5)  # tidy-ok: in virtual time, for some more tries
    return await asyncio.gather(*pending, return_exceptions=True)


def test_answers_wait_for_room(harness: AgentCluster) -> None:
    assert harness.run(answers(harness)) == [2, 3, 4]


def test_an_answer_that_is_thrown_away_is_noticed(
    harness: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def throw_away(self: EnvelopeBatcher, peer: str, row: Row) -> None:
        row[1]()

    monkeypatch.setattr(EnvelopeBatcher, "_buffer_or_fail", throw_away)
    assert any(isinstance(one, OutcomeUnknown) for one in harness.run(answers(harness)))


@pytest.mark.runner(fixture="harness")
async def test_a_caller_with_too_much_pending_data_gets_an_error_at_once(
    harness: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        f"{EnvelopeBatcher.__module__}.PEER_BUFFER_BYTES_MAX", PEER_BUFFER_BYTES_MAX
    )
    a, b, _ = harness.hosts
    keeper = await a.agents.start(Keeper, harness.name(), args={"first": 1}, hints={"host": "b"})
    await keeper.echo("hello")
    large, now = b"x" * (PEER_BUFFER_BYTES_MAX // 3), b.runtime.group.clock.monotonic
    with full(b):
        began = now()
        asks = [keeper.options(timeout=60).ask.echo(large) for _ in range(4)]
        for late in asks[2:]:
            with pytest.raises(OutcomeUnknown, match="reply was dropped"):
                await late
        assert now() - began < 20, "long before the deadline"
        batcher = b.runtime.agents.parts.envelopes
        rows = [row for kept in batcher._buffered.values() for row in kept]
        assert (
            sum(len(row[0][2]) for row in rows if row[0][0] == wire.REPLY) <= PEER_BUFFER_BYTES_MAX
        )
    assert [await one for one in asks[:2]] == [[large, None]] * 2
