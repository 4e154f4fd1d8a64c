"""Counts the crashes that steps, runs, messages, reminders and hooks cause, and fails repeat
offenders.

Only suspect work gets a `Guard`: work that was pending when its agent was taken over, or that
already has a record. Other work has no overhead.

Invariants: a start is committed before user code runs. It is withdrawn only if the outcome is
committed, or if the host still holds the lease, so a frozen host cannot erase it when it wakes up.
A host that loses its lease without freezing reports that, which cancels all its starts.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from quorate.core.calls.retry import Backoff
from quorate.core.errors import (
    Fenced,
    QuorateError,
    Stopped,
    StorageFull,
    TooManyCrashes,
)
from quorate.core.group.task_set import TaskSet
from quorate.core.machine import commands
from quorate.hosts.agents.model.crashes import (
    CRASHES,
    GIVEN_UP,
    WAIT_FIRST_S,
    CrashRecord,
    has_survived,
    key_of,
    prefix_of,
    read_record,
    survival_key,
)
from quorate.hosts.agents.model.failed_agents import pause_key
from quorate.hosts.agents.model.failed_starts import is_supervised_start
from quorate.hosts.agents.model.repeated_attempts import target_of
from quorate.hosts.agents.model.transactions import deletion_of
from quorate.hosts.agents.state.interrupted_starts import follows_lost_start
from quorate.hosts.workers.crash_gate import GateTicket
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.core.group.agent_commands import Bindings
    from quorate.core.machine.records import AgentRecord, KvRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.directory.host_lease import HostLease
    from quorate.hosts.agents.model.classes import AgentClass
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.turn import Turn

CALL_S: Final = 5.0
AGAIN_S: Final = 0.1
RECORDING: Final = "recording the attempts of work that may crash its host"
WRITE_ATTEMPTS_MAX: Final = 3
COMMAND_BYTES: Final = 1000
CLOSE_S: Final = 1.0
KEPT_S: Final = 7 * 86_400.0
"""A record that is not used for this long is deleted."""
COLLECT_EVERY_S: Final = 30.0
PAGE_ROWS: Final = 100


class Activation(Protocol):
    """What this module needs to know of an agent in memory."""

    name: str
    life: int
    epoch: int
    record: AgentRecord
    cls: AgentClass
    anonymous: bool
    degraded: bool

    @property
    def alive(self) -> bool: ...


class Crashes:
    """The suspect work of one host."""

    def __init__(self, context: AgentContext, bindings: Bindings, lease: HostLease) -> None:
        self.context = context
        self.bindings = bindings
        self.lease = lease
        self.started: dict[Guard, None] = {}
        """The guards that are between `start` and the end of an attempt."""
        self.isolated: dict[Guard, None] = {}
        """The guards whose present attempt the gate has admitted as isolated."""
        self.watched: set[Activation] = set()
        """The activations that may have records."""
        self.collector = _Collector(context)
        self._taken: set[str] = set()
        """Agents that were taken over and have not been activated here yet."""
        self._writes = TaskSet(context.group.own_loop, "crash record")
        self._stopped = False
        self.recorded_under = 0
        """The last lease under which a start was recorded."""
        lease.on_survived = self._on_survived

    def _on_survived(self, lease: int) -> None:
        if lease == self.recorded_under:
            self.report_survival(lease)

    def report_survival(self, lease: int) -> None:
        """Record in the background that this host has outlived `lease` without freezing."""
        if not self._stopped:
            self._writes.spawn(self._report_survival(lease))

    async def _report_survival(self, lease: int) -> None:
        """Write the report, retrying until this host can reach the group or stops."""
        group = self.context.group
        data = CrashRecord("", 0, group.time.now_ms()).encode()
        command = commands.put_stamped(survival_key(lease), data, 0, CRASHES)
        while not group.stopped:
            with group.error_log.attempt(RECORDING):
                await group.propose(command, COMMAND_BYTES, CALL_S)
                return
            await asyncio.sleep(AGAIN_S)

    def on_changes(self, changes: Iterable[Change], taken: Collection[str]) -> None:
        """Note which agents an entry of the log has taken over for this host."""
        if taken or self._taken:
            taken = set(taken)
            for name, record, why in changes:
                if record is not None and name in taken and self.lease.covers(record):
                    self._taken.add(name)
                elif why != "updated":
                    self._taken.discard(name)

    def on_activation(self, activation: Activation) -> Guard | None:
        """Look for the records of a new activation, and return the guard of its hooks, if any."""
        if activation.anonymous or activation.degraded:
            return None
        machine = self.context.group.machine
        is_taken = activation.name in self._taken
        if is_supervised_start(machine, activation.record):
            self.recorded_under = activation.record.lease  # its binding records the start
        if follows_lost_start(machine, activation.name, activation.record):
            # Its supervisor counts the crashes, so it only has to stay apart from other suspects.
            guard = Guard(self, activation, key_of(activation.life, "on_start"), "its start")
            guard.ticket.kind = f"child {activation.name}"
            return guard
        if activation.epoch == activation.life:
            return None
        self._taken.discard(activation.name)
        if machine.kv_range(prefix=prefix_of(activation.life), ns=CRASHES, limit=1):
            self.watched.add(activation)
        hook = "on_start" if activation.record.status == "starting" else "on_activate"
        cls = activation.cls
        has_code = cls.cls.__init__ is not object.__init__ or cls.overrides & {hook, "on_activate"}
        what = "its start" if hook == "on_start" else "its activation"
        return self.guard(activation, hook, what, suspect=is_taken and bool(has_code))

    def on_gone(self, activation: Activation) -> None:
        self.watched.discard(activation)

    def guard(self, activation: Activation, work: str, what: str, *, suspect: bool) -> Guard | None:
        """Return the guard of a piece of work, or None if it needs none.

        Args:
            activation: Its agent.
            work: Identifies the piece within the agent, on every host.
            what: Describes it in an error.
            suspect: Whether it may have been running when the agent's last host crashed.
        """
        if not suspect and activation not in self.watched:
            return None
        key = key_of(activation.life, work)
        if not suspect and self.context.group.machine.kv_get(key, CRASHES) is None:
            return None
        if activation.alive:
            self.watched.add(activation)
        return Guard(self, activation, key, what)

    @asynccontextmanager
    async def around_turn(self, turn: Turn, id_: str) -> AsyncGenerator[None]:
        """Guard the turn of a message that its sender has sent again, after an unknown outcome.

        The turn itself waits for isolation, because only the sender could deliver it later.
        """
        activation = cast(Activation, turn.activation)
        guard = self.guard(activation, f"resent {id_}", "the message", suspect=True)
        assert guard is not None
        now = self.context.group.clock.monotonic
        left_s = turn.until and turn.until - now()
        turn.until = 0.0
        try:
            await guard.admit()
            turn.until = left_s and now() + left_s
            await guard.start(blocks_agent=True)
            yield
            guard.finish()
        finally:
            if guard.is_given_up:
                guard.finish()
            guard.pause()

    def write_soon(self, guard: Guard, writes: list[commands.Command]) -> None:
        """Commit the end of an attempt in the background, then end its isolation."""
        if not writes or self._stopped:
            guard.ticket.leave()
            return
        self._writes.spawn(self._write(guard, writes))

    def on_ended(self, guard: Guard) -> None:
        """Note the end of an attempt, which may leave an isolated piece alone on the host."""
        self.started.pop(guard, None)
        self.isolated.pop(guard, None)
        last = next(iter(self.started), None)
        if last is not None and self.is_alone(last) and not self._stopped:
            self._writes.spawn(last.mark_alone())

    def is_alone(self, guard: Guard) -> bool:
        """Return whether the work is isolated, and no other suspect has started beside it."""
        return guard in self.isolated and self.started.keys() == {guard}

    async def _write(self, guard: Guard, writes: list[commands.Command]) -> None:
        group = self.context.group
        for command in writes:
            for _ in range(WRITE_ATTEMPTS_MAX):  # a lost write costs at most one crash too many
                with group.error_log.attempt(RECORDING):
                    await group.propose(command, COMMAND_BYTES, CALL_S)
                    break
                await asyncio.sleep(AGAIN_S)
        if not guard.is_admitted and guard not in self.started:  # no further attempt has begun
            guard.ticket.leave()

    async def close(self) -> None:
        """Withdraw all recorded starts in a graceful shutdown. Call it before the lease ends."""
        for guard in list(self.started):
            guard.pause()
        if self._writes:
            await asyncio.wait(self._writes, timeout=CLOSE_S)

    def stop(self) -> None:
        self._stopped = True
        self.collector.stop()
        self._writes.cancel()

    async def wait_stopped(self) -> None:
        await self._writes.wait()
        await self.collector.wait_stopped()


@dataclass(eq=False, repr=False)
class Guard:
    """One piece of suspect work. Each attempt calls `admit`, `start`, and `pause` or `finish`."""

    _crashes: Crashes
    _activation: Activation
    _key: str
    _what: str

    def __post_init__(self) -> None:
        self._group = self._crashes.context.group
        self._crashes_max = self._activation.cls.cls.crashes_max
        self._gate = self._crashes.context.crash_gate
        self.ticket = GateTicket(self._gate, "agent", crashes=1)
        self.is_admitted = False
        self.is_given_up = False
        self._record: CrashRecord | None = None
        """What the present attempt has written."""
        self._version = 0
        self._is_finished = False
        self._writing = asyncio.Lock()
        """Keeps the record's writes in order, which concurrent commands do not guarantee."""

    def _read(self) -> tuple[CrashRecord, int]:
        """Return the record with its last crash counted, and the revision of its last change."""
        machine = self._group.machine
        row = machine.kv_get(self._key, CRASHES)
        if row is None:
            return CrashRecord(self._activation.name, self._activation.life), 0
        record = read_record(row.value)
        given_up = machine.kv_get(GIVEN_UP, CRASHES)
        record = record.without(lambda lease: has_survived(machine, lease))
        if given_up is not None and given_up.mod_revision > row.mod_revision:
            record = record.excused(self._crashes_max)
        if record.lease and machine.lease(record.lease) is None:
            record = record.after_crash()
        return record, row.mod_revision

    def needs_isolation(self) -> bool:
        record = self._read()[0]
        limit = self._crashes_max
        return record.must_run_alone(limit) and not record.is_given_up(limit)

    async def admit(self) -> None:
        """Wait for isolation, if the work needs it. Inside a turn, this blocks the agent."""
        if self.needs_isolation():
            record, revision = self._read()
            limit = self._crashes_max
            self.is_admitted = True
            # The piece that started last before a crash is its most likely cause.
            await self._gate.line_up(self.ticket, revision, record.wait_max_s(limit))
            self._crashes.isolated[self] = None

    async def start(self, *, blocks_agent: bool = False) -> None:
        """Record that user code is about to run.

        Args:
            blocks_agent: Whether the agent answers no ask until this returns.

        Raises:
            TooManyCrashes: The work has failed for good. Call `finish` when that is committed.
            Fenced: The agent has left this host.
        """
        crashes = self._crashes
        if crashes.isolated and not self.is_admitted:  # or their crash would prove nothing
            await self._gate.wait(lambda: self._gate.closed_s(self.ticket.kind), WAIT_FIRST_S)
        record = self._read()[0]
        self.ticket.crashes = record.crashes
        self.ticket.blocks = target_of(self._activation.name) if blocks_agent else ""
        if not self._gate.try_keep_apart(self.ticket):
            await self._gate.keep_apart(self.ticket)
            if self.is_admitted:
                # All suspects that have waited for the other kind continue at this same moment.
                crashes.isolated.pop(self, None)
                await self.admit()
            record = self._read()[0]  # it may have been excused meanwhile
        if record.is_given_up(self._crashes_max):
            self._give_up(record)
        self._gate.enter(self.ticket)
        crashes.started[self] = None  # from here on, no other piece is marked as alone
        for other in [one for one in crashes.isolated if one is not self]:
            await other._share_host()
        async with self._writing:
            now_ms = self._group.time.now_ms()
            lease = self._activation.record.lease
            crashes.recorded_under = lease
            alone = crashes.is_alone(self)
            self._is_finished = False
            await self._commit(record._replace(at_ms=now_ms, lease=lease, alone=alone))

    def _give_up(self, record: CrashRecord) -> None:
        text = (
            f"agent {record.agent!r}: {self._what} was marked as failed, because its host crashed "
            f"or froze {record.crashes} times while it was running (crashes_max is "
            f"{self._crashes_max})"
        )
        if not self.is_given_up:
            self.is_given_up = True
            self._crashes.context.on_problem(text)
        raise TooManyCrashes(text)

    async def _share_host(self) -> None:
        """Record that a crash from now on proves nothing about this work."""
        async with self._writing:
            if self._record is not None and self._record.alone:
                with suppress(Fenced):
                    await self._commit(self._record._replace(alone=False))

    async def mark_alone(self) -> None:
        """Record that a crash counts against this work again, if it still runs alone."""
        async with self._writing:
            record = self._record
            # If the lease is gone, the neighbour that has just ended may have frozen the host.
            if record and not record.alone and self._crashes.is_alone(self) and self._holds(record):
                with suppress(QuorateError):
                    await self._commit(record._replace(alone=True))

    def _holds(self, record: CrashRecord) -> bool:
        lease = self._crashes.lease
        return record.lease == lease.lease and lease.remaining_s > 0

    async def _commit(self, record: CrashRecord) -> None:
        activation = self._activation
        self._record = record
        with self._group.error_log.retries(RECORDING) as failed:
            while self._record is record and not activation.degraded:
                if not activation.alive:
                    raise Fenced(f"agent {activation.name!r} left this host")
                writes = [[CRASHES, self._key, record.encode(), 0]]
                async with Backoff(AGAIN_S, unless=Stopped, on_error=[failed]):
                    with suppress(StorageFull):  # work that writes nothing must still run
                        done = await self._crashes.bindings.commit(
                            activation.name, activation.epoch, writes, timeout=CALL_S
                        )
                        self._on_committed(record, done.written[0][0])
                    return

    def _on_committed(self, record: CrashRecord, version: int) -> None:
        """Keep the version, or end the attempt again if its end has missed this write."""
        if self._record is not None:
            self._version = version
        elif self._is_finished:
            self._crashes.write_soon(self, [commands.delete(self._key, CRASHES, version=version)])
        elif writes := self._withdrawal(record, version):
            self._crashes.write_soon(self, writes)

    def pause(self) -> None:
        """End the attempt without a crash. The work is still pending and keeps its count."""
        self._end(self._withdrawal(self._record, self._version))

    def _withdrawal(self, record: CrashRecord | None, version: int) -> list[commands.Command]:
        if record is None or not version or not self._holds(record):
            return []
        data = record._replace(lease=0, alone=False).encode()
        return [commands.put_stamped(self._key, data, 0, CRASHES, version=version)]

    def finish(self) -> None:
        """Delete the record, because the outcome of the work is committed."""
        self._is_finished = True
        writes: list[commands.Command] = []
        if (row := self._group.machine.kv_get(self._key, CRASHES)) is not None:
            writes.append(commands.delete(self._key, CRASHES, version=row.version))
        if self.is_given_up:
            record = CrashRecord("", 0, self._group.time.now_ms())
            writes.append(commands.put_stamped(GIVEN_UP, record.encode(), 0, CRASHES))
            self.is_given_up = False
        self._end(writes)

    def _end(self, writes: list[commands.Command]) -> None:
        has_entered = self.is_admitted or self.is_given_up or self in self._crashes.started
        if writes or has_entered or self._record is not None:
            self._record = None
            self._version = 0
            self.is_admitted = False
            self._crashes.write_soon(self, writes)
            self._crashes.on_ended(self)


class _Collector(LeaderTask):
    """Deletes, on the leader, the records of work that ended without deleting its own."""

    def __init__(self, context: AgentContext) -> None:
        super().__init__(context.group, "collect crash records")
        self._from = ""
        self._next_at = 0.0

    def _round(self) -> Coroutine[Any, Any, None] | None:
        now = self._now()
        if now < self._next_at:
            return None
        page = self._group.machine.kv_range(start=self._from, ns=CRASHES, limit=PAGE_ROWS)
        self._from = page[-1].key + "\0" if len(page) == PAGE_ROWS else ""
        self._next_at = now if self._from else now + COLLECT_EVERY_S
        stale = [row for row in page if self._is_stale(row)]
        return self._delete(stale) if stale else None

    def _is_stale(self, row: KvRecord) -> bool:
        machine = self._group.machine
        record = read_record(row.value)
        if record.agent:
            agent = machine.agent(record.agent)
            if agent is None or agent.life != record.life:
                return True
            if agent.status == "failed" and row.key == pause_key(agent.life):
                return False  # however late the next call comes, it needs this row
        is_running = machine.lease(record.lease) is not None
        return not is_running and record.at_ms < self._group.time.now_ms() - KEPT_S * 1000

    async def _delete(self, rows: list[KvRecord]) -> None:
        proposed = self._group.propose(deletion_of(rows, CRASHES), 160 * len(rows), CALL_S)
        await self._attempt("deleting old crash records", proposed)
