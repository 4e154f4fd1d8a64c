"""The state machine's key-value commands and reads.

A key is stored as `namespace NUL key`. A record is a fixed header (create revision, last revision,
version, and lease or deadline) followed by the opaque value. Every command does all its checks
before its first write.
"""

from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any, Final

from quorate.core.machine import lease_attachments
from quorate.core.machine.commands import EXPIRED_EVENT_VERSION, Ttl
from quorate.core.machine.compares import NotOrdered, holds
from quorate.core.machine.expiry import DEADLINE, TTL_LEASE, ExpiryIndex
from quorate.core.machine.large_values import LargeValues, has_references
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import EXPIRED_BYTES_MAX, EXPIRED_KEYS_MAX, SCAN_PAGE_RECORDS
from quorate.core.machine.records import EXPIRED, KvRecord
from quorate.core.machine.results import (
    LEASE_EXPIRED,
    LEASE_FULL,
    MALFORMED,
    NO_TTL,
    NOT_FOUND,
    NOT_ORDERED,
    Result,
    failed,
)
from quorate.core.machine.store import KV, TOMBSTONES, prefix_stop
from quorate.core.machine.write_batch import STORE_PREFIX, WriteBatch
from quorate.core.structures.tuples import maker
from quorate.core.values import codec

HEADER: Final = Struct(">QQQQ")
HEADER_BYTES: Final = HEADER.size
_pack = HEADER.pack
_unpack_from = HEADER.unpack_from
_new_record = maker(KvRecord)


def stored_key(ns: str, key: str) -> bytes:
    return f"{ns}\0{key}".encode()


def record_of(key: str, data: bytes) -> KvRecord:
    create, mod, version, lease = _unpack_from(data)
    lease = lease if lease < DEADLINE else TTL_LEASE
    return _new_record((key, data[HEADER_BYTES:], create, mod, version, lease))


class KvSpace:
    """The key-value space. `count` is the number of keys in all namespaces."""

    __slots__ = (
        "_attachments",
        "_fx",
        "_get",
        "_put",
        "_resume",
        "_version",
        "count",
        "expiry",
        "large",
    )

    def __init__(
        self, fx: WriteBatch, attachments: Attachments, count: int, version: Callable[[], int]
    ) -> None:
        self._fx = fx
        self._version = version
        self._get = fx.get
        self._put = fx.put
        self._attachments = attachments
        self._resume = (b"", 0, b"")
        """(prefix, revision, first remaining key) of an unfinished `delete_prefix`."""
        self.count = count
        self.expiry = ExpiryIndex(fx)
        self.large = LargeValues(fx, self.expiry)

    # --- commands ---------------------------------------------------------------------------------

    def put(self, command: list[Any]) -> Result:
        """[revision, version]"""
        _, _, ns, key, value, lease = command
        fx = self._fx
        if lease:
            refused = self.put_refusal(ns, key, lease)
            if refused is not None:
                return refused
        fx.revision = revision = fx.revision + 1
        stored = f"{ns}\0{key}".encode()
        present = self._get(KV, stored)
        return [revision, self.write_over(present, stored, revision, ns, key, value, lease)]

    def put_many(self, commands: list[list[Any]]) -> list[Result] | None:
        """Apply `plain_puts` with one store read and one write.

        Returns None, without changing anything, if an existing key has a lease or a TTL, or if a
        large value is written or overwritten.
        """
        fx = self._fx
        keys = [f"{command[2]}\0{command[3]}".encode() for command in commands]
        present = dict(zip(keys, fx.get_many(KV, keys), strict=True))
        if self.large.count and has_references([*present.values(), *(c[4] for c in commands)]):
            return None
        revision, count = fx.revision, self.count
        records, events, answers = list[bytes](), list[Any](), list[Result]()
        for stored, (_, _, ns, key, value, _) in zip(keys, commands, strict=True):
            revision += 1
            if (data := present[stored]) is None:
                create, version, count = revision, 1, count + 1
            else:
                create, _, version, lease = _unpack_from(data)
                if lease:
                    return None
                version += 1
            present[stored] = data = _pack(create, revision, version, 0) + value
            records.append(data)
            events += (revision, "kv.put", ns, key, value, version, 0, b"")
            answers.append([revision, version])
        fx.put_many(KV, keys, records)
        fx.events += events
        fx.revision, self.count = revision, count
        return answers

    def delete(self, command: list[Any]) -> Result:
        """Return `[revision, previous version]`. A missing key gives 0 and no new revision."""
        _, _, ns, key, expected = command
        fx = self._fx
        stored = stored_key(ns, key)
        data = fx.get(KV, stored)
        if expected >= 0:
            version, mod = (0, 0) if data is None else _unpack_from(data)[2:0:-1]
            if version != expected:
                return failed("compare_failed", [version, mod])
        if data is None:
            return [fx.revision, 0]
        return [fx.next_revision(), self.erase(ns, key, stored, data)]

    def delete_prefix(self, command: list[Any]) -> Result:
        """[revision, number deleted, whether more are left]"""
        _, _, ns, prefix, keys_max = command
        fx = self._fx
        start = base = stored_key(ns, prefix)
        stop = prefix_stop(base)
        # A scan is slow over deletions that are not flushed yet, so start after them.
        if self._resume[:2] == (base, fx.revision):
            start = self._resume[2]
        skip = len(ns.encode()) + 1
        deleted = 0
        while True:
            page = fx.scan(KV, start, stop, limit=SCAN_PAGE_RECORDS)
            if page and not deleted:
                fx.revision += 1
            for stored, data in page:
                if deleted == keys_max:
                    self._resume = (base, fx.revision, stored)
                    return [fx.revision, deleted, True]
                self.erase(ns, stored[skip:].decode(), stored, data)
                deleted += 1
            if len(page) < SCAN_PAGE_RECORDS:
                return [fx.revision, deleted, False]
            start = page[-1][0] + b"\0"

    def compare_and_set(self, command: list[Any]) -> Result:
        """Return `[revision, version]`, or compare_failed with the current `[version,
        mod_revision]`.
        """
        _, _, ns, key, value, lease, target, operator, operand = command
        fx = self._fx
        record = self.record(ns, key)
        try:
            is_true = holds(record, target, operator, operand, self._version())
        except NotOrdered:
            return NOT_ORDERED
        if not is_true:
            present = [0, 0] if record is None else [record.version, record.mod_revision]
            return failed("compare_failed", present)
        if lease:
            refused = self.put_refusal(ns, key, lease)
            if refused is not None:
                return refused
        revision = fx.next_revision()
        return [revision, self.write(revision, ns, key, value, lease)]

    def increment(self, command: list[Any]) -> Result:
        """Return the result of a transaction that puts the sum and gets the key.

        An increment that falls back to that transaction can then read what this command has stored
        under a request ID. It holds only if the value and the sum are integers of up to 64 bits.
        """
        _, _, ns, key, by, lease = command
        record = self.record(ns, key) or KvRecord(key, codec.dumps(0), 0, 0, 0, 0)
        try:
            # CBOR integers start below 0x40. No other value is decoded here.
            total = codec.loads(record.value) + by if record.value < b"\x40" else None
        except codec.Malformed:
            total = None
        if total is None or total.bit_length() > 64:
            return [self._fx.revision, False, []]
        lease = record.lease or lease
        if lease and (refused := self.put_refusal(ns, key, lease)):
            return refused
        version = self.write(self._fx.next_revision(), ns, key, codec.dumps(total), lease)
        written = self.record(ns, key)
        assert written is not None
        return [self._fx.revision, True, [[version], list(written[1:])]]

    def extend(self, command: list[Any]) -> Result:
        """Return `[revision]`. Only the deadline changes, so there is no new revision or event."""
        _, _, ns, key, _, ttl = command
        stored = stored_key(ns, key)
        if (data := self._get(KV, stored)) is None:
            return NOT_FOUND
        *numbers, before = _unpack_from(data)
        if before < DEADLINE:
            return NO_TTL
        if (field := self._field(ttl, before)) > before:
            self._move(before, field, stored)
            self._put(KV, stored, _pack(*numbers, field) + data[HEADER_BYTES:])
        return [self._fx.revision]

    def expire(self, now_ms: int) -> int:
        """Delete one batch of the keys that are due, at one revision, and return their number."""
        count = size_bytes = 0
        why = self._expired()
        for stored in self.expiry.due(now_ms):
            data = self._get(KV, stored)
            assert data is not None  # a key and its index row are written together
            if not count:
                self._fx.revision += 1
            ns, _, key = stored.decode().partition("\0")
            self.erase(ns, key, stored, data, why)
            count, size_bytes = count + 1, size_bytes + len(data)
            if count >= EXPIRED_KEYS_MAX or size_bytes >= EXPIRED_BYTES_MAX:
                break
        return count

    # --- shared with transactions and leases ------------------------------------------------------

    def put_refusal(self, ns: str, key: str, lease: int | Ttl) -> Result | None:
        """Return why the key cannot be written with this lease or TTL, or None if it can."""
        if not isinstance(lease, int):
            return None if self.expiry.now_ms else MALFORMED
        if lease == TTL_LEASE and self.expiry.now_ms:
            return LEASE_EXPIRED if self._get(KV, stored_key(ns, key)) is None else None
        return self.lease_refusal(lease)

    def lease_refusal(self, lease: int, more: int = 1) -> Result | None:
        """Return the failure if `more` items cannot be attached to the lease, or else None."""
        room = self._attachments.room(lease)
        if room is None:
            return LEASE_EXPIRED
        return None if room >= more else LEASE_FULL

    def write(self, revision: int, ns: str, key: str, value: bytes, lease: int | Ttl) -> int:
        """Write the key and return its new version. The caller must have checked the lease."""
        stored = f"{ns}\0{key}".encode()
        return self.write_over(self._get(KV, stored), stored, revision, ns, key, value, lease)

    def write_over(
        self,
        data: bytes | None,
        stored: bytes,
        revision: int,
        ns: str,
        key: str,
        value: bytes,
        lease: int | Ttl,
    ) -> int:
        """Like `write`, for a caller that has already read the current record into `data`."""
        if data is None:
            create, version, before = revision, 1, 0
            self.count += 1
        else:
            create, _, version, before = _unpack_from(data)
            version += 1
        field = event_lease = 0
        if lease:
            field = self._field(lease, before)
            event_lease = field if field < DEADLINE else TTL_LEASE
        if field != before:
            self._move(before, field, stored)
        if self.large.count:
            self.large.replace(data or b"", value)
        self._put(KV, stored, _pack(create, revision, version, field) + value)
        self._fx.events += (revision, "kv.put", ns, key, value, version, event_lease, b"")
        return version

    def _field(self, lease: int | Ttl, before: int) -> int:
        """Return the lease field of a record that had the field `before`: see `expiry.py`."""
        if isinstance(lease, int):
            return before if lease == TTL_LEASE else lease
        return DEADLINE + lease[0] + max(lease[1], self.expiry.now_ms)

    def _move(self, before: int, field: int, stored: bytes) -> None:
        if before >= DEADLINE:
            self.expiry.remove(before, stored)
        elif before:
            self._attachments.detach(before, lease_attachments.KEY, stored)
        if field >= DEADLINE:
            self.expiry.add(field, stored)
        elif field:
            self._attachments.attach(field, lease_attachments.KEY, stored)

    def erase(self, ns: str, key: str, stored: bytes, data: bytes, why: bytes = b"") -> int:
        """Deletes a key that exists and returns the version it had."""
        _, _, version, lease = _unpack_from(data)
        if lease:
            self._move(lease, 0, stored)
            lease = lease if lease < DEADLINE else TTL_LEASE
        if self.large.count:
            self.large.replace(data, b"")
        fx = self._fx
        fx.delete(KV, stored)
        self.count -= 1
        fx.events += (fx.revision, "kv.delete", ns, key, None, version, lease, why)
        return version

    def discard(self, ns: str, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        stored = stored_key(ns, key)
        if (data := self._fx.get(KV, stored)) is not None:
            self.erase(ns, key, stored, data)
        return data is not None

    def on_lease_gone(self, lease: int, stored: bytes, *, has_expired: bool = False) -> None:
        """Delete a key whose lease has ended. Its attachment row is already gone."""
        data = self._get(KV, stored)
        if data is not None and _unpack_from(data)[3] == lease:
            ns, _, key = stored.decode().partition("\0")
            self.erase(ns, key, stored, data, self._expired() if has_expired else b"")

    def _expired(self) -> bytes:
        """Return the `info` of an expired key's event."""
        return EXPIRED if self._version() >= EXPIRED_EVENT_VERSION else b""

    def pages(self, ns: str, start: str, stop: str | None) -> Iterator[list[KvRecord]]:
        """Yield a range in pages that fit in memory, even with the largest values."""
        while True:
            page = self.range(ns, start, stop, SCAN_PAGE_RECORDS)
            yield page
            if len(page) < SCAN_PAGE_RECORDS:
                return
            start = page[-1].key + "\0"

    # --- reads ------------------------------------------------------------------------------------

    def record_or_tombstone(self, ns: str, key: str) -> KvRecord | None:
        """Like `record`, but also finds the tombstone of a store's key (`tombstones.py`)."""
        stored = stored_key(ns, key)
        data = self._get(KV, stored)
        if data is None and key and ns.startswith(STORE_PREFIX):
            data = self._get(TOMBSTONES, stored)
        return None if data is None else record_of(key, data)

    def record(self, ns: str, key: str) -> KvRecord | None:
        data = self._get(KV, f"{ns}\0{key}".encode())
        return None if data is None else record_of(key, data)

    def deadline_ms(self, ns: str, key: str) -> int | None:
        """Return the cluster time of a key's expiry: 0 if it has no TTL, None if it is missing."""
        data = self._get(KV, stored_key(ns, key))
        return None if data is None else max(0, _unpack_from(data)[3] - DEADLINE)

    def range(
        self, ns: str, start: str, stop: str | None, limit: int, *, reverse: bool = False
    ) -> list[KvRecord]:
        """Return a namespace's records with start <= key < stop. None means no `stop`."""
        high = ns.encode() + b"\1" if stop is None else stored_key(ns, stop)
        return self._scan(ns, stored_key(ns, start), high, reverse=reverse, limit=limit)

    def range_prefix(
        self, ns: str, prefix: str, start: str, limit: int, **options: Any
    ) -> list[KvRecord]:
        """Return the records that begin with `prefix` and are not below `start`."""
        base = stored_key(ns, prefix)
        low = max(base, stored_key(ns, start))
        return self._scan(ns, low, prefix_stop(base), limit=limit, **options)

    def range_below(
        self, ns: str, prefix: str, stop: str | None, limit: int, **options: Any
    ) -> list[KvRecord]:
        """Return the records that begin with `prefix` and are below `stop`, highest first."""
        low, high = stored_key(ns, prefix), prefix_stop(stored_key(ns, prefix))
        if stop is not None and (high is None or stored_key(ns, stop) < high):
            high = stored_key(ns, stop)
        if high is not None and high <= low:
            return []
        return self._scan(ns, low, high, reverse=True, limit=limit, **options)

    def _scan(self, ns: str, low: bytes, high: bytes | None, **options: Any) -> list[KvRecord]:
        """`options` are those of `Store.scan`."""
        skip = len(ns.encode()) + 1
        rows = self._fx.scan(KV, low, high, **options)
        return [record_of(stored[skip:].decode(), data) for stored, data in rows]
