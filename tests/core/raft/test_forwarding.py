"""Requests that are forwarded to the leader, and late responses."""

from collections.abc import Callable
from typing import Any

import pytest

from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.core.raft.forwarding import SUBMIT_MAX_WAIT_S, Forwarder
from quorate.core.raft.reject_reasons import Refusal


class Leader:
    """A stub for the node of host a. It responds when the scenario says so."""

    def __init__(self) -> None:
        self.leadership = self
        self.refuse: list[Callable[[Refusal], None]] = []
        self.points: list[Callable[[int | None], None]] = []

    def submit(self, batch: bytes, refused: Callable[[Refusal], None], peer: str) -> None:
        self.refuse.append(refused)

    def ask_read_point(self, point: Callable[[int | None], None]) -> None:
        self.points.append(point)

    def mark_awaited(self, peer: str, index: int) -> None:
        return None


class Wire:
    """Host a leads; b asks it, and may be started again."""

    def __init__(self) -> None:
        self.node = Leader()
        self.clock = Incarnation(EventQueue(), clock_rate=1.0, clock_offset_s=0.0)
        self.a = self._host(lambda _, message: self.b.on_message("a", message), 0)
        self.start_b(0)

    def _host(self, send: Callable[[str, dict[str, Any]], object], first_id: int) -> Forwarder:
        node: Any = self.node
        return Forwarder(node, self.clock, send, first_id)

    def start_b(self, first_id: int) -> None:
        self.b = self._host(lambda _, message: self.a.on_message("b", message), first_id)


@pytest.mark.parametrize("injected", [False, True])
def test_an_answer_to_another_incarnation_is_ignored(injected: bool) -> None:
    """Injected bug: every incarnation numbers its requests from the same value.

    A read would then be served from an earlier read point, and an applied command would be reported
    as refused.
    """
    wire = Wire()
    wire.b.read_index("a", lambda index, refusal: None)
    wire.b.submit("a", b"old", lambda refusal: None)
    wire.start_b(0 if injected else 1 << 40)
    replies: list[object] = []
    wire.b.read_index("a", lambda index, refusal: replies.append(index))
    wire.b.submit("a", b"new", replies.append)
    wire.node.points[0](5)
    wire.node.refuse[0](Refusal.NOT_LEADER)
    assert replies == ([5, Refusal.NOT_LEADER] if injected else [])
    wire.node.points[1](9)
    assert replies[-1] == (Refusal.NOT_LEADER if injected else 9)


def test_a_command_is_not_kept_once_it_can_no_longer_be_refused() -> None:
    """Its bytes would stay for as long as the leader does."""
    wire, replies = Wire(), list[object]()
    wire.b.submit("a", b"first", replies.append)
    wire.b.forget_submits(wire.clock.monotonic() + SUBMIT_MAX_WAIT_S / 2)
    wire.b.submit("a", b"second", replies.append)
    wire.node.refuse[0](Refusal.NOT_LEADER)
    assert replies == [Refusal.NOT_LEADER]
    wire.b.forget_submits(wire.clock.monotonic() + SUBMIT_MAX_WAIT_S)
    wire.node.refuse[1](Refusal.NOT_LEADER)
    assert replies == [Refusal.NOT_LEADER]
