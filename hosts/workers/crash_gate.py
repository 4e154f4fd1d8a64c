"""Keeps work that may have crashed a process away from work that would be blamed with it.

Agents, queues and consumer groups share one gate in each host or client. Its rules are:

- Suspects of different kinds do not run together, unless one holds up an agent that the other asks.
- An *isolated* suspect does not run beside the other work of its kind that has entered.
- Every wait has a limit, because the running work may be waiting for the work that is kept out.
"""

import asyncio
import math
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count
from typing import Final

APART_FIRST_S: Final = 10.0
APART_GROWTH_RATIO: Final = 6
APART_MAX_S: Final = 600.0
GATHER_S: Final = 0.5
"""How long work in the line waits for the rest of its takeover, so that their rank can decide."""
SPACING_S: Final = 0.02
"""The gap between pieces whose wait is over, so that the order of their starts means something."""
TIMER_SLACK_S: Final = 0.001
"""A timer may fire slightly before its time."""


class GateTicket:
    """One piece of work at a gate. `crashes` is how many it was present at."""

    __slots__ = ("_gate", "blocks", "crashes", "kind", "until", "wait_max_s")

    def __init__(self, gate: CrashGate, kind: str, crashes: int = 0) -> None:
        self._gate = gate
        self.kind = kind
        self.crashes = crashes
        self.blocks = ""
        """The agent that answers no ask while this work waits, as a `Recipient.target`."""
        self.until = math.inf
        """When it stops keeping out work of its kind, by the event loop's clock."""
        self.wait_max_s = 0.0
        """See `CrashGate.line_up`."""

    @property
    def apart_s(self) -> float:
        """How long it waits for other kinds, and keeps them waiting.

        This grows quickly, so that long healthy work runs alone before its attempts are used up.
        """
        growth = APART_GROWTH_RATIO ** min(max(self.crashes - 1, 0), 10)
        return min(APART_MAX_S, APART_FIRST_S * growth)

    def note_ask(self, target: str) -> None:
        self._gate.note_ask(self, target)

    def leave(self) -> None:
        self._gate.leave(self)


class CrashGate:
    """The work of one process that its suspects must consider."""

    def __init__(self) -> None:
        self._entered = defaultdict[str, dict[GateTicket, None]](dict)
        self._isolated: dict[GateTicket, None] = {}
        self._suspect_kind = ""
        self._apart: dict[GateTicket, float] = {}
        """When each suspect of that kind stops keeping other kinds waiting."""
        self._asked: dict[GateTicket, set[str]] = {}
        """The agents that each of them has asked."""
        self._line: list[tuple[int, int, asyncio.Event]] = []
        self._numbers = count()
        self._admitted_at = -math.inf
        self._changed = asyncio.Event()
        self._listeners: dict[Callable[[], object], None] = {}

    def closed_s(self, kind: str) -> float:
        """Return for how long isolated suspects keep out other work of their kind."""
        if not self._isolated:
            return 0.0
        return _left_s(ticket.until for ticket in self._isolated if ticket.kind == kind)

    def shared_s(self, ticket: GateTicket) -> float:
        """Return for how long other work of its kind keeps `ticket` from running alone."""
        others = self._entered.get(ticket.kind, ())
        return _left_s(other.until for other in others if other is not ticket)

    def other_kinds_s(self, kind: str) -> float:
        """Return for how long suspects of another kind keep out those of `kind`."""
        return 0.0 if kind == self._suspect_kind else _left_s(self._apart.values())

    def enter(self, ticket: GateTicket, *, is_isolated: bool = False) -> GateTicket:
        """Add work without waiting. It keeps others out until it leaves or its limit is over."""
        self._entered[ticket.kind][ticket] = None
        if is_isolated:
            self._isolated[ticket] = None
        return ticket

    def start(self, ticket: GateTicket, alone_s: float) -> None:
        """Start the work's time limit. Call it after all waits, so that they do not use it up."""
        ticket.until = _now() + alone_s
        if ticket.crashes or self._isolated:
            self._notify(ticket)

    def leave(self, ticket: GateTicket) -> None:
        """Remove work, whether or not it has entered."""
        if self._apart:
            self._apart.pop(ticket, None)
            self._asked.pop(ticket, None)
        self._withdraw(ticket)

    def _withdraw(self, ticket: GateTicket) -> None:
        if ticket.crashes or self._isolated:  # spares ordinary work the call
            self._notify(ticket)
            self._isolated.pop(ticket, None)
        entered = self._entered[ticket.kind]
        entered.pop(ticket, None)
        if not entered:
            del self._entered[ticket.kind]

    def try_keep_apart(self, ticket: GateTicket) -> bool:
        """Keep suspects of other kinds out and return True, unless one of them is running."""
        if self.other_kinds_s(ticket.kind):
            return False
        if ticket.kind != self._suspect_kind:
            self._suspect_kind = ticket.kind
            self._apart = {}
            self._asked = {}
        self._apart[ticket] = _now() + ticket.apart_s
        return True

    async def keep_apart(self, ticket: GateTicket) -> None:
        """Wait until `try_keep_apart` succeeds, or its limit and that of the others are over."""

        def left_s() -> float:
            is_needed = any(ticket.blocks in asked for asked in self._asked.values())
            return 0.0 if is_needed else self.other_kinds_s(ticket.kind)

        await self.wait(left_s, max(ticket.apart_s, self.other_kinds_s(ticket.kind)))
        self.try_keep_apart(ticket)

    def note_ask(self, ticket: GateTicket, target: str) -> None:
        """Let in the work that holds up an agent, or an ask would time out and cost an attempt."""
        if ticket in self._apart and target not in self._asked.setdefault(ticket, set()):
            self._asked[ticket].add(target)
            self._notify(ticket)

    async def line_up(self, ticket: GateTicket, rank: int, wait_max_s: float) -> None:
        """Enter as an isolated suspect once its kind has left, in the order of the highest `rank`.

        It waits for at most `wait_max_s`, or that of the running suspects if theirs is longer.
        """
        self._withdraw(ticket)
        ticket.wait_max_s = wait_max_s
        since = _now()

        def left_s() -> float:
            if self._line[0] is not entry:
                return 0.0
            if ticket.kind not in self._entered:
                return since + GATHER_S - _now()
            longest_s = max(one.wait_max_s for one in (ticket, *self._isolated))
            return max(since + longest_s, self._admitted_at + SPACING_S) - _now()

        entry = -rank, next(self._numbers), (is_first := asyncio.Event())
        insort(self._line, entry)
        try:
            await self.wait(left_s)
            while self._line[0] is not entry:
                is_first.clear()
                await is_first.wait()
                await self.wait(left_s)
            self._admitted_at = _now()
            self.enter(ticket, is_isolated=True)
        finally:
            del self._line[bisect_left(self._line, entry)]
            if self._line:
                self._line[0][2].set()

    async def wait(self, left_s: Callable[[], float], timeout_s: float = math.inf) -> bool:
        """Wait until `left_s()` is over. Return False if `timeout_s` has passed first."""
        until = _now() + timeout_s
        while (wait_s := left_s()) > 0:
            if (wait_s := min(wait_s, until - _now())) <= 0:
                return False
            self._changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(None if wait_s == math.inf else wait_s + TIMER_SLACK_S):
                    await self._changed.wait()
        return True

    def on_next_change(self, listener: Callable[[], object]) -> None:
        """Call `listener` once, just before a wait may become shorter."""
        self._listeners[listener] = None

    def _notify(self, ticket: GateTicket) -> None:
        # Only an isolated suspect of its kind waits for ordinary work.
        if ticket.crashes or any(one.kind == ticket.kind for one in self._isolated):
            self._changed.set()
            listeners = self._listeners
            self._listeners = {}
            for listener in listeners:
                listener()


def _left_s(ends: Iterable[float]) -> float:
    return max(0.0, max(ends, default=-math.inf) - _now())


def _now() -> float:
    return asyncio.get_running_loop().time()
