"""Read-only queries of the state machine, answered from the state at `applied_index`.

Freshness is the caller's concern: `core/group` waits for a read point first.
"""

from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import Any, Literal

from quorate.core.calls import pagination
from quorate.core.calls.pagination import PAGE_BYTES_MAX, cut
from quorate.core.errors import LimitExceeded
from quorate.core.machine.agents.agent_reads import AgentReads
from quorate.core.machine.commands import (
    COMMAND_VERSION,
    INITIAL_VERSION,
    REQUESTS_VERSION,
    TIME_VERSION,
)
from quorate.core.machine.digest import RollingDigest
from quorate.core.machine.jobs.job_reads import JobReads
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.large_values import chunk_keys
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.leases import Leases
from quorate.core.machine.limits import KEY_BYTES_MAX, READ_RECORDS
from quorate.core.machine.locks import LockQueue, LockTable, Who
from quorate.core.machine.names import Names
from quorate.core.machine.records import (
    ElectionRecord,
    Event,
    KvRecord,
    LeaseRecord,
    LockRecord,
    Registration,
)
from quorate.core.machine.request_ids import RequestIds
from quorate.core.machine.sessions import Sessions
from quorate.core.machine.store import prefix_stop
from quorate.core.machine.timekeeping import Timekeeping, TimeRecord
from quorate.core.machine.tombstones import Tombstones
from quorate.core.machine.watch_history import EventLog
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

STEP_BYTES = 1 << 20
"""How much a long range reads at a time."""
_PAGE_SCAN_BYTES = PAGE_BYTES_MAX + 1
"""A scan that this ends has more than a page, because a row counts for more there."""
GET_KEYS_MAX = 1000
"""The number of keys in one `get_many`."""


def check_key_count(count: int) -> None:
    """Raise `LimitExceeded` if one `get_many` cannot read this many keys."""
    if count > GET_KEYS_MAX:
        raise LimitExceeded(f"get_many reads at most {GET_KEYS_MAX} keys at a time, not {count}")


class MachineReads(AgentReads):
    """The queries of `Machine`, which sets the attributes below."""

    applied_index: int
    """The last entry applied."""
    applied_term: int
    effects: WriteBatch
    """What the last applied entry did. A snapshot replaces this object."""
    jobs: JobReads
    """The queries of jobs and queues. A snapshot replaces this object."""
    tombstones: Tombstones
    """The tombstones of the stores. A snapshot replaces this object."""
    _attachments: Attachments
    _kv: KvSpace
    _leases: Leases
    _locks: LockTable
    _elections: LockTable
    _names: Names
    _request_ids: RequestIds
    _time: Timekeeping
    _sessions: Sessions
    _events: EventLog
    _digest: RollingDigest
    _malformed_batches: int

    @property
    def revision(self) -> int:
        """The revision, which every command that changes something increments."""
        return self._fx.revision

    @property
    def log_version(self) -> int:
        """The newest command version, from 6, that every member was recorded to support, or 0."""
        return self._time.log_version

    @property
    def command_version(self) -> int:
        """The newest command version that the group has switched to."""
        if self._time.log_version or self._time.record.era:
            return self._time.log_version or TIME_VERSION
        return REQUESTS_VERSION if self.request_generation else INITIAL_VERSION

    # --- keys and values --------------------------------------------------------------------------

    def kv_get(self, key: str, ns: str = "") -> KvRecord | None:
        return self._kv.record(ns, key)

    def kv_deadline_ms(self, key: str, ns: str) -> int | None:
        return self._kv.deadline_ms(ns, key)

    def kv_get_or_tombstone(self, key: str, ns: str) -> KvRecord | None:
        """Like `kv_get`, but also finds the tombstone of a store's key."""
        return self._kv.record_or_tombstone(ns, key)

    def kv_range(
        self,
        *,
        prefix: str | None = None,
        start: str = "",
        stop: str | None = None,
        ns: str = "",
        limit: int = READ_RECORDS,
        reverse: bool = False,
    ) -> list[KvRecord]:
        """Return records in key order, either with `prefix` or with start <= key < stop."""
        if prefix is not None:
            return self._kv.range_prefix(ns, prefix, start, limit, reverse=reverse)
        return self._kv.range(ns, start, stop, limit, reverse=reverse)

    def kv_rows(
        self, prefix: str, ns: str, *, start: str = "", step: int = 100
    ) -> Iterator[KvRecord]:
        """All records that begin with `prefix`, in key order, read `step` at a time."""
        while page := self._kv.range_prefix(ns, prefix, start, step, bytes_max=STEP_BYTES):
            yield from page
            start = page[-1].key + "\0"

    def kv_page(
        self, prefix: str, after: str, ns: str, limit: int
    ) -> tuple[list[KvRecord], bool, int]:
        """Return one page after the key `after`: (records, whether more follow, revision)."""
        start = after + "\0" if after else ""
        rows = self._kv.range_prefix(ns, prefix, start, limit + 1, bytes_max=_PAGE_SCAN_BYTES)
        return *_page_of(rows, limit), self.revision

    def kv_rows_reverse(
        self, prefix: str, ns: str, *, stop: str | None = None, step: int = 100
    ) -> Iterator[KvRecord]:
        """As `kv_rows`, in descending order and below the key `stop`."""
        while page := self._kv.range_below(ns, prefix, stop, step, bytes_max=STEP_BYTES):
            yield from page
            stop = page[-1].key

    def kv_page_reverse(
        self, prefix: str, after: str, ns: str, limit: int
    ) -> tuple[list[KvRecord], bool, int]:
        """As `kv_page`, in descending order."""
        rows = self._kv.range_below(
            ns, prefix, after or None, limit + 1, bytes_max=_PAGE_SCAN_BYTES
        )
        return *_page_of(rows, limit), self.revision

    def kv_many(self, keys: list[str], ns: str) -> list[KvRecord]:
        """Return the records of those keys that exist. Raises `LimitExceeded`."""
        check_key_count(len(keys))
        records = (row for key in keys if (row := self._kv.record(ns, key)) is not None)
        rows, more = cut(records, len(keys), size=_size_of)
        if more:
            raise LimitExceeded(
                f"the values of these {len(keys)} keys exceed {PAGE_BYTES_MAX} bytes: "
                "read fewer keys at a time"
            )
        return rows

    def large_chunk(self, key: bytes) -> bytes | None:
        """Return one chunk of a large value, by one of its `chunk_keys`."""
        return self._kv.large.chunk(key)

    def large_value(self, reference: bytes) -> bytes | None:
        """Return a whole large value, or None if it is gone.

        On an event loop, use `LargeValueTransfer.load`.
        """
        chunks = [self._kv.large.chunk(key) for key in chunk_keys(reference)]
        return None if None in chunks else b"".join(filter(None, chunks))

    # --- leases, locks, elections -----------------------------------------------------------------

    def ended_agent_leases(self) -> list[int]:
        """Return the leases that have ended, but to which agents are still bound."""
        return [lease for lease, _ in self.agent_leases() if self.lease(lease) is None]

    def lease(self, lease: int) -> LeaseRecord | None:
        return self._attachments.lease(lease)

    def leases(self, *, after: int = 0, limit: int | None = None) -> list[LeaseRecord]:
        """Return the leases with an ID above `after`, in order."""
        return self._attachments.leases(after, limit)

    def lock(self, name: str) -> LockRecord | None:
        """Return the lock's holder and waiters, or None if it is free."""
        line = self._locks.get(name)
        return None if line is None else _lock(name, line)

    def locks(
        self, prefix: str = "", *, limit: int = READ_RECORDS, after: str = ""
    ) -> list[LockRecord]:
        """Return the held locks after `after` that start with `prefix`, in order."""
        start, stop = _span(prefix, after)
        return [_lock(name, line) for name, line in self._locks.scan(start, stop, limit)]

    def election(self, name: str) -> ElectionRecord | None:
        """Return the election's leader and candidates, or None if it has no leader."""
        line = self._elections.get(name)
        return None if line is None else _election(name, line)

    def elections(
        self, prefix: str = "", *, limit: int = READ_RECORDS, after: str = ""
    ) -> list[ElectionRecord]:
        """Return, in order, the elections after `after` that have `prefix` and a leader."""
        start, stop = _span(prefix, after)
        return [_election(name, line) for name, line in self._elections.scan(start, stop, limit)]

    def lock_holders(self, name: str) -> Iterable[Who]:
        """Return the claims that hold a lock, in the order of its queue."""
        line = self._locks.get(name)
        return () if line is None else line.holders()

    def claim_token(
        self, kind: Literal["lock", "election"], name: str, lease: int, owner: bytes
    ) -> int | None:
        """Return the claim's token if it is granted, 0 if it is waiting, and otherwise None."""
        queues = self._locks if kind == "lock" else self._elections
        return queues.token_of(name, lease, owner)

    # --- names ------------------------------------------------------------------------------------

    def name(self, name: str) -> Registration | None:
        return self._names.get(name)

    def names(
        self,
        prefix: str = "",
        *,
        pattern: str | None = None,
        limit: int = READ_RECORDS,
        after: str = "",
    ) -> list[Registration]:
        """Return the registrations after `after` that start with `prefix` and match `pattern`."""
        return self._names.find(prefix, pattern, limit, after)

    def names_page(
        self, prefix: str, pattern: str | None, after: str, limit: int
    ) -> tuple[list[Registration], bool, int]:
        """As `kv_page`."""
        rows = self.names(prefix, pattern=pattern, limit=limit + 1, after=after)
        return *cut(rows, limit), self.revision

    def names_count(self, prefix: str = "") -> int:
        """Count the registered names that start with `prefix`. An empty one needs no scan."""
        return self._names.count_prefix(prefix)

    # --- cluster time -----------------------------------------------------------------------------

    @property
    def time(self) -> TimeRecord:
        """What the last tick recorded. For the current time, use `group.time`."""
        return self._time.record

    @property
    def entry_writes(self) -> int:
        """About how many rows the last entry wrote or deleted."""
        return len(self._fx.parts) // 3

    @property
    def entry_deadline_ms(self) -> int:
        """The earliest deadline that the last applied entry gave to a key, or 0."""
        return self._kv.expiry.earliest_added_ms(self.applied_index)

    def next_deadline_ms(self) -> int | None:
        """Return the cluster time at which the next key or upload expires, or None."""
        return min(
            filter(None, (self._kv.expiry.next_ms(), self._kv.large.next_ms())), default=None
        )

    # --- request IDs ------------------------------------------------------------------------------

    @property
    def request_generation(self) -> int:
        """The current generation of request IDs, or 0 until the group enables them."""
        return self._request_ids.generation

    def knows_request(self, request: bytes) -> bool:
        """Return whether a command was applied under this request ID."""
        return self._request_ids.find(request) is not None

    def request_answer(self, request: bytes) -> Any | None:
        """Return the answer that is stored under a request ID, or None if the ID is unknown."""
        recorded = self._request_ids.find(request)
        return None if recorded is None else codec.loads(recorded)[3]

    @property
    def requests_size_bytes(self) -> int:
        """The stored size of all request IDs, including those that are due for deletion."""
        return self._request_ids.size_bytes

    @property
    def requests_to_forget(self) -> bool:
        """Whether any IDs older than the last two generations remain."""
        return self._request_ids.is_sweeping

    # --- history, health --------------------------------------------------------------------------

    def read_events(self, from_revision: int, limit: int = READ_RECORDS) -> tuple[list[Event], int]:
        """Return the events from `from_revision`, and the revision to continue from.

        Revisions are never split, so there can be more than `limit` events. Raises `Compacted` if
        the history is incomplete.
        """
        return self._events.read(from_revision, limit)

    def check_cursor(self, cursor: int) -> None:
        """Raise `Compacted` for a cursor from history that a restore or recovery has lost."""
        self._events.check_cursor(cursor)

    @property
    def first_revision(self) -> int:
        """The revision at which this group began: 0 unless it was restored or recovered."""
        return self._events.gaps[-1][1] if self._events.gaps else 0

    @property
    def inherited_revision(self) -> int:
        """The last revision that a restored or recovered group shares with its source, or 0."""
        return self._events.gaps[-1][0] if self._events.gaps else 0

    @property
    def events_oldest_revision(self) -> int:
        return self._events.oldest_revision

    @property
    def events_bytes_max(self) -> int:
        """The limit for the size of the history."""
        return self._events.bytes_max

    @property
    def is_trimming_events(self) -> bool:
        """Whether the history exceeds a limit, so that the next entry will delete more of it."""
        return self._events.is_trimming

    @property
    def digest(self) -> bytes:
        """The rolling digest at `applied_index`: 16 bytes."""
        return self._digest.value

    def digest_at(self, index: int) -> bytes | None:
        """Return the digest at one of the last 1024 applied indexes, or else None."""
        return self._digest.back(self.applied_index - index)

    def statistics(self) -> dict[str, object]:
        return {
            "applied_index": self.applied_index,
            "applied_term": self.applied_term,
            "revision": self.revision,
            "digest": self._digest.value.hex(),
            "command_version": COMMAND_VERSION,
            "keys": self._kv.count,
            "large_values": self._kv.large.count,
            "names": self._names.count,
            "agents": self._agent_rows.count,
            "agents_dying": self._agent_rows.dying,
            "locks": self._locks.count,
            "elections": self._elections.count,
            "leases": self._leases.count,
            "requests_size_bytes": self.requests_size_bytes,
            "malformed_batches_total": self._malformed_batches,
            **self._sessions.statistics(),
            **self._events.statistics(),
        }


def _lock(name: str, line: LockQueue) -> LockRecord:
    holder = line.holder
    return LockRecord(name, line.token, holder.lease, holder.owner, line.waiters)


def _election(name: str, line: LockQueue) -> ElectionRecord:
    holder = line.holder
    return ElectionRecord(name, line.token, holder.value, holder.lease, holder.owner, line.waiters)


def _span(prefix: str, after: str) -> tuple[bytes, bytes | None]:
    start = prefix.encode()
    stop = prefix_stop(start)
    return (max(start, after.encode() + b"\0") if after else start), stop


def _page_of(rows: list[KvRecord], limit: int) -> tuple[list[KvRecord], bool]:
    """Like `cut`, which is needed only if the rows could exceed the size of a page."""
    size_bytes_max = sum(map(len, map(itemgetter(1), rows))) + len(rows) * 2 * KEY_BYTES_MAX
    if size_bytes_max <= pagination.PAGE_BYTES_MAX:
        return rows[:limit], len(rows) > limit
    return cut(rows, limit, size=_size_of)


def _size_of(row: KvRecord) -> int:
    return len(row.key.encode()) + len(row.value) + 15  # as `size_of` counts the pair
