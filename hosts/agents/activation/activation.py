"""An activation: one agent in its host's memory, with its mailbox, its outbox and its turns.

This module has its state, and the operations that change it from outside. `message_loop.py` takes
messages from the mailbox, and `turn_runner.py` runs them.

Invariants: a turn commits only while no other host can be running the agent. When the activation
ends, the messages that have not started are returned unchanged.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from quorate.core.errors import (
    Cancelled,
    CircularAsk,
    CorruptStorage,
    Fenced,
    OutcomeUnknown,
    Partitioned,
    QuorateError,
    StartFailed,
    Timeout,
)
from quorate.core.system.tasks import resolve, retrieve_error, settle
from quorate.core.telemetry.usage_warnings import warn_once
from quorate.core.values.codec import Malformed
from quorate.hosts.agents.activation.cpu_meter import CpuMeter
from quorate.hosts.agents.activation.failed_turns import label_error
from quorate.hosts.agents.activation.handled_tells import HandledTells
from quorate.hosts.agents.activation.mailbox import Mailbox, MailboxHost
from quorate.hosts.agents.activation.outbox import Outbox
from quorate.hosts.agents.activation.shared_commit import CommitSharing
from quorate.hosts.agents.activation.thread_pools import Pools
from quorate.hosts.agents.model.classes import AgentClass, Method
from quorate.hosts.agents.model.fence import Fence
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.lifecycle import (
    BINDING,
    NEXT_MOVE_PHASES,
    NO_MOVE,
    PAUSED,
    LifecycleEvent,
    MovePhase,
    Status,
    next_status,
)
from quorate.hosts.agents.model.message import DEGRADED, Message, Work
from quorate.hosts.agents.model.repeated_attempts import idempotent_attempt
from quorate.hosts.agents.model.start_spec import Spec
from quorate.hosts.agents.model.turn import COMMITTED, COMMITTING, Turn, current_turn
from quorate.hosts.agents.state.stop_record import record_stop, recorded_stop
from quorate.hosts.user_code.failures import text_of

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.crashes import Crashes
    from quorate.hosts.agents.directory.host_lease import HostLease
    from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
    from quorate.hosts.agents.state.agent_state import AgentState

WAIT_S: Final = 5.0
COMMIT_TIMEOUT_S: Final = 5.0
TAKES: Final = (Status.STARTING, Status.ACTIVE, Status.MIGRATING)
"""Statuses in which messages are put into the mailbox."""
OVER: Final = (Status.STOPPING, Status.GONE)


class ActivationHost(MailboxHost, Protocol):
    """The services that an activation needs from its host."""

    pools: Pools
    crashes: Crashes
    handled_tells: HandledTells
    lease: HostLease
    running: dict[Activation, None]
    """The activations that are currently running an exclusive turn."""
    services: Any
    """The services that agents themselves can call: see `api/agent.py`."""

    def may_act(self) -> bool:
        """Whether the host may act for its agents now."""
        ...

    async def wait_valid(self, until: float, alive: Callable[[], bool], /) -> bool:
        """Wait until the host may act. Returns False at `until`, or if waiting is pointless."""
        ...

    async def open_state(
        self,
        holder: ActivationProtocol,
        /,
        *,
        keep_state: bool,
        consistency: str | None,
        bytes_max: int,
    ) -> AgentState: ...
    def repair_of(self, activation: Activation, /) -> Work | None:
        """Return the state repair that must run before any other turn, if there is one."""
        ...

    def start_shared(self, activation: Activation, message: Message, method: Method, /) -> None:
        """Start the turn of a `@shared` method, beside whatever runs."""
        ...

    def parks(self, activation: Activation, message: Message, /) -> bool:
        """Park a message that needs other code or follows one that does, or return False."""
        ...

    def wait_for_arrival(self, sender: str, targets: Collection[str], /) -> Awaitable[None]:
        """Wait until an agent's earlier messages to these agents are in their mailboxes."""
        ...

    def on_started(self, activation: Activation, /) -> None:
        """Called when the activation is ready for messages."""
        ...

    def on_start_failed(self, activation: Activation, error: BaseException, /) -> None: ...
    def on_stops_itself(self, activation: Activation, reason: str, /) -> None: ...
    def on_dead(self, name: str, message: Message, why: str, error: BaseException, /) -> None:
        """Called for a tell that was not handled, or whose handling failed."""
        ...

    def on_corrupt(self, activation: Activation, error: QuorateError, /) -> None: ...


@dataclass(eq=False, repr=False, slots=True)
class Activation:
    """One in-memory instance of an agent, created for a binding to this host."""

    host: ActivationHost
    record: AgentRecord
    cls: AgentClass
    spec: Spec
    status: Status = Status.STARTING
    heard: dict[tuple[str, int], int] = field(default_factory=dict)
    """(host, process incarnation) -> the number of the last message accepted from it."""
    degraded: bool = False
    """Whether the agent continues, by its partition policy, on a host without a majority."""
    read_only: bool = False
    """Whether the agent is degraded and may not write at any level."""
    anonymous: bool = False
    """Whether the agent is unnamed, and so needs no lease."""
    restored: Any = None
    """(value for `on_restore`, contents of `state.local`) until the first turn, or None."""
    move: MovePhase = NO_MOVE
    _move_decided: asyncio.Future[None] | None = None
    on_progress: Callable[[Message | None], None] | None = None
    """Set while a move waits. It gets each message that arrives, and None when a turn has ended."""
    has_sent: bool = False
    """Whether it has sent a message, which a move must then wait for."""
    throttle_s: float = 0.0
    """The minimum pause between turns. It is above 0 while the agent is throttled."""
    start_counts: bool = False
    """Whether a failure of this activation is the agent's fault, and not the cluster's."""
    turn: Turn | None = None
    """The exclusive turn that runs now."""
    shared_turns: dict[Turn, asyncio.Task[None]] = field(default_factory=dict)
    turns: int = 0
    shared_started: int = 0
    commits: int = 0
    """The number of commits."""
    busy_s: float = 0.0
    """The total duration of its turns, including time spent waiting."""
    commits_s: tuple[float, ...] = (0.0, 0.0, 0.0)
    """The durations of its last three commits."""
    meter: CpuMeter | None = None
    """Measures the event loop time that its turns use, when that is needed."""
    at_gate: int = 0
    """How many of its tasks wait at the gate. They pass in order."""
    finish_tag: float = 0.0
    """The place of its latest task in the gate's queue, in cycles."""
    cpu_s: float = 0.0
    """The event loop time of its longer recent turns, or 0 if the gate has measured none."""
    loop_task: asyncio.Task[None] | None = None
    """Runs the message loop, and so every exclusive turn."""
    wake_up: asyncio.Future[None] | None = None
    """What the message loop waits for while it cannot take a message."""
    _was_replaced: bool = False
    stop_reason: str | None = None
    """Set once the agent has asked to stop after its current turn."""
    _lasting_stop_reason: str | None = None
    """The same, if code outside a turn has asked, so that no rollback takes it back."""
    has_unreported_stop: bool = False
    """Whether a turn that asked to stop may have committed without its caller knowing."""

    name: str = field(init=False)
    life: int = field(init=False)
    epoch: int = field(init=False)
    agent: AgentHooks = field(init=False)
    fence: Fence = field(init=False)
    mailbox: Mailbox = field(init=False)
    outbox: Outbox = field(init=False)
    sharing: CommitSharing = field(init=False)
    brought_up: asyncio.Future[None] = field(init=False)
    """Resolves when the agent is ready for turns, or fails with the activation error."""
    last_active: float = field(init=False)
    state: AgentState = field(init=False)
    """Set during activation."""

    def __post_init__(self) -> None:
        self.name = self.record.name
        self.life = self.record.life
        self.epoch = self.record.epoch
        self.agent = self.cls.cls.__new__(self.cls.cls)
        self.agent._activation = self  # pyright: ignore[reportPrivateUsage]
        self.fence = Fence(self)
        self.mailbox = Mailbox(self)
        self.outbox = Outbox(self)
        self.sharing = CommitSharing(self)
        self.brought_up = self.host.context.loop.create_future()
        self.last_active = self.host.now()

    # --- queries ----------------------------------------------------------------------------------

    @property
    def group(self) -> Group:
        return self.host.context.group

    @property
    def host_id(self) -> str:
        return self.host.context.host_id

    # An activation that `holds` may act now. One that does not may wait for the lease, unless it
    # `is_fenced`. Only one that `is_replaced` is also refused writes outside its own state.

    @property
    def holds(self) -> bool:
        """Whether this activation may assume that it is the agent's current one."""
        if self.status in OVER:
            return False
        return self.degraded or self.anonymous or (self.move is not BINDING and self.host.may_act())

    @property
    def is_fenced(self) -> bool:
        """Whether the activation may neither act nor wait for the confirmation of the lease."""
        if self.status is Status.PASSIVE:  # it would not learn of a stop or a move while it waits
            return not self.holds
        return not self.alive or self.move is BINDING

    @property
    def is_replaced(self) -> bool:
        """Whether this host knows that another instance has taken its place, or is about to."""
        group = self.group
        # Another thread cannot read the bindings, and neither can a host that has stopped.
        if not self._was_replaced and group.own_loop.is_current and not group.stopped:
            self._was_replaced = self._has_successor()
        return self._was_replaced

    def _has_successor(self) -> bool:
        if self.status in TAKES or self.anonymous or (self.degraded and not self.read_only):
            return False
        record = self.group.machine.agent(self.name)
        if record is None:  # the agent has stopped, and has no successor
            return False
        has_lost_lease = self.status is Status.GONE and not self.host.lease.covers(record)
        is_stopping = self.host.context.departure.is_stopping
        return record.epoch > self.epoch or (has_lost_lease and not is_stopping)

    @property
    def alive(self) -> bool:
        """Whether the agent has neither stopped nor left. Passivation does not change that."""
        return self.status not in OVER

    @property
    def paused(self) -> bool:
        """Whether a move keeps it from starting turns."""
        return self.move is not NO_MOVE

    @property
    def collects(self) -> bool:
        """Whether the agent is being handed over, and accepts messages only to forward them."""
        return self.move is BINDING and self.alive and self.host.may_act()

    @property
    def has_turns(self) -> bool:
        """Whether any turn has started and has not been answered."""
        return self.has_exclusive_turns or bool(self.shared_turns)

    @property
    def has_exclusive_turns(self) -> bool:
        """Whether an exclusive turn runs, or waits for a shared commit."""
        return self.turn is not None or self.sharing.pending is not None

    @property
    def queue(self) -> Collection[Message]:
        """The messages in the mailbox, in the order of their arrival."""
        return self.mailbox.queue

    @property
    def idle(self) -> bool:
        """Whether no turn is running and the mailbox is empty."""
        return not self.has_turns and not self.mailbox.queue

    def become(self, happening: LifecycleEvent) -> None:
        """Change the status. All status changes go through this method."""
        self.status = next_status(self.status, happening)
        if not self.alive:
            resolve(self._move_decided)
            self._was_replaced = self.is_replaced  # for its threads
        self.outbox.drain()

    def advance_move(self, phase: MovePhase) -> None:
        """Change the phase of the move. All such changes go through this method."""
        assert phase in NEXT_MOVE_PHASES[self.move], (self.move, phase)
        self.move = phase
        if phase is PAUSED:
            assert not self.has_turns
            self.become(LifecycleEvent.LEAVES)
        elif phase is BINDING:
            self._move_decided = self.host.context.loop.create_future()
        elif phase is NO_MOVE:
            if self.status is Status.MIGRATING:
                self.become(LifecycleEvent.STAYS)
            resolve(self._move_decided)
            self.nudge()

    def adopt_binding(self, record: AgentRecord) -> None:
        """Adopt a changed binding that still names this host and the same lease."""
        self.record = record
        self.epoch = record.epoch

    # --- messages ---------------------------------------------------------------------------------

    def accept(self, message: Message) -> None:
        """Put a message into the mailbox, or fail an ask that overload keeps out.

        Raises `CircularAsk`, `Fenced`, or an error of `Mailbox.put`.
        """
        if self.status not in TAKES:
            raise Fenced(f"agent {self.name!r} is {self.status.value} on this host")
        message.came_at = self.host.now()
        if message.chain and self.name in message.chain and self._reenter(message):
            return
        if not self.mailbox.put(message):
            return
        if self.on_progress is not None:
            self.on_progress(message)
        resolve(self.wake_up)

    def _reenter(self, message: Message) -> bool:
        """Handle an ask that returned to an agent in its own call chain.

        A shared method starts immediately, and any other raises `CircularAsk`. Returns whether the
        message was handled.
        """
        method = self.cls.methods.get(message.method)
        if message.kind != "ask":
            return False
        if method is None or not method.shared:
            circle = " > ".join((*message.chain, self.name))
            raise CircularAsk(
                f"deadlock: agent {self.name!r} would wait for its own reply ({circle}); make "
                f"{message.method!r} @shared, or use a tell instead of an ask"
            )
        if self.status is not Status.ACTIVE:
            return False
        if self.host.on_asked(self, message):
            self.host.start_shared(self, message, method)
        return True

    def may_overtake(self, message: Message) -> bool:
        """Return whether a waiting ask can start beside the current turn, to end a deadlock."""
        method = self.cls.methods.get(message.method)
        return method is not None and method.shared and self.status is Status.ACTIVE

    def post(
        self,
        work: Work,
        *,
        label: str,
        done: Callable[[BaseException | None], None] | None = None,
    ) -> Message:
        """Queue `work(agent)` as a turn, and call `done(error or None)` when it ends.

        Raises `Fenced`.
        """
        message = Message("call", label)
        message.work = work
        message.on_end = done
        self.accept(message)
        return message

    def run_turn(self, work: Work, *, label: str) -> asyncio.Future[BaseException | None]:
        """Like `post`, but return a future for the turn's error or None."""
        ended = self.host.context.loop.create_future()
        self.post(work, label=label, done=partial(resolve, ended))
        return ended

    # --- lifecycle --------------------------------------------------------------------------------

    def nudge(self) -> None:
        """Resume sending and handling messages, because the agent may act again."""
        self.outbox.drain()
        resolve(self.wake_up)

    def fail_start(self, error: StartFailed) -> None:
        """Fail those who wait for the activation to come up, unless it has done so."""
        settle(self.brought_up, error)
        retrieve_error(self.brought_up)

    async def wait_holds(self) -> None:
        """Wait while another host may have the agent. Raises `Fenced` if it has left."""
        host = self.host
        while not self.holds:
            until = host.now() + WAIT_S
            if self.move is BINDING and self.alive:
                assert self._move_decided is not None
                await asyncio.wait([self._move_decided])
            elif not await host.wait_valid(until, lambda: self.alive) and host.now() < until:
                raise Fenced(f"agent {self.name!r} left this host")

    # --- turns ------------------------------------------------------------------------------------

    def reply(self, message: Message, ok: bool, value: object) -> None:
        """Report the outcome of an exclusive turn, which ended at `last_active`."""
        if message.timing is not None:
            message.timing.add(self.last_active - message.came_at, ok)
        self.end_message(message, ok, value)
        if self.on_progress is not None:
            self.on_progress(None)

    def on_commit_ended(self, error: QuorateError | None) -> None:
        """Forget the shared commit. If it failed, stop the turn that may have read its writes."""
        self.sharing.pending = None
        self.last_active = self.host.now()
        turn = self.turn
        if error is not None and turn is not None and turn.earlier_commit is not None:
            self.roll_back(turn, error)  # now, because `state.local` is undone newest first
            self._stop(turn, error)

    async def wait_for_ownership(self, turn: Turn) -> float:
        """Wait until no other host can be running the agent. Returns the commit's deadline."""
        host = self.host
        until = host.now() + COMMIT_TIMEOUT_S
        if turn.message.deadline:
            until = max(until, turn.message.deadline)
        if not self.holds and not await host.wait_valid(until, lambda: self.alive):
            raise Fenced(
                f"agent {self.name!r}, epoch {self.epoch}: this host can no longer be sure that "
                "it runs the agent; the turn was rolled back"
            )
        if self.outbox.items:  # the host's `nudge` may come later than this commit
            self.outbox.drain()
        return until

    async def commit(self, turn: Turn, latest: float = math.inf) -> None:
        """Commit the writes of a turn, by the monotonic time `latest` at most."""
        if self.read_only:
            raise Partitioned(
                f"agent {self.name!r} is read-only while its host {self.host_id!r} cannot reach a "
                "majority; the turn was rolled back"
            )
        until = await self.wait_for_ownership(turn)
        buffer = self.state.begin(turn)
        turn.advance(COMMITTING)
        if turn.recipients is not None:
            buffer.done = True  # the turn's tasks can add nothing while it waits
            await self.host.wait_for_arrival(self.name, turn.recipients)
            until = await self.wait_for_ownership(turn)
        if turn.stop_reason is not None and (
            self.state.is_strong or buffer.has_strong or turn.marks
        ):
            record_stop(buffer, self.record, turn.stop_reason, keep_state=self.cls.cls.keep_state)
        began = self.host.now()
        await buffer.commit(until if until < latest else latest, turn.marks)
        turn.advance(COMMITTED)
        self.commits += 1
        self.commits_s = (*self.commits_s[1:], self.host.now() - began)

    def roll_back(self, turn: Turn, error: object) -> None:
        """Discard the changes of a turn that has failed with `error`."""
        if turn.buffer is not None:
            turn.buffer.rollback()
        is_refused = isinstance(error, QuorateError) and error.outcome == "not_applied"
        if is_refused or turn.phase not in (COMMITTING, COMMITTED):
            turn.take_back()
        elif turn.stop_reason is not None:
            self.has_unreported_stop = True
            if not self.state.begin(turn).has_effect:  # `recorded_stop` decides
                self.stop_reason = self._lasting_stop_reason
        turn.undo = None

    def undoing_turn(self) -> Turn | None:
        """Return the turn of this agent whose failure takes back what the running code does."""
        turn = current_turn.get()
        return turn if turn is not None and turn is self.turn and turn.can_write else None

    def request_stop(self, reason: str) -> None:
        """Stop after the current turn, unless this turn asks for that and then fails."""
        earlier_reason = self.stop_reason

        def undo() -> None:
            self.stop_reason = (
                self._lasting_stop_reason if earlier_reason is None else earlier_reason
            )
            warn_once(
                ("stop before an error", self.cls.kind),
                f"agent {self.name!r}: a turn failed after self.stop(), so the agent keeps "
                "running; it stops only after a turn that returns and commits",
            )

        self.stop_reason = reason
        if turn := self.undoing_turn():
            turn.on_rollback(undo)
            if not self.anonymous:
                turn.stop_reason = reason
                self.state.begin(turn).commits_alone = True
        else:
            self._lasting_stop_reason = reason

    def recorded_stop(self) -> str | None:
        """Return the reason of the stop that a commit of this incarnation has recorded, if any."""
        machine = self.host.context.group.machine
        return recorded_stop(machine, self.record, keep_state=self.cls.cls.keep_state)

    def end_message(self, message: Message, ok: bool, value: object) -> None:
        """Report the outcome of a message. A tell that has failed becomes a dead letter."""
        if self.outbox.items:  # the host's `nudge` may come later than this reply
            self.outbox.drain()
        if message.options is not None:
            self.host.handled_tells.on_ended(message, ok, value)
        if self.degraded:
            message.flags |= DEGRADED
        if not ok:
            if message.kind == "tell":  # no caller receives the error
                assert isinstance(value, BaseException)
                why = f"{type(value).__name__}: {text_of(value)}"
                self.host.on_dead(self.name, message, why, value)
            if isinstance(value, CorruptStorage | Malformed):
                self.host.on_corrupt(self, value)
        message.end(ok, value)

    def error_of_ending(self, turn: Turn) -> QuorateError:
        """Return the error for the caller of a turn that was ended from outside."""
        if turn.stopped is not None:
            return turn.stopped
        if COMMITTING in (turn.phase, turn.closed_in):
            return OutcomeUnknown(
                f"agent {self.name!r} left this host while the turn was being committed"
            )
        return Fenced(f"agent {self.name!r} left this host before the turn had ended")

    def interrupt(self, turn: Turn, why: str) -> None:
        """Interrupt and roll back a turn that took too long, and notify its caller."""
        turn.until = 0.0
        turn.interrupted_at = self.host.now()
        if self.turn is not turn or self.loop_task is None:
            return
        text = f"agent {self.name!r}, {turn.message.method}: {why}"
        turn.stopped = (
            OutcomeUnknown(text) if turn.is_committing else Timeout(f"{text}; rolled back")
        )
        self.loop_task.cancel()

    def cancel(self, message: Message, why: str) -> None:
        """Cancel an ask: skip it if it has not started, and otherwise roll its turn back.

        A turn that is already committing continues. The message's outcome shows which happened.
        """
        turn = self.turn_of(message)
        text = f"agent {self.name!r}, {message.method}: {why}"
        if turn is None:
            message.fail(Cancelled(f"{text}; the call was not started"))
        else:
            self._stop(turn, Cancelled(f"{text}; rolled back"))

    def _stop(self, turn: Turn, error: QuorateError) -> None:
        """End the turn and roll it back, unless it is being committed; its caller gets `error`."""
        task = self.shared_turns.get(turn, self.loop_task)
        if task is not None and not turn.is_committing and turn.stopped is None:
            turn.stopped = error
            task.cancel()

    def streams(self) -> list[Turn]:
        """Return the turns that are streaming results, with the exclusive turn first."""
        return [
            turn
            for turn in (self.turn, *self.shared_turns)
            if turn is not None and turn.message.has_option(STREAM)
        ]

    def long_turns(self) -> list[Turn]:
        """Return the turns that may last indefinitely: streams and shared turns."""
        return [*(turn for turn in self.streams() if not turn.shared), *self.shared_turns]

    def end_streams(self, why: str) -> None:
        """Roll back all `long_turns`. The reader of a stream gets the error after the last item."""
        for turn in self.long_turns():
            what = "stream" if turn.message.has_option(STREAM) else "call"
            text = f"agent {self.name!r}, {turn.message.method}: {why}; the {what} was rolled back"
            self._stop(turn, Fenced(f"{text}: call again"))

    def exclusive_turns(self) -> list[Turn]:
        """Return the turn that runs, and those that wait for a shared commit."""
        running = [self.turn] if self.turn else []
        return [*running, *(self.sharing.pending.outcomes if self.sharing.pending else ())]

    def uncommitted_teller(self, target: str) -> Turn | None:
        """Return the last turn that has returned, and whose tells to an agent await its commit."""
        turn = self.turn
        if turn is not None and target in (turn.recipients or ()) and turn.awaits_commit:
            return turn
        pending = self.sharing.pending
        if pending is not None and target in (pending.turn.recipients or ()):
            return next(iter(pending.outcomes), None)  # they all end together
        return None

    def turn_of(self, message: Message) -> Turn | None:
        """Return the turn that is handling a message, if any."""
        for turn in self.exclusive_turns():
            if turn.message is message:
                return turn
        return message.shared_turn if message.shared_turn in self.shared_turns else None

    # --- shutdown ---------------------------------------------------------------------------------

    def drop(self, happening: LifecycleEvent | None) -> list[Message]:
        """End the activation immediately, without hooks. Returns the messages not yet started."""
        if happening is not None and self.status is not Status.GONE:
            self.become(happening)
        if (pending := self.sharing.pending) is not None:
            pending.abort(self.error_of_ending(pending.turn))
        if self.loop_task is not None and self.loop_task is not asyncio.current_task():
            self.loop_task.cancel()
            turn = self.turn
            if turn is not None and turn.is_committing and turn.message.kind == "ask":
                # Before the task has ended, a deadline would find no turn and deny the commit.
                self.end_message(turn.message, False, label_error(turn, self.error_of_ending(turn)))
        waiting: list[Message] = []
        for turn, task in list(self.shared_turns.items()):
            if not turn.started_at and not turn.message.ended:
                waiting.append(turn.message)
            if task is not asyncio.current_task():
                task.cancel()
        self.fail_start(StartFailed(f"agent {self.name!r} left this host"))
        if hasattr(self, "state"):
            self.state.close()
        waiting += self.mailbox.take_all()
        for message in waiting:
            self.host.handled_tells.settle(message)
        return waiting

    async def wait_ended(self) -> None:
        """After `drop`, wait until all tasks of the activation have ended."""
        me = asyncio.current_task()
        await asyncio.gather(*(t for t in self.tasks() if t is not me), return_exceptions=True)

    def tasks(self) -> list[asyncio.Task[None]]:
        """Return the activation's tasks, which may have finished."""
        pending = self.sharing.pending
        tasks = self.loop_task, pending and pending.task, *self.shared_turns.values()
        return [task for task in tasks if task is not None]

    def describe(self) -> dict[str, Any]:
        """Return the status and statistics as plain values."""
        turn = self.turn
        now = self.host.now()
        return {
            "name": self.name,
            "status": self.status.value,
            "epoch": self.epoch,
            "life": self.life,
            "kind": self.cls.kind,
            "mailbox": len(self.queue),
            "waiting_for_code": next(map(str, self.mailbox.parked.values()), None),
            "turns": self.turns,
            "busy_s": round(self.busy_s, 6),
            "running": None if turn is None else turn.message.method,
            "running_s": None if turn is None else round(now - turn.started_at, 6),
            "shared_running": len(self.shared_turns),
            "idle_s": round(now - self.last_active, 3),
            "degraded": self.degraded,
            "paused": self.paused,
        }


def strong_turn() -> Turn | None:
    """Return the running turn if its tells and jobs are part of its commit by default."""
    turn = current_turn.get()
    if turn is None or not turn.can_write or turn.message.has_option(STREAM):
        return None
    activation = activation_of(turn)
    if activation.anonymous:
        return None
    # The result of a step is a strong write, whatever the level of its agent.
    is_step = turn.message.work is not None and idempotent_attempt() is not None
    return turn if is_step or activation.state.is_strong else None


def activation_of(turn: Turn) -> Activation:
    """Return the activation of a turn. The layer of `Turn` knows it only by a protocol."""
    return cast(Activation, turn.activation)
