"""Rebuilds a state from the best snapshot and the events after it, and saves new snapshots.

The result always equals a fold of all events. A missing or unreadable snapshot only costs time.
"""

from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any

from quorate.consistency.events import snapshot_policy
from quorate.consistency.events.event import STRONG, Event, Keys, Version
from quorate.consistency.events.log_storage import LogStorage
from quorate.consistency.events.reader import EventReadOptions, LogReader
from quorate.consistency.events.snapshot_policy import (
    FoldFunction,
    Snapshot,
    Target,
)
from quorate.core.errors import QuorateError, Unavailable, Unreadable
from quorate.core.values import codec


@dataclass(eq=False, repr=False)
class FoldRunner:
    """The rebuilds of one log on one host."""

    storage: LogStorage
    keys: Keys
    reading: LogReader
    every_events: int

    def __post_init__(self) -> None:
        names = ("folded", "unreadable", "snapshots_used", "snapshots_made", "snapshots_not_kept")
        self.counts = dict.fromkeys(names, 0)

    async def rebuild(
        self,
        fold: FoldFunction,
        initial: Any,
        target: Target,
        how: EventReadOptions,
        *,
        name: str | None,
        fold_version: int | None,
    ) -> Any:
        """See `EventLog.rebuild`."""
        start = codec.encode_value(initial)
        view = STRONG if how.strong else "all"
        fold_id = None
        if name and fold_version is not None:
            fold_id = snapshot_policy.fold_id(name, fold_version, view, start)
        kept = await self._snapshots(fold_id, how) if fold_id else []
        base = await self._best(kept, target, how)
        version: Version = dict(base.version) if base else {}
        state = codec.decode_value(base.state if base else start)
        self.counts["snapshots_used"] += base is not None
        folded = 0
        due = self.every_events
        last = None
        made = list[Snapshot]()
        may_save = fold_id is not None
        async with aclosing(self.reading.walk(dict(version), target, how)) as walk:
            async for event, counts in walk:
                if counts and isinstance(event.value, Unreadable):
                    may_save = self._leave_out(event)
                elif counts:
                    state = fold(state, event)
                version[event.strand] = event.number
                last = event
                self.counts["folded"] += 1
                folded += 1
                if folded >= due and may_save:
                    due = snapshot_policy.next_due(folded, self.every_events)
                    made += self._snapshot(version, event, state)
                    last = None
        if last and may_save and folded >= self.every_events:
            made += self._snapshot(version, last, state)
        if fold_id:
            await self._keep(fold_id, kept, made[-snapshot_policy.SLOTS :])
        return state

    def _leave_out(self, event: Event) -> bool:
        """Report an unreadable event, and return False to stop saving snapshots.

        A later version of this host may be able to read the event.
        """
        self.counts["unreadable"] += 1
        self.storage.on_problem(
            f"log {event.log!r}: event {event.number} of strand {event.strand!r} is unreadable "
            f"and was skipped in a rebuild: {event.value}"
        )
        return False

    def _snapshot(self, version: Version, last: Event, state: Any) -> list[Snapshot]:
        data = snapshot_policy.encoded_state(state)
        self.counts["snapshots_not_kept"] += data is None
        return [] if data is None else [Snapshot(dict(version), last.order, data)]

    async def _snapshots(self, fold_id: str, how: EventReadOptions) -> list[Snapshot | None]:
        rows: list[Any] = [None] * snapshot_policy.SLOTS
        for slot in range(snapshot_policy.SLOTS):
            key = self.keys.snapshot(fold_id, slot)
            with suppress(Unavailable):  # the events may be available without the key's owners
                rows[slot] = await self.storage.fetch(key, "local", None, how.timeout)
        return list(map(snapshot_policy.from_row, rows))

    async def _best(
        self, kept: list[Snapshot | None], target: Target, how: EventReadOptions
    ) -> Snapshot | None:
        """Return the longest valid snapshot whose last events this host has."""
        for one in sorted(filter(None, kept), key=lambda one: -one.events):
            if not await self._has(one.version, how):
                continue
            if snapshot_policy.usable(one, target, await self.reading.following(one.version, how)):
                return one
        return None

    async def _has(self, version: Version, how: EventReadOptions) -> bool:
        """Return whether this host has a snapshot's events. Another host may have saved it."""
        for strand, number in version.items():
            if not await self.reading.get(strand, number, how):
                return False
        return True

    async def _keep(self, fold_id: str, kept: list[Snapshot | None], made: list[Snapshot]) -> None:
        for one in made:
            slot = snapshot_policy.slot_for(kept, one.events)
            kept[slot] = one
            key = self.keys.snapshot(fold_id, slot)
            with suppress(QuorateError):  # without the snapshot, the next rebuild only takes longer
                await self.storage.put(
                    key, snapshot_policy.to_row(one), {"consistency": "eventual"}
                )
                self.counts["snapshots_made"] += 1
