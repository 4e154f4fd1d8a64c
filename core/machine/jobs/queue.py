"""The state of one queue: its counters, the order in which its jobs are taken, and who waits.

The jobs of a stage that have the same key form a group, with one line of ready jobs for each
priority. Jobs without a key are one more group, which has no limit. Each priority has a ring of the
groups that can start a job. A take serves the first group and moves it to the end.

With a limit of 1, a job that was started and must wait again is the holder of its key: no other job
of the group starts before it.

Invariant: after `settle`, a group is in a ring if and only if it has a ready job of that priority,
is below the limit and has no delayed holder. No take therefore passes over a job or a key.
"""

from collections import deque
from collections.abc import Sequence
from hashlib import blake2b
from math import log2
from typing import Any, Final, NamedTuple

from quorate.core.machine.jobs import job_rows
from quorate.core.machine.jobs.index import Index, IndexRange
from quorate.core.machine.jobs.job_rows import PRIORITIES, JobRow, QueueRules
from quorate.core.machine.limits import JOB_WAITERS_MAX
from quorate.core.machine.store import JOBS, Store
from quorate.core.values import codec

NORMAL_EVERY: Final = 8
LOW_EVERY: Final = 31
"""A lower priority goes first once in this many jobs, so that no priority starves."""
TURN_S: Final = 0.1
"""How long the second waiter leaves a job to the first. Later waiters wait somewhat longer."""
RESULT_BATCHES_MAX: Final = 64

NO_KEY: Final = bytes(12)
_LEVELS: Final = range(len(PRIORITIES))
_NEW_GROUP: Final = (0, 0, (0, 0, 0), (0, 0, 0))
_NO_ORDER: Final = (0, b"", False)
_NEW_STAGE: Final = (0, 0, 0, (0, 0, 0), ())


def digest_of(key: str) -> bytes:
    """Return what stands for a key in the indexes, where it would not fit next to the job's ID."""
    return blake2b(key.encode(), digest_size=len(NO_KEY)).digest() if key else NO_KEY


def _next_priority(picks: int, lines: Sequence[IndexRange]) -> int:
    """Return the priority that the pick with this number serves, given a line for each."""
    priority = 2 if not picks % LOW_EVERY else 0 if picks % NORMAL_EVERY else 1
    if lines[priority].count:
        return priority
    return 0 if lines[0].count else 1 if lines[1].count else 2


class Waiter(NamedTuple):
    """An idle process in the waiting list. The fields after `host` matter only if it is set."""

    asked: int
    revision: int
    """When it asked, or the token of the offered jobs."""
    host: str = ""
    """If its take stands, the host process that delivers its offer."""
    taker: int = 0
    ttl_ms: int = 0
    process: int = 0
    offered: Sequence[str] = ()
    """The jobs that a put has handed to it. It gets no more until its next take."""
    stage_names: str = ""
    """As in its take. It is stored only if it is set."""

    @property
    def unfilled(self) -> int:
        return self.asked - len(self.offered)


class KeyGroup:
    """The ready and running jobs of a stage that have the same key."""

    __slots__ = (
        "available", "digest", "holder", "is_holder_delayed", "is_stored", "lines", "name", "picks",
        "running", "stage", "turns",
    )  # fmt: skip

    def __init__(self, index: Index, stage: Stage, digest: bytes, data: bytes | None) -> None:
        self.stage = stage
        self.digest = digest
        self.name = stage.name + digest
        self.is_stored = data is not None
        saved: Sequence[Any] = _NEW_GROUP if data is None else codec.loads(data)
        running, available, turns, counts = saved[:4]
        picks, holder, is_holder_delayed = saved[4:] or _NO_ORDER
        self.picks: int = picks
        """How many jobs were picked under a limit since the group was last empty."""
        self.holder: bytes = holder
        """The ID of the waiting job that must start next, or empty."""
        self.is_holder_delayed: bool = is_holder_delayed
        self.running: int = running
        self.available: int = available
        """How many of its jobs could be taken at the last `settle`."""
        self.turns: list[int] = list(turns)
        """Its position in the ring of each priority, or 0."""
        prefix = job_rows.READY + self.name
        self.lines = [IndexRange(index, prefix + bytes((at,)), counts[at]) for at in _LEVELS]

    def save(self, store: Store) -> None:
        counts = [line.count for line in self.lines]
        key = job_rows.GROUP + self.name
        if self.running or self.holder or any(counts):
            saved: list[Any] = [self.running, self.available, self.turns, counts]
            if self.picks or self.holder:  # never before `KEY_ORDER_VERSION`
                saved += self.picks, self.holder, self.is_holder_delayed
            store.put(JOBS, key, codec.dumps(saved))
            self.is_stored = True
        elif self.is_stored:
            store.delete(JOBS, key)
            self.is_stored = False


class Stage:
    """The rings and the waiting list of one stage."""

    __slots__ = ("available", "groups", "name", "picks", "rings", "turn", "waiters")

    def __init__(self, index: Index, name: bytes, saved: Sequence[Any]) -> None:
        available, picks, turn, counts, waiters = saved
        self.name = name
        self.available: int = available
        """About how many jobs can be taken. It is 0 if and only if none can."""
        self.picks: int = picks
        self.turn: int = turn
        self.rings = [
            IndexRange(index, job_rows.RING + name + bytes((at,)), counts[at]) for at in _LEVELS
        ]
        self.waiters: dict[int, Waiter] = {row[0]: Waiter(*row[1:]) for row in waiters}
        """By ID, in the order of their turns."""
        self.groups: dict[bytes, KeyGroup] = {}
        """A cache of the stored groups."""

    def saved(self) -> list[Any]:
        waiters = [
            [id_, *waiter[: (8 if waiter.stage_names else 7) if waiter.host else 2]]
            for id_, waiter in self.waiters.items()
        ]
        return [self.available, self.picks, self.turn, [ring.count for ring in self.rings], waiters]

    def wait(self, id_: int, waiter: Waiter, *, is_overdue: bool = False) -> None:
        """Move a waiter to the end of the list, or remove it if it has asked for no job."""
        waiters = self.waiters
        if is_overdue and id_ in waiters:
            while (first := next(iter(waiters))) != id_:
                del waiters[first]
        waiters.pop(id_, None)
        if waiter.asked and len(waiters) < JOB_WAITERS_MAX:
            waiters[id_] = waiter

    def share_of(self, id_: int, ready_revision: int) -> int:
        """Return how many of the available jobs a waiter may take.

        It shares them with those that were already waiting at `ready_revision`. A waiter that has
        had its share is listed again with a later revision.
        """
        rooms = sorted(
            other.unfilled
            for other_id, other in self.waiters.items()
            if other_id != id_ and other.revision <= ready_revision
        )
        left = self.available
        for served, room in enumerate(rooms):
            left -= min(room, left // (len(rooms) - served + 1))
        return left

    def turn_of(self, id_: int) -> tuple[float | None, int]:
        """See `JobReads.turn`."""
        waiters = self.waiters
        if not waiters[id_].unfilled if id_ in waiters else len(waiters) < JOB_WAITERS_MAX:
            # It must join the list, or standing takes would get every job.
            must_ask = self.available or any(other.host for other in waiters.values())
            return 0 if must_ask else None, 0
        if not self.available:
            return None, 0
        unfilled = position = mark = 0
        for other_id, other in waiters.items():
            if other_id == id_:
                break
            if count := other.unfilled:
                unfilled += count
                position += 1
                mark = mark or other.revision
        return (0, 0) if unfilled < self.available else (TURN_S * log2(1 + position), mark)

    def set_turn(self, group: KeyGroup, priority: int, *, is_in: bool) -> None:
        """Take a group out of a ring, and add it at the end if `is_in`."""
        ring = self.rings[priority]
        if turn := group.turns[priority]:
            ring.remove(turn.to_bytes(8) + group.digest)
        group.turns[priority] = 0
        if is_in:
            group.turns[priority] = self.turn = self.turn + 1
            ring.add(self.turn.to_bytes(8) + group.digest)


class ResultBatch(NamedTuple):
    """The reports of one command, whose last is a result. `put_ms` is when that job was put."""

    put_ms: int
    done_ms: int
    jobs: int


class Queue:
    """One queue. `saved` is what `save` stored."""

    def __init__(
        self, store: Store, index: Index, name: str, rules: QueueRules, saved: Sequence[Any]
    ) -> None:
        self._store = store
        self._index = index
        self.name = name
        self.prefix = f"{name}*".encode()
        self.rules = rules
        self.named: Sequence[str] = ()
        """The options that have been set, and the lists of `stage_names.py` that workers sent."""
        depth, failed, puts, failures, rows, last_us, used_ms, drop_ms, aged, stages = saved
        self.depth: int = depth
        """The number of waiting and running jobs."""
        self.failed: int = failed
        self.put_total: int = puts
        self.failures_total: int = failures
        self.done_total = 0
        """The jobs that were finished since this object was loaded. It is not stored."""
        self.last_results = deque[ResultBatch](maxlen=RESULT_BATCHES_MAX)
        """The results since the last report of another kind, newest first. They are not stored, so
        no command may depend on them.
        """
        self.rows: int = rows
        """The number of jobs in the table, with those that are done."""
        self.last_us: int = last_us
        self.used_ms: int = used_ms
        self.drop_ms: int = drop_ms
        """When a sweep checks whether the queue is still empty, or 0."""
        self._ages = IndexRange(index, job_rows.AGES + self.prefix, aged)
        self.stages: dict[int, Stage] = {
            number: Stage(index, self.prefix + bytes((number,)), row) for number, row in stages
        }
        self._unsettled: dict[KeyGroup, None] = {}
        self._unsaved: dict[KeyGroup, None] = {}
        self.loaded = 0
        """How many groups were added to the cache. The owner resets it."""

    def save(self) -> None:
        for group in self._unsaved:
            group.save(self._store)
        self._unsaved.clear()
        stages = [[number, stage.saved()] for number, stage in self.stages.items()]
        counters = [self.depth, self.failed, self.put_total, self.failures_total, self.rows]
        saved = [*counters, self.last_us, self.used_ms, self.drop_ms, self._ages.count, stages]
        self._store.put(JOBS, job_rows.QUEUE + self.prefix, codec.dumps(saved))

    def stage(self, number: int) -> Stage:
        stage = self.stages.get(number)
        if stage is None:
            name = self.prefix + bytes((number,))
            stage = self.stages[number] = Stage(self._index, name, _NEW_STAGE)
        return stage

    def group(self, stage: Stage, digest: bytes) -> KeyGroup:
        group = stage.groups.get(digest)
        if group is None:
            data = self._store.get(JOBS, job_rows.GROUP + stage.name + digest)
            group = stage.groups[digest] = KeyGroup(self._index, stage, digest, data)
            self.loaded += 1
        return group

    def touch(self, row: JobRow) -> KeyGroup:
        """Return a job's group, which the next `settle` reconsiders."""
        stage = self.stages.get(row.stage) or self.stage(row.stage)
        digest = digest_of(row.key) if row.key else NO_KEY
        group = stage.groups.get(digest) or self.group(stage, digest)
        self._unsettled[group] = None
        return group

    def add_ready(self, id_: bytes, row: JobRow) -> None:
        position = row.at_us.to_bytes(8) + id_
        self.touch(row).lines[row.priority].add(position)
        if row.key:
            self._ages.add(position)

    def remove_ready(self, id_: bytes, row: JobRow) -> None:
        position = row.at_us.to_bytes(8) + id_
        self.touch(row).lines[row.priority].remove(position)
        if row.key:
            self._ages.remove(position)

    def update_holder(self, id_: bytes, old: JobRow, new: JobRow | None) -> None:
        """Let a job hold its key from the end of an attempt until it stops waiting."""
        group = self.touch(old)
        may_hold = old.status == "running" and self.rules.key_limit == 1 and not group.holder
        if may_hold or group.holder == id_:
            if new and new.status == "waiting" and new.stage == old.stage:
                group.holder, group.is_holder_delayed = id_, new.due_ms > 0
            else:
                group.holder = b""
                group.is_holder_delayed = False

    def has_room(self, id_: bytes, row: JobRow) -> bool:
        """Return whether the limit and the holder of its key let a job start."""
        if not row.key:
            return True
        limit = self.rules.key_limit
        group = self.touch(row)
        return group.holder in (b"", id_) and (not limit or group.running < limit)

    def settle(self) -> None:
        """Bring the rings up to date with the groups that have changed."""
        limit = self.rules.key_limit
        for group in self._unsettled:
            stage, (high, normal, low) = group.stage, group.lines
            available = high.count + normal.count + low.count
            if group.holder:
                available = 0 if group.is_holder_delayed else 1
            elif not available and not group.running:
                group.picks = 0  # its row is deleted, and the cache must not remember more
            if limit and group.digest != NO_KEY:
                available = max(0, min(available, limit - group.running))
            stage.available += available - group.available
            group.available = available
            for priority, line in enumerate(group.lines):
                is_in = available > 0 and line.count > 0
                if is_in != (group.turns[priority] > 0):
                    stage.set_turn(group, priority, is_in=is_in)
        self._unsaved |= self._unsettled
        self._unsettled.clear()

    def pick(self, stage: Stage, *, counts_by_key: bool) -> bytes | None:
        """Return the ID of the next job. The caller must take it, or else make it not ready.

        A key at its limit leaves all rings, and can miss every turn of one priority. With
        `counts_by_key`, the ring therefore chooses only the key, and the key chooses the priority.
        """
        # A run of jobs without a key changes no ring until one of their lines is empty.
        for group in self._unsettled:
            turns = group.turns
            lines = group.lines
            if (
                group.digest != NO_KEY
                or (not turns[1]) != (not lines[1].count)
                or (not turns[0]) != (not lines[0].count)
                or (not turns[2]) != (not lines[2].count)
            ):
                self.settle()
                break
        priority = _next_priority(stage.picks + 1, stage.rings)
        ring = stage.rings[priority]
        if not ring.count:
            return None
        stage.picks += 1
        digest = ring.first()[8:]
        group = stage.groups.get(digest) or self.group(stage, digest)
        if ring.count > 1:
            stage.set_turn(group, priority, is_in=True)
        if group.holder:
            return group.holder
        if counts_by_key and digest != NO_KEY:
            group.picks += 1
            priority = _next_priority(group.picks, group.lines)
        return group.lines[priority].first()[8:]

    def oldest_us(self) -> int | None:
        """Return when the oldest ready job was put."""
        lines = [self._ages]
        for stage in self.stages.values():
            lines += self.group(stage, NO_KEY).lines
        return min((int.from_bytes(line.first()[:8]) for line in lines if line.count), default=None)
