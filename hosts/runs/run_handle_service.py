"""The operations behind one `Run`. `hosts/client/runs.py` has the same methods for a client.

Calls that are not awaited read this host's local copy. A change is applied only if the run has not
changed in the meantime.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import NotCommitted, Refused
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.system.clock import countdown
from quorate.core.values import codec
from quorate.hosts.agents.model.transactions import same_revision, still_absent, transact
from quorate.hosts.runs import description
from quorate.hosts.runs.call_scopes import (
    BodyScope,
    StepScope,
    content_of,
    current_scope,
    put_until_answered,
)
from quorate.hosts.runs.concurrency_keys import QUEUED_MS
from quorate.hosts.runs.counters import has_messages
from quorate.hosts.runs.index import current_status
from quorate.hosts.runs.pieces import RunPieces
from quorate.hosts.runs.retention import is_being_deleted, next_deletes
from quorate.hosts.runs.retry_plan import acceptance, retry_refusal, retry_writes, steps_of
from quorate.hosts.runs.rows import (
    ENDING,
    MAIL,
    RUNS,
    STEPS,
    UNDO,
    WRITES_AT_ONCE,
    RunRow,
    batches,
    open_key,
    opening,
    read_run,
    read_step,
    step_key,
    stored_run,
    waking,
    without_failed_undos,
)
from quorate.hosts.runs.schedules import with_schedule_key
from quorate.hosts.runs.step_gate import waiting_for
from quorate.hosts.runs.timeline import timeline_of
from quorate.hosts.runs.waiting_undo import not_undone
from quorate.hosts.runs.watch import (
    RunWatch,
    answer_of,
    catch_up,
    check_suspension,
    find_run,
    is_reported,
    wait_caught_up,
)

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import KvRecord

TRIES: Final = 20
MESSAGES_MAX: Final = 1000
"""How many messages a run can be sent until `continue_as_new`."""
Changes = tuple[list[Any], list[commands.Command]]
"""The comparisons and the writes of a transaction."""


class RunHandleService:
    """Performs the calls of one `Run` on this host. `Run` documents the methods."""

    __slots__ = ("_group", "etag", "id", "reported")

    def __init__(self, group: Group, id_: str) -> None:
        self._group = group
        self.id = id_
        self.etag = ""
        """If it is set, `cancel`, `retry` and `delete` refuse a run with another `etag`."""
        self.reported: tuple[description.Position | None, float] = None, 0.0
        """The position that the run's host has reported, and until when it is valid."""

    @property
    def transport(self) -> Group:
        return self._group

    def _find(self) -> tuple[KvRecord, RunRow]:
        return find_run(self._group, self.id)

    @property
    def status(self) -> str:
        return current_status(self._group, self.id, self._find()[1])

    def describe(self) -> dict[str, Any]:
        _, run = self._find()
        fields = description.describe(self._group, self.id, run, self.status, self._position(run))
        return fields | {"not_undone": self.not_undone()}

    def _position(self, run: RunRow) -> description.Position:
        if run.is_over:
            return description.Position()
        position, valid_until = self.reported
        if position and self._group.clock.monotonic() < valid_until:
            return position
        return description.stored_position(self._group.machine, self.id, run.agent)

    async def timeline(
        self, offset: int | None, limit: int, timeout: float | None
    ) -> dict[str, Any]:
        await self._group.read_point("linearizable", timeout)
        found = await timeline_of(self._group, self.id, offset, limit, timeout)
        if found["host"]:
            await refresh_positions(self._group, [self])
        return self.describe() | found | {"waits_at": [*self._position(self._find()[1]).waits_at]}

    def not_undone(self) -> list[str]:
        machine = self._group.machine
        return not_undone(machine, self.id, stored_run(machine, self.id))

    async def answer(self) -> Any:
        """Wait for the result, and return it as a plain value with its note."""
        scope = current_scope()
        is_child = scope is not None and self.id in scope.started
        if isinstance(scope, StepScope) and not is_child:
            await wait_caught_up(self._group, self.id)
            if self.status == "failed":
                await scope.children.resume_awaited(self.id)
        return await (scope.result(self.id) if scope and is_child else self._plain_answer())

    async def _plain_answer(self) -> Any:
        return answer_of(self._group, await self.wait_ended())

    async def wait_ended(self) -> RunRow:
        """Return the run's row once it has ended. Raises `NotFound`, `StepsChanged`."""
        group = self._group
        await wait_caught_up(group, self.id)
        while True:
            with (
                group.subscriptions.under("kv", self.id, RUNS) as notification,
                waiting_for(self.id),
            ):
                _, run = self._find()
                if run.is_over:
                    return run
                group.check_running()
                await (
                    check_suspension(group, self.id) if is_reported(run) else notification.wait()
                )

    async def send(self, name: str, value: bytes, change: WriteKeywords, given: object) -> None:
        data = codec.dumps([name, value])
        scope = current_scope()
        send = partial(self._send, name, data)
        if id_ := change.get("request_id"):
            send = partial(self._send_checked, name, data, id_)
        if isinstance(scope, BodyScope) and scope.records("send"):
            options: list[object] = [self.id, change.get("request_id")]
            content = content_of(
                f"{name!r} of a run", options, _without_details(data), given=([given], {})
            )
            await scope.put(scope.name("send", content), content, change, send)
        elif scope is not None:
            # A generated ID must not displace the user's IDs that `continue_as_new` remembers.
            generated = self._message_key(None)
            repeat = send if id_ else partial(self._send, name, data, key=generated)
            await put_until_answered(repeat, change, id_ or generated.rpartition("*")[2])
        else:
            await send(change)

    def _message_key(self, request_id: str | None) -> str:
        name = f"={request_id}" if request_id else f"{self._group.rng.getrandbits(80):020x}"
        return step_key(self.id, name)

    async def _send_checked(self, name: str, data: bytes, id_: str, change: WriteKeywords) -> None:
        """Send under the caller's own ID, unless that belongs to another message."""
        group = self._group
        left = countdown(group.clock, group.seconds(change.get("timeout")))

        async def bind(left_s: float) -> None:
            await group.read_point("linearizable", left_s)
            scope = f"send\0{self.id}\0{self._find()[1].at_ms}"
            intent = [name, codec.canonical(codec.loads(data)[1])]
            await group.once.propose(scope, commands.txn((), ()), 0, left(), id_, intent=intent)

        await group.once.again(bind, **change)
        await self._send(name, data, {**change, "timeout": left()})

    async def _send(self, name: str, data: bytes, change: WriteKeywords, key: str = "") -> None:
        group = self._group
        named = group.once.name(change.get("request_id"), change.get("retry"))
        key = key or self._message_key(named)
        ending = step_key(self.id, ENDING)

        def changes(run: RunRow) -> Changes | None:
            if group.machine.kv_get(key, MAIL) is not None:
                return None
            if run.is_over:
                sent = group.machine.kv_rows(f"{self.id}*", MAIL)
                if _without_details(data) in (_without_details(row.value) for row in sent):
                    return None  # a restarted program repeats it
                raise Refused(f"run {self.id!r} is {run.status} already; {name!r} was not sent")
            mark = group.machine.kv_get(ending, STEPS)  # a run that went on has left it empty
            if run.error is not None or (mark and read_step(mark.value)):
                raise Refused(f"run {self.id!r} is ending; {name!r} was not sent")
            if has_messages(group, self.id, run, MESSAGES_MAX):
                raise Refused(
                    f"run {self.id!r} was already sent {MESSAGES_MAX} messages; call "
                    "quorate.continue_as_new() in the run before sending more"
                )
            compares, writes = self._waking(run)
            new = still_absent(key, MAIL)
            is_open = commands.compare(
                ending, "version", "=", mark.version if mark else 0, ns=STEPS
            )
            return [new, is_open, *compares], [commands.put(key, data, ns=MAIL), *writes]

        change["request_id"] = named
        await group.once.again(partial(self._change, changes, len(data)), **change)

    def _waking(self, run: RunRow) -> Changes:
        """Return the changes that wake the run on its host without making it begin early."""
        key = open_key(run.agent, self.id)
        listed = self._group.machine.kv_get(key, OPEN_RUNS)
        due_ms: int = 0 if listed is None else codec.loads(listed.value)
        is_held = due_ms in (run.start_ms, QUEUED_MS)
        if listed is None or not due_ms or (listed.version > 1 and not is_held):
            return [], [waking(self.id, run)]
        same = commands.compare(key, "value", "=", listed.value, ns=OPEN_RUNS)
        if is_held:
            return [same], [waking(self.id, run, due_ms)]
        return [same], opening(self.id, run._replace(start_ms=due_ms), due_ms)

    async def cancel(self, change: WriteKeywords) -> None:

        def changes(run: RunRow) -> Changes | None:
            self._check_etag(run)
            if not run.is_over:
                return [], opening(self.id, run._replace(cancelled=True), 0)
            names = self.not_undone()
            has_undo = bool(names) or run.undo_waits
            if run.error is None or not has_undo or is_being_deleted(self._group.machine, self.id):
                return None
            error = without_failed_undos(run.error, names)
            again = run._replace(status="running", error=error, retries=run.retries + 1)
            again = again._replace(cancelled=run.cancelled or run.undo_waits)
            keys = [step_key(self.id, UNDO + name) for name in names[:WRITES_AT_ONCE]]
            return [], [*(commands.delete(key, STEPS) for key in keys), *opening(self.id, again, 0)]

        await self._group.once.again(partial(self._change, changes, 0), **change)

    def _check_etag(self, run: RunRow) -> None:
        if self.etag and self.etag != run.etag:
            raise Refused(
                f"run {self.id!r} has changed, and is now {self.status}; nothing was done"
            )

    async def _change(
        self, changes: Callable[[RunRow], Changes | None], size_bytes: int, left_s: float
    ) -> None:
        """Apply `changes(run)` with optimistic concurrency. If it returns None, do nothing."""
        left = countdown(self._group.clock, left_s)
        await catch_up(self._group, self.id, left_s)
        for _ in range(TRIES):
            record, run = self._find()
            wanted = changes(run)
            if wanted is None or await self._if_same(record, wanted, size_bytes, left()):
                return
        raise Refused(
            f"run {self.id!r} kept changing concurrently; nothing was done, so retry the call"
        )

    async def _if_same(self, record: KvRecord, to: Changes, size_bytes: int, left_s: float) -> bool:
        return await transact(
            self._group,
            commands.txn([same_revision(record, RUNS), *to[0]], to[1]),
            size_bytes + len(record.value) + 500 * len(to[1]),
            left_s,
            f"run {self.id!r}",
        )

    async def retry(self, step: str, change: WriteKeywords) -> None:
        once = self._group.once
        named = change["request_id"] = once.name(change.get("request_id"), change.get("retry"))
        await once.again(partial(self._retry, step, named or ""), **change)

    async def _retry(self, step: str, request_id: str, left_s: float) -> None:
        group = self._group
        left = countdown(group.clock, left_s)
        await group.read_point("linearizable", left_s)
        record, run = self._find()
        if request_id and request_id == run.retried:
            return
        self._check_etag(run)
        if is_being_deleted(group.machine, self.id):
            raise Refused(f"run {self.id!r} is being deleted, so it cannot be retried")
        is_suspended = bool(run.suspended) and not run.cancelled
        if run.status not in ("failed", "cancelled") and not is_suspended:
            if run.was_suspended and not step:
                return  # it has resumed by itself
            raise Refused(
                f"run {self.id!r} is {run.status}: only a failed, cancelled or suspended run can "
                "be retried"
            )
        rows = steps_of(group.machine, self.id)
        if not step and (refusal := retry_refusal(self.id, run, rows)):
            raise Refused(refusal)
        now_ms = group.time.now_ms()
        again = run.reopened()._replace(retried=request_id, was_suspended=is_suspended)
        if not is_suspended:
            again = with_schedule_key(group, again)
        if is_suspended and not step:  # only another replay, whose calls must match their links
            groups = [[acceptance(self.id, rows, now_ms)]] * (run.suspended_for == "arguments")
            again = again._replace(retries=run.retries)
        else:
            groups = retry_writes(self.id, run, rows, step, now_ms)
        reopening = opening(self.id, again, 0)
        last = [*(groups.pop() if groups else ()), *reopening]
        for at, writes in enumerate(batches([*groups, last])):
            with OutcomeTracker(may_be_applied=at > 0):
                if await self._if_same(record, ([], writes), 0, left()):
                    continue
                if step or not is_suspended or last != reopening:
                    raise Refused(f"another caller changed run {self.id!r} meanwhile")

    async def delete(self, timeout: float | None) -> bool:
        return await self.remove(next_deletes, timeout)

    async def remove(
        self, next_writes: Callable[[Machine, KvRecord], list[Command]], timeout: float | None
    ) -> bool:
        """Write to an ended run until it is gone or nothing is left. Return whether it existed."""
        group = self._group
        seconds = self._group.seconds(timeout)
        left = countdown(group.clock, seconds)
        await group.read_point("linearizable", seconds)
        first = record = group.machine.kv_get(self.id, RUNS)
        outcome = OutcomeTracker()
        while first and record and record.create_revision == first.create_revision:
            run = read_run(record.value)
            self._check_etag(run)
            if not run.is_over:
                raise Refused(f"run {self.id!r} has not ended: cancel it, or wait for its end")
            key = open_key(run.agent, self.id)
            if group.machine.kv_get(key, OPEN_RUNS) is None:
                if not (writes := next_writes(group.machine, record)):
                    break
                with outcome:
                    outcome.may_be_applied |= await self._if_same(record, ([], writes), 0, left())
            elif left_s := left():
                # Its host may still repeat the write that ended it.
                with group.subscriptions.under("kv", key, OPEN_RUNS) as changes:
                    group.check_running()
                    with suppress(TimeoutError):
                        await asyncio.wait_for(changes.wait(), left_s)
            else:
                raise NotCommitted(f"the host of run {self.id!r} has not released it yet: retry")
            record = group.machine.kv_get(self.id, RUNS)
        return first is not None

    def watch(self, after: int) -> RunWatch:
        return RunWatch(self._group, self.id, after)

    def pieces(self, after: int, channel: str) -> RunPieces:
        return RunPieces(self._group, self.id, after, channel)


def _without_details(message: bytes) -> bytes:
    """Return the form of a stored message that all equal messages share."""
    name, value = codec.loads(message)
    return codec.dumps([name, codec.without_details(value)])


async def refresh_positions(group: Group, runs: list[RunHandleService]) -> None:
    """Give each handle the position that the run's host reports."""
    positions = await description.ask_positions(group, [run.id for run in runs])
    valid_until = group.clock.monotonic() + description.REPORT_VALID_S
    for run in runs:
        run.reported = positions.get(run.id), valid_until
