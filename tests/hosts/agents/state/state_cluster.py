"""Real hosts in one process, with agents whose state is real and whose activations and turns are
stubs. Bindings, leases and commits go through the real group.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

from quorate import Cluster, Host
from quorate.core.errors import InvariantBroken
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine import commands
from quorate.core.machine.records import AgentRecord
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.agents.state.states import AgentStates
from tests.scenarios import SCENARIO_S

MIB = 1 << 20


class Holder:
    """The part of an activation that agent state uses."""

    def __init__(self, record: AgentRecord) -> None:
        self.record = record
        self.name, self.life, self.epoch = record.name, record.life, record.epoch
        self.holds = True
        self.degraded = False

    def adopt_binding(self, record: AgentRecord) -> None:
        self.record, self.epoch = record, record.epoch


class Turn:
    """The part of a turn that agent state uses."""

    def __init__(self, holder: Holder, *, shared: bool = False, level: str | None = None) -> None:
        self.activation = holder
        self.shared = shared
        self.message = SimpleNamespace(level=level)
        self.closed = False
        self.held_by = None
        self.unread_fields = None
        self.buffer: Any = None
        self.receipt: Any = None
        self.marks: list[list[Any]] = []


class Place:
    """One host with its states and a lease to run agents under."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.engine: Any = host.runtime.agents
        self.states: AgentStates = self.engine.parts.states
        self.bindings = Bindings(host.runtime.group)
        self.lease = 0

    @property
    def plane(self) -> Any:
        return self.states.shared.request_handler.plane

    async def hold(self, ttl: float = 60.0) -> int:
        """Take a separate lease, since the engine's lease is for real agents."""
        self.lease = (await self.host.leases.grant(ttl)).id
        return self.lease

    async def start(self, name: str) -> AgentRecord:
        if not self.lease:
            await self.hold()
        record, _ = await self.bindings.start(
            name, "tests.Kind", host=self.host.id, lease=self.lease, status="placed"
        )
        return record

    async def take(self, record: AgentRecord, mode: Any = "move") -> AgentRecord:
        """Bind the agent to this host."""
        if not self.lease:
            await self.hold()
        return await self.bindings.bind(record.name, record.epoch, self.host.id, self.lease, mode)

    async def open(
        self,
        record: AgentRecord,
        *,
        consistency: str = "eventual",
        keep_state: bool = False,
        bytes_max: int = 64 * MIB,
        degraded: bool = False,
    ) -> Agent:
        holder = Holder(record)
        holder.degraded = degraded
        state = await self.states.open(
            holder,  # type: ignore[arg-type]
            keep_state=keep_state,
            consistency=consistency,
            bytes_max=bytes_max,
        )
        return Agent(self, holder, state)


class Agent:
    """A holder and its state, with turns."""

    def __init__(self, place: Place, holder: Holder, state: AgentState) -> None:
        self.place = place
        self.holder = holder
        self.state = state

    @property
    def progress(self) -> Any:
        return self.state._progress  # pyright: ignore[reportPrivateUsage]

    @property
    def committer(self) -> Any:
        return self.state._committer  # pyright: ignore[reportPrivateUsage]

    @property
    def resolver(self) -> Any:
        return self.state._resolver  # pyright: ignore[reportPrivateUsage]

    @asynccontextmanager
    async def turn(
        self, *, shared: bool = False, level: str | None = None, marks: Any = (), left: float = 10.0
    ) -> AsyncIterator[Turn]:
        """One turn: committed at the end, rolled back if the body or the commit raises."""
        turn = Turn(self.holder, shared=shared, level=level)
        turn.marks = [list(mark) for mark in marks]
        token = current_turn.set(turn)  # type: ignore[arg-type]
        try:
            yield turn
            if turn.marks and turn.buffer is None:
                turn.buffer = self.state.begin(turn)
            if turn.buffer is not None:
                until = self.place.plane.clock.monotonic() + left
                turn.receipt = turn.buffer.receipt
                await turn.buffer.commit(until, turn.marks)
        except BaseException:
            if turn.buffer is not None:
                turn.buffer.rollback()
            raise
        finally:
            turn.closed = True
            current_turn.reset(token)

    async def put(self, key: str, value: Any, **options: Any) -> Any:
        """Run a turn with one write, and return its receipt."""
        async with self.turn() as turn:
            await self.state.put(key, value, **options)
        return turn.receipt

    def fail_at(self, step: str, error: BaseException | None = None) -> None:
        """Abort the next commit at this step, as a crash would. Earlier steps keep their
        effects.
        """

        def at(reached: str) -> None:
            if reached == step:
                raise error or InvariantBroken(f"planted: died at {step}")

        self.committer.on_step = at

    def go_on(self) -> None:
        self.committer.on_step = lambda step: None


class StateCluster:
    """A running cluster and its event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.cluster = cluster
        self._names = 0
        self._places: dict[str, Place] = {}

    def run(self, scenario: Coroutine[Any, Any, Any]) -> Any:
        """Run a scenario once the cluster, which was paused during other tests, has a leader."""

        async def awake() -> Any:
            await self.cluster.ready()
            return await scenario

        return self.loop.run_until_complete(asyncio.wait_for(awake(), SCENARIO_S))

    def place(self, host_id: str) -> Place:
        if host_id not in self._places:
            self._places[host_id] = Place(self.cluster.hosts[host_id])
        return self._places[host_id]

    def name(self) -> str:
        self._names += 1
        return f"agent:{self._names}"

    async def agent(self, host_id: str = "a", **options: Any) -> Agent:
        place = self.place(host_id)
        return await place.open(await place.start(self.name()), **options)


async def end_lease(by: Place, of: Place) -> None:
    """End, in the group, the lease under which a host ran agents."""
    await by.host.runtime.group.propose(commands.lease_revoke(of.lease), 16, 10.0)


def cut(host: Host, others: Iterable[Host]) -> None:
    """Partition in both directions, by redirecting the hosts to addresses where nothing listens."""
    nowhere = free_addresses(1)[0]
    for other in others:
        host.runtime.mesh.set_override(other.id, nowhere)
        other.runtime.mesh.set_override(host.id, nowhere)


def heal(host: Host, others: Iterable[Host]) -> None:
    for other in others:
        host.runtime.mesh.set_override(other.id, None)
        other.runtime.mesh.set_override(host.id, None)


async def until(place: Place, look: Callable[[], Any], timeout_s: float = 10.0) -> Any:
    """Wait until `look()` is true on a host. It is evaluated again after each change there."""
    plane = place.plane
    end = plane.clock.monotonic() + timeout_s
    while not (found := look()):
        now = plane.clock.monotonic()
        assert now < end, "it never came"
        await plane.notification.wait(min(end, now + 0.05))
    return found
