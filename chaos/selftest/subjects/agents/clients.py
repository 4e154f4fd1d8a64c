"""The clients of the subject `agents`, which start, call, move and stop agents from all hosts.

Clients use only the public API and record every outcome. If a client's process is killed, its open
calls have unknown outcomes.
"""

import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorate.chaos.selftest.subjects.agents.actors import START_FAILS, PlannedError, Worker
from quorate.chaos.selftest.subjects.agents.history import AgentCall, Record
from quorate.chaos.selftest.subjects.agents.mix import Mix
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.core.errors import AgentError, AgentNotFound, QuorateError, UsageError
from quorate.core.machine.commands import Policy
from quorate.hosts.api.agents import Agents

DEADLINE_S = 1.5
STOP_REASON = "stopped by call"
ON_CONFLICT: tuple[Policy, ...] = (
    "fail",
    "use_existing",
    "use_existing",
    "use_existing",
    "replace",
)


def agents_of(machine: Machine) -> Agents:
    """Return the host's agent API."""
    return machine.live_host.agents


Work = Callable[[Machine, AgentCall], Awaitable[Any]]


class Clients:
    """The clients on all hosts."""

    def __init__(self, world: World, mix: Mix, record: Record) -> None:
        self._rng = random.Random(f"programs {world.seed}")
        self._world, self._mix, self._record = world, mix, record
        self._queue, self._find = world.queue, world.find
        self._transcript = world.transcript
        self.names = [f"n{number}" for number in range(mix.names)]
        self.stopped = False
        self.deadline_s = DEADLINE_S
        """The timeout of each call."""
        self._open: dict[tuple[str, int], dict[int, AgentCall]] = {}
        self._menu: list[tuple[Callable[[], None], int]] = [
            (partial(self._from_any_host, self._ask), 30),
            (partial(self._from_any_host, self._burst), 8),
            (partial(self._from_any_host, self._relay), 6),
            (partial(self._from_any_host, self._start), 2 * mix.lives_weight),
            (lambda: self._race_for(self._rng.choice(self.names)), 2),
            (partial(self._from_any_host, self._stop), mix.lives_weight),
            (partial(self._from_any_host, self._move), mix.moves_weight),
            (partial(self._from_any_host, self._whereis), 3),
        ]

    # --- scheduling -------------------------------------------------------------------------------

    def start(self) -> None:
        """Start every agent from all hosts at once, then begin the random operations."""
        for name in self.names:
            self._race_for(name)
        self._plan()

    def _plan(self) -> None:
        self._queue.after(self._rng.expovariate(self._mix.calls_per_s), self._next)

    def _next(self) -> None:
        if self.stopped:
            return
        doers, weights = zip(*self._menu, strict=True)
        self._rng.choices(doers, weights)[0]()
        self._plan()

    def on_killed(self, host: Machine) -> None:
        """Record the open calls of a killed host as unknown."""
        for call in self._open.pop((host.id, host.lives), {}).values():
            self._end(call, "unknown", "the process died")

    # --- one call ---------------------------------------------------------------------------------

    def _from_any_host(self, operation: Callable[[Machine], None]) -> None:
        if serving := self._world.serving():
            operation(self._rng.choice(serving))

    def do(
        self, host: Machine, kind: str, name: str, work: Work, plan: dict[str, Any]
    ) -> AgentCall:
        """Make a call on `host` as soon as its process runs."""
        now = self._queue.now
        call = AgentCall(
            next(self._record.ids),
            kind,
            host.id,
            name,
            now,
            now + self.deadline_s,
            plan,
        )
        host.spawn(self._run(host, call, work))
        return call

    async def _run(self, host: Machine, call: AgentCall, work: Work) -> None:
        call.called = self._queue.now
        call.deadline = call.called + self.deadline_s
        self._record.begin(call)
        self._open.setdefault((host.id, host.lives), {})[call.id] = call
        self._transcript.trace("call", call.id, call.kind, call.host, call.name)
        try:
            call.value = await work(host, call)
            outcome, reason = "ok", ""
        except AgentError as error:
            outcome, reason = error.outcome, f"AgentError: {error.type}"
            if not error.type.endswith(PlannedError.__name__):
                self._find(f"call {call.id} on {call.host}: an agent raised {error.type}: {error}")
        except UsageError as error:
            outcome, reason = error.outcome, f"{type(error).__name__}: {error}"
            self._find(f"call {call.id} ({call.kind}) on {call.host}: {reason}")
        except QuorateError as error:
            outcome, reason = error.outcome, f"{type(error).__name__}: {error}"
        except Exception as error:
            outcome, reason = "unknown", f"{type(error).__name__}: {error}"
            self._find(f"call {call.id} ({call.kind}) on {call.host} raised {reason}")
        recorded = {"ok": "ok", "not_applied": "no", "unknown": "unknown", "applied": "ok"}[outcome]
        self._open.get((host.id, host.lives), {}).pop(call.id, None)
        self._end(call, recorded, reason)

    def _end(self, call: AgentCall, outcome: Any, reason: str) -> None:
        call.outcome, call.reason, call.returned = outcome, reason, self._queue.now
        self._transcript.trace("call", call.id, outcome, reason)

    @property
    def open_calls(self) -> list[AgentCall]:
        return [call for calls in self._open.values() for call in calls.values()]

    # --- messages ---------------------------------------------------------------------------------

    def _work_plan(self) -> dict[str, Any]:
        rng = self._rng
        plan: dict[str, Any] = {"acts": rng.choice((0, 1, 3)), "step_s": rng.choice((0.0, 0.02))}
        if rng.random() < 0.5:
            plan["strong"] = True
        if rng.random() < 0.3:
            plan["effects"] = rng.randint(1, 3)
        if self._mix.eventual and rng.random() < 0.3:
            plan["eventual"] = True
        if rng.random() < self._mix.lasting:
            plan["remind_s"] = rng.choice((0.1, 0.4, 1.5))
        if rng.random() < self._mix.lasting:
            plan["timer_s"] = rng.choice((0.02, 0.2, 0.6))
        if rng.random() < 0.04:
            plan["raise"] = True
        return plan

    def _source(self, host: Machine) -> str:
        return f"program {host.id}.{host.lives}"

    def _ask(self, host: Machine) -> None:
        self.ask(host, self._rng.choice(self.names), self._work_plan())

    def ask(self, host: Machine, name: str, plan: dict[str, Any]) -> AgentCall:
        """Call an agent from `host` and record the reply."""

        async def work(host: Machine, call: AgentCall) -> Any:
            source = self._source(host)
            number = self._record.number(source, name)
            proxy = agents_of(host).get(name).options(timeout=self.deadline_s)
            return await proxy.work(source, number, call.id, plan)

        return self.do(host, "ask", name, work, plan)

    def tell(self, host: Machine, name: str, plan: dict[str, Any]) -> AgentCall:
        """Send a one-way message from `host`."""

        async def work(host: Machine, call: AgentCall) -> None:
            source = self._source(host)
            number = self._record.number(source, name)
            agents_of(host).get(name).tell.work(source, number, call.id, plan)

        return self.do(host, "tell", name, work, plan)

    def _burst(self, host: Machine) -> None:
        """Send several messages at once, to test their order."""
        name = self._rng.choice(self.names)
        for _ in range(self._rng.randint(2, 5)):
            plan = {"strong": self._rng.random() < 0.3}
            (self.ask if self._rng.random() < 0.5 else self.tell)(host, name, plan)

    def _relay(self, host: Machine) -> None:
        """Have an agent send messages to other agents during its turn."""
        rows = [
            [self._rng.choice(self.names), next(self._record.ids), {"strong": False}]
            for _ in range(self._rng.randint(1, 3))
        ]
        name = self._rng.choice(self.names)
        if self._mix.share_commits:  # the relaying turn then starts before this one is committed
            self.ask(host, name, {"strong": True})
        self.ask(host, name, {"relay": rows})

    def _whereis(self, host: Machine) -> None:
        name = self._rng.choice(self.names)

        async def whereis(host: Machine, call: AgentCall) -> Any:
            try:
                return await agents_of(host).whereis(name, timeout=self.deadline_s)
            except AgentNotFound:
                return None

        self.do(host, "whereis", name, whereis, {})

    # --- lifecycle --------------------------------------------------------------------------------

    def _start(self, host: Machine) -> None:
        policy = self._rng.choice(ON_CONFLICT)
        self.start_on(host, self._rng.choice(self.names), policy)

    def start_on(self, host: Machine, name: str, policy: Policy) -> AgentCall:
        """Start an agent from `host`."""
        rng, mix = self._rng, self._mix
        args: dict[str, Any] = {"start_s": rng.choice((0.0, 0.0, 0.05, mix.start_s))}
        if rng.random() < mix.start_fails:
            ids = list(self._world.machines)
            args[START_FAILS] = rng.sample(ids, rng.choice((1, 1, len(ids))))

        async def start(host: Machine, call: AgentCall) -> None:
            await agents_of(host).start(
                Worker.kind, name, on_conflict=policy, args=args, timeout=self.deadline_s
            )

        return self.do(host, "start", name, start, {"policy": policy, **args})

    def _race_for(self, name: str) -> None:
        """Start and call an agent from all hosts at once."""
        for host in self._world.serving():
            self.start_on(host, name, "use_existing")
            self.ask(host, name, {"strong": True})

    def _stop(self, host: Machine) -> None:
        name = self._rng.choice(self.names)

        async def stop(host: Machine, call: AgentCall) -> bool:
            reason = f"{STOP_REASON} {call.id}"
            return await agents_of(host).stop(name, reason, timeout=self.deadline_s)

        self.do(host, "stop", name, stop, {})

    def _move(self, host: Machine) -> None:
        self.move(host, self._rng.choice(self.names), self._rng.choice(list(self._world.machines)))

    def move(self, host: Machine, name: str, to: str) -> AgentCall:
        """Request the move of an agent from a client on `host`."""
        strategy = self._rng.choice((None, None, "state_transfer", "cold_start"))
        timeout_s = self._rng.choice((self._mix.move_s, self.deadline_s))

        async def move(host: Machine, call: AgentCall) -> Any:
            place = await agents_of(host).move(name, to, strategy, timeout=timeout_s)
            self._world.reached("agent moved")
            return [place.host, place.epoch]

        return self.do(host, "move", name, move, {"to": to, "strategy": strategy})
