"""Derives version vectors for the reads and writes of a history.

Versions of different keys or schemes are never compared. Each key uses the first scheme that all
its acknowledged writes support:

    versions  the recorded dots and version vectors
    log       the index of the (term, index) witness
    order     the order of the writes, if one session made them all

A read without versions has seen the write whose value it returned, if that value is unique.
"""

from collections.abc import Hashable, Sequence
from typing import Literal

from quorate.consistency.check.history import Key, Operation
from quorate.consistency.check.validation import malformed
from quorate.consistency.check.values import Actor, Versions, freeze
from quorate.consistency.versions.vectors import join_into

READS = frozenset({"read", "get", "final"})
NEITHER = frozenset({"digest", "conflicts"})
Scheme = Literal["versions", "log", "order"]
LOG = "log"
ORDER = "order"


def is_read(op: Operation) -> bool:
    return op.f in READS


def is_write(op: Operation) -> bool:
    """Return whether `op` updates one key. Raises `MalformedHistory` for a transaction."""
    if op.f == "txn":
        raise malformed(
            op,
            "a transaction has no single key: record its reads and writes one by one, "
            "or use --model kv",
        )
    return op.f not in READS and op.f not in NEITHER


class VersionVectors:
    """The version vectors of the operations in one history."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._writers: dict[tuple[Key, Hashable], Operation | None] = {}
        """By key and value; None for a value that was written twice."""
        self._number: dict[int, int] = {}
        by_key: dict[Key, list[Operation]] = {}
        for op in operations:
            if op.outcome != "fail" and is_write(op):
                by_key.setdefault(op.key, []).append(op)
                name = (op.key, freeze(op.value))
                self._writers[name] = None if name in self._writers else op
        self._schemes = {key: self._scheme(writes) for key, writes in by_key.items()}

    def _scheme(self, writes: list[Operation]) -> Scheme | None:
        done = [op for op in writes if op.outcome == "ok"]
        if all(op.dot is not None or op.versions is not None for op in done):
            return "versions"
        if all(op.witness is not None for op in done):
            return "log"
        if len({(op.session, op.process) for op in writes}) == 1:
            for number, op in enumerate(writes, 1):
                self._number[op.id] = number
            return "order"
        return None

    def name(self, op: Operation) -> Versions | None:
        """Return the smallest vector that includes this write, or None if it is unknown."""
        scheme = self._schemes.get(op.key)
        if scheme == "log":
            return None if op.witness is None else {LOG: op.witness[1]}
        if scheme == "order":
            return {ORDER: self._number[op.id]} if op.id in self._number else None
        return dict([op.dot]) if op.dot else op.versions

    def seen(self, op: Operation) -> Versions | None:
        """Return the vector of the state that this read returned, or None if it is unknown."""
        scheme = self._schemes.get(op.key, "versions")
        if scheme == "versions" and op.versions is not None:
            return op.versions
        if scheme == "log" and op.witness is not None:
            return {LOG: op.witness[1]}
        if (writer := self._writers.get((op.key, freeze(op.result)))) is None:
            unwritten = op.result is None and (op.key, None) not in self._writers
            return {} if unwritten and scheme is not None else None
        if (name := self.name(writer)) is None:
            return None
        seen: dict[Actor, int] = dict(name)
        if scheme == "versions" and writer.versions is not None:
            join_into(seen, writer.versions)
        return seen
