"""The strong plane: stamped records in the Raft group, in one namespace per store.

Each write is one atomic, linearizable command. `peek` reads this host's copy, for the levels that
allow stale reads. Values are opaque bytes here.
"""

from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Any, NamedTuple, NoReturn

from quorate.consistency.catalog import Catalog
from quorate.core.coordination.read_modify_write import CONFLICTS_MAX, UpdateTarget, WriteExtender
from quorate.core.coordination.shared_updates import link_command
from quorate.core.errors import NotCommitted, Refused
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied
from quorate.core.machine import commands, results
from quorate.core.machine.limits import IDS_MAX
from quorate.core.machine.timestamped_records import encode_stamped, read_stamped
from quorate.core.machine.write_batch import EVENT_FIELDS, STORE_PREFIX
from quorate.core.structures.dicts import totals

NEVER_WRITTEN = 0
ABSENT_KEYS_MAX = 16_384
"""How many keys without a strong record a host remembers, in all stores together."""


def thing_of(store: str, key: str, tries: int = -1) -> str:
    """Return the scope of an update's request ID. `tries` numbers the attempts of an `update`."""
    thing = f"store\0{store}\0{key}"
    return thing if tries < 0 else f"{thing}\0{tries}"


def raise_refusal(store: str, key: str, answer: Any) -> NoReturn:
    """Raise the error for a command's failed result."""
    results.raise_for(answer, f"store {store!r}, key {key!r}")
    raise Refused(f"store {store!r}, key {key!r}: refused: {answer!r}")


Change = Callable[[bytes | None], bytes | None]
"""Maps the current value (None if missing) to the new value (None to delete)."""


class StrongRecord(NamedTuple):
    """A key in the strong plane."""

    stamp: int
    value: bytes | None
    """None if the key was deleted."""
    version: int
    """Grows with each strong write of the key. Compare-and-set checks this number."""


ABSENT = StrongRecord(0, None, NEVER_WRITTEN)
"""The record of a key that was never written strongly, or whose tombstone was collected."""


class StrongWrite(NamedTuple):
    """Where a strong write was applied."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    version: int
    stamp: int
    is_change: bool = True
    """False for a delete that found no value."""


def write_of(store: str, key: str, applied: Applied) -> StrongWrite | None:
    """Return a command's write, or None if its compare failed. Raises any other refusal."""
    index, term, answer = applied
    if not results.is_failed(answer):
        return StrongWrite(term, index, *answer[1:])
    if results.failure_code(answer) != "compare_failed":
        raise_refusal(store, key, answer)
    return None


class StrongPlane:
    """The strong records of all stores, as one host sees them.

    `new_stamp(floor)` reads the host's hybrid logical clock. Calls end within `timeout_s` seconds,
    and raise `Unavailable` if the group cannot complete them. A write raises `NotFound` if it was
    ordered after the deletion of its store.
    """

    def __init__(self, group: Group, new_stamp: Callable[[int], int], catalog: Catalog) -> None:
        self._catalog = catalog
        self._group = group
        self.new_stamp = new_stamp
        self._populated: set[str] = set()
        self._empty: set[str] = set()
        """The stores that had no record at the checked log index and revision."""
        self._absent: dict[str, set[str]] = {}
        """By store, keys that had no record then."""
        self._absent_added = 0
        self._checked_index: int = -1
        self._checked_revision = -1
        self.counts = dict.fromkeys(("writes", "conflicts", "reads"), 0)

    # --- reading ----------------------------------------------------------------------------------

    @property
    def applied_index(self) -> int:
        """The index up to which this host has applied the group's log."""
        return self._group.machine.applied_index

    def has_any(self, store: str) -> bool:
        """Return whether the store has or has had any strong record on this host.

        A negative result is cached until an entry changes the store, and a positive one for ever.
        """
        if store in self._populated:
            return True
        machine = self._group.machine
        if machine.revision != self._checked_revision:
            self.on_applied()
        if store in self._empty:
            return False
        ns = STORE_PREFIX + store
        if machine.kv_range(ns=ns, limit=1) or machine.tombstones.has_any(ns):
            self._populated.add(store)
            return True
        self._empty.add(store)
        return False

    def peek(self, store: str, key: str) -> StrongRecord:
        """Return this host's copy of the record, or `ABSENT`.

        Every weaker read and update asks this, so the missing records are remembered.
        """
        if self._group.machine.revision != self._checked_revision:
            self.on_applied()
        if key in self._absent.get(store, ()) or not self.has_any(store):
            return ABSENT
        if row := self._group.machine.kv_get_or_tombstone(key, STORE_PREFIX + store):
            return StrongRecord(*read_stamped(row.value), row.version)
        if self._absent_added >= ABSENT_KEYS_MAX:
            self._absent = {}
            self._absent_added = 0
        self._absent.setdefault(store, set()).add(key)
        self._absent_added += 1
        return ABSENT

    def on_applied(self) -> None:
        """Forget which records are missing, as far as the last entry may have changed that."""
        machine = self._group.machine
        index = machine.applied_index
        events = machine.entry_events
        if index == self._checked_index + 1 and events:  # a snapshot leaves no events
            for ns in {*events[2::EVENT_FIELDS]}:
                if ns.startswith(STORE_PREFIX):
                    store = ns.removeprefix(STORE_PREFIX)
                    self._empty.discard(store)
                    if store in self._absent:
                        self._absent[store].difference_update(events[3::EVENT_FIELDS])
        elif machine.revision != self._checked_revision:
            self._empty.clear()
            self._absent = {}
            self._absent_added = 0
        self._checked_index, self._checked_revision = index, machine.revision

    def last_version(self, store: str, key: str) -> int:
        """Return the version that the key's next write follows. It is 0 only for an unused key.

        A key without a record may have had a tombstone that was collected.
        """
        if not self.has_any(store):
            return NEVER_WRITTEN
        tombstones = self._group.machine.tombstones
        return self.peek(store, key).version or tombstones.version_floor(STORE_PREFIX + store)

    def catch_up(self, timeout_s: float) -> Awaitable[object]:
        """Wait until `peek` shows every write that was acknowledged before this call."""
        self.counts["reads"] += 1
        return self._group.read_point("linearizable", timeout_s)

    async def read(self, store: str, key: str, timeout_s: float) -> StrongRecord:
        """Read the record linearizably."""
        await self.catch_up(timeout_s)
        return self.peek(store, key)

    def keys(self, store: str, prefix: str, after: str, limit: int) -> list[str]:
        """List the existing keys that start with `prefix` and sort after `after`, in order."""
        start = after + "\0" if after else ""
        step = min(limit, 256)
        rows = self._group.machine.kv_rows(prefix, STORE_PREFIX + store, start=start, step=step)
        return list(
            islice((row.key for row in rows if read_stamped(row.value)[1] is not None), limit)
        )

    # --- writing ----------------------------------------------------------------------------------

    async def put(
        self,
        store: str,
        key: str,
        value: bytes | None,
        *,
        floor: int = 0,
        version: int = -1,
        timeout_s: float,
        request_id: str = "",
        intent: object = None,
        stamp: int = 0,
    ) -> StrongWrite:
        """Write a value, or delete it if None, with `stamp` or else a new stamp above `floor`.

        If `version` is 0 or more, raises `Refused` unless the key has exactly that version.
        """
        new_stamp = self.new_stamp(stamp or floor)  # refuses a stamp that is too far ahead
        index, term, answer = await self.propose(
            store, key, value, stamp or new_stamp, version, timeout_s, request_id, intent=intent
        )
        if results.is_failed(answer):
            raise_refusal(store, key, answer)
        return StrongWrite(term, index, *answer[1:])

    async def update(
        self,
        store: str,
        key: str,
        change: Change,
        *,
        floor: Callable[[], int] = lambda: 0,
        timeout_s: float,
        request_id: str = "",
        on_progress: Callable[[], float] = lambda: 0.0,
        add_writes: WriteExtender = lambda write, _: write,
    ) -> StrongWrite:
        """Apply `change` by compare-and-set, retrying on conflict until the deadline.

        The first attempt uses this host's copy; the compare detects if it is stale. The group
        stores the result of each attempt under the request ID. A repeated request therefore ends
        with the same write, and does not call `change` for attempts that were already made.
        `on_progress` and `add_writes`, which gets the attempt's stamp, are as for `kv`'s `change`.

        Raises `NotCommitted` if every attempt conflicts. Exceptions from `change` propagate.
        """
        now = self._group.clock.monotonic
        until = now() + timeout_s

        def left() -> float:
            return max(0.0, until - now())

        tries = 0
        is_current = bool(request_id)
        record = await self.read(store, key, left()) if is_current else self.peek(store, key)
        while True:
            value, version = None, IDS_MAX  # never matches; only fetches the stored result
            if not (
                request_id and self._group.once.is_done(thing_of(store, key, tries), request_id)
            ):
                try:
                    value = change(record.value)
                    version = record.version
                except Exception:
                    if is_current:
                        raise
                    # No compare will show whether the error came from a stale copy.
                    stale, record, is_current = record, await self.read(store, key, left()), True
                    self._catalog.refuse_deleted(store)
                    if record == stale:
                        raise
                    continue
            stamp = self.new_stamp(floor())
            write = self.propose(store, key, value, stamp, version, left(), request_id, tries)
            applied = await add_writes(write, max(stamp, record.stamp + 1))
            if tries < CONFLICTS_MAX:
                until = max(until, now() + on_progress())
            if written := write_of(store, key, applied):
                return written
            self.counts["conflicts"] += 1
            tries += 1
            if not left():
                raise NotCommitted(
                    f"store {store!r}, key {key!r}: other writers won all {tries} attempts before "
                    "the deadline; nothing was changed"
                )
            if applied[0] > self.applied_index:  # this host's disk is full, so its state lags
                await self._group.read_point("linearizable", left())
            record = self.peek(store, key)
            is_current = True

    async def link(
        self, store: str, key: str, stamp: int, before: bytes, value: bytes, timeout_s: float
    ) -> Applied:
        """Write `value` with `stamp` if the record is `before` with the preceding stamp.

        A version would not identify that record, because another host's write can take it. The
        result has the form of `propose`'s.
        """
        records = encode_stamped(stamp - 1, before), encode_stamped(stamp, value)
        command, size_bytes = link_command(UpdateTarget(STORE_PREFIX + store, key, 0), *records)
        self.counts["writes"] += 1
        index, term, answer = await self._group.propose(command, size_bytes, timeout_s)
        if not results.is_failed(answer):
            revision, held, puts = answer
            answer = [revision, puts[0][0], stamp] if held else results.failed("compare_failed")
        await self._catalog.check_write(store, (index, term, answer))
        return index, term, answer

    async def propose(
        self,
        store: str,
        key: str,
        value: bytes | None,
        stamp: int,
        version: int,
        timeout_s: float | None,
        request_id: str = "",
        tries: int = -1,
        *,
        intent: object = None,
    ) -> Applied:
        """Propose one command. Its result is `[revision, version, stamp]` or a failure."""
        command = commands.put_stamped(key, value, stamp, STORE_PREFIX + store, version=version)
        self.counts["writes"] += 1
        size_bytes = len(key) + len(value or b"") + 80
        if request_id:
            thing = thing_of(store, key, tries)
            applied = await self._group.once.propose(
                thing, command, size_bytes, timeout_s, request_id, intent=intent
            )
        else:
            applied = await self._group.propose(command, size_bytes, timeout_s)
        await self._catalog.check_write(store, applied)
        return applied

    def statistics(self) -> dict[str, object]:
        return totals(self.counts)
