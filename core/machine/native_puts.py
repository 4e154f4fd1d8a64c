"""The state machine with the optional `quorate-native` accelerator (`core/native`).

The Python state machine is the reference. The native code only computes the effects of an entry of
plain puts, and changes no state. All other entries take the Python path. The native module is used
only if it was built for the same rules and gives the same bytes, digests and results in a
self-test, so hosts with and without it stay identical.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from quorate.core.machine import commands, limits, ops
from quorate.core.machine.dict_store import DictStore
from quorate.core.machine.large_values import has_references
from quorate.core.machine.machine import Applied, Machine
from quorate.core.machine.results import Result
from quorate.core.machine.store import KV, Store

CONTRACT: Final = 1
RULES: Final = (
    *(CONTRACT, commands.COMMAND_VERSION, ops.PUT, limits.BATCH_COMMANDS_MAX),
    *(limits.NAMESPACE_BYTES_MAX, limits.KEY_BYTES_MAX, limits.VALUE_BYTES_MAX),
)

Kept = list[tuple[int, int, dict[int, Result]]]
"""For each batch: (session, ack_low, results by sequence)."""
Worked = tuple[Kept, Applied, dict[bytes, bytes], int, list[Any], bytes, bytes]
"""After `Kept` and `Applied`: records by stored key, the number of new keys, the events, their
encoding and the digest.
"""
WorkOut = Callable[..., Worked | None]


class NativeMachine(Machine):
    """A `Machine` that applies entries of plain puts with the native module."""

    def __init__(self, store: Store, work_out: WorkOut, **options: int) -> None:
        super().__init__(store, **options)
        self._work_out = work_out
        self.native_entries = 0

    def apply(self, index: int, term: int, batches: list[bytes]) -> Applied:
        fx, sessions, store, worked = self._fx, self._sessions, self._store, None
        if index == self.applied_index + 1 and not self._applying:
            before = self._digest.value
            work_out = self._work_out_unless_large if self._kv.large.count else self._work_out
            worked = work_out(
                batches, sessions.are_new, store.get_many, fx.revision, before, index, term
            )
        if worked is None:
            return super().apply(index, term, batches)
        self._applying = True
        fx.begin(index, term)
        kept, applied, records, new_keys, fx.events, record, digest = worked
        for id_, ack_low, answers in kept:
            session = sessions.use(id_, ack_low)
            assert session is not None
            session.results.update(answers)
        store.put_many(KV, records)
        self._kv.count += new_keys
        fx.revision += len(applied)
        self._events.append(fx.events, record, fx.revision, fx.stamped)
        self._digest.take(digest)
        self.applied_index, self.applied_term = index, term
        self.native_entries += 1
        self._applying = False
        return applied

    def _work_out_unless_large(
        self, batches: list[bytes], are_new: Any, get_many: Any, *position: Any
    ) -> Worked | None:
        """Leave an entry to Python if it writes or overwrites a reference to a large value."""
        if has_references(batches):
            return None
        present: list[bytes | None] = []

        def get_and_keep(table: str, keys: list[bytes]) -> list[bytes | None]:
            present.extend(get_many(table, keys))
            return present

        worked = self._work_out(batches, are_new, get_and_keep, *position)
        return None if has_references(present) else worked

    def statistics(self) -> dict[str, object]:
        return {**super().statistics(), "native_entries_total": self.native_entries}


def refusal(module: Any) -> str:
    """Return why this native module must not be used, or "" if it passes the self-test."""
    if getattr(module, "RULES", None) != RULES:
        return "it was made for another version of quorate"
    stores = DictStore(), DictStore()
    both = Machine(stores[0]), NativeMachine(stores[1], module.work_out)
    for index, batches in enumerate(_trial(), 1):
        seen: list[object] = []
        for machine, store in zip(both, stores, strict=True):
            seen.append((machine.apply(index, 1, batches), machine.entry_events, store.tables))
            machine.before_flush()
        if seen[0] != seen[1]:
            return f"its result for entry {index} of the self-test differs from Python's"
    return ""


def _trial() -> Iterator[list[bytes]]:
    """Yield self-test entries: new and existing keys, every CBOR length width, a lease, a TTL,
    duplicates and invalid puts.
    """
    put, sequence = commands.put, 1
    for some in (
        [commands.open_session(0), commands.lease_grant(1000, 7), put("leased", b"", 7)],
        [put("a", b"")],
        [put(f"\u00e4{size % 3}", bytes(size), ns="n") for size in (*range(30), 256, 1 << 16)],
        [put("a", b"again"), put("leased", b"free")],
        [commands.tick(1, 1, 1000, 0)],
        [put("a", b"brief", (1, 0))],
        [put("a", b"lasting")],
        [put("k" * (limits.KEY_BYTES_MAX + 1), b"")],
        [put("a", b"", ns="\0")],
    ):
        numbered = [(at, *command) for at, command in enumerate(some, sequence)]
        batch = commands.encode_batch(limits.IDS_MAX, sequence, numbered)
        yield from ([batch], [batch])
        sequence += len(some)
