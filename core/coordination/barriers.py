"""Distributed barriers: `await host.barrier("epoch-7", 8).wait(timeout=30)`.

Each waiting party writes a row `[parties]` on its own lease. A party that finds enough rows writes
the row `round`, which holds `[revision of the last party, their leases]`. A party continues only
after it has seen its lease in that row. Parties read rounds from the watch history, so a slow party
misses none. The last party to leave deletes the row.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core.calls.caller import Resource, recorded
from quorate.core.calls.retry import Backoff, OutcomeTracker
from quorate.core.coordination.claims import Claims, LocalParties
from quorate.core.coordination.guard_and_barrier_rows import (
    AGAIN_S,
    BARRIERS,
    Row,
    Rows,
    check_name,
    may_pass,
)
from quorate.core.coordination.leases import Lease
from quorate.core.errors import (
    Compacted,
    LeaseExpired,
    OutcomeUnknown,
    QuorateError,
    Refused,
    UsageError,
)
from quorate.core.group.watch import Watch
from quorate.core.machine import argument_checks
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.core.system.tasks import time_limit

PARTIES_MAX: Final = 1024
PARTY_BYTES_MAX: Final = 128
TTL_S: Final = 10.0
ROUND: Final = "round"
KIND: Final = "barrier"


def waiting_in(found: dict[str, Row]) -> list[tuple[str, Row]]:
    """Return the parties that no round has released, in order of arrival."""
    through = found[ROUND].fields[0] if ROUND in found else 0
    rows = [(part, row) for part, row in found.items() if part != ROUND and row.written > through]
    return sorted(rows, key=lambda one: one[1].written)


class Barrier:
    """A reusable barrier that releases callers in groups of `parties`, like `asyncio.Barrier`.

    Get one from `host.barrier(name, parties)`. The callers can be on any hosts or clients.

    Example:
        ```python
        position = await host.barrier("epoch-7", 8).wait(timeout=30)
        if position == 0:
            print("all 8 workers have arrived")
        ```
    """

    def __init__(self, claims: Claims, name: str, parties: int, ttl: float | None) -> None:
        argument_checks.integer("number of parties", parties, 1, PARTIES_MAX)
        self.name = check_name(KIND, name)
        self.parties = parties
        self._claims = claims
        self._transport = claims.group
        self._ttl_s = TTL_S if ttl is None else ttl
        self._rows = Rows(self._transport, BARRIERS, name, f"barrier {name!r}")

    @property
    def _resource(self) -> Resource:
        return Resource(self.name, is_own=False)

    @recorded
    async def waiting(self, *, timeout: float | None = None) -> int:
        """Count the parties that are waiting.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The number of waiting parties in the whole cluster.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return len(waiting_in(await self._rows.read(timeout=timeout)))

    async def wait(self, *, timeout: float | None = None, party: str | None = None) -> int:
        """Wait until all parties have arrived.

        Args:
            timeout: Seconds to wait. By default the call waits indefinitely.
            party: A name for this party. A later call with the same name replaces this one, so a
                restarted process is not counted twice.

        Returns:
            The caller's position in the round, from 0 for the first arrival to `parties - 1`.

        Raises:
            Timeout: Not all parties arrived in time. The arrival is withdrawn in the background.
                A round may still count it until then, so the outcome is `unknown`.
            Refused: A later call with the same `party` replaced this one.
            UsageError: Other callers are waiting with a different number of parties.
            OutcomeUnknown: The caller was out of contact for too long to be able to tell whether
                its round completed.
        """
        if party is not None:
            argument_checks.text("party", party, PARTY_BYTES_MAX)
        seconds = None if timeout is None else self._transport.seconds(timeout)
        failure = f"{self._rows.what}: not all {self.parties} parties arrived"
        with OutcomeTracker() as outcome:
            async with time_limit(seconds, failure):
                while (place := await self._attend(party, outcome)) is None:
                    outcome.may_be_applied = False  # the arrival ended without a round
                return place % self.parties

    async def _attend(self, party: str | None, outcome: OutcomeTracker) -> int | None:
        """Wait under one lease. Return the position in `round`, or None if the lease ends."""
        claims, rows = self._claims, self._rows
        await claims.wait_left(KIND, self.name)  # a retry must not count its own earlier row
        await self._with_retries(lambda: rows.read("local"))
        changes = rows.watch()
        lease = await self._with_retries(lambda: claims.leases.grant(self._ttl_s))
        part = f"#{lease.id:x}" if party is None else f"={party}"
        place, here = None, claims.gatherings.setdefault((self.name, self.parties), LocalParties())
        here.present += 1
        try:
            if await self._arrive(part, lease, outcome):
                outcome.may_be_applied = True  # others may count this party from now on
                here.unseen.add(lease.id)
                async with here.check_lock:
                    await self._with_retries(lambda: self._let_through(lease.id, here.unseen))
                place = await self._wait_named(changes, part, lease.id)
        finally:
            leaving = claims.leases.drop(lease)
            here.unseen.discard(lease.id)
            here.present -= 1
            if not here.present:
                del claims.gatherings[self.name, self.parties]
                claims.leases.undoing.run(self._clear(leaving))
            if place is None:
                claims.leave(KIND, self.name, leaving)
        return place

    async def _with_retries[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        while True:
            async with Backoff(
                AGAIN_S, gives_up=lambda error: not may_pass(self._transport, error)
            ):
                return await ask()

    def _check_parties(self, waiting: list[tuple[str, Row]]) -> None:
        if waiting and (parties := waiting[0][1].fields[0]) != self.parties:
            raise UsageError(
                f"{self._rows.what}: this call expects {self.parties} parties, but other callers "
                f"are waiting for {parties}; use the same party count in every caller"
            )

    async def _arrive(self, part: str, lease: Lease, outcome: OutcomeTracker) -> bool:
        """Write this party's row. Return False if the lease ended before the row was written."""
        rows = self._rows

        async def put() -> None:
            row = rows.put(part, self.parties, lease=lease.id)
            try:
                await rows.write(row, given=[rows.not_on(part, lease.id)])
            except QuorateError as error:
                outcome.record(error)
                raise
            except asyncio.CancelledError:  # the deadline passed while the write was in flight
                outcome.may_be_applied = True
                raise

        try:
            await self._with_retries(put)
        except LeaseExpired as error:
            if outcome.may_be_applied:
                raise self._unknown() from error
            return False
        return True

    async def _let_through(self, lease: int, unseen: set[int]) -> None:
        """Release any round that was completed by this party or by others in this process."""
        while lease in unseen:
            came = set(unseen)
            found = await self._rows.read()
            waiting = waiting_in(found)
            unseen -= came - {row.lease for _, row in waiting}
            if lease in unseen:
                self._check_parties(waiting)
                full = self._full_rounds(waiting)
                if not full or await self._write_round(found.get(ROUND), full):
                    unseen -= came

    async def _write_round(self, before: Row | None, full: list[tuple[str, Row]]) -> bool:
        """Release all full rounds in one write.

        The rows of the first parties are compared too, because the row `round` may have been
        written and deleted again since the read.
        """
        rows = self._rows
        given = [rows.same(ROUND, before), *(rows.same(*one) for one in full[: TXN_OPS_MAX - 1])]
        leases = [row.lease for _, row in full]
        return await rows.write(rows.put(ROUND, full[-1][1].written, leases), given=given)

    def _full_rounds(self, waiting: list[tuple[str, Row]]) -> list[tuple[str, Row]]:
        alike = [one for one in waiting if one[1].fields[0] == self.parties]
        return alike[: len(alike) - len(alike) % self.parties]

    async def _wait_named(self, changes: Watch, part: str, lease: int) -> int | None:
        """Return this lease's position in its round, or None if its row is deleted first."""
        rows, there = self._rows, 0  # the revision of this party's row
        own, round_ = rows.prefix + part, rows.prefix + ROUND
        while True:
            try:
                page = await changes.take_page()
            except Compacted as error:
                found = await self._with_retries(rows.read)
                changes = rows.watch()
                if ROUND in found and lease in found[ROUND].fields[1]:
                    return found[ROUND].fields[1].index(lease)
                if any(row.lease == lease for _, row in waiting_in(found)):
                    there = found[part].written
                    continue
                raise self._unknown() from error
            for event in page:
                if event.key == round_ and event.value:
                    through, leases = rows.fields(event.value)
                    if lease in leases:
                        return leases.index(lease)
                    if 0 < there <= through:
                        raise UsageError(
                            f"{rows.what}: this call expects {self.parties} parties, but the "
                            "round completed with a different number; use the same party count "
                            "in every caller"
                        )
                elif event.key == own and event.lease == lease:
                    if not event.value:
                        return None
                    there = event.revision
                elif event.key == own and there:
                    raise Refused(
                        f"{rows.what}: another call with party={part[1:]!r} has replaced this one"
                    )

    def _unknown(self) -> OutcomeUnknown:
        return OutcomeUnknown(
            f"{self._rows.what}: this caller was out of contact for too long to tell whether its "
            "round completed"
        )

    async def _clear(self, dropped: asyncio.Task[Any]) -> None:
        rows = self._rows
        await dropped
        with suppress(QuorateError):
            found = await rows.read("local")
            if list(found) == [ROUND]:
                await rows.write(rows.delete(ROUND), given=[rows.same(ROUND, found[ROUND])])
