"""Creates and ends the activations of one host.

Invariants: an activation exists only for a binding to this host under its current lease. Applying a
change of that binding ends the activation. Messages that it has not started go back to their
senders unchanged. Higher layers take part through callbacks.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.acting_instance import acting_instance
from quorate.core.calls.admission import LineStatistics
from quorate.core.errors import (
    AgentNotFound,
    Fenced,
    Moved,
    NotCommitted,
    QuorateError,
    StartFailed,
    Timeout,
    Unavailable,
    UsageError,
)
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import SystemClock
from quorate.core.system.tasks import end_tasks, start_task
from quorate.core.system.time_slicing import in_slices
from quorate.hosts.agents.activation import message_loop
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.crashes import Crashes
from quorate.hosts.agents.activation.handled_tells import HandledTells
from quorate.hosts.agents.activation.mailbox import deadline_of
from quorate.hosts.agents.activation.thread_pools import Pools
from quorate.hosts.agents.activation.turn_runner import start_shared
from quorate.hosts.agents.activation.yielding import TurnGate
from quorate.hosts.agents.model.failed_agents import (
    REMEDY,
    TRIAL_WAIT_S,
    end_pause,
    last_pause,
    still_failed,
)
from quorate.hosts.agents.model.failed_starts import reason_of
from quorate.hosts.agents.model.lifecycle import LifecycleEvent, Status
from quorate.hosts.agents.model.log_context import belong_to
from quorate.hosts.agents.model.message import Message, Work
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.state.stop_record import recorded_stop
from quorate.hosts.user_code.call_user_code import call_in_task
from quorate.hosts.user_code.failures import as_agent_error

if TYPE_CHECKING:
    from quorate.core.group.agent_commands import Bindings
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.directory.directory import Change, Directory
    from quorate.hosts.agents.directory.host_lease import HostLease
    from quorate.hosts.agents.model.classes import Classes
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.state.states import AgentStates

ON_STOP_TIMEOUT_S: Final = 5.0
ENDING_S: Final = 2.0
"""How long a turn may take to end when the host stops."""
CALL_TIMEOUT_S: Final = 5.0
STOP_ATTEMPTS_MAX: Final = 5
STOP_PAUSE_S: Final = 0.2
REASON_CHARS_MAX: Final = 300
TRIAL_CHECK_S: Final = 0.1
SLICES: Final = 10
SLICE_AGENTS_MIN: Final = 256
"""Each tick checks this many agents for idleness, or a tenth of them if that is more."""
CROWD_AGENTS: Final = 3000
"""With many more agents in memory, a garbage collection would take a large part of the lease."""
CROWD_IDLE_S: Final = 1.0


@dataclass(eq=False, repr=False)
class Activations:
    """The activations of one host. It implements `ActivationHost` for them.

    `on_dead` records an unhandled tell. `reroute(name, message)` sends back
    a message that did not start here. `on_failed(activation, error)` reports a failed
    activation. `on_rebound(activation, record)` reports a later binding to any host.
    `stand_in(record)` returns the temporary instance to use without a majority. For the others,
    see `ActivationHost`.
    """

    context: AgentContext
    classes: Classes
    bindings: Bindings
    directory: Directory
    lease: HostLease
    states: AgentStates
    _: KW_ONLY
    on_dead: Callable[..., None]
    reroute: Callable[[str, Message], None]
    repair_of: Callable[[Activation], Work | None]
    on_started: Callable[[Activation], None]
    on_failed: Callable[[Activation, QuorateError], None]
    on_corrupt: Callable[[Activation, QuorateError], None]
    on_rebound: Callable[[Activation, AgentRecord], None]
    on_asked: Callable[[Activation, Message], bool]
    parks: Callable[[Activation, Message], bool]
    take_stored_tell: Callable[[Activation, Message], Message | None]
    wait_for_arrival: Callable[[str, Collection[str]], Awaitable[None]]
    on_extended: Callable[[Activation, Message, float], None]
    stand_in: Callable[[AgentRecord], Activation | None]

    def __post_init__(self) -> None:
        self.now = self.context.group.clock.monotonic
        self.gate = TurnGate(self.context.loop, self.now)
        self.handled_tells = HandledTells()
        self.mailboxes = LineStatistics()
        has_threads = isinstance(self.context.group.clock, SystemClock)  # the simulator has none
        self.pools = Pools(self.context.loop, self.now, self.classes.pools, has_threads)
        self.crashes = Crashes(self.context, self.bindings, self.lease)
        self.may_act = self.lease.valid
        self.wait_valid = self.lease.wait_valid
        self.start_shared = start_shared
        self.open_state = self.states.open
        self.services: Any = None
        self.gates: list[Callable[[str], None]] = []
        """Each `gate(name)` raises if the agent may not be activated here now."""
        self.needed_by: list[Callable[[Activation], bool]] = []
        """Predicates that keep an idle agent in memory."""
        self.when_gone: list[Callable[[Activation], None]] = [self.crashes.on_gone]
        """Callbacks for activations that have left this host's memory."""
        self.live: dict[str, Activation] = {}
        self.running: dict[Activation, None] = {}
        self._ending: set[asyncio.Task[Any]] = set()
        """The remaining tasks of activations that have ended, including their cleanup."""
        self._to_check: list[Activation] = []
        self._slice_agents = 0
        self._checkpoints: dict[tuple[str, int], tuple[int, Any]] = {}
        """(name, life) -> (epoch, checkpoint), to be restored if the next binding is here."""
        self._failed_starts: dict[str, int] = {}
        """Name -> epoch of agents whose start failed, and that are about to be stopped."""
        self._counts = dict.fromkeys(
            ("brought_up", "start_failed", "stopped", "lost", "passivated", "restarted"), 0
        )

    # --- activation -------------------------------------------------------------------------------

    def activation_for(self, target: str, epoch: int) -> Activation:
        """Return the activation for `target`, activating the agent if necessary.

        `epoch` is that of the binding that the sender knows. Raises `Moved` if the agent is not
        known to be here, `Fenced` if the lease is in doubt, `AgentNotFound`, `StartFailed` or
        `UnknownClass`.
        """
        me = self.context.host_id
        found = self.live.get(target)
        record = found.record if found is not None else self.directory.lookup(target)
        if found is None and record is not None and self.context.cut_off():
            instead = self.stand_in(record)  # whatever the epoch: this host may never learn of it
            if instead is not None:
                return instead
        if record is None or epoch > record.epoch:
            if home_of(target) is not None or (
                record is None and self.context.group.machine.revision >= epoch
            ):
                raise AgentNotFound(f"agent {target!r} does not exist")
            raise Moved(f"host {me!r} does not know the location of agent {target!r} yet")
        if found is not None:
            return found
        if record.host != me or record.lease != self.lease.lease:
            raise Moved(
                f"agent {target!r} is not on host {me!r}",
                host=record.host,
                epoch=record.epoch,
            )
        if not self.may_act():
            raise Fenced(f"host {me!r} cannot be sure that it may run its agents")
        if record.status == "failed":
            raise StartFailed(f"agent {target!r} is marked as failed: {REMEDY}")
        if self._failed_starts.get(target) == record.epoch:
            raise StartFailed(f"agent {target!r} did not start, and is being stopped")
        for gate in self.gates:
            gate(target)
        return self.activate(record)

    def activate(self, record: AgentRecord) -> Activation:
        """Create an activation for a binding to this host. Raises `UnknownClass`, `UsageError`."""
        activation = Activation(self, record, self.classes.find(record.kind), spec_of(record.spec))
        _, activation.restored = self._checkpoints.pop((record.name, record.life), (0, None))
        self.live[record.name] = activation
        self._counts["brought_up"] += 1
        message_loop.start(activation, self.crashes.on_activation(activation))
        # A new agent has its first epoch and no pause, so its start needs no read.
        if record.epoch != record.life and last_pause(self.context.group, record):
            self._spawn(self._watch_trial(activation))
        return activation

    async def _watch_trial(self, activation: Activation) -> None:
        """Refuse the calls of an agent on trial before they time out, and record its success."""
        until = self.now() + TRIAL_WAIT_S
        while not activation.brought_up.done():
            limit = self.now() + 2 * TRIAL_CHECK_S if self.now() < until else math.inf
            for message in list(activation.queue):
                if deadline_of(message) < limit:  # never a tell, which can wait
                    activation.mailbox.remove(message)
                    message.fail(still_failed(activation.name))
            await asyncio.wait([activation.brought_up], timeout=TRIAL_CHECK_S)
        with suppress(QuorateError):  # the trial then continues with the next activation
            await activation.brought_up
            await self.context.group.propose(end_pause(activation.life), 64, None)

    def prepare(self, name: str, life: int, epoch: int, checkpoint: Any) -> None:
        """Keep a checkpoint that was made at `epoch`, unless the agent has moved on since."""
        record = self.context.group.machine.agent(name)
        if record is None or record.epoch <= epoch:
            self._checkpoints[name, life] = epoch, checkpoint

    def forget(self, name: str, life: int) -> None:
        """Discard the checkpoint of an abandoned move."""
        self._checkpoints.pop((name, life), None)

    def on_start_failed(self, activation: Activation, error: BaseException) -> None:
        """Handle an activation whose hooks raised, or whose class or state is unusable."""
        self._counts["start_failed"] += 1
        cause = as_agent_error(error)
        if isinstance(cause, Fenced) or activation.status is Status.GONE:
            is_lease_late = activation.alive and not activation.holds
            self.lose(activation)
            if is_lease_late and activation.turns:  # no new binding would repeat the failed hook
                self._activate_if_wanted(activation.record)
            return
        starting = activation.record.status == "starting"
        hook = "on_start" if starting else "coming up"
        failed = StartFailed(f"agent {activation.name!r}: {hook} failed: {cause}")
        failed.__cause__ = cause
        # Before any hook has run, the state was only out of reach, so the caller may retry.
        is_transient = isinstance(cause, NotCommitted) and not (starting or activation.turns)
        activation.fail_start(failed)
        activation.become(LifecycleEvent.BROKE)
        self._remove(activation)
        for message in activation.drop(LifecycleEvent.LOST):
            if message.kind == "tell":
                self.on_dead(activation.name, message, str(failed))
            message.fail(cause if is_transient else failed)
        if starting:
            reason = reason_of(cause, REASON_CHARS_MAX, counts=activation.start_counts)
            self._spawn(self._stop_binding(activation, reason))
        else:
            self.on_failed(activation, cause)

    async def _stop_binding(self, activation: Activation, reason: str) -> None:
        """Stop an agent in the Raft group, retrying until the lease would have expired anyway.

        A lease can outlast an outage, so the retries also go on while the activation is here.
        The agent is not reactivated meanwhile, because a late stop would hit the new activation.
        """
        name = activation.name
        self._failed_starts[name] = activation.epoch
        try:
            for attempts in count(1):
                try:
                    await self.bindings.stop(
                        name,
                        epoch=activation.epoch,
                        life=activation.life,
                        reason=reason,
                        timeout=CALL_TIMEOUT_S,
                    )
                    return
                except QuorateError as error:
                    is_refused = error.outcome == "not_applied" and not isinstance(error, Timeout)
                    if isinstance(error, Unavailable) and self.live.get(name) is activation:
                        await asyncio.sleep(STOP_PAUSE_S)
                    elif is_refused or attempts >= STOP_ATTEMPTS_MAX:
                        return
        finally:
            if self._failed_starts.get(name) == activation.epoch:
                del self._failed_starts[name]

    # --- ending -----------------------------------------------------------------------------------

    def on_changes(self, changes: Iterable[Change]) -> None:
        """Handle the binding changes of an applied log entry."""
        for name, record, why in changes:
            activation = self.live.get(name)
            if record is None:
                if activation is not None and home_of(name) is None:
                    self._on_died(activation, why.partition(" ")[2])
                continue
            mine = self.lease.covers(record)
            kept = self._checkpoints.get((name, record.life))
            if kept is not None and not mine and record.epoch > kept[0]:
                self.forget(name, record.life)  # the source may have failed to cancel the move
            if activation is None:
                self._activate_if_wanted(record)
            elif activation.life == record.life and (mine or activation.epoch == record.epoch):
                activation.adopt_binding(record)
            elif activation.epoch < record.epoch:
                self.on_rebound(activation, record)
                self._activate_if_wanted(record)

    def _wanted(self, record: AgentRecord) -> bool:
        """Return whether the agent must be activated without waiting for a message."""
        if self._failed_starts.get(record.name) == record.epoch:
            return False
        if record.status == "starting" or (record.name, record.life) in self._checkpoints:
            return True
        cls = self.classes.get(record.kind)
        if record.status != "placed" or cls is None:
            return False
        machine = self.context.group.machine
        keep_state = cls.cls.keep_state
        return cls.cls.eager or recorded_stop(machine, record, keep_state=keep_state) is not None

    def _activate_if_wanted(self, record: AgentRecord) -> None:
        try:
            if self.lease.covers(record) and record.name not in self.live and self._wanted(record):
                self.activate(record)
        except UsageError as error:
            self.context.on_problem(f"agent {record.name!r}: {error}")
            if record.status == "starting":
                self._spawn(self._refuse_start(record, str(error)))

    async def _refuse_start(self, record: AgentRecord, why: str) -> None:
        try:
            await self.bindings.stop(
                record.name, epoch=record.epoch, life=record.life, reason=why[:REASON_CHARS_MAX]
            )
        except QuorateError as error:
            self.context.on_problem(f"agent {record.name!r}: {error}")

    def _on_died(self, activation: Activation, reason: str) -> None:
        """End the activation of an agent that the Raft group has stopped."""
        self._counts["stopped"] += 1
        self._remove(activation)
        if activation.status is not Status.STOPPING:
            activation.become(LifecycleEvent.STOPS)
        why = f"agent {activation.name!r} died: {reason}"
        for message in activation.drop(None):
            if message.kind == "tell":
                self.on_dead(activation.name, message, why)
                message.ended = True
            else:
                message.fail(AgentNotFound(why))
        self._spawn(self._last_words(activation, reason))

    async def _last_words(self, activation: Activation, reason: str) -> None:
        await activation.wait_ended()
        if "on_stop" in activation.cls.overrides:
            belong_to(activation)
            acting_instance.set(None)  # it may clean up, even if a successor has the name
            try:
                async with asyncio.timeout(ON_STOP_TIMEOUT_S):
                    await call_in_task(activation.agent.on_stop, reason)
            except BaseException as error:  # user code may raise anything
                task = asyncio.current_task()
                cancelled = task is not None and task.cancelling()
                if cancelled or isinstance(error, KeyboardInterrupt | GeneratorExit):
                    raise
                self.context.on_problem(
                    f"agent {activation.name!r}: on_stop raised {as_agent_error(error)}"
                )
        activation.become(LifecycleEvent.STOPPED)
        keep_state = activation.cls.cls.keep_state
        self.states.on_died(activation.name, activation.life, keep_state=keep_state)

    def on_stops_itself(self, activation: Activation, reason: str) -> None:
        """Propose the stop that an agent requested. Applying the stop ends the activation.

        Waiting messages are rerouted like later ones, so their proxies may start a new agent.
        """
        activation.become(LifecycleEvent.STOPS)
        if not activation.anonymous:
            self.send_back(activation.name, activation.mailbox.take_all())
        self._spawn(self._stop_itself(activation, reason))

    async def _stop_itself(self, activation: Activation, reason: str) -> None:
        # Their `on_down` notices travel through the Raft group, and could overtake its messages.
        watchers = self.context.group.machine.watchers_of(activation.name)
        await self.wait_for_arrival(activation.name, watchers)
        await self._stop_binding(activation, reason)

    def lose(self, activation: Activation) -> None:
        """End an activation that this host no longer owns, and reroute its waiting messages."""
        self._counts["lost"] += 1
        self._remove(activation)
        self.send_back(activation.name, activation.drop(LifecycleEvent.LOST))

    def send_back(self, name: str, messages: Iterable[Message]) -> None:
        """Reroute messages that did not start here to the agent's current host."""
        for message in messages:
            if message.kind == "call":
                message.fail(Fenced(f"agent {name!r} left this host"))
            else:
                self.reroute(name, message)

    def lose_all(self) -> None:
        """End the activations that depended on the lease, which has been lost.

        None of them can act meanwhile, because the host takes no new lease until all have ended.
        """

        def lose(activation: Activation) -> None:
            if home_of(activation.name) is None and not activation.degraded:
                self.lose(activation)

        self.lease.released.clear()
        self._for_each(lose, self.lease.released.set)

    def resume_all(self) -> None:
        """Wake the activations, because the lease is valid again."""
        self._for_each(Activation.nudge, lambda: None)

    def _for_each(self, action: Callable[[Activation], None], on_done: Callable[[], None]) -> None:
        def act_if_here(activation: Activation) -> None:
            if self.live.get(activation.name) is activation:
                action(activation)

        in_slices(self.context.loop, deque(self.live.values()), act_if_here, on_done)

    def take_away(self, name: str) -> Activation | None:
        """Remove the activation of an agent that has moved. The caller must end it."""
        activation = self.live.get(name)
        if activation is not None:
            self._remove(activation)
        return activation

    def _remove(self, activation: Activation) -> None:
        if self.live.get(activation.name) is activation:
            del self.live[activation.name]
            for task in activation.tasks():
                self._ends(task)
            for listener in self.when_gone:
                listener(activation)

    # --- passivation ------------------------------------------------------------------------------

    def check_for_idle(self, now: float) -> None:
        """Passivate idle agents, checking one slice of the agents per call."""
        if not self._to_check:
            self._to_check = list(self.live.values())
            self._slice_agents = max(SLICE_AGENTS_MIN, len(self._to_check) // SLICES)
        for _ in range(min(self._slice_agents, len(self._to_check))):
            self.passivate_if_idle(self._to_check.pop(), now)

    def passivate_if_idle(self, activation: Activation, now: float) -> bool:
        """Begin to passivate an agent that has been idle for long enough. Return whether it has."""
        idle_s = activation.cls.cls.idle_after_s
        if idle_s and len(self.live) > CROWD_AGENTS and _keeps_nothing_in_memory(activation):
            idle_s = min(idle_s, CROWD_IDLE_S)
        is_due = (
            idle_s is not None
            and now - activation.last_active >= idle_s
            and activation.idle
            and not activation.mailbox.parked
            and not activation.paused
            and not activation.outbox.items
            and activation.status is Status.ACTIVE
            and home_of(activation.name) is None
            and not any(needs(activation) for needs in self.needed_by)
        )
        if is_due:
            self._spawn(self.passivate(activation))
        return is_due

    def check_for_late(self, now: float) -> None:
        """Interrupt turns that take too long."""
        for activation in list(self.running):
            turn = activation.turn
            if turn is not None and turn.until and now > turn.until:
                limit_s = turn.until - turn.started_at
                activation.interrupt(turn, f"the turn took longer than {limit_s:g} s")

    async def passivate(self, activation: Activation) -> bool:
        """Unload an idle agent. Returns False if new work or a failing hook prevented it."""
        if not activation.idle or activation.status is not Status.ACTIVE:
            return False
        activation.last_active = self.now()
        if "on_passivate" in activation.cls.overrides:
            done = activation.run_turn(lambda agent: agent.on_passivate(), label="on_passivate")
            if await done is not None:
                return False
        if not activation.idle or self.live.get(activation.name) is not activation:
            return False
        self._counts["passivated"] += 1
        self._remove(activation)
        self.send_back(activation.name, activation.drop(LifecycleEvent.IDLE))
        return True

    # --- shutdown ---------------------------------------------------------------------------------

    def _spawn(self, work: Any) -> None:
        self._ends(start_task(self.context.loop, work))

    def _ends(self, task: asyncio.Task[Any]) -> None:
        if not task.done():
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

    async def close(self) -> None:
        """End every activation without running hooks, and wait for their tasks."""
        for activation in list(self.live.values()):
            if activation.mailbox.parked:  # their senders keep them until this host has restarted
                self.lose(activation)
                continue
            self._remove(activation)
            for message in activation.drop(LifecycleEvent.LOST):
                if message.kind == "tell":
                    self.on_dead(activation.name, message, "the host stopped")
                message.fail(Fenced(f"agent {activation.name!r}: its host stopped"))
        self.pools.stop()
        if stubborn := await end_tasks(self._ending, ENDING_S):
            self.context.on_problem(
                f"{stubborn} agent turns kept running after they were cancelled"
            )

    def statistics(self) -> dict[str, object]:
        return {
            "in_memory": len(self.live),
            **totals(self._counts),
        }


def _keeps_nothing_in_memory(activation: Activation) -> bool:
    """Return whether the agent could not tell that it was passivated."""
    cls = activation.cls.cls
    hooks = activation.cls.overrides
    if cls.__init__ is not object.__init__ or hooks - {"on_start", "on_reminder", "on_down"}:
        return False
    has_attributes = object.__getstate__(activation.agent) != {"_activation": activation}
    return activation.status is Status.ACTIVE and not (
        has_attributes or activation.state.local.keys()
    )
