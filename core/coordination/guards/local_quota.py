"""One process's side of a rate limit: its current slice, and the callers waiting for the next.

Callers are served only from a slice that the group has confirmed, and only while it is open by this
process's clock. `ledger.py` explains why that is safe. Callers within a process are served in order
of arrival, and processes in the order of their rows.
"""

import asyncio
from collections import OrderedDict
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from quorate.core.coordination.guard_and_barrier_rows import AGAIN_S, LIMITS, Rows, may_pass
from quorate.core.coordination.guards import ledger
from quorate.core.coordination.guards.guard_state import OPTIONS, GuardState, Options
from quorate.core.coordination.guards.ledger import PARTS, Ledger
from quorate.core.coordination.leases import Leases
from quorate.core.errors import (
    LeaseExpired,
    LimitExceeded,
    NotCommitted,
    Overloaded,
    QuorateError,
    Stopped,
    UsageError,
)
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands
from quorate.core.system.clock import NO_TIMER

PER_S: Final = 60.0
TAKERS_MAX: Final = 65_536
PLACE_TTL_S: Final = 5.0
"""How long a dead process keeps its position in the queue."""
CHECK_S: Final = 1.0
"""How often a queued process checks whether it still needs to wait."""
REVOKES_AT_ONCE: Final = 100
GATHER_S: Final = 0.02
"""Changes within this time, or 1% of a short period, are handled by one read."""


@dataclass(slots=True, eq=False)
class Slice:
    """A share of the limit: `size` may be spent before `until`. Its row holds `written`."""

    part: str
    lease: int
    ttl_s: float
    written: int
    size: int
    until: float
    spent: int = 0
    deadline_ms: int = 0
    per_s: float = PER_S
    spent_at: float = 0.0


class QuotaWaiter(NamedTuple):
    size: int
    waits: bool


class LocalQuota(GuardState):
    """The state of one rate limit in this process."""

    def __init__(self, transport: GroupTransport, leases: Leases, name: str) -> None:
        super().__init__(transport, name, Rows(transport, LIMITS, name, f"limit {name!r}"))
        self._leases = leases
        self._ledger = Ledger()
        self._amount = 0
        self._per_s = PER_S
        self._slice: Slice | None = None
        self._closing = NO_TIMER
        self._takers: OrderedDict[asyncio.Future[Slice], QuotaWaiter] = OrderedDict()
        self._shrunk: dict[Slice, None] = {}
        self._revoked: set[int] = set()
        self._debt = 0
        self._last = (0, 0.0)
        """The amount spent from the last slice, and until when it is used to size the next one."""
        self._trip_s = 0.0
        self._is_stopping = False
        self._in_line = False
        self._is_new = False
        """Whether the group lacks the options, which are then written with the first slice."""
        self._place = ""
        self.last_error = ""
        """The error of the last failed request to the group, or ""."""

    @property
    def idle(self) -> bool:
        return super().idle and self._slice is None

    def name_options(self, options: Options) -> bool:
        notification = super().name_options(options)
        if notification:
            self._amount = 0
            self._close()
        return notification

    async def delete(self, timeout: float | None) -> bool:
        self._close()
        debt, self._amount, self._debt = self._debt, 0, 0
        try:
            return await super().delete(timeout)
        except BaseException:
            self._debt += debt
            self._begin()
            raise

    @property
    def _has_waiters(self) -> bool:
        return any(not served.done() for served in self._takers)

    # --- callers ----------------------------------------------------------------------------------

    def take_nowait(self, size: int) -> Slice | None:
        """Take `size` and return the current slice, or None if `take` must be awaited."""
        return None if self._takers else self._spend(size)

    async def take(self, size: int, *, wait: bool) -> Slice:
        if self._in_line and 0 < self._amount < size:
            raise self._too_much(size)
        if self._in_line and not wait:
            raise self._used_up(size)
        if len(self._takers) >= TAKERS_MAX:
            raise Overloaded(
                f"{self.rows.what}: {TAKERS_MAX} callers are already waiting in this process"
            )
        served: asyncio.Future[Slice] = self._transport.own_loop.create_future()
        self._takers[served] = QuotaWaiter(size, wait)
        self._begin()
        try:
            return await served
        except asyncio.CancelledError:
            self._takers.pop(served, None)
            if served.done() and not served.cancelled() and served.exception() is None:
                self.correct(served.result(), -size)
            raise

    def correct(self, paid: Slice, more: int) -> None:
        """Account for `more` being used than was taken. A negative amount is a refund."""
        if more < 0:
            paid.spent += more
            if paid is not self._slice:
                self._shrink(paid, paid.spent)
        elif more and self._spend(more) is None:
            self._close()
            self._debt += more
            self._begin()

    def _spend(self, size: int) -> Slice | None:
        own = self._slice
        if own is None or own.spent + size > own.size or (now := self._now()) >= own.until:
            return None
        own.spent += size
        own.spent_at = now
        return own

    def _serve(self) -> int | None:
        """Serve waiting callers, and return the size that the first unserved one needs, if any."""
        while self._takers:
            served, taker = next(iter(self._takers.items()))
            if not served.done():
                paid = self._spend(taker.size)
                if paid is None:
                    return taker.size
                served.set_result(paid)
            del self._takers[served]
        return None

    def _refuse(self, error: QuorateError, *, waiting_too: bool) -> None:
        for served, taker in self._takers.items():
            if (waiting_too or not taker.waits) and not served.done():
                served.set_exception(copy(error))

    def _too_much(self, size: int) -> QuorateError:
        return LimitExceeded(
            f"{self.rows.what} allows {self._amount / PARTS:.15g} in {self._per_s:g} s, so "
            f"{size / PARTS:.15g} can never be taken at once"
        )

    def _used_up(self, size: int) -> QuorateError:
        error = Overloaded(f"{self.rows.what} is used up for now")
        error.retry_after = self.retry_after_s(size)
        return error

    def _refuse_beyond(self, room: int) -> None:
        """Refuse the takers that do not wait and need more than `room`."""
        for served, taker in self._takers.items():
            if taker.size > room and not taker.waits and not served.done():
                served.set_exception(self._used_up(taker.size))

    def retry_after_s(self, size: int) -> float:
        """Return the seconds until `size` is expected to be free."""
        free_at = self._ledger.free_at(self._amount, size, self._place)
        return max(min(ledger.OPEN_MIN_S, self._per_s / ledger.SLICES), free_at - self._now())

    def is_used_up(self, size: int) -> bool:
        """Return whether `size` waits for the limit itself, and not for the group to answer."""
        is_short = 0 < self._amount < size + self._ledger.ahead("")
        return not self.last_error and (self._in_line or is_short)

    # --- slices -----------------------------------------------------------------------------------

    def _close(self) -> None:
        """Close the current slice, and return its unspent part to the limit."""
        own, self._slice = self._slice, None
        self._closing.cancel()
        if own is not None:
            self._last = own.spent, own.until + ledger.open_s(self._per_s, 0)
            self._shrink(own, own.spent)
            # With a short period, the open time would add much to the time for which it counts.
            if own.spent and own.until - own.spent_at > 2 * own.per_s / ledger.SLICES:
                end = own.spent_at + ledger.ttl_s(own.per_s, 0)
                self._ledger.end_early(own.lease, end)
                revoke = partial(self._revoke, own.lease)
                self._transport.scheduler.call_later(max(0, end - self._now()), revoke)

    def _revoke(self, lease: int) -> None:
        if not self._transport.stopped:
            self._leases.undoing.soon(commands.lease_revoke(lease))

    def _shrink(self, own: Slice, size: int) -> None:
        own.size = size
        if size < own.written:
            self._shrunk[own] = None
            self._begin()

    def wind_down(self) -> None:
        self._is_stopping = True
        self._refuse(Stopped("the host is stopped or stopping"), waiting_too=True)
        self._close()

    async def _run(self) -> None:
        while (first := self._serve()) is not None or self._shrunk or self._debt:
            try:
                if first is not None:
                    self._close()
                await self._settle()
                if first is not None:
                    await self._fetch()
                self._record(None)
            except LeaseExpired:
                continue  # this process was stalled
            except QuorateError as error:
                if not may_pass(self._transport, error):
                    self._refuse(error, waiting_too=True)
                    self._takers.clear()
                    break
                self._record(error)
                self.last_error = str(error)
                self._refuse(NotCommitted(f"{self.rows.what}: {error}"), waiting_too=False)
                await asyncio.sleep(AGAIN_S)
        self._record(None)  # nothing is retried any more

    async def _settle(self) -> None:
        """Write refunds and excess use to the group."""
        for own in list(self._shrunk):
            size = own.size
            with suppress(LeaseExpired):
                # The row is missing if the limit was deleted, and must not come back.
                await self._put(own, size, self.rows.on(own.part, own.lease))
            own.written = size
            if own.size == size:
                del self._shrunk[own]
        if debt := self._debt:
            await self._write(f"{self._transport.new_id():x}", debt, 0.0)
            self._debt = max(0, self._debt - debt)  # `delete` may have cleared it

    async def _read_room(self, part: str, *, may_create: bool = True, lease: int = 0) -> int:
        """Return the amount available to this row, and reject callers over the whole limit."""
        found = await self._read(may_create=may_create, lease=lease)
        options = self._options(found)
        if "amount" not in options:
            raise UsageError(f"{self.rows.what} has no amount yet: set one, as in limit(name, 100)")
        self._amount, self._per_s = round(options["amount"] * PARTS), options.get("per", PER_S)
        self._is_new = found.pop(OPTIONS, None) is None
        self._ledger.on_read(found, self._now(), self._deadlines.local)
        overdue = self._ledger.overdue[:REVOKES_AT_ONCE]
        for lease in overdue:
            if lease not in self._revoked:
                self._revoke(lease)
        self._revoked = set(overdue)
        self.last_error = ""
        for served, taker in self._takers.items():
            if taker.size > self._amount and not served.done():
                served.set_exception(self._too_much(taker.size))
        return self._amount - self._ledger.ahead(part)

    async def _fetch(self) -> None:
        """Make one attempt to get a slice."""
        part = f"{self._transport.new_id():x}"
        # If no slice follows, because a caller asks for too much, the options are written alone.
        amount = self._options({}).get("amount", 0) * PARTS
        fits = all(taker.size <= amount for taker in self._takers.values())
        room = await self._read_room(part, may_create=not fits)
        self._refuse_beyond(room)
        if (first := self._serve()) is None:
            return
        waiting = sum(one.size for served, one in self._takers.items() if not served.done())
        spent = self._last[0] if self._now() < self._last[1] else 0
        size = ledger.wish(self._amount, first, waiting, spent, self._trip_s / self._per_s)
        if room >= first:
            await self._open(part, min(size, room))
            return
        try:
            self._in_line, self._place = True, part
            self._refuse_beyond(-1)
            # A slice that stays open for a whole period is written first, and waits for its room.
            if self._per_s <= ledger.open_s(self._per_s, self._trip_s):
                await self._open(part, size, waits_for=first)
                if self._slice is None or self._slice.size >= first:
                    return
                self._close()
                await self._settle()
                part = self._place = f"{self._transport.new_id():x}"
            await self._wait_in_queue(part, size)
        finally:
            self._in_line = False

    async def _wait_in_queue(self, part: str, size: int) -> None:
        """Wait in the queue. Later rows leave room, so small requests cannot starve this one."""
        place = await self._leases.grant(PLACE_TTL_S)
        try:
            await self.rows.write(self.rows.put(part, size, 0, lease=place.id))
            self._record(None)
            while True:
                room, first = await self._read_room(part), self._serve()
                if first is None or first > size or not self._ledger.has(part):
                    return
                if room >= first:
                    await self._open(part, min(size, room))
                    return
                await self._wait_for_change(CHECK_S)
                await self._settle()
        finally:
            if not self._transport.stopped:
                self._leases.drop(place)

    async def _wait_for_change(self, seconds: float) -> None:
        await self.rows.wait_changed(min(seconds, self._ledger.next_end - self._now()))
        await asyncio.sleep(min(GATHER_S, self._per_s / 100))

    async def _open(self, part: str, size: int, *, waits_for: int = 0) -> None:
        """Write the slice, then read how much fits, so concurrent slices see each other.

        While the slice is open, it waits until `waits_for` fits.
        """
        began = self._now()
        try:
            own = await self._write(part, size, ledger.open_s(self._per_s, self._trip_s))
        except LeaseExpired:
            self._trip_s = min(self._now() - began, self._transport.seconds(None))
            raise
        room = 0
        try:
            room = await self._read_room(part, lease=own.lease)
            self._trip_s = min(self._now() - began, self._transport.seconds(None))
            while max(0, room) < waits_for and self._has_waiters and self._now() < own.until:
                await self._wait_for_change(own.until - self._now())
                room = await self._read_room(part)
        finally:
            self._shrink(own, max(0, min(size, room)))
        self._slice = own
        if self._is_stopping:  # its takers were refused, and no timer will return it
            self._close()
            return
        self._closing = self._transport.scheduler.call_later(
            max(0, own.until - self._now()), self._close
        )

    async def _write(self, part: str, size: int, open_s: float) -> Slice:
        await self._deadlines.refresh()
        until, ttl_s = self._now() + open_s, ledger.ttl_s(self._per_s, open_s)
        deadline_ms = self._deadlines.after(ttl_s + ledger.LAG_MAX_S)
        lease = self._transport.new_id()
        own = Slice(part, lease, ttl_s, size, size, until, 0, deadline_ms, self._per_s)
        # Commands that are sent together share a commit.
        writes = [self.rows.timer(ttl_s, own.lease), self._put(own, size)]
        if self._is_new and self.has_options:
            put = self.rows.put(OPTIONS, self._options({}))
            writes.append(self.rows.write(put, given=[self.rows.same(OPTIONS, None)]))
        try:
            for outcome in await asyncio.gather(*writes, return_exceptions=True):
                if isinstance(outcome, LeaseExpired):  # the row may have overtaken its lease
                    await self._put(own, size)
                elif isinstance(outcome, BaseException):
                    raise outcome
        except QuorateError:
            self._leases.undoing.soon(commands.lease_revoke(own.lease))
            raise
        return own

    async def _put(self, own: Slice, size: int, *given: commands.Command) -> None:
        put = self.rows.put(own.part, size, own.ttl_s, own.deadline_ms, lease=own.lease)
        await self.rows.write(put, given=given)
