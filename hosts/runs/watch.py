"""Follows a run and its finished steps from any host. `pieces.py` does so for its emitted items.

Both read this host's copy of the Raft group, so a reader puts no load on the run's host, and a slow
reader needs no buffer. An iteration ends when the run ends.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, Self

from quorate.core.errors import (
    NotFound,
    QuorateError,
    StaleReplica,
    StepsChanged,
    Unavailable,
    UsageError,
)
from quorate.core.machine import commands
from quorate.core.structures.type_guards import is_int
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import error_of
from quorate.hosts.agents.model.transactions import same_revision
from quorate.hosts.runs.counters import events_since
from quorate.hosts.runs.result_metadata import with_note
from quorate.hosts.runs.rows import (
    OWN,
    RUNS,
    STEPS,
    RunRow,
    read_run,
    read_step,
    stored_run,
    waking,
)
from quorate.hosts.runs.step_gate import waiting_for
from quorate.hosts.runs.steps import is_in_run
from quorate.hosts.user_code.value_validation import loaded
lazy from quorate.core.group.group import Group
lazy from quorate.core.group.subscriptions import Subscription
lazy from quorate.core.machine.records import KvRecord

AGAIN_S = 0.1


class Progress(NamedTuple):
    """A finished step of a run."""

    step: str
    at: float
    """When the step finished, as a Unix timestamp."""
    value: Any
    """Its result; None if it failed."""
    error: QuorateError | None
    cursor: int
    """Pass it to `watch(after=)` to resume after this step."""

    @property
    def status(self) -> str:
        """`"done"` or `"failed"`."""
        return "done" if self.error is None else "failed"

    @property
    def result(self) -> Any:
        """A synonym of `value`, which is the primary name."""
        return self.value


def find_run(group: Group, id_: str) -> tuple[KvRecord, RunRow]:
    """Look up a run in this host's local copy. Raises `NotFound`."""
    record = group.machine.kv_get(id_, RUNS)
    if record is None and group.lacks_state:
        raise StaleReplica(f"run {id_!r}: this host has not caught up yet; await host.ready()")
    if record is None:
        raise NotFound(f"there is no run {id_!r}: it was never started, has expired or was deleted")
    return record, read_run(record.value)


def answer_of(group: Group, run: RunRow) -> Any:
    """Return the result of an ended run as `read_result` takes it, or raise its error."""
    if run.error is not None:
        raise error_of(run.error)
    return with_note(codec.decode_with_bytes(loaded(group.machine, run.answer)), run.note)


async def catch_up(group: Group, id_: str, timeout: float | None = None) -> None:
    """Catch up with the Raft group if the run may just have been started or retried elsewhere."""
    group.own_loop.check()
    run = stored_run(group.machine, id_)
    if run is None or run.status in ("failed", "cancelled"):
        await group.read_point("linearizable", timeout)


async def wait_caught_up(group: Group, id_: str) -> None:
    """Like `catch_up`, but without a deadline, so that an election does not cause an error."""
    while True:
        try:
            return await catch_up(group, id_)
        except Unavailable:
            group.check_running()
            if group.machine.kv_get(id_, RUNS) is not None:
                return None
        await asyncio.sleep(AGAIN_S)


async def wait_until(group: Group, id_: str, condition: Callable[[], bool]) -> None:
    """Wait until a condition on the row of a run is true."""
    while True:
        with group.subscriptions.under("kv", id_, RUNS) as changes:
            if condition():
                return
            group.check_running()
            await changes.wait()


def is_reported(run: RunRow) -> bool:
    """Return whether to report a suspension to the caller. A caller inside a run waits instead."""
    return bool(run.suspended) and not (run.cancelled or run.awaits_move or is_in_run())


async def check_suspension(group: Group, id_: str) -> None:
    """Make the run's host retry it with the current code, and wait until the run's row changes.

    The suspension may predate a deployment that restored compatible code.

    Raises:
        StepsChanged: The run stays suspended.
    """
    record, run = find_run(group, id_)
    with suppress(Unavailable):
        await group.propose(
            commands.txn([same_revision(record, RUNS)], [waking(id_, run)]), 1000, None
        )
        await wait_until(group, id_, lambda: find_run(group, id_)[0].version != record.version)
    run = find_run(group, id_)[1]
    if is_reported(run):
        raise StepsChanged(suspension_text(id_, run))


def suspension_text(id_: str, run: RunRow) -> str:
    """Return a message that explains why a run is suspended, and what to do."""
    if run.suspended_for == "arguments":
        return (
            f"run {id_!r} is suspended: {run.suspended}. retry() goes on with the recorded "
            "results, retry(step) repeats the steps from there, and cancel() ends and undoes it"
        )
    return (
        f"run {id_!r} is suspended: {run.suspended}. It resumes when suitable code is deployed. If "
        "its steps are meant to change, raise the `version` of the class; "
        "cancel() ends and undoes it"
    )


class RunFollower:
    """The base of the async iterators over the rows of a run."""

    def __init__(self, group: Group, id_: str, after: int) -> None:
        if not is_int(after):
            raise UsageError(
                "after= must be a cursor from an earlier read (a non-negative integer), not "
                f"{after!r:.60}"
            )
        self._group = group
        self._id = id_
        self._began = False
        self.cursor: int = after

    def __aiter__(self) -> Self:
        return self

    async def _run(self) -> RunRow:
        if not self._began:
            await wait_caught_up(self._group, self._id)
            self._began = True
        return find_run(self._group, self._id)[1]

    async def _wait(self, namespace: str) -> Subscription:
        """Wait for the run's next row in this namespace, or for a change of the run itself."""
        group = self._group
        group.check_running()
        with (
            group.subscriptions.under("kv", f"{self._id}*", namespace) as rows,
            group.subscriptions.under("kv", self._id, RUNS) as ends,
            waiting_for(self._id),
        ):
            ended = asyncio.ensure_future(ends.wait())
            ended.add_done_callback(lambda _: rows.wake())
            try:
                await rows.wait()
            finally:
                ended.cancel()
        return rows


class RunWatch(RunFollower):
    """The async iterator of `run.watch()`. `cursor` identifies the last step that was read."""

    def __init__(self, group: Group, id_: str, after: int) -> None:
        super().__init__(group, id_, after)
        self._keys: deque[tuple[int, str]] = deque()
        """(revision, key) of steps that are still to be read."""
        self._seen = -1
        """The revision up to which steps have been queued, so that each row is read only once."""
        self._rows = 0
        """About how many rows the journal has."""

    async def __anext__(self) -> Progress:
        while True:
            while self._keys:
                found = self._read(*self._keys.popleft())
                if found is not None:
                    self.cursor = found.cursor
                    return found
            run = await self._run()
            machine = self._group.machine
            if self._seen != machine.revision:
                self._keys = deque(self._new_steps())
                self._seen = machine.revision
                self._rows += len(self._keys)
            elif run.is_over:
                raise StopAsyncIteration
            elif is_reported(run):
                try:
                    await check_suspension(self._group, self._id)
                except StepsChanged:
                    raise StopAsyncIteration from None
            else:
                notification = await self._wait(STEPS)
                self._keys.extend((event.revision, event.key) for event in notification.events)
                self._seen = notification.following - 1
                self._rows += len(notification.events)

    def _new_steps(self) -> list[tuple[int, str]]:
        """Find the steps since `_seen` in the history, or in the journal if that is shorter."""
        machine = self._group.machine
        events = events_since(machine, self._seen, self._id, self._rows) if self._rows else None
        if events is not None:
            return [(event.revision, event.key) for event in events]
        rows = [(row.mod_revision, row.key) for row in machine.kv_rows(f"{self._id}*", STEPS)]
        since = max(self.cursor, self._seen)
        new = sorted(row for row in rows if row[0] > since)
        self._rows = len(rows) - len(new)
        return new

    def _read(self, revision: int, key: str) -> Progress | None:
        record = self._group.machine.kv_get(key, STEPS)
        name = key[len(self._id) + 1 :]
        if record is None or record.mod_revision != revision or revision <= self.cursor:
            return None
        step = read_step(record.value)
        if step is None or not step.ended or name[0] == OWN:
            return None
        error = None if step.error is None else error_of(step.error)
        data = loaded(self._group.machine, step.value)
        value = codec.decode_value(data) if data else None
        at_s = self._group.time.to_wall_ms(step.at_ms) / 1000
        return Progress(name, at_s, value, error, revision)
