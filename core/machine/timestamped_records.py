"""Stamped records, whose timestamps order a store's strong writes among its eventual writes.

A record is the CBOR list `[stamp, value or None]`. None is a tombstone, which records when the
value was deleted. A key's stamps only grow, whatever the proposers' clocks say: the stored stamp is
the higher of the given stamp and the current one + 1.
"""

from struct import Struct
from typing import Any, Final, cast

from quorate.core.machine.kv import HEADER, HEADER_BYTES, KvSpace
from quorate.core.machine.large_values import has_references
from quorate.core.machine.ops import NO_VALUE, REPORT_VALUE
from quorate.core.machine.records import KvRecord
from quorate.core.machine.results import MALFORMED, Result, failed
from quorate.core.machine.store import KV, TOMBSTONES
from quorate.core.machine.tombstones import Tombstones
from quorate.core.machine.write_batch import AGENT_MESSAGES, STEPS, STOPPED_AGENTS, WriteBatch
from quorate.core.values import codec
from quorate.core.version import SAFE_DEFAULTS_VERSION

_WIDE: Final = b"\x82\x1b"
"""How a record starts if its stamp takes eight bytes, as every stamp of a clock does."""
_SHORT_HEAD: Final = Struct(">2sQB")
_LONGER_HEAD: Final = Struct(">2sQBB")
_HEADER_AND_STAMP: Final = Struct(">QQQQ2sQ")


def encode_stamped(stamp: int, value: bytes | None) -> bytes:
    """Return `codec.dumps([stamp, value])`. Small records are packed directly, which is faster."""
    if value is not None and 1 << 32 <= stamp < 1 << 64:
        size_bytes = len(value)
        if size_bytes < 24:
            return _SHORT_HEAD.pack(_WIDE, stamp, 0x40 + size_bytes) + value
        if size_bytes < 256:
            return _LONGER_HEAD.pack(_WIDE, stamp, 0x58, size_bytes) + value
    return codec.dumps([stamp, value])


def _stamp_over(row: bytes, stamp: int) -> tuple[int, int, int, int]:
    """Return a row's (create revision, version, lease), and the stamp of a write that replaces it.

    The record is decoded only if its first bytes do not show that `stamp` is the higher one.
    """
    if len(row) >= _HEADER_AND_STAMP.size:
        create, _, version, lease, start, present = _HEADER_AND_STAMP.unpack_from(row)
        if start == _WIDE and present < stamp:
            return create, version, lease, stamp
    create, _, version, lease = HEADER.unpack_from(row)
    return create, version, lease, max(stamp, read_stamped(row[HEADER_BYTES:])[0] + 1)


def read_stamped(data: bytes) -> tuple[int, bytes | None]:
    """Decode a record into (stamp, value), or (0, None) if another command wrote it."""
    try:
        record: object = codec.loads(data)
    except codec.Malformed:
        return 0, None
    if type(record) is not list or len(cast("list[object]", record)) != 2:
        return 0, None
    stamp, value = cast("list[object]", record)
    if type(stamp) is not int or stamp < 0 or not (value is None or type(value) is bytes):
        return 0, None
    return stamp, value


def _has_no_value(record: KvRecord | None) -> bool:
    return record is None or read_stamped(record.value)[1] is None


class TimestampedRecords:
    """The stamped writes of a key-value space."""

    __slots__ = ("_fx", "_kv", "_tombstones")

    def __init__(self, fx: WriteBatch, kv: KvSpace, tombstones: Tombstones) -> None:
        self._fx = fx
        self._kv = kv
        self._tombstones = tombstones

    def put(self, command: list[Any]) -> Result:
        """Return `[revision, version, stamp]`, or compare_failed with `[version, mod_revision]`.

        A key that was never written, or whose tombstone was collected, has version 0.
        """
        _, _, ns, key, value, stamp, expected = command
        fx = self._fx
        if expected == NO_VALUE and not self._tombstones.applies_to(ns):
            return MALFORMED
        report: tuple[bool, ...] = ()
        if expected == REPORT_VALUE:
            report = (not _has_no_value(self._kv.record_or_tombstone(ns, key)),)
        elif expected != -1:
            present = self._kv.record_or_tombstone(ns, key)
            actual = [0, 0] if present is None else [present.version, present.mod_revision]
            if not (_has_no_value(present) if expected == NO_VALUE else expected == actual[0]):
                return failed("compare_failed", actual)
        if ns == AGENT_MESSAGES and value is not None:
            fx.agent_messages = (*fx.agent_messages, key)
        revision = fx.next_revision()
        return [revision, *self.write(revision, ns, key, value, stamp), *report]

    def put_many(self, commands: list[list[Any]]) -> list[Result] | None:
        """Apply `plain_puts` with one store read and one write.

        Returns None, without changing anything, if a key has a lease, a TTL or a large value, is a
        message, or is or was deleted.
        """
        fx, pack = self._fx, HEADER.pack
        keys = [f"{command[2]}\0{command[3]}".encode() for command in commands]
        present = dict(zip(keys, fx.get_many(KV, keys), strict=True))
        if self._kv.large.count and has_references([*present.values(), *(c[4] for c in commands)]):
            return None
        revision, count = fx.revision, self._kv.count
        floors = {ns: self._tombstones.version_floor(ns) for ns in {c[2] for c in commands}}
        if AGENT_MESSAGES in floors:
            return None
        rows, events, answers = list[bytes](), list[Any](), list[Result]()
        unpack, size_bytes = _HEADER_AND_STAMP.unpack_from, _HEADER_AND_STAMP.size
        for stored, (_, _, ns, key, value, stamp, _) in zip(keys, commands, strict=True):
            revision += 1
            if (row := present[stored]) is None:
                if fx.get(TOMBSTONES, stored) is not None:
                    return None
                create, version, lease, count = revision, floors[ns], 0, count + 1
            elif len(row) < size_bytes:
                create, version, lease, stamp = _stamp_over(row, stamp)
            else:  # the common case of `_stamp_over`, without the call
                create, _, version, lease, start, before = unpack(row)
                if start != _WIDE or before >= stamp:
                    stamp = _stamp_over(row, stamp)[3]
            if lease or value is None:
                return None
            version += 1
            record = encode_stamped(stamp, value)
            present[stored] = row = pack(create, revision, version, 0) + record
            rows.append(row)
            events += (revision, "kv.put", ns, key, record, version, 0, b"")
            answers.append([revision, version, stamp])
        fx.put_many(KV, keys, rows)
        fx.events += events
        fx.stamped.update(range(fx.revision + 1, revision + 1))
        fx.revision, self._kv.count = revision, count
        return answers

    def on_agent_stopped(self, name: str) -> None:
        """Record the stop if the agent has stored messages, so that they cannot undo it."""
        fx, start = self._fx, f"{AGENT_MESSAGES}\0{name}".encode()
        has_messages = fx.scan(KV, start + b"*", start + b"+", limit=1)
        if has_messages and self._tombstones.version() >= SAFE_DEFAULTS_VERSION:
            self.write(fx.revision, STOPPED_AGENTS, name, b"", 0)

    def write(
        self, revision: int, ns: str, key: str, value: bytes | None, stamp: int
    ) -> tuple[int, int]:
        """Write unconditionally, and return (version, stamp)."""
        fx, tombstones = self._fx, self._tombstones
        if value is None and ns == AGENT_MESSAGES and tombstones.version() >= SAFE_DEFAULTS_VERSION:
            self._kv.discard(ns, key)  # nothing needs the stamp of a handled message
            return 0, 0
        stored = f"{ns}\0{key}".encode()
        if ns != STEPS:  # these stay in the history, so their events need no filtering
            fx.stamped.add(revision)
        row = fx.get(KV, stored)
        if row is None and tombstones.applies_to(ns):
            row = tombstones.revive(ns, stored, revision)
        if row is not None:
            stamp = _stamp_over(row, stamp)[3]
        record = encode_stamped(stamp, value)
        version = self._kv.write_over(row, stored, revision, ns, key, record, 0)
        # A tombstone is written like a value first, which releases the old one's lease and chunks.
        if value is None and tombstones.applies_to(ns):
            tombstones.move(stored, cast("bytes", fx.get(KV, stored)))
        return version, stamp
