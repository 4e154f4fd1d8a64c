"""Deduplicates commands by request ID: a repeated command changes nothing and gets the same result.

The ID and the result are stored in the same entry that applies the command, so every host and
snapshot has both or neither. A rejection is stored too, unless it is transient. The leader starts a
new generation every hour, and IDs older than the previous generation are deleted in batches. An ID
is therefore kept for one to two hours, unless its caller has it forgotten earlier.

While the budget is crowded, each new record is also charged to its scope, such as a namespace, and
names that scope in a fifth field. A scope's total is a row of the generation, and expires with it.
"""

from collections.abc import Callable, Sequence
from hashlib import blake2b
from itertools import product
from typing import Any, Final

from quorate.core.calls.caller import DIGEST_BYTES
from quorate.core.machine import ops
from quorate.core.machine.commands import FORGET_VERSION
from quorate.core.machine.limits import (
    REQUEST_OVERHEAD_BYTES,
    REQUESTS_BYTES_MAX,
    REQUESTS_CROWDED_RATIO,
    REQUESTS_SHARE_RATIO,
    REQUESTS_SWEPT_ROWS,
)
from quorate.core.machine.results import FAILED, REQUEST_REUSED, REQUESTS_FULL, Result
from quorate.core.machine.store import REQUESTS
from quorate.core.machine.write_batch import TOPICS, WriteBatch
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION

NOT_NOW: Final = frozenset(("queue_full", "jobs_moved", "upload_gone"))
"""Transient failures, which map to `Unavailable` and are not stored."""
SCOPE_KEY_BYTES: Final = 12
"""Shorter than a request key, so that the two kinds of row never collide."""


def is_repeat(first: bytes, second: bytes) -> bool:
    """Return whether the second of two requests with one ID may repeat the first.

    See `core/group/fingerprints.py`. A request without a fingerprint matches any other. A byte
    after the attempt says that the second is not that attempt's first request with the ID.
    """
    if not first or not second or first[:DIGEST_BYTES] == second[:DIGEST_BYTES]:
        return True
    work, attempt = slice(DIGEST_BYTES, 2 * DIGEST_BYTES), slice(2 * DIGEST_BYTES, 3 * DIGEST_BYTES)
    is_same_work = len(second) == 3 * DIGEST_BYTES and first[work] == second[work]
    return is_same_work and first[attempt] != second[attempt]


def with_timeless(fingerprint: bytes, timeless: bytes) -> bytes:
    """Append the digest of the arguments without their TTLs, which a repeat computes anew.

    The first digest still covers the TTLs, because 0.5.0 stores and compares only that one.
    """
    return fingerprint[: 3 * DIGEST_BYTES] + timeless


def _timeless(fingerprint: bytes) -> bytes:
    is_appended = len(fingerprint) in (2 * DIGEST_BYTES, 4 * DIGEST_BYTES)
    return fingerprint[-DIGEST_BYTES:] if is_appended else fingerprint[:DIGEST_BYTES]


def split_shape(shape: Any) -> tuple[int, bytes]:
    """Return the shape of a request's result, and its fingerprint if it has one."""
    return (shape, b"") if isinstance(shape, int) else (shape[0], shape[1])


class RequestIds:
    """The stored request IDs. `saved` is the result of `meta()` when the state was last saved.

    `version` returns the command version of the group.
    """

    __slots__ = ("_fx", "_sizes_bytes", "_version", "generation", "handlers")

    def __init__(self, fx: WriteBatch, saved: Sequence[int], version: Callable[[], int]) -> None:
        self._fx = fx
        self._version = version
        self.generation, *sizes_bytes = saved or (0, 0, 0, 0)
        self._sizes_bytes = sizes_bytes
        """The sizes of the current generation, the previous one, and all older ones."""
        self.handlers: dict[int, Callable[[list[Any]], Result]] = {}
        """The command handlers by operation, set by `Machine`."""

    @property
    def size_bytes(self) -> int:
        return sum(self._sizes_bytes)

    @property
    def is_sweeping(self) -> bool:
        """Whether any expired IDs remain to be deleted."""
        return self._sizes_bytes[2] > 0

    def meta(self) -> list[int]:
        return [self.generation, *self._sizes_bytes]

    def find(self, request: bytes) -> bytes | None:
        """Return a request's stored record from the current or previous generation."""
        return self._get(0, request) or self._get(1, request)

    def _get(self, age: int, key: bytes) -> bytes | None:
        """Return a row of the current generation (age 0) or of the previous one (age 1)."""
        return self._fx.get(REQUESTS, self._row(age, key)) if age <= self.generation else None

    def _row(self, age: int, key: bytes) -> bytes:
        return (self.generation - age).to_bytes(4, "big") + key

    def _used_bytes(self, age: int, scope: bytes) -> int:
        return int.from_bytes(self._get(age, scope) or b"", "big")

    def _charge(self, age: int, size_bytes: int, scope: bytes | None = None) -> None:
        """Add the size of a record, which is negative for a deleted one, to the totals."""
        self._sizes_bytes[age] += size_bytes
        if scope is not None:
            row, total = self._row(age, scope), self._used_bytes(age, scope) + size_bytes
            if self._get(age, scope) is None:
                self._sizes_bytes[age] += _size_bytes(row, bytes(8))
            self._fx.put(REQUESTS, row, total.to_bytes(8, "big"))

    def once(self, command: list[Any]) -> Result:
        """Return `[revision, index, term, result]`, with the first run's position and result."""
        sequence, _, request, shape, inner = command
        fx = self._fx
        recorded = self.find(request)
        if recorded is not None:
            shape_then, index, term, answer = codec.loads(recorded)[:4]
            (kind_then, first), (kind, second) = split_shape(shape_then), split_shape(shape)
            is_same = is_repeat(first, second) or (
                self._version() >= CALL_RULES_VERSION and _timeless(first) == _timeless(second)
            )
            if kind_then != kind or not is_same:
                return REQUEST_REUSED
            fx.carried_bytes = len(recorded)
            return [fx.revision, index, term, answer]
        if self.size_bytes >= REQUESTS_BYTES_MAX:
            return REQUESTS_FULL
        scopes: list[bytes] = []
        is_crowded = self.size_bytes >= REQUESTS_BYTES_MAX * REQUESTS_CROWDED_RATIO
        if is_crowded and self._version() >= FORGET_VERSION:
            scopes = [blake2b(scope_of(inner).encode(), digest_size=SCOPE_KEY_BYTES).digest()]
            used_bytes = self._used_bytes(0, *scopes) + self._used_bytes(1, *scopes)
            if used_bytes >= REQUESTS_BYTES_MAX * REQUESTS_SHARE_RATIO:
                return REQUESTS_FULL
        answer = self.handlers[inner[0]]([sequence, *inner])
        if answer[0] == FAILED and answer[1] in NOT_NOW:
            return answer
        here = self._row(0, request)
        encoded = codec.dumps([shape, fx.index, fx.term, answer, *scopes])
        fx.put(REQUESTS, here, encoded)
        self._charge(0, _size_bytes(here, encoded), *scopes)
        return [fx.revision, fx.index, fx.term, answer]

    def forget(self, command: list[Any]) -> Result:
        """Delete the records of these requests, if they exist. Return `[revision]`."""
        for request, age in product(command[2], (0, 1)):
            if (record := self._get(age, request)) is not None:
                row = self._row(age, request)
                self._fx.delete(REQUESTS, row)
                self._charge(age, -_size_bytes(row, record), *codec.loads(record)[4:])
        return [self._fx.revision]

    def turn(self, command: list[Any]) -> Result:
        """[revision, generation, whether more IDs remain to be deleted]"""
        _, _, generation = command
        if generation == self.generation:
            self.generation += 1
            present, before, older = self._sizes_bytes
            self._sizes_bytes = [0, present, before + older]
        fx = self._fx
        if self._sizes_bytes[2]:
            stop = (self.generation - 1).to_bytes(4, "big")
            for key, encoded in fx.scan(REQUESTS, b"", stop, limit=REQUESTS_SWEPT_ROWS):
                fx.delete(REQUESTS, key)
                self._sizes_bytes[2] -= _size_bytes(key, encoded)
        return [fx.revision, self.generation, self._sizes_bytes[2] > 0]


def scope_of(command: Sequence[Any]) -> str:
    """Return the namespace or topic of a valid command. Each store has a namespace of its own.

    The result is part of the stored format, so it must never change. A scope that is not a
    namespace starts with a null character.
    """
    op = command[0]
    if op == ops.WITH_UPLOADS:
        return scope_of(command[2])
    if op == ops.TXN:
        steps = [*command[2], *command[3]]
        return scope_of(steps[0]) if steps else command[1][0][0] if command[1] else ""
    if op not in ops.OF_KEYS and op != ops.PUT_STAMPED:
        return f"\0{op}"  # leases, names and agents have no namespace
    return "\0" + command[2].rpartition("*")[0] if command[1] == TOPICS else command[1]


def _size_bytes(key: bytes, encoded: bytes) -> int:
    return len(key) + len(encoded) + REQUEST_OVERHEAD_BYTES
