"""Writes changed key states to disk in slices, so that the log can be trimmed.

Invariants:
- The mark that is written with the states names the commit group that was synced when the flush
  began, and the vector applied then. All later updates remain in the log.
- The highest assigned sequence number is recorded after the last state, so no number on this disk
  is ever reused.
- A full disk loses nothing, because the next flush writes the same data again.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any

from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.key_states import META, KeyStates
from quorate.consistency.ring.placement import Ring
from quorate.core.errors import Stopped, StorageFull
from quorate.core.system.clock import NO_TIMER, Scheduler
from quorate.core.values import codec

MARK = b"mark"
Done = Callable[[Exception | None], object]


@dataclass(slots=True)
class FlushCheckpoint:
    """A checkpoint: the updates that the states on disk are known to contain."""

    group: int
    head: int
    applied: dict[int, int]
    collected: dict[int, int]
    actors: dict[int, str]
    ring: Ring | None = None
    """The last ring that this host used."""

    def encode(self) -> bytes:
        ring = None if self.ring is None else self.ring.to_plain()
        return codec.dumps([self.group, self.head, self.applied, self.collected, self.actors, ring])

    @classmethod
    def decode(cls, body: bytes | None) -> FlushCheckpoint:
        if body is None:  # nothing was flushed yet
            return cls(0, 0, {}, {}, {})
        group, head, applied, collected, actors, ring = codec.loads(body)
        return cls(group, head, applied, collected, actors, Ring.from_plain(ring) if ring else None)


@dataclass(eq=False, repr=False)
class Flusher:
    """Schedules and runs the flushes of one replica.

    `snapshot()` creates the mark at the start of a flush, and `complete(mark)` fills in the rest at
    its end. `on_flushed(group)` is called after the commit.
    """

    key_states: KeyStates
    scheduler: Scheduler
    config: ReplicaConfig
    _: KW_ONLY
    snapshot: Callable[[], FlushCheckpoint]
    complete: Callable[[FlushCheckpoint], None]
    on_flushed: Callable[[int], None]
    on_fatal: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self._running = False
        self._stopped = False
        self._callbacks: list[Done] = []
        self._waiting: list[Done] = []
        self._again = False
        self._timer = NO_TIMER
        self.flushed_group = 0
        self._counts = {"flushes": 0, "full": 0}

    def plan(self) -> None:
        """Schedule a flush within `flush_s`, or start one now if many keys have changed."""
        if self._stopped or self._running:
            return
        if self.key_states.dirty_keys >= self.config.flush_keys:
            self.flush(None)
        elif self._timer is NO_TIMER:
            self._timer = self.scheduler.call_later(self.config.flush_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = NO_TIMER
        if not self._stopped:
            self.flush(None)

    def flush(self, done: Done | None) -> None:
        """Write all synced updates to the states on disk, then call `done(error or None)`."""
        if self._running:
            self._again = True
            if done is not None:
                self._waiting.append(done)
            return
        self._running = True
        if done is not None:
            self._callbacks.append(done)
        self._timer.cancel()
        self._timer = NO_TIMER
        mark = self.snapshot()
        self.key_states.begin_flush()
        self._slice(mark)

    def _slice(self, mark: FlushCheckpoint) -> None:
        if self._stopped:
            return
        if self.key_states.settle_some(self.config.flush_slice_keys):
            self.write(mark)
            self.key_states.disk.flush(partial(self._on_committed, mark))
        elif self._is_urgent():
            self.scheduler.call_soon(partial(self._slice, mark))
        else:
            # A strong write takes many loop iterations, and must not wait for a slice in each.
            self.scheduler.call_later(self.config.flush_pause_s, partial(self._slice, mark))

    def _is_urgent(self) -> bool:
        backlog = self.key_states.unsettled_keys
        return bool(self._callbacks) or self._again or backlog >= self.config.flush_keys

    def write(self, mark: FlushCheckpoint) -> None:
        """Write the last records of a flush: the Merkle pages and the mark."""
        for held in self.key_states.stores.values():
            held.save_pages()
        self.complete(mark)
        self.key_states.disk.put(META, MARK, mark.encode())

    def _on_committed(self, mark: FlushCheckpoint, error: Exception | None) -> None:
        if self._stopped:
            return
        self._running = False
        if error is None:
            self.flushed_group = mark.group
            self._counts["flushes"] += 1
            self.key_states.cache.trim()
            self.on_flushed(mark.group)
        elif isinstance(error, StorageFull):
            self._counts["full"] += 1
        else:
            self.on_fatal(error)
        callbacks, self._callbacks = self._callbacks, []
        for done in callbacks:
            done(error)
        if self._again:
            self._again = False
            waiting, self._waiting = self._waiting, []
            for done in waiting:
                self.flush(done)
            if not waiting:
                self.plan()
        elif error is not None or self.key_states.dirty_keys:
            self.plan()

    def load(self, name: bytes) -> Any:
        """Return the value that `save` stored under `name`, or None."""
        body = self.key_states.disk.get(META, name)
        return None if body is None else codec.loads(body)

    def save(self, name: bytes, plain: Any, done: Callable[[], None]) -> None:
        """Store a value beside the states, and call `done` once it is on disk."""

        def flushed(error: Exception | None) -> None:
            if error is None:
                done()
            elif not self._stopped:  # the disk is full, which the log reports
                self.scheduler.call_later(self.config.flush_s, partial(self.flush, flushed))

        self.key_states.disk.put(META, name, codec.dumps(plain))
        self.flush(flushed)

    def at_once(self, done: Done) -> None:
        """Flush a point-in-time snapshot, then call `done(error or None)`.

        The changed states are encoded in slices. Only those that change meanwhile are encoded in
        the loop iteration that takes the snapshot.
        """
        self.key_states.begin_flush()
        self._prepare_snapshot(done)

    def _prepare_snapshot(self, done: Done) -> None:
        if self._stopped:
            done(Stopped("the host is stopped or stopping"))
        elif self.key_states.settle_some(self.config.flush_slice_keys):
            self._take_snapshot(done)
        else:
            self.scheduler.call_soon(partial(self._prepare_snapshot, done))

    def _take_snapshot(self, done: Done) -> None:
        disk = self.key_states.disk
        if disk.flushing:
            disk.flush(lambda error: done(error) if error else self._take_snapshot(done))
        else:
            self._write_all()
            disk.flush(done)

    def _write_all(self) -> FlushCheckpoint:
        mark = self.snapshot()
        self.key_states.settle_all()
        self.write(mark)
        return mark

    def blocking(self) -> None:
        """Flush synchronously at shutdown. Raises `StorageFull` or `StorageFailed`."""
        mark = self._write_all()
        self.key_states.disk.flush_blocking()
        self.flushed_group = mark.group

    def stop(self) -> None:
        self._stopped = True
        self._timer.cancel()

    def statistics(self) -> dict[str, Any]:
        return {**self._counts, "dirty_keys": self.key_states.dirty_keys, "running": self._running}
