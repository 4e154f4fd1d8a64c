"""The replicated part of cluster time. It changes only through the leader's `tick` commands."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from quorate.core.machine.kv import KvSpace
from quorate.core.machine.request_ids import RequestIds
from quorate.core.machine.results import STALE_TERM, Result
from quorate.core.machine.write_batch import WriteBatch


class TimeRecord(NamedTuple):
    """What the last tick recorded."""

    era: int = 0
    """The term in which the time began, or resumed after a downtime of unknown length. Hosts
    discard what they have counted in an earlier era. 0: the group has no cluster time yet."""
    ms: int = 0
    wall_offset_ms: int | None = None
    """Unix time minus cluster time. None until a majority's wall clocks have agreed in this era."""
    request_generation: int = 0
    request_generation_ms: int = 0
    """The time of the first tick in that generation of request IDs."""


class Timekeeping:
    """Applies ticks. `saved` is the record as it was last flushed."""

    __slots__ = ("_fx", "_kv", "_request_ids", "log_version", "record")

    def __init__(
        self,
        fx: WriteBatch,
        kv: KvSpace,
        request_ids: RequestIds,
        saved: Sequence[Any],
        log_version: int = 0,
    ) -> None:
        self._fx = fx
        self._kv = kv
        self._request_ids = request_ids
        self.record = TimeRecord(*saved)
        self.log_version = log_version
        kv.expiry.now_ms = self.record.ms

    def tick(self, command: list[Any]) -> Result:
        """[revision, keys that expired, *record]; the record is there for the digest."""
        _, _, term, era, ms, wall_offset_ms, *version = command
        fx, before = self._fx, self.record
        if term != fx.term or era < before.era:
            return STALE_TERM
        self.log_version = max([self.log_version, *version])
        self._kv.expiry.now_ms = ms = max(ms, before.ms)
        generation = self._request_ids.generation
        since_ms = before.request_generation_ms if generation == before.request_generation else ms
        self.record = TimeRecord(era, ms, wall_offset_ms, generation, since_ms)
        expired = self._kv.expire(ms)
        if self._kv.large.count:
            self._kv.large.collect(ms)
        return [fx.revision, expired, *self.record]
