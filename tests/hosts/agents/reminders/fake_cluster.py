"""Agents on a fake group in virtual time, with real bindings and turns but no messages.

A stub engine activates an agent on demand, runs its turns with the real `Activation`, and commits
their writes with the real fenced command. The scenario controls how long each host considers its
lease valid.
"""

from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

from quorate.core.calls.admission import LineStatistics
from quorate.core.errors import AgentNotFound, Fenced, Moved, QuorateError, StartFailed
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine import commands
from quorate.core.machine.records import AgentRecord
from quorate.core.values import codec
from quorate.hosts.agents.activation import message_loop
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.crashes import Crashes
from quorate.hosts.agents.activation.handled_tells import HandledTells
from quorate.hosts.agents.activation.yielding import TurnGate
from quorate.hosts.agents.health.monitor import HealthMonitor
from quorate.hosts.agents.health.restarts import Restarts
from quorate.hosts.agents.health.state_copies import StateCopies
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.classes import AgentBaseTypes, Classes
from quorate.hosts.agents.model.context import AgentSettings
from quorate.hosts.agents.model.lifecycle import LifecycleEvent
from quorate.hosts.agents.model.message import Message
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.reminders import Reminders
from quorate.hosts.agents.reminders.timers import Timers
from quorate.hosts.agents.state.memory import AgentMemory
from quorate.hosts.api.agent import Agent
from quorate.hosts.user_code.failures import as_agent_error
from quorate.hosts.workers.crash_gate import CrashGate
from quorate.hosts.workers.departure import Departure
from tests.core.group.fake_group import MiniGroup, MiniHost
from tests.core.group.virtual import run_virtual

NAMESPACE = "s:test"
LEASE_S = 60.0


class FakeBuffer:
    """A turn's writes, all strong."""

    def __init__(self, engine: MiniEngine, activation: Activation) -> None:
        self._engine = engine
        self._activation = activation
        self.writes: dict[str, bytes] = {}
        self.rows: list[tuple[str, str, bytes | None]] = []
        self.notes: dict[tuple[str, str], bytes | None] = {}

    def add_row(self, namespace: str, key: str, value: bytes | None) -> None:
        self.rows.append((namespace, key, value))

    async def commit(self, until: float, marks: list[list[Any]]) -> None:
        engine = self._engine
        if engine.before_commit is not None:
            await engine.before_commit(self._activation.name)
        writes = [[NAMESPACE, key, data, 1] for key, data in self.writes.items()]
        writes += [[*row, 1] for row in self.rows]
        left_s = max(0.01, until - engine.now())
        await engine.bindings.commit(
            self._activation.name, self._activation.epoch, writes, marks, timeout=left_s
        )

    def rollback(self) -> None:
        self.writes.clear()


class FakeState:
    """`self.state`: strong keys of the agent, and nothing else."""

    def __init__(self, engine: MiniEngine, activation: Activation) -> None:
        self._engine = engine
        self._activation = activation

    def begin(self, turn: Turn) -> FakeBuffer:
        if turn.buffer is None:
            turn.buffer = FakeBuffer(self._engine, self._activation)  # type: ignore[assignment]
        return turn.buffer  # type: ignore[return-value]

    def close(self) -> None:
        return None

    local = AgentMemory(lambda: None)

    @property
    def used_bytes(self) -> int:
        return self._engine.used_bytes.get(self._activation.name, 0)

    def get(self, key: str) -> Any:
        return _read(self._engine.group.machine.kv_get(self._full(key), NAMESPACE))

    def _full(self, key: str) -> str:
        return f"{self._activation.name}/{key}"

    def put(self, key: str, value: Any) -> None:
        turn = current_turn.get()
        assert turn is not None
        self.begin(turn).writes[self._full(key)] = codec.encode_value(value)


class FakeHostLease:
    """Valid for as long as the scenario says."""

    def __init__(self) -> None:
        self.lease = 0
        self.believes = True

    def valid(self) -> bool:
        return self.lease != 0 and self.believes

    def covers(self, record: AgentRecord) -> bool:
        return record.lease == self.lease


class MiniEngine:
    """A stub for the engine of one host."""

    def __init__(self, harness: FakeCluster, host: MiniHost, reminders: type[Reminders]) -> None:
        self.host = host
        self.group = host.group
        self.host_id = host.name
        self.now = host.group.clock.monotonic
        self.problems: list[str] = []
        loop: Any = harness.mini.loop
        self.gate = TurnGate(loop, self.now)
        self.mailboxes = LineStatistics()
        self.handled_tells = HandledTells()
        self.take_stored_tell = lambda *_: None
        self.context = SimpleNamespace(
            crash_gate=CrashGate(),
            group=host.group,
            loop=loop,
            host_id=host.name,
            departure=Departure(loop.time, 5.0),
            settings=AgentSettings(),
            on_problem=self.problems.append,
            error_log=host.group.error_log,
        )
        self.host_lease = self.lease = FakeHostLease()
        self.bindings = Bindings(host.group)
        self.classes = Classes(AgentBaseTypes(Agent, AgentProxy))
        self.live: dict[str, Activation] = {}
        self.running: dict[Activation, None] = {}
        self.used_bytes: dict[str, int] = {}
        """The reported size of an agent's state."""
        self.brought_up: list[str] = []
        self.broken: list[QuorateError] = []
        """What prevents agents from activating."""
        self.before_commit: Callable[[str], Awaitable[None]] | None = None
        me: Any = self
        self.crashes = Crashes(me.context, self.bindings, me.host_lease)
        self.this_host = DeliveryHost(
            lambda: self.host_lease.lease, self.host_lease.valid, self.placed_here, self.activate
        )
        restarts = Restarts(
            me.context,
            self.bindings,
            self.this_host,
            deactivate=lambda activation: self.deactivate(activation.name),
            on_left=lambda *_: None,
        )
        self.parts = SimpleNamespace(
            reminders=reminders(me.context, self.this_host),
            timers=Timers(me.context),
            restarts=restarts,
            health_monitor=HealthMonitor(me.context, self.live, restarts, StateCopies(me.context)),
        )
        self.may_act = self.host_lease.valid
        self.repair_of = restarts.repair_of
        self.on_corrupt = self.parts.health_monitor.on_error
        self.services = self.parts
        self.listeners: list[Callable[[list[Any], list[Any]], None]] = [
            lambda changes, downs: self.parts.reminders.on_applied(changes)
        ]

    # --- interface for activations ----------------------------------------------------------------

    async def open_state(self, activation: Activation, **options: Any) -> Any:
        return FakeState(self, activation)

    def on_start_failed(self, activation: Activation, error: BaseException) -> None:
        """The same as for the activations of a real host."""
        cause = as_agent_error(error)
        self.broken.append(cause)
        self.deactivate(activation.name)
        self.parts.restarts.on_failed(activation, cause)

    def on_started(self, activation: Activation) -> None:
        self.brought_up.append(activation.name)
        self.parts.restarts.on_started(activation)

    async def wait_valid(self, until: float, alive: Callable[[], bool]) -> bool:
        return self.host_lease.valid() and alive()

    def on_dead(self, name: str, message: Message, why: str) -> None:
        return None

    def on_asked(self, activation: Activation, message: Message) -> bool:
        return True

    # --- interface for the components -------------------------------------------------------------

    def placed_here(self, record: AgentRecord) -> bool:
        return record.host == self.host_id and record.lease == self.host_lease.lease != 0

    def activate(self, name: str) -> Activation:
        record = self.group.machine.agent(name)
        if record is None:
            raise AgentNotFound(name)
        found = self.live.get(name)
        if found is not None and found.epoch == record.epoch:
            return found
        if not self.placed_here(record):
            raise Moved(name, host=record.host, epoch=record.epoch)
        if not self.host_lease.valid():
            raise Fenced(name)
        if record.status == "failed":
            raise StartFailed(name)
        self.parts.restarts.check(name)
        me: Any = self
        made = Activation(me, record, self.classes.find(record.kind), spec_of(record.spec))
        self.live[name] = made
        message_loop.start(made)
        return made

    # --- notifications ----------------------------------------------------------------------------

    def on_entry(self) -> None:
        machine = self.group.machine
        changes = machine.agent_changes
        for name, record, _ in changes:
            activation = self.live.get(name)
            if activation is None:
                continue
            if record is None or record.epoch != activation.epoch:
                self.deactivate(name)
            else:
                activation.adopt_binding(record)
        for listener in self.listeners:
            listener(list(changes), list(machine.effects.agent_downs))

    def deactivate(self, name: str) -> None:
        """Deactivate the agent, as a passivation, a move or a loss does."""
        activation = self.live.pop(name, None)
        if activation is not None:
            self.parts.timers.on_gone(activation)
            self.parts.health_monitor.on_gone(activation)
            for message in activation.drop(LifecycleEvent.LOST):
                message.fail(Fenced(f"agent {name!r} left this host"))

    async def stop(self) -> None:
        for part in vars(self.parts).values():
            if hasattr(part, "stop"):
                part.stop()
        await self.parts.restarts.wait_stopped()
        for activation in list(self.live.values()):
            self.deactivate(activation.name)
            await activation.wait_ended()


class FakeCluster:
    """Hosts a, b and c, each with a lease to run agents under."""

    def __init__(self, mini: MiniGroup, reminders: type[Reminders] = Reminders) -> None:
        self.mini = mini
        self.engines = {
            name: MiniEngine(self, host, reminders) for name, host in mini.hosts.items()
        }
        for name, host in mini.hosts.items():
            _tell(host, self.engines[name].on_entry)
        self.a, self.b, self.c = self.engines.values()

    async def join(self) -> None:
        for engine in self.engines.values():
            lease = await engine.host.leases.grant(LEASE_S)
            engine.host_lease.lease = lease.id

    async def start(
        self,
        cls: type[Agent],
        name: str = "x",
        at: str = "a",
        **options: Any,
    ) -> AgentRecord:
        """An agent, placed and started."""
        for engine in self.engines.values():
            engine.classes.register(cls)
        kind = self.a.classes.of(cls).kind
        engine = self.engines[at]
        record, _ = await engine.bindings.start(
            name, kind, host=at, lease=engine.host_lease.lease, status="placed", **options
        )
        await self.settle()
        return record

    async def turn(
        self, name: str, work: Callable[[Any], Awaitable[object]], at: str = "a"
    ) -> None:
        """Run `work(agent)` as a turn, and propagate its exceptions."""
        ended = self.mini.loop.create_future()

        def done(error: BaseException | None) -> None:
            if error is None:
                ended.set_result(None)
            else:
                ended.set_exception(error)

        self.engines[at].activate(name).post(work, label="story", done=done)
        await ended

    async def take_over(self, name: str, to: str) -> AgentRecord:
        """End the host's lease in the group and bind the agent to `to`.

        The scenario decides whether the former host finds out.
        """
        engine = self.engines[to]
        record = engine.group.machine.agent(name)
        assert record is not None
        await engine.group.propose(commands.lease_revoke(record.lease), 16, 1)
        bound = await engine.bindings.bind(
            name, record.epoch, to, engine.host_lease.lease, "take", timeout=1
        )
        await self.settle()
        return bound

    async def settle(self) -> None:
        """Deliver everything that is in flight."""
        await self.mini.pass_time(0.05)

    async def pass_time(self, seconds: float) -> None:
        await self.mini.pass_time(seconds)

    def value(self, name: str, key: str, at: str = "a") -> Any:
        """The agent's state in the group, as this host sees it."""
        return _read(self.engines[at].group.machine.kv_get(f"{name}/{key}", NAMESPACE))

    async def stop(self) -> None:
        for engine in self.engines.values():
            await engine.stop()


def _read(row: Any) -> Any:
    """The value of a stamped record."""
    return None if row is None else codec.decode_value(codec.loads(row.value)[1])


def _tell(host: MiniHost, listener: Callable[[], None]) -> None:
    """Have `listener` called after each entry that the host applied."""
    compared = host.digests.on_applied

    def on_applied(index: int) -> None:
        compared(index)
        listener()

    host.digests.on_applied = on_applied  # type: ignore[method-assign]


def run_on_fakes(
    scenario: Callable[[FakeCluster], Awaitable[None]], reminders: type[Reminders] = Reminders
) -> None:
    """Run a scenario in virtual time, and check that nothing is left running."""

    async def tell() -> None:
        async with MiniGroup("abc") as mini:
            harness = FakeCluster(mini, reminders)
            await harness.join()
            try:
                await scenario(harness)
            finally:
                await harness.stop()

    run_virtual(tell())


async def outcome(work: Awaitable[Any]) -> QuorateError | None:
    """Return the exception that was raised."""
    try:
        await work
    except QuorateError as error:
        return error
    return None
