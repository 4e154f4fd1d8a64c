"""The runs of this host's agents: started when due, and dropped from memory while they wait.

The group lists each open run with the time at which it goes on. A run that leaves memory writes
that time only if its row has not changed, so it cannot sleep through a message.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import batched, count
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import Backoff
from quorate.core.errors import Cancelled, LockLost, NotCommitted, QuorateError, Refused, UsageError
from quorate.core.group import fingerprints
from quorate.core.group.borrowed_claims import check_claims
from quorate.core.group.cluster_time import REPORT_DELAY_MS
from quorate.core.machine import commands
from quorate.core.machine.watches import changed_keys
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.structures.dicts import drop_oldest
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.core.system.fence import Fence, current_fence
from quorate.core.telemetry.tracing import capture
from quorate.core.telemetry.usage_warnings import warn_once
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.model.envelope import encode_call, error_parts
from quorate.hosts.agents.model.message import MIN_VERSION
from quorate.hosts.agents.model.transactions import propose_or_raise, same_revision, still_absent
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.runs import concurrency_keys
from quorate.hosts.runs.description import POSITIONS
from quorate.hosts.runs.execution import RunExecution
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.replay.version_markers import first_row
from quorate.hosts.runs.retention import closing
from quorate.hosts.runs.reused_ids import refuse_reuse
from quorate.hosts.runs.rows import (
    BEGUN,
    MAIL,
    OVER,
    RUNS,
    RunRow,
    agent_and_id,
    kind_of,
    open_key,
    opening,
    read_run,
    run_write,
    step_write,
    stored_run,
    waking,
)
from quorate.hosts.runs.step_gate import StepGate
from quorate.hosts.runs.step_runner import RunningStep, StepRunner
from quorate.hosts.runs.timeline import ACTIVE
from quorate.hosts.user_code.value_validation import (
    ARGUMENTS_MARK,
    RUN_ARGUMENTS,
    VALUE_BYTES_MAX,
    check_id,
)

if TYPE_CHECKING:
    from quorate.core.group.agent_commands import Bindings
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.classes import Method
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.hooks import AgentHooks
    from quorate.hosts.agents.reminders.due_queue import Delivery, Key
    from quorate.hosts.agents.reminders.host_interface import DeliveryHost

INLINE_ARGUMENTS_BYTES_MAX: Final = 1024
IN_MEMORY_S: Final = 30.0
"""A run that only waits is unloaded after this long."""
UNLOADS_AT_ONCE: Final = 50
"""How many runs are considered for unloading before other work of the host gets its turn."""
CLOSE_WITHIN_S: Final = 0.005
"""How long the closing of an ended run waits to share a commit with the start of another."""
CALL_S: Final = 5.0
RECORD_S: Final = 1.0
"""How long an agent that leaves waits until the interruption of its steps is recorded."""
LATER_MS: Final = 3_600_000
AGAIN_S: Final = 1.0
SUSPENDED_MAX_S: Final = 60.0
"""The longest backoff between two attempts to replay a suspended run."""
UNUSED_LIMIT: Final = (
    "declares key_limit=, which does not limit the runs that are started without key=. To execute "
    "one run of each agent at a time, declare @quorate.durable(exclusive=True) instead"
)
OTHER_KEY: Final = (
    "is exclusive, but a run with key= or of a schedule with overlap=False does not wait for the "
    "agent's other runs. Start its runs without these options"
)
FULL_JOURNALS_MAX: Final = 100


class LocalRuns(Deliveries):
    """Starts and tracks the runs of one host's agents."""

    what = "run"

    def __init__(
        self,
        context: AgentContext,
        this_host: DeliveryHost,
        bindings: Bindings,
        method_of: Callable[[str, str], Method | None],
    ) -> None:
        super().__init__(context, this_host)
        self.method_of = method_of
        self.gate: StepGate[RunningStep, StepRunner] = StepGate(context.group, context.departure)
        self._bindings = bindings
        self._live: dict[str, RunExecution] = {}
        self._of: dict[Activation, dict[str, RunExecution]] = {}
        self._patches: dict[tuple[type, str], set[str]] = {}
        """The names that each durable method has passed to `patched` on this host."""
        self._resting = NO_TIMER
        self._starting = asyncio.Event()
        self._ties = count()
        self._backoffs: dict[str, tuple[float, Timer]] = {}
        """Runs that could not continue -> (the last backoff, the timer of the next attempt)."""
        self.ended: dict[str, int] = dict.fromkeys(OVER, 0)
        """How many runs have ended on this host, by status."""
        self.tokens: dict[str, Counter[str]] = {}
        """The tokens of the model requests of this host's runs, by model and kind."""
        self._full: dict[str, int] = {}
        """The latest runs whose journals had no room for a call, with their generations."""
        self._group.requests.handle(ACTIVE, self._on_asked)
        self._group.requests.handle(POSITIONS, self._on_positions)

    def note_full(self, id_: str, generation: int) -> None:
        """Remember for `full_journals` that a run's journal has no room."""
        self._full[id_] = generation
        drop_oldest(self._full, FULL_JOURNALS_MAX)

    def full_journals(self) -> list[str]:
        """Return the open runs that have made an unrecorded call on this host."""
        runs = {id_: stored_run(self._group.machine, id_) for id_ in self._full}
        return [
            id_
            for id_, run in runs.items()
            if run and not run.is_over and run.generation == self._full[id_]
        ]

    def _on_positions(self, peer: str, ids: list[Any], reply: Callable[[object], None]) -> None:
        reply({id_: list(self._live[id_].position()) for id_ in map(str, ids) if id_ in self._live})

    def _on_asked(self, peer: str, args: list[Any], reply: Callable[[object], None]) -> None:
        running = self._live.get(str(args[0])) if args else None
        active = None if running is None else running.active()
        reply(None if active is None else list(active))

    # --- starting ---------------------------------------------------------------------------------

    async def begin(
        self,
        name: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        id_: str = "",
        delay_s: float = 0.0,
        timeout: float | None = None,
        key: str = "",
        key_limit_runs: int = 0,
        parent: tuple[list[str], list[commands.Command], commands.Command] | None = None,
        min_version: int | None = None,
        caller: bytes = fingerprints.UNKNOWN_CALLER,
    ) -> str:
        """Start a run of an agent's method, wherever the agent is, and return the run's ID.

        Repeating an ID refers to the same run. Raises `UsageError`, `Unavailable`, or `Refused` if
        the ID belongs to a different run. For a child, `parent` is `RunRow.parent`, the comparisons
        that guard its start, and the write of its link. By default, `min_version` is that of the
        message whose turn starts the run. `caller` is given with an ID that the program chose.
        """
        group = self._group
        if min_version is None:
            turn = current_turn.get()
            min_version = int(((turn and turn.message.options) or {}).get(MIN_VERSION, 0))
        if not key:
            concurrency_keys.check_not_limited(self.method_of(name, method), key_limit_runs)
        if parent is None and (fence := current_fence.get()):
            await self._check_fence(fence, id_, timeout)
        id_ = check_id(id_) if id_ else f"{group.rng.getrandbits(80):020x}"
        arguments = encode_call(args, kwargs, method)
        (body,), timeout = await group.large.store(
            RUNS, (id_, key or id_), [arguments], VALUE_BYTES_MAX, timeout
        )
        now_ms = self.now_ms()
        carried = capture()
        if fingerprint := self.fingerprint(id_, arguments, caller):
            carried = {**(carried or {}), fingerprints.FINGERPRINT: fingerprint}
        run = RunRow(name, method, body, now_ms, now_ms, carried=carried, min_version=min_version)
        run = run._replace(refuses_reads=group.machine.command_version >= CALL_RULES_VERSION)
        new = [still_absent(id_, RUNS)]
        at_ms = self.due_ms(delay_s)
        writes: list[commands.Command] = []
        if parent is not None:
            run = run._replace(parent=parent[0])
            new = new + parent[1]
            writes = [parent[2]]
        # With `min_version`, the agent's present host may not be the one that begins the run.
        writes += [] if key or delay_s or min_version else self._announce_code(id_, run)
        if len(body) > INLINE_ARGUMENTS_BYTES_MAX:
            writes.append(commands.put(f"{id_}*", body, ns=RUN_ARGUMENTS))
            run = run._replace(body=ARGUMENTS_MARK + f"{id_}*".encode())
        if key:
            concurrency_keys.check_not_exclusive(self.method_of(name, method), "key=")
            run = run._replace(
                key=key, key_limit_runs=key_limit_runs or self._declared_limit(name, method)
            )
            new.append(concurrency_keys.same_place(id_, None))
        if key and not delay_s:
            at_ms = concurrency_keys.QUEUED_MS
            writes += concurrency_keys.joining(group.machine, id_, run, next(self._ties))
        writes = [*opening(id_, run, at_ms), *writes]
        command = commands.txn(new, writes, [commands.get(id_, ns=RUNS)])
        if body is not arguments:
            command = commands.with_uploads([body], command)
        size_bytes = len(body) + 2 * len(writes) * len(id_ + name + key)
        self._starting.set()
        self._starting.clear()
        _, is_new, found = await propose_or_raise(
            group, command, size_bytes, timeout, f"start run {id_!r}"
        )
        if not is_new and found[0] is None and parent is None:
            raise NotCommitted(f"an expired run with the ID {id_!r} is still being removed: retry")
        if not is_new and found[0] is not None:
            self.check_same(id_, first := read_run(found[0][0]), name, method)
            if parent is None:
                refuse_reuse(group.machine, id_, first, arguments, fingerprint)
        return id_

    def has_failed(self, id_: str) -> bool:
        """Return whether a run has failed or was cancelled."""
        run = stored_run(self._group.machine, id_)
        return run is not None and run.status in ("failed", "cancelled")

    async def _check_fence(self, fence: Fence, id_: str, timeout: float | None) -> None:
        """Raise `LockLost` for the start of a run by a former holder, unless it is a repeat."""
        group = self._group
        try:
            await check_claims(group, fence, "linearizable", timeout)
        except LockLost:
            if not id_ or stored_run(await group.read_point("linearizable", timeout), id_) is None:
                raise

    def fingerprint(self, id_: str, body: bytes, caller: bytes) -> bytes:
        """Return the fingerprint of a start with these encoded arguments."""
        if caller == fingerprints.UNKNOWN_CALLER:
            return b""
        return self._group.once.fingerprint(RUNS, id_, codec.canonical(body), caller)

    def _announce_code(self, id_: str, run: RunRow) -> list[commands.Command]:
        """Return the write of `~begun`, if the agent has a host that can begin the run at once."""
        agent = self._group.machine.agent(run.agent)
        method = self.method_of(run.agent, run.method)
        if agent is None or not agent.lease or method is None or method.policy.exclusive:
            return []
        return [step_write(id_, BEGUN, first_row(method.durable, agent.epoch, run.at_ms))]

    def due_ms(self, delay_s: float) -> int:
        """Return the time at which a run with this delay begins."""
        # This host's time may lag that of the agent's host. 0 is due regardless of clocks.
        return self.now_ms() + int(delay_s * 1000) + REPORT_DELAY_MS if delay_s else 0

    def check_same(self, id_: str, present: RunRow, name: str, method: str) -> None:
        """Raise `Refused` unless the run with this ID is one of this agent and method."""
        known = self.method_of(name, method)
        if present.agent != name or present.method not in (known.names if known else (method,)):
            raise Refused(
                f"the run ID {id_!r} already belongs to {present.agent!r}, {present.method}: "
                "use another ID"
            )

    def _declared_limit(self, name: str, method: str) -> int:
        known = self.method_of(name, method)
        if known is None or not known.policy.key_limit_runs:
            why = "this host does not know the class" if known is None else "none is declared"
            raise UsageError(
                f"key= needs a limit for {method!r} of agent {name!r}, and {why}: pass key_limit=, "
                "or declare it with @quorate.durable(key_limit=...)"
            )
        return known.policy.key_limit_runs

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Iterable[Change], woken: Sequence[str]) -> None:
        """Handle the binding changes and the woken runs of an applied log entry."""
        if changes:
            self._follow_bindings(changes, OPEN_RUNS)
        messages: dict[str, list[str]] = {}
        if woken and self._live:  # the transaction that stores a message also wakes its run
            for key in changed_keys(self._group.machine.entry_events, MAIL):
                messages.setdefault(key.partition("*")[0], []).append(key)
        for key in woken:
            name, id_ = agent_and_id(key)
            if (running := self._live.get(id_)) is not None:
                running.on_notification(dict.fromkeys(messages.pop(id_, ())))
            else:
                self._look_up(name, id_)

    def on_snapshot_installed(self) -> None:
        super().on_snapshot_installed()
        for running in self._live.values():
            running.on_notification(None)

    def _drop(self, running: RunExecution) -> bool:
        """Remove a run from memory, and return whether it was there."""
        if self._live.get(running.id) is not running:
            return False
        if running.ended_as:
            self.ended[running.ended_as] += 1
        del self._live[running.id], self._of[running.activation][running.id]
        if not self._of[running.activation]:
            del self._of[running.activation]
        return True

    def on_gone(self, activation: Activation) -> None:
        """Stop the runs of an agent that left this host or was unloaded."""
        mine = list(self._of.get(activation, {}).values())
        for running in mine:
            self._drop(running)
            running.leave()
        if mine and not self._stopped:
            self.schedule.drop(activation.name)
            self._load_again([activation.name])

    async def interrupt(self, agents: Collection[str], why: str) -> None:
        """Stop the running steps of agents that leave, and say so in the log and the timelines."""
        steps = [
            (job, runner)
            for name in agents
            for job, runner in self.gate.running.get(name, {}).items()
            if (job.wanted or job.may_finish) and job.attempt_ms
        ]
        if not steps:
            return
        for activation in [activation for activation in self._of if activation.name in agents]:
            self.on_gone(activation)
        remedy = "To give steps more time, raise drain_timeout_s, or the timeout of a drain or move"
        if self._context.cut_off():
            remedy = "Its result could not have been saved, because no majority is reachable"
        if self._context.departure.is_hurried:
            remedy = "The shutdown was told not to wait"
        for job, runner in steps:
            self._context.on_problem(
                f"{runner.describe(job)} was interrupted and will start again, because {why}. "
                + remedy
            )
        records = (runner.keep_interruption(job, why) for job, runner in steps)
        with suppress(TimeoutError):  # the timeline must not keep the agent here
            async with asyncio.timeout(RECORD_S):
                await asyncio.gather(*records, return_exceptions=True)

    def has(self, activation: Activation) -> bool:
        """Return whether the agent has runs in memory, which prevent its passivation."""
        return activation in self._of

    # --- stored runs ------------------------------------------------------------------------------

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        rows = self._group.machine.kv_rows(f"{record.name}*", OPEN_RUNS)
        # Runs that a move has held back must begin in the order in which they were started.
        in_order = sorted(rows, key=lambda row: row.create_revision)
        return {agent_and_id(row.key)[1]: codec.loads(row.value) for row in in_order}

    def _due(self, name: str, key: Key) -> int | None:
        record = self._group.machine.kv_get(open_key(name, str(key)), OPEN_RUNS)
        return None if record is None else codec.loads(record.value)

    # --- running ----------------------------------------------------------------------------------

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        """Start executing the run. The execution continues outside this turn."""
        id_ = str(delivery.key)
        turn = current_turn.get()
        if turn is None:
            raise UsageError("a run must begin in a turn")
        activation = activation_of(turn)
        journal = Journal(self._bindings, activation, id_)
        run = self._with_declared_key(activation, journal)
        if run.is_over:
            await self._close(delivery.name, id_)
        elif run.key and id_ not in self._live and self._needs_slot(journal, run):
            await self._hold_back(id_, run)
        elif id_ not in self._live:
            patches = self._patches.setdefault((activation.cls.cls, run.method), set())
            self._live[id_] = RunExecution(
                activation, journal, self._on_over, patches, suspect=delivery.suspect
            )
            self._of.setdefault(activation, {})[id_] = self._live[id_]
            self._plan_rest()

    def _with_declared_key(self, activation: Activation, journal: Journal) -> RunRow:
        """Return a run's row, with its agent's key if it is about to begin an exclusive method.

        The agent's host decides this, because the caller may not know the class.
        """
        run = journal.run
        method = activation.cls.methods.get(run.method)
        if method is None or not (method.policy.exclusive or method.policy.key_limit_runs):
            return run
        what = f"{activation.cls.kind}.{method.name}"
        key = concurrency_keys.agent_key(run.agent)
        if not (method.policy.exclusive or run.key):
            warn_once(("key_limit", what), f"{what} {UNUSED_LIMIT}")
        elif method.policy.exclusive and run.key not in ("", key):
            warn_once(("exclusive", what), f"{what} {OTHER_KEY}")
        elif not (run.key or run.generation or any(map(kind_of, journal.steps))):
            run = run._replace(key=key, key_limit_runs=1)
        return run

    def _needs_slot(self, journal: Journal, run: RunRow) -> bool:
        """Whether a run with a key must not execute yet. An undo needs a slot only if it waited."""
        only_undoes = run.error is not None or (run.cancelled and bool(journal.steps))
        needs_slot = run.undo_waits or not only_undoes
        return needs_slot and not concurrency_keys.has_slot(self._group.machine, journal.id)

    async def _hold_back(self, id_: str, run: RunRow) -> None:
        """Queue a run that is due but has no slot, or end it if it was cancelled.

        If the run changes meanwhile, nothing is written, and it is delivered again.
        """
        machine = self._group.machine
        place = concurrency_keys.place_of(self._group.machine, id_)
        record = machine.kv_get(id_, RUNS)
        assert record is not None
        if run.cancelled and not run.undo_waits:
            why = error_parts(Cancelled(f"run {id_!r} was cancelled"))
            ended = run._replace(status="cancelled", error=why, changed_ms=self.now_ms())
            writes = [run_write(id_, ended), waking(id_, run)]
        else:
            writes = [] if place else concurrency_keys.joining(machine, id_, run, next(self._ties))
            writes += opening(id_, run, concurrency_keys.QUEUED_MS)
        command = commands.txn(
            [same_revision(record, RUNS), concurrency_keys.same_place(id_, place)], writes
        )
        await self._group.propose(command, 2000 + len(record.value), CALL_S)

    def _guard_of(self, delivery: Delivery, activation: Activation) -> None:
        """The turn runs no user code; the body and the steps have their own guards."""

    def _put_off(self, delivery: Delivery) -> None:
        if str(delivery.key) in self._live:  # until it ends or is unloaded
            self.schedule.again(delivery, self.now_ms() + LATER_MS)
        else:
            super()._put_off(delivery)

    def _on_over(self, running: RunExecution) -> None:
        """Handle a run that has ended, or that could not continue here."""
        self._drop(running)
        name = running.activation.name
        self.schedule.remove(name, running.id)
        if self._stopped:
            return
        run = running.journal.run
        id_ = running.id
        pause_s, timer = self._backoffs.pop(id_, (0.0, NO_TIMER))
        timer.cancel()
        if running.has_continued or running.journal.is_deleted:
            self._look_up(name, id_)
        elif run.is_over:
            self._spawn(self._close(name, id_, may_wait=not run.parent), f"close run {id_}")
        else:
            waits = run.suspended and not run.cancelled and not running.journal.was_woken()
            pause_s = min(SUSPENDED_MAX_S, max(AGAIN_S, 2 * pause_s)) if waits else AGAIN_S
            timer = self._group.scheduler.call_later(pause_s, lambda: self._try_again(name, id_))
            self._backoffs[id_] = pause_s, timer

    def _try_again(self, name: str, id_: str) -> None:
        if not self._stopped and id_ not in self._live:
            self._look_up(name, id_)
        if name not in self.schedule or id_ in self._live:
            self._backoffs.pop(id_, None)

    def _look_up(self, name: str, id_: str) -> None:
        """Schedule an unloaded run for the time that the Raft group stores."""
        self.schedule.remove(name, id_)
        due_ms = self._due(name, id_)
        if due_ms is not None and self._local_record(name) is not None:
            self.schedule.add(name, id_, due_ms)
            self._check_soon()

    async def _close(self, name: str, id_: str, *, may_wait: bool = False) -> None:
        """Remove an ended run from the open runs. If that fails, the leader does it later."""
        if may_wait:  # otherwise the caller's next start would queue behind this sync
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_WITHIN_S):
                    await self._starting.wait()
        machine = self._group.machine
        record = machine.kv_get(open_key(name, id_), OPEN_RUNS)
        run = stored_run(machine, id_)
        if record is not None and (run is None or run.is_over):
            with suppress(QuorateError):
                await self._group.propose(closing(machine, record, run), 2000, CALL_S)

    # --- unloading --------------------------------------------------------------------------------

    def _plan_rest(self) -> None:
        if self._resting is NO_TIMER and self._live and not self._stopped:
            self._resting = self._group.scheduler.call_later(IN_MEMORY_S / 2, self._check_for_idle)

    def _check_for_idle(self) -> None:
        self._spawn(self._unload_idle(list(self._live.values())), "unload idle runs")

    async def _unload_idle(self, runs: list[RunExecution]) -> None:
        try:
            for batch in batched(runs, UNLOADS_AT_ONCE, strict=False):
                for running in batch:
                    self.unload_if_idle(running, IN_MEMORY_S)
                await asyncio.sleep(0)
        finally:
            self._resting = NO_TIMER
            self._plan_rest()

    def unload_if_idle(self, running: RunExecution, idle_s: float) -> bool:
        """Begin to unload a run that has waited `idle_s`, and will again. Return whether it has."""
        until_ms = running.rests_until(idle_s)
        if until_ms is None or until_ms <= self.now_ms() + idle_s * 1000:
            return False
        self._spawn(self._rest(running, until_ms, idle_s), f"unload run {running.id}")
        return True

    async def _rest(self, running: RunExecution, until_ms: int, idle_s: float) -> None:
        """Store when the run continues and unload it, unless it was woken meanwhile."""
        key = open_key(running.activation.name, running.id)
        record = self._group.machine.kv_get(key, OPEN_RUNS)
        if record is None or running.rests_until(idle_s) != until_ms:
            return
        position = running.position().put(running.id)
        command = commands.txn(
            [same_revision(record, OPEN_RUNS)],
            [commands.put(key, codec.dumps(until_ms), ns=OPEN_RUNS), position],
        )
        with suppress(QuorateError):
            _, _, answer = await self._group.propose(command, len(codec.dumps(command)), CALL_S)
            if answer[1] and running.waits_until_ms() == until_ms and self._drop(running):
                running.leave()
                self._look_up(running.activation.name, running.id)  # it may have been woken
                return
        # It stays in memory, but the row may say that it sleeps: the next host would believe that.
        with self._group.error_log.retries("the unloading of a waiting run") as failed:
            while self._live.get(running.id) is running:
                async with Backoff(AGAIN_S, on=QuorateError, on_error=[failed]):
                    command = waking(running.id, running.journal.run)
                    await self._group.propose(command, len(key), CALL_S)
                    return

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self) -> None:
        """Stop all executions on this host. Safe to call twice."""
        super().stop()
        self._resting.cancel()
        for _, timer in self._backoffs.values():
            timer.cancel()
        for running in self._live.values():
            running.leave()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*(running.wait_ended() for running in self._live.values()))
        await super().wait_stopped()

    def statistics(self) -> dict[str, Any]:
        ended = {f"{status}_total": self.ended[status] for status in ("done", "failed")}
        models = {name: {"tokens_total": dict(kinds)} for name, kinds in self.tokens.items()}
        return {**super().statistics(), **ended, "in_memory": len(self._live), "models": models}
