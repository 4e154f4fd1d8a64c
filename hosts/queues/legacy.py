"""Changes jobs in a cluster that does not support the job commands yet."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from quorate.core import codec
from quorate.core.errors import NotCommitted, NotFound, OutcomeUnknown, Overloaded, Unavailable
from quorate.core.group.txn import size_bytes
from quorate.core.machine import commands, results
from quorate.core.machine.commands import JOBS_VERSION, Command
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import NewJob, Options, Take
from quorate.core.machine.jobs.job_rows import RESULTS, JobRow
from quorate.core.machine.jobs.migration import (
    COUNTS,
    DELAYED,
    DONE,
    JOBS,
    LATER,
    QUEUES,
    READY,
    TAKEN,
    VALUES,
)
from quorate.core.machine.jobs.queue import LOW_EVERY, NORMAL_EVERY
from quorate.core.machine.machine import Machine
from quorate.core.machine.watches import changed_keys
from quorate.hosts.queues.worker_messages import Report
from quorate.hosts.queues.writes import Running, Writes

if TYPE_CHECKING:
    from quorate.core.group.group import Group


# --------------------------------------------------------------------------------------------------
# The transactions that change a job before version 6 of the commands.
#
# A job has one row for its state, one for its value, and index rows for its position. One
# transaction changes them all, conditional on the revision of the state row, so only one of several
# concurrent changes succeeds. A counter is the version of a key, so writers never conflict on it.

NOTHING: Final = codec.dumps(None)
FIELDS: Final = JobRow._fields.index("key")
"""How many fields of a job these rows hold."""


class JobSnapshot(NamedTuple):
    """A job as it was read. `row` is None if the job does not exist."""

    queue: str
    id: str
    row: JobRow | None = None

    @property
    def key(self) -> str:
        return f"{self.queue}*{self.id}"


def read_snapshot(machine: Machine, queue: str, id_: str) -> JobSnapshot:
    return JobSnapshot(queue, id_, machine.jobs.row(queue, id_))


def counted(machine: Machine, queue: str, what: str) -> int:
    record = machine.kv_get(f"{queue}*{what}", COUNTS)
    return 0 if record is None else record.version


def lane(queue: str, stage: int, priority: int | str = "") -> str:
    """Return the key prefix of the ready jobs of a stage, optionally of one priority."""
    return f"{queue}*{stage:02x}{priority}"


def _places(seen: JobSnapshot, row: JobRow | None) -> dict[tuple[str, str], int]:
    """Return a job's index rows, as (key, namespace) -> duration in milliseconds or 0."""
    if row is None or row.status == "failed":
        return {}
    if row.status == "running":
        return {(seen.key, TAKEN): row.ttl_ms}
    if not row.due_ms:
        line = lane(seen.queue, row.stage, row.priority)
        return {(f"{line}*{row.at_us:016x}*{seen.id}", READY): 0}
    due, lasts_ms = f"{row.due_ms:014x}*{seen.key}", row.due_ms - row.since_ms
    if not row.since_ms:
        return {(due, LATER): 0}
    if row.status == "done":
        return {(due, DONE): lasts_ms}
    return {(due, LATER): 0, (f"{row.since_ms:014x}*{seen.key}", DELAYED): lasts_ms}


def _counts(old: JobRow | None, new: JobRow | None) -> list[str]:
    was, now = (None if row is None else row.status for row in (old, new))
    happened = {
        "put": was is None,
        "left": was != "done" and now in (None, "done"),
        "failure": old is not None and new is not None and new.failures > old.failures,
        "aside": now == "failed",
        "back": was == "failed",
    }
    return [what for what, so in happened.items() if so]


def change(
    seen: JobSnapshot, new: JobRow | None, value: bytes | None = None, also: Sequence[Command] = ()
) -> Command:
    """Build a transaction that sets the job to `new`, or deletes it if `new` is None.

    The transaction applies only if the job is unchanged and the comparisons in `also` hold.
    """
    key, left, entered = seen.key, _places(seen, seen.row), _places(seen, new)
    then = [commands.delete(*place) for place in left if place not in entered]
    if seen.row and new == seen.row._replace(is_shared=True) != seen.row:
        entered = {}  # writing the row in `TAKEN` would extend the take
    if new is None:
        then += [commands.delete(key, JOBS), commands.delete(key, VALUES)]
    else:
        then.append(commands.put(key, codec.dumps(list(new[:FIELDS])), ns=JOBS))
        then += [commands.put(at, codec.dumps(ms), ns=ns) for (at, ns), ms in entered.items()]
    if value is not None:
        then.append(commands.put(key, value, ns=VALUES))
    then += [commands.put(f"{seen.queue}*{n}", NOTHING, ns=COUNTS) for n in _counts(seen.row, new)]
    revision = 0 if seen.row is None else seen.row.revision
    return commands.txn([commands.compare(key, "mod", "=", revision, JOBS), *also], then)


def oldest_s(machine: Machine, queue: str, now_ms: int) -> float:
    """Return the age of the oldest ready job."""
    oldest_us, start = now_ms * 1000, ""
    while first := machine.kv_range(prefix=f"{queue}*", start=start, ns=READY, limit=1):
        _, its_lane, at, _ = first[0].key.split("*")
        oldest_us, start = min(oldest_us, int(at, 16)), f"{queue}*{its_lane}+"
    return round(now_ms / 1000 - oldest_us / 1e6, 3)


# --------------------------------------------------------------------------------------------------
# Changes jobs with general transactions, until every member supports the job commands.
#
# Each change reads the job and is conditional on the revision that it read. It is repeated until it
# commits. Remove this module when no upgrade from before version 6 is supported.

T = TypeVar("T")
Left = Callable[[], float]
"""Returns the seconds until the deadline."""
QUEUES_MAX: Final = 2000
PAGE_ROWS: Final = 500
REACH_JOBS_MAX: Final = 128
"""A host that loses jobs to other hosts picks randomly from this far down the queue."""
UNSURE_TAKES_MAX: Final = 1000


class JobsMoved(NotCommitted):
    """The group has switched to the job commands."""


class LegacyWrites(Writes):
    """See `Writes`. There are no keys, no expiry and no `purge`."""

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.unsure: dict[int, list[str]] = {}
        """For each taker whose outcome is unknown, the jobs that it tried to take."""
        self._last_us = self._picks = 0
        self._reach = 0.0

    def _deadline(self, left_s: float) -> Left:
        now = self._group.clock.monotonic
        until = now() + left_s
        return lambda: max(0.0, until - now())

    def _snapshot(self, queue: str, id_: str) -> JobSnapshot:
        if self._group.machine.log_version >= JOBS_VERSION:
            raise JobsMoved("the group has just switched to its job commands: try again")
        return read_snapshot(self._group.machine, queue, id_)

    async def _commit(self, command: Command, left: Left) -> bool:
        self._group.check_running()
        _, _, answer = await self._group.propose(command, size_bytes(command), left())
        if results.failure_code(answer) == "jobs_moved":
            raise JobsMoved("the group has just switched to its job commands: try again")
        return bool(results.raise_for(answer, "a job")[1])

    async def _change(
        self, seen: JobSnapshot, new: JobRow | None, left: Left, value: bytes | None = None
    ) -> bool:
        is_changed = await self._commit(change(seen, new, value), left)
        if is_changed and seen.row and new and new.status == "failed" != seen.row.status:
            self.on_failed(seen.queue, seen.id, seen.row, new)
        return is_changed

    async def set_rules(self, left_s: float, queue: str, rules: dict[str, Any]) -> None:
        left = self._deadline(left_s)
        while True:
            machine = self._group.machine
            record, old = machine.kv_get(queue, QUEUES), machine.jobs.rules(queue)
            if (new := old.updated(rules)) == old and record is not None:
                return
            then = [commands.put(queue, codec.dumps(list(new)), ns=QUEUES)]
            if record is None:
                if counted(machine, "", "queues") >= QUEUES_MAX:
                    raise Overloaded(
                        f"the cluster already has the maximum of {QUEUES_MAX} queues: use an "
                        "existing one, or upgrade all hosts"
                    )
                then.append(commands.put("*queues", NOTHING, ns=COUNTS))
            same = commands.compare(queue, "mod", "=", record.mod_revision if record else 0, QUEUES)
            if await self._commit(commands.txn([same], then), left):
                return

    async def put(
        self,
        left_s: float,
        queue: str,
        jobs: Sequence[NewJob],
        declared: dict[str, Any] | None,
        *,
        fills: bool,
    ) -> tuple[Sequence[int], Sequence[int]]:
        """`declared` and `fills` are ignored, because there are no deletions or offers yet."""
        left, group = self._deadline(left_s), self._group
        if not group.time.era and any(options and options.delay_ms for _, _, options in jobs):
            await group.sync_time(left())  # after a restart, this host's time is behind
        if group.machine.kv_get(queue, QUEUES) is None:
            await self.set_rules(left(), queue, {})
        added = await _all(self._put(queue, job, left) for job in jobs)
        return [at for at, is_added in enumerate(added) if not is_added], ()

    async def _put(self, queue: str, job: NewJob, left: Left) -> bool:
        (id_, data, options), now_ms = job, self._group.time.now_ms()
        options = options or Options()
        self._last_us = max(self._last_us + 1, now_ms * 1000)
        new = JobRow(options.priority, self._last_us, options.carried)
        new = new.delayed(options.delay_ms / 1000, now_ms)
        while True:
            room = commands.compare(f"{queue}*put", "version", "<", self._puts_max(queue), COUNTS)
            command = change(JobSnapshot(queue, id_), new, data, [room])
            if await self._commit(command, left) or self._snapshot(queue, id_).row is not None:
                return True
            if counted(self._group.machine, queue, "put") >= self._puts_max(queue):
                return False

    def _puts_max(self, queue: str) -> int:
        machine = self._group.machine
        return counted(machine, queue, "left") + machine.jobs.rules(queue).jobs_max

    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> tuple[Sequence[int], Sequence[str]]:
        commands.validate(job_commands.exchange(queue, 0, reports, take))
        left = self._deadline(left_s)
        in_time = await _all(self._report(queue, report, left) for report in reports)
        lost = [at for at, is_in_time in enumerate(in_time) if not is_in_time]
        if take is None or not take.count:
            return lost, []
        if take.mode == job_commands.REPEATED:
            if (taken := await self._recover(queue, take, left)) or not take.id:
                return lost, taken
        elif take.id:
            await self._group.read_point("linearizable", left())
        return lost, await self._take(queue, take, left)

    async def _report(self, queue: str, report: Report, left: Left) -> bool:
        (id_, token, verb, payload), group, is_fresh = report, self._group, False
        while True:
            row = (seen := self._snapshot(queue, id_)).row
            if row is not None and row.accepts(token, verb):
                rules = group.machine.jobs.rules(queue).of_stage(row.stage)
                new = row.reported(verb, payload, rules, group.time.now_ms())
                if await self._change(seen, new, left, payload if verb in RESULTS else None):
                    return True
            elif not is_fresh:  # it may have been taken through another host
                await group.read_point("linearizable", left())
            elif verb in RESULTS:
                return row is not None and token in row.accepted
            else:
                return verb != "extend"
            is_fresh = True

    async def _take(self, queue: str, take: Take, left: Left) -> list[str]:
        while ids := [take.id] if take.id else self._pick(queue, take):
            self.unsure[take.taker] = ids
            if len(self.unsure) > UNSURE_TAKES_MAX:
                del self.unsure[next(iter(self.unsure))]
            claimed = await _all(self._claim(queue, id_, take, left) for id_ in ids)
            self.unsure.pop(take.taker, None)
            won = [id_ for id_, is_claimed in zip(ids, claimed, strict=True) if is_claimed]
            self._reach = self._reach * 0.8 if won == ids else self._reach * 2 + len(ids)
            self._reach = min(self._reach, REACH_JOBS_MAX)
            if won or take.id:
                return won
        return []

    def _pick(self, queue: str, take: Take) -> list[str]:
        reach, ids, machine = int(self._reach), list[str](), self._group.machine
        lines = [
            machine.kv_range(prefix=lane(queue, take.stage, n), ns=READY, limit=take.count + reach)
            for n in range(3)
        ]
        while len(ids) < take.count and any(lines):
            self._picks += 1
            first = 2 if self._picks % LOW_EVERY == 0 else int(self._picks % NORMAL_EVERY == 0)
            line = lines[first] or next(filter(None, lines))
            at = int(self._group.rng.random() * min(len(line), reach + 1))
            ids.append(line.pop(at).key.rpartition("*")[2])
        return ids

    async def _claim(self, queue: str, id_: str, take: Take, left: Left) -> bool:
        if (row := (seen := self._snapshot(queue, id_)).row) is None:
            return False
        is_ready = (row.status, row.due_ms, row.stage) == ("waiting", 0, take.stage)
        if take.id and row.status == "running" and row.is_unconfirmed:
            token, is_free = row.token, row.token == take.revision
        else:
            token, is_free = row.revision, is_ready and take.revision in (0, row.revision)
        is_unconfirmed = take.confirm == job_commands.CONFIRM_ALL or (
            take.confirm == job_commands.CONFIRM_SUSPECTS and row.deaths > 0
        )
        now_ms = self._group.time.now_ms()
        new = row.taken(token, take.taker, take.ttl_ms, now_ms, take.process, is_unconfirmed)
        return is_free and await self._change(seen, new, left)

    async def _recover(self, queue: str, take: Take, left: Left) -> list[str]:
        """Renew the jobs of a take whose answer was lost, and refund those that have expired."""
        await self._group.read_point("linearizable", left())
        running = [
            id_ async for (_, id_, _), row in self._running(queue) if row.taker == take.taker
        ]
        ids = list(
            dict.fromkeys(filter(None, (*running, take.id, *self.unsure.get(take.taker, ()))))
        )
        held = await _all(self._recover_one(queue, id_, take.taker, left) for id_ in ids)
        self.unsure.pop(take.taker, None)
        return [id_ for id_, is_held in zip(ids, held, strict=True) if is_held]

    async def _recover_one(self, queue: str, id_: str, taker: int, left: Left) -> bool:
        while (row := (seen := self._snapshot(queue, id_)).row) is not None and row.taker == taker:
            if row.status == "running":
                renewed = row._replace(renewed_ms=self._group.time.now_ms())
                if await self._change(seen, renewed, left):
                    return True
            elif (refunded := row.refunded()) is None or await self._change(
                seen, refunded._replace(taker=0), left
            ):
                break
        return False

    async def retry(self, left_s: float, queue: str, id_: str, request_id: str) -> str:
        left = self._deadline(left_s)
        await self._group.read_point("linearizable", left_s)
        while (row := (seen := self._snapshot(queue, id_)).row) is not None:
            if request_id and row.retried == request_id:
                return ""
            if row.status != "failed":
                return row.status
            if await self._change(seen, row.revived(request_id), left):
                return ""
        raise NotFound(id_)

    async def cancel(self, left_s: float, queue: str, id_: str) -> None:
        left = self._deadline(left_s)
        await self._group.read_point("linearizable", left_s)
        while (seen := self._snapshot(queue, id_)).row is not None and seen.row.status != "done":
            if await self._change(seen, None, left):
                return

    def turn(self, queue: str, stage: int, waiter: int) -> tuple[float | None, Any]:
        ready = self._group.machine.kv_range(prefix=lane(queue, stage), ns=READY, limit=1)
        return 0 if ready else None, 0

    def changed(self) -> dict[str, list[str]]:
        """Return the jobs that the last applied entry changed, by queue."""
        found: dict[str, list[str]] = {}
        for key in changed_keys(self._group.machine.entry_events, JOBS):
            queue, _, id_ = key.partition("*")
            found.setdefault(queue, []).append(id_)
        return found

    def figures(self, queue: str) -> dict[str, Any]:
        age_s = oldest_s(self._group.machine, queue, self._group.time.now_ms())
        return super().figures(queue) | {"oldest_s": age_s}

    # --- the leader's work ------------------------------------------------------------------------

    def _due(self, limit: int) -> list[str]:
        future, kv_range = f"{self._group.time.now_ms() + 1:014x}", self._group.machine.kv_range
        return [
            one.key for ns in (LATER, DONE) for one in kv_range(stop=future, ns=ns, limit=limit)
        ]

    def is_due(self) -> bool:
        return bool(self._due(1))

    async def sweep(self, left_s: float) -> None:
        left, changes = self._deadline(left_s), list[tuple[JobSnapshot, JobRow | None]]()
        for key in self._due(PAGE_ROWS):
            row = (seen := self._snapshot(*key.split("*")[-2:])).row
            assert row is not None
            changes.append((seen, None if row.status == "done" else row.delayed(0, 0)))
        await _all(self._change(seen, new, left) for seen, new in changes)

    def takes(self, queue: str = "") -> Iterator[tuple[Running, JobRow]]:
        start, prefix = "", queue and f"{queue}*"
        while page := self._group.machine.kv_range(prefix=prefix, start=start, ns=TAKEN, limit=64):
            for record in page:
                name, _, id_ = record.key.partition("*")
                if (row := self._group.machine.jobs.row(name, id_)) is not None:
                    yield (name, id_, record.mod_revision), row
            start = page[-1].key + "\0"

    async def _running(self, queue: str = "") -> AsyncIterator[tuple[Running, JobRow]]:
        takes = self.takes(queue)
        while page := list(islice(takes, PAGE_ROWS)):
            for take in page:
                yield take
            await asyncio.sleep(0)

    async def expire(self, left_s: float, takes: Sequence[Running]) -> None:
        left, machine, over = self._deadline(left_s), self._group.machine, set(takes)
        processes = {row.process for take in takes if (row := self._snapshot(*take[:2]).row)} - {0}
        found = [
            (take, row)
            async for take, row in self._running()
            if take in over or row.process in processes
        ]
        jobs_of, changes = (
            Counter(row.process for _, row in found),
            list[tuple[JobSnapshot, JobRow]](),
        )
        for take, row in found:
            if take in over:
                is_shared = row.is_shared or (row.process != 0 and jobs_of[row.process] > 1)
                rules = machine.jobs.rules(take[0]).of_stage(row.stage)
                new = row._replace(is_shared=is_shared).expired(rules, self._group.time.now_ms())
            else:
                new = row._replace(is_shared=True)
            if new != row and row.status == "running":
                changes.append((JobSnapshot(*take[:2], row), new))
        await _all(self._change(seen, new, left) for seen, new in changes)


async def _all(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Await the calls together. After an error, others may have succeeded."""
    ends = await asyncio.gather(*calls, return_exceptions=True)
    errors = [end for end in ends if isinstance(end, BaseException)]
    if errors:
        error = next((one for one in errors if not isinstance(one, JobsMoved)), errors[0])
        is_uniform = len(errors) == len(ends) and len({type(one) for one in errors}) == 1
        if isinstance(error, Unavailable) and not isinstance(error, JobsMoved) and not is_uniform:
            raise OutcomeUnknown(str(error)) from error
        raise error
    return [end for end in ends if not isinstance(end, BaseException)]
