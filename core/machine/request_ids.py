"""Deduplicates commands by request ID: a repeated command changes nothing and gets the same result.

The ID and the result are stored in the same entry that applies the command, so every host and
snapshot has both or neither. A rejection is stored too, unless it is transient. The leader starts a
new generation every hour, and IDs older than the previous generation are deleted in batches. An ID
is therefore kept for one to two hours.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.core import codec
from quorate.core.machine.effects import Effects
from quorate.core.machine.limits import (
    REQUEST_OVERHEAD_BYTES,
    REQUESTS_BYTES_MAX,
    REQUESTS_SWEPT_ROWS,
)
from quorate.core.machine.results import FAILED, REQUEST_REUSED, REQUESTS_FULL, Result
from quorate.core.machine.store import REQUESTS

NOT_NOW: Final = frozenset(("queue_full", "jobs_moved", "upload_gone"))
"""Transient failures, which map to `Unavailable` and are not stored."""


class RequestIds:
    """The stored request IDs. `kept` is the result of `meta()` when the state was last saved."""

    __slots__ = ("_fx", "_sizes_bytes", "generation", "handlers")

    def __init__(self, fx: Effects, kept: Sequence[int]) -> None:
        self._fx = fx
        self.generation, *sizes_bytes = kept or (0, 0, 0, 0)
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
        get, generation = self._fx.get, self.generation
        found = get(REQUESTS, generation.to_bytes(4, "big") + request)
        if found is None and generation:
            found = get(REQUESTS, (generation - 1).to_bytes(4, "big") + request)
        return found

    def once(self, command: list[Any]) -> Result:
        """Return `[revision, index, term, result]`, with the position and result of the first
        run.
        """
        sequence, _, request, shape, inner = command
        fx = self._fx
        found = self.find(request)
        if found is not None:
            shape_then, index, term, answer = codec.loads(found)
            if shape_then != shape:
                return REQUEST_REUSED
            fx.carried_bytes = len(found)
            return [fx.revision, index, term, answer]
        if self.size_bytes >= REQUESTS_BYTES_MAX:
            return REQUESTS_FULL
        answer = self.handlers[inner[0]]([sequence, *inner])
        if answer[0] == FAILED and answer[1] in NOT_NOW:
            return answer
        here = self.generation.to_bytes(4, "big") + request
        kept = codec.dumps([shape, fx.index, fx.term, answer])
        fx.put(REQUESTS, here, kept)
        self._sizes_bytes[0] += _size_bytes(here, kept)
        return [fx.revision, fx.index, fx.term, answer]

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
            for key, kept in fx.scan(REQUESTS, b"", stop, limit=REQUESTS_SWEPT_ROWS):
                fx.delete(REQUESTS, key)
                self._sizes_bytes[2] -= _size_bytes(key, kept)
        return [fx.revision, self.generation, self._sizes_bytes[2] > 0]


def _size_bytes(key: bytes, kept: bytes) -> int:
    return len(key) + len(kept) + REQUEST_OVERHEAD_BYTES
