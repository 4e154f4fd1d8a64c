"""Watches that share the messages of a topic.

The law of this file: a message is handed out by one transaction, which moves the group on and
leaves a claim under the lease of the taker's host. The claim goes when the message is done. One
that is given back, or whose lease is over, is anybody's; so every message is done at least once,
and nothing waits behind one that fails. A host takes for all its members at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.core.errors import Compacted, OutcomeUnknown, UsageError
from quorate.core.group.leases import Lease
from quorate.core.group.signal import Advance
from quorate.core.machine.commands import Command
from quorate.core.machine.patterns import Pattern
from quorate.hosts.agents.topics import rows
from quorate.hosts.agents.topics.chores import Chores
from quorate.hosts.agents.topics.logs import Log, Logs, Waiter
from quorate.hosts.agents.topics.rows import Row

TRIES_MAX: Final = 8
AGAIN_MS: Final = 250
"""What came back twice rests so long, and twice as long each time after that."""
ROUND_CLAIMS: Final = 60
LOOK_S: Final = 0.25


class Claim(NamedTuple):
    position: int
    lease: int
    """0: it was given back."""
    tries: int
    due_ms: int


class Sharing(NamedTuple):
    """What groups need of their host. `give_up(row, why)`: tells that nobody gets a message."""

    chores: Chores
    logs: Logs
    session: Callable[[], Awaitable[Lease]]
    give_up: Callable[[Row, str], None]


class Share:
    """This host's part in one group. `first`: where the group begins if it is new."""

    def __init__(self, host: Sharing, topic: str, name: str, pattern: str) -> None:
        self._host, self._topic, self._name = host, topic, name
        self.chores = host.chores
        self._pattern = Pattern(pattern)
        self._id = rows.key_of(topic, rows.id_of(name, pattern))
        self._key = rows.key_of(rows.GROUP, self._id)
        self._waiter: Waiter | None = None
        self._passed = 0
        """Nothing is to be handed out for the first time up to here."""
        self._lease = 0
        self.first: int | None = None
        self.asking: dict[Member, None] = {}
        self.held: set[int] = set()
        self.failed: set[int] = set()
        """A program had them and left: only that counts as a try."""
        self.finished: dict[int, None] = {}
        """Done, and the group is yet to be told."""
        self.news = Advance(self.chores.group.own_loop.create_future)

    def look_soon(self) -> None:
        self.chores.soon(self._look)

    def on_claim(self) -> None:
        self.chores.within(LOOK_S, self._look)

    def on_forgotten(self) -> None:
        self._stop_waiting()
        self._passed = 0
        self.look_soon()

    def _stop_waiting(self) -> None:
        if self._waiter is not None:
            self._passed, self._waiter = max(self._passed, self._waiter.end()), None

    def _claim_key(self, position: int) -> str:
        return rows.key_of(rows.CLAIM, self._id, f"{position:016x}")

    def _at(self, position: int) -> Command:
        return rows.put(self._key, [self._name, self._pattern.text, position])

    async def _look(self) -> None:
        group = self.chores.group
        self._stop_waiting()
        self._lease = (await self._host.session()).id
        log = await self._host.logs.of(self._topic)
        kept = rows.get(group.machine, self._key)
        if kept is None and (self.asking or self.first is not None):
            first = log.last if self.first is None else self.first
            await self.chores.write([rows.still(self._key, None)], [self._at(first)])
            return self.look_soon()
        self.first = None
        plan = _Round()
        self._plan_claims(log, plan)
        passed = self._plan_new(log, kept, plan) if self.asking else self._passed
        finished = list(self.finished)[:ROUND_CLAIMS]
        if plan.writes or finished:
            ends = [rows.delete(self._claim_key(position)) for position in finished]
            if await self.chores.write(plan.compares, plan.writes + ends, ends):
                self._hand_out(plan)
            for position in finished:
                del self.finished[position]
            self.news.notify()
            return self.look_soon()
        self._passed = passed
        if self.asking and passed < log.last:
            self.look_soon()
        elif self.asking:
            self._waiter = Waiter(log, self._pattern, self.look_soon)
        return None

    def _plan_claims(self, log: Log, plan: _Round) -> None:
        """Give back what nobody here holds; take what nobody holds at all."""
        machine, now_ms = self.chores.group.machine, self.chores.now_ms()
        claims = rows.under(machine, rows.CLAIM, self._id)
        self.failed &= {plain[0] for plain in claims.values() if plain[1] == self._lease}
        for key, plain in claims.items():
            position, lease, tries, due_ms = Claim(*plain[: len(Claim._fields)])
            if position in self.held or position in self.finished:
                continue
            if len(plan.writes) >= ROUND_CLAIMS:
                break
            rests = 0 < due_ms - now_ms <= AGAIN_MS << tries  # any longer: a clock was wrong
            if lease and lease == self._lease:
                tries -= position not in self.failed
                rest_ms = AGAIN_MS << (tries - 2) if 1 < tries < TRIES_MAX else 0
                write = rows.put(key, [position, 0, tries, rest_ms and now_ms + rest_ms])
            elif len(plan.taken) >= len(self.asking):
                continue
            elif rests or (lease and machine.lease(lease) is not None):
                self.on_claim()
                continue
            elif position <= log.floor:
                write = rows.delete(key)
                plan.taken.append((position, None))
            elif tries >= TRIES_MAX:
                write = rows.delete(key)
                plan.failed.append(log.row(next(log.after(position - 1))))
            else:
                write = rows.put(key, [position, self._lease, tries + 1, 0])
                plan.taken.append((position, log.row(next(log.after(position - 1)))))
            plan.compares.append(rows.still(key, plain))
            plan.writes.append(write)

    def _plan_new(self, log: Log, kept: Any, plan: _Round) -> int:
        """Returns how far it looked."""
        before, passed = len(plan.taken), max(kept[2], self._passed, log.floor)
        missed = rows.get(self.chores.group.machine, rows.key_of(rows.MISSED, self._id), 0)
        if before >= len(self.asking):
            return self._passed
        if 0 < kept[2] < missed:
            plan.taken.append((missed, None))
            passed = max(kept[2], log.floor, missed)
        for entry in log.after(passed):
            if len(plan.taken) >= len(self.asking) or len(plan.writes) >= ROUND_CLAIMS:
                break
            passed = entry.position
            if self._pattern.matches(entry.subject):
                plan.taken.append((passed, log.row(entry)))
                plan.writes.append(rows.put(self._claim_key(passed), [passed, self._lease, 1, 0]))
        if len(plan.taken) > before:
            plan.compares.append(rows.still(self._key, kept))
            plan.writes.append(self._at(passed))
        return passed

    def _hand_out(self, plan: _Round) -> None:
        for row in plan.failed:
            self._host.give_up(row, f"group {self._name!r} took it {TRIES_MAX} times")
        for member, (position, row) in zip(list(self.asking), plan.taken, strict=False):
            del self.asking[member]
            member.take(position, row or self._missed())

    def _missed(self) -> Compacted:
        return Compacted(
            f"topic {self._topic!r} has dropped messages that group {self._name!r} had not done; "
            "the group goes on with the oldest that is kept"
        )

    def stop(self) -> None:
        self.news.stop()
        for member in self.asking:
            member.news.stop()


class _Round:
    """One transaction, and what follows if it holds."""

    def __init__(self) -> None:
        self.compares: list[Command] = []
        self.writes: list[Command] = []
        self.taken: list[tuple[int, Row | None]] = []
        """(position, the message); None: it was dropped."""
        self.failed: list[Row] = []


class Member:
    """A watch with a group."""

    def __init__(self, share: Share, first: int) -> None:
        self._share = share
        self._position = first
        self._holds = False
        self._given: Row | Compacted | None = None
        self.news = Advance(share.chores.group.own_loop.create_future)
        if share.first is None:
            share.first = first
        share.look_soon()

    @property
    def cursor(self) -> str:
        return str(self._position)

    def take(self, position: int, given: Row | Compacted) -> None:
        self._position, self._given, self._holds = position, given, True
        self._share.held.add(position)
        self.news.notify()

    async def next(self) -> Row:
        """Says that the last is done. Raises `Compacted`, `Stopped`."""
        share = self._share
        share.chores.check()
        if self in share.asking:
            raise UsageError("a watch with a group serves one task: make one for each")
        self._let_go("done")
        share.asking[self] = None
        share.look_soon()
        try:
            while (given := self._given) is None:
                await self.news.wait()
                share.chores.check()
        except asyncio.CancelledError:
            self._let_go("unseen")
            raise
        finally:
            self._given = None
            share.asking.pop(self, None)
        if isinstance(given, Compacted):
            raise given
        return given

    def _let_go(self, how: str) -> None:
        if self._holds:
            self._holds = False
            self._release(self._position, how)

    def _release(self, position: int, how: str) -> None:
        self._share.held.discard(position)
        if how == "failed":
            self._share.failed.add(position)
        elif how == "done":
            self._share.finished[position] = None
        self._share.look_soon()

    async def done(self) -> None:
        share = self._share
        share.chores.check()
        self._let_go("done")
        try:
            async with asyncio.timeout(share.chores.group.timeout_s):
                while self._position in share.finished:
                    share.chores.check()
                    await share.news.wait()
        except TimeoutError:
            raise OutcomeUnknown("no majority heard in time that the message is done") from None

    def leave(self) -> None:
        """Give back what it holds; from any thread, at any moment."""
        chores = self._share.chores
        if self._holds and not chores.stopped:
            self._holds = False
            with suppress(RuntimeError):  # the loop is closed
                loop = chores.world.loop
                here = chores.group.own_loop.is_free()
                soon = loop.call_soon if here else loop.call_soon_threadsafe
                soon(self._release, self._position, "failed")
