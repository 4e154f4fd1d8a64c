"""The source host's side of a move.

Invariants: the new binding in the Raft group is the single point at which an agent changes hosts.
Before it, the source has everything and may continue. After it, the target has everything that it
needs. If any host dies in between, the binding determines where the agent is, and its strong state
is in the group. If the outcome of the binding is unknown, the source resolves it before doing
anything else.

    source                                    group            target
    let the running steps finish
    cover(token of the agent's writes) ----------------------->  waits for its replica
    quiesce, checkpoint
    prepare(checkpoint, token)        ------------------------>  holds it, not running
    bind(epoch)                       ------->  new epoch ---->  restores and runs it
    forward the mailbox, in order     ------------------------>  queues the messages
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import (
    AgentNotFound,
    Fenced,
    NotCommitted,
    NotFound,
    OutcomeUnknown,
    QuorateError,
    Refused,
    Timeout,
)
from quorate.core.group.rpc import Reply, answer
from quorate.core.structures.dicts import totals
from quorate.hosts.agents.directory.directory import Location
from quorate.hosts.agents.messaging.options import check_choice
from quorate.hosts.agents.migration.quiesce import (
    STREAMS_SHARE,
    checkpoint_of,
    stand_still,
    wait_streams,
    work_time_s,
)
from quorate.hosts.agents.migration.target import COVER, FORGET, PREPARE
from quorate.hosts.agents.model.classes import CHOICES
from quorate.hosts.agents.model.lifecycle import BINDING, NO_MOVE, LifecycleEvent, Status
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.hosts import HostRow
    from quorate.hosts.agents.messaging.inbox import Inbox
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.migration.run_protocols import LocalRuns
    from quorate.hosts.agents.model.context import AgentContext

MOVE: Final = "agent.move"


CALL_TIMEOUT_S: Final = 5.0
AGAIN_S: Final = 0.05
COMING_S: Final = 2.0
"""How long a move waits for a reachable target that has just started to publish its classes."""


@dataclass(eq=False, repr=False)
class MigrationSource(TaskOwner):
    """Moves agents away from one host.

    `check_hosts()` reloads the host rows. `on_left(name, epoch, next_epoch)` keeps the agent's
    earlier messages valid, and `before_move` waits for them to arrive. `carry(name, life, to,
    until)` transfers its finished streams. Tests inject faults with `on_step(name, step)`.
    """

    context: AgentContext
    parts: AgentParts
    inbox: Inbox
    runs: LocalRuns
    check_hosts: Callable[[], None]
    on_left: Callable[[str, int, int], None]
    before_move: Callable[[str, Activation | None], Awaitable[None]]
    carry: Callable[[str, int, str, float], Awaitable[None]]

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "move")
        self._directory = self.parts.directory
        self._live = self.parts.activations.live
        self._moving: dict[str, str] = {}
        """Name -> target host, for agents that are paused for a move."""
        self.on_step: Callable[[str, str], None] = lambda name, step: None
        self._counts = dict.fromkeys(("moved", "stayed"), 0)
        self._group.requests.handle(MOVE, self._on_move)

    def is_moving(self, name: str) -> bool:
        """Return whether the agent is paused here for a move."""
        return name in self._moving

    def check(self, name: str) -> None:
        """Raise `Fenced` if the agent is moving, because the move would interrupt a new turn."""
        if name in self._moving:
            raise Fenced(f"agent {name!r} is moving, and will be activated on its new host")

    # --- the request ------------------------------------------------------------------------------

    async def move(
        self,
        name: str,
        to: str,
        strategy: str | None = None,
        timeout: float | None = None,
        *,
        interrupts: bool = True,
        life: int = 0,
    ) -> Location:
        """Move an agent from any host to the host `to`, and return its new location.

        See `Agents.move` for the errors. With `interrupts`, the steps, streams and shared turns
        that outlast their share of the timeout are ended. Otherwise the agent stays. With `life`,
        another incarnation raises `Refused`.
        """
        if strategy is not None:
            check_choice("strategy", CHOICES["migration"], strategy)
        until = self._now() + self._group.seconds(timeout)
        is_fresh = False
        while True:
            record = self._directory.lookup(name)
            if not is_fresh and (life or record is None or record.host == to):  # it may be stale
                is_fresh = True
                await self._group.read_point("linearizable", self._left_s(until))
                record = self._directory.lookup(name)
            if record is None:
                raise AgentNotFound(f"agent {name!r} does not exist")
            if life not in (0, record.life):
                raise Refused(f"agent {name!r} was stopped and started again; nothing was done")
            await self._find_host(record, to, until)
            if record.host == to and self._directory.runs(record):
                return Location(to, record.epoch, "active")
            left_s = until - self._now()
            if left_s <= 0:
                raise Timeout(
                    f"agent {name!r} was not moved to {to!r} in time; it stays on its current host"
                )
            if self.parts.lease.covers(record):
                work = self._from_here(record, to, strategy, until, interrupts=interrupts)
                if location := await self._by(until, name, work):
                    return location
                continue
            if not self._directory.runs(record):
                await self._directory.wait(name, until, 0.2)
                continue
            order = [name, to, strategy, int(left_s * 1000)]
            if life or not interrupts:
                order += [interrupts, life] if life else [interrupts]
            answer: Any = await self._group.requests.ask(record.host, MOVE, order, left_s)
            if answer is not None:
                return Location(str(answer[0]), int(answer[1]), "active")
            await self._directory.wait(name, until, AGAIN_S)

    async def _by(self, until: float, name: str, work: Coroutine[Any, Any, Any]) -> Location | None:
        """Wait for a move until the caller's deadline. An unknown binding is still resolved
        later.
        """
        task = self._spawn_quietly(work)
        done, _ = await asyncio.wait([task], timeout=self._left_s(until))
        if not done or task.cancelled():  # a stopping host must not cancel the caller
            raise OutcomeUnknown(f"agent {name!r}: the outcome of the move is not known yet")
        return task.result()

    def _on_move(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, to, strategy, left_ms, *options = args
        interrupts = options[:1] != [False]
        life = options[1] if options[1:] else 0
        until = self._now() + int(left_ms) / 1000

        async def work() -> Any:
            record = self._directory.lookup(str(name))
            if (
                record is None
                or life not in (0, record.life)
                or not self.parts.lease.covers(record)
            ):
                return None
            place = await self._from_here(record, str(to), strategy, until, interrupts=interrupts)
            return place and [place.host, place.epoch]

        self._spawn_quietly(answer(work(), reply))

    # --- the source -------------------------------------------------------------------------------

    async def _from_here(
        self,
        record: AgentRecord,
        to: str,
        strategy: str | None,
        until: float,
        *,
        interrupts: bool,
    ) -> Location | None:
        """Move an agent of this host. Returns None if another move came first: ask again."""
        await self._find_host(record, to, until)
        with self.runs.gate.moving(record.name):
            return await self._hand_over(record, to, strategy, until, interrupts=interrupts)

    def _check_steps(self, name: str, *, interrupts: bool) -> None:
        if name in self.runs.gate.running and not interrupts:
            raise Timeout(f"agent {name!r}: a step is still running, and it was not moved")

    async def _hand_over(
        self,
        record: AgentRecord,
        to: str,
        strategy: str | None,
        until: float,
        *,
        interrupts: bool,
    ) -> Location | None:
        name = record.name
        gate = self.runs.gate
        left_s = until - self._now()
        streams_until = self._now() + STREAMS_SHARE * left_s
        steps_until = self._now() + work_time_s(left_s)
        await gate.wait_finished(name, steps_until)
        self._check_steps(name, interrupts=interrupts)
        row = await self._find_host(record, to, until)
        activation = self._live.get(name)
        if activation is not None and activation.status is Status.STARTING:
            await asyncio.wait([activation.brought_up], timeout=self._left_s(until))
            activation = self._live.get(name)
            if activation is not None and activation.status is Status.STARTING:
                raise Timeout(
                    f"agent {name!r} was not moved: its activation did not finish in time"
                )
        how = strategy or self.parts.classes.find(record.kind).cls.migration
        if activation is not None:
            await wait_streams(activation, streams_until)
            activation = self._live.get(name)
        current = self._directory.lookup(name)
        if name in self._moving or current is None or current.epoch != record.epoch:
            if not interrupts:  # rebalancing gives way
                raise Refused(f"agent {name!r} is being moved already")
            await self._directory.wait(name, until, AGAIN_S)
            return None
        self.on_step(name, "asked")
        self._moving[name] = to
        is_binding = False
        try:
            if how != "cold_start" and activation is not None:
                token = await activation.state.token()
                await self._ask(to, COVER, [token], until)
            self.on_step(name, "covered")
            while activation is not None:
                await stand_still(
                    activation, until, streams_until=streams_until, interrupts=interrupts
                )
                if not gate.delays(name, steps_until):
                    break
                # A turn awaited a run, which has therefore started another step.
                activation.advance_move(NO_MOVE)
                await gate.wait_finished(name, steps_until)
            self.on_step(name, "quiesced")
            checkpoint = await checkpoint_of(activation, how)
            await self.before_move(name, activation)
            self.on_step(name, "checkpointed")
            await self._ask(to, PREPARE, [name, record.life, record.kind, checkpoint], until)
            await self.carry(name, record.life, to, until)
            self._check_steps(name, interrupts=interrupts)
            await self.runs.interrupt([name], f"its agent had to move to host {to!r}")
            self.on_step(name, "prepared")
            if activation is not None:
                activation.advance_move(BINDING)
            is_binding = True
            bound = await self._bind(record, row, until)
        except BaseException as error:
            self._stay(record, activation, to)
            if isinstance(error, OutcomeUnknown) and not is_binding:
                raise NotCommitted(f"agent {name!r} was not moved: {error}") from error
            raise
        self.on_step(name, "bound")
        self._leave(record, bound)
        self.on_step(name, "handed_on")
        return Location(bound.host, bound.epoch, "active")

    async def _find_host(self, record: AgentRecord, to: str, until: float) -> HostRow:
        """Return the row of `to` if that host can run the agent. Raises `NotFound`, `Refused`."""
        version = spec_of(record.spec).version
        max_wait = min(until, self._now() + COMING_S)
        while True:
            row = self.parts.hosts.get(to)
            if row is not None and row.classes.get(record.kind, 0) >= version:
                return row
            if not self.context.reaches(to) or self._now() >= max_wait:
                break
            await self._directory.wait(record.name, max_wait, AGAIN_S)
            self.check_hosts()
        if row is None:
            raise NotFound(
                f"no host {to!r} runs agents now; the available hosts are: "
                f"{', '.join(self.parts.hosts.rows)}"
            )
        raise Refused(
            f"host {to!r} cannot run {record.kind!r} version {version}: it has "
            f"{row.classes.get(record.kind, 'none')}"
        )

    async def _ask(self, to: str, method: str, args: list[Any], until: float) -> Any:
        left_s = until - self._now()
        if left_s <= 0:
            raise Timeout("the move was not done in time")
        return await self._group.requests.ask(to, method, args, left_s)

    async def _bind(self, record: AgentRecord, row: HostRow, until: float) -> AgentRecord:
        """Commit the new binding, or raise the error that prevented it."""
        self.on_step(record.name, "binding")
        try:
            left_s = max(0.05, until - self._now())
            return await self.parts.bindings.bind(
                record.name, record.epoch, row.id, row.lease, "move", timeout=left_s
            )
        except OutcomeUnknown as error:
            return await self._find_out(record, row, error)

    async def _find_out(
        self, record: AgentRecord, row: HostRow, error: OutcomeUnknown
    ) -> AgentRecord:
        """Resolve a binding whose outcome is unknown, by rebinding the agent to this host.

        Either the rebinding is refused because the move happened, or it fences out the delayed
        move. Raises `error` if the outcome stays unknown.
        """
        while self.parts.lease.lease == record.lease and not self._stopped:
            outcome = None
            try:
                await self.parts.bindings.bind(
                    record.name,
                    record.epoch,
                    record.host,
                    record.lease,
                    "move",
                    timeout=CALL_TIMEOUT_S,
                )
            except Refused:  # the epoch changed: the move happened, or the agent died
                await asyncio.sleep(0)
                now = self._directory.lookup(record.name)
                if now is not None and now.host == row.id:
                    return now
                break  # it may have been on the target meanwhile
            except QuorateError as failure:
                outcome = failure
                await asyncio.sleep(AGAIN_S)
                continue
            finally:
                self._group.error_log.ended(f"the move of agent {record.name!r}", outcome)
            raise NotCommitted(f"agent {record.name!r} was not moved: {error}") from error
        raise error

    def _stay(self, record: AgentRecord, activation: Activation | None, to: str) -> None:
        """Resume the agent after an abandoned move, unless this host no longer runs it."""
        name = record.name
        self._counts["stayed"] += 1
        self._moving.pop(name, None)
        if activation is not None and self._live.get(name) is activation:
            activation.advance_move(NO_MOVE)
        self.inbox.answer_flushes(name)
        # If this fails, the target drops the checkpoint when the agent is next bound elsewhere.
        self._spawn_quietly(
            self._group.requests.ask(to, FORGET, [name, record.life], CALL_TIMEOUT_S)
        )

    def on_rebound(self, activation: Activation, record: AgentRecord) -> None:
        """Handle a later binding of an agent that is active here."""
        moves = activation.status is Status.MIGRATING and activation.life == record.life
        if moves and self._moving.get(activation.name) == record.host:
            self._leave(activation.record, record)
        else:
            self._moving.pop(activation.name, None)
            self.parts.activations.lose(activation)

    def _leave(self, former: AgentRecord, record: AgentRecord) -> None:
        """Forward the waiting messages, in order, once the agent is bound to its new host."""
        name = former.name
        if self._moving.pop(name, None) is None:
            return
        self._counts["moved"] += 1
        self.on_left(name, former.epoch, record.epoch)
        activation = self.parts.activations.take_away(name)
        waiting = [] if activation is None else activation.drop(LifecycleEvent.MOVED)
        self.inbox.hand_on(former, record, waiting)

    # --- shutdown ---------------------------------------------------------------------------------

    def statistics(self) -> dict[str, object]:
        return {
            "moving": len(self._moving),
            **totals(self._counts),
        }
