"""The workload `agents`: counting turns, fenced external effects, moves and ownership.

Each turn runs once, and its result gives the order of turns. The external resource accepts no
effect of a superseded epoch. When an owner stops, its children stop on every host.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.agent_ledger import move
from quorate.chaos.workloads.client import here
from quorate.chaos.workloads.counter_checker import check_turns
from quorate.chaos.workloads.fencing_checker import check_fencing
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.errors import AgentNotFound
from quorate.hosts.agents.model.hooks import shared
from quorate.hosts.api.agent import Agent

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

TELLERS = 9
ACTS = 3
ACT_PAUSE_S = 0.01
OWNED = 2
PREFIX = "own/"


class Teller(Agent):
    """Counts its turns in strong state, and makes external effects."""

    kind = "chaos.Teller"

    async def turn(self) -> int:
        total = int(await self.state.get("total", default=0)) + 1
        await self.state.put("total", total, consistency="strong")
        return total

    @shared
    async def total(self) -> int:
        return int(await self.state.get("total", default=0))

    async def act(self) -> int:
        """Make effects without rechecking the token, so the resource must refuse late ones."""
        token, client = self.fence.token, here("act")
        for _ in range(ACTS):
            async with client.op("effect", self.name, token) as op:
                effect = await client.resource.effect(self.name, token, self.host_id)
                op.ok(witness=(0, effect.place))
            await client.pause(ACT_PAUSE_S)
        return token


class Owned(Agent):
    """An idle agent that owns or is owned by another."""

    kind = "chaos.Owned"

    async def ping(self) -> str:
        return self.name


class AgentsWorkload(Workload):
    """60% turns, plus reads, effects, moves, and occasionally an owner that is stopped."""

    name: ClassVar[str] = "agents"
    promise: ClassVar[str] = (
        "each turn runs once; old epochs have no effect; no agent is orphaned or lost"
    )
    agents: ClassVar[tuple[type[Agent], ...]] = (Teller, Owned)
    rate_per_client: ClassVar[float] = 10.0

    async def setup(self, client: Client) -> None:
        for number in range(TELLERS):
            await client.host.agents.start(Teller, f"teller/{number}", timeout=2 * CALL_S)

    async def invoke(self, client: Client) -> None:
        name, rng = f"teller/{client.rng.randrange(TELLERS)}", client.rng.random()
        proxy = client.host.agents.get(name).options(timeout=CALL_S)
        if rng < 0.6:
            async with client.op("turn", name, level="strong") as op:
                op.ok(await proxy.turn())
        elif rng < 0.8:
            async with client.op("read", name, level="agent") as op:
                op.ok(await proxy.total())
        elif rng < 0.95:
            async with client.op("act", name) as op:
                op.ok(await proxy.act())
        elif rng < 0.98:
            await move(client, name)
        else:
            await self._family(client)

    async def _family(self, client: Client) -> None:
        """Start an owner with children, stop the owner, and then call the children."""
        agents, owner = client.host.agents, PREFIX + client.unique()
        children = [f"{owner}/{number}" for number in range(OWNED)]
        async with client.op("begin", owner) as op:
            await agents.start(Owned, owner, timeout=CALL_S)
            op.ok()
        if not op.done:
            return
        for child in children:
            async with client.op("own", owner, child) as op:
                await agents.start(Owned, child, owner=owner, timeout=CALL_S)
                op.ok()
        async with client.op("end", owner) as op:
            op.ok(await agents.stop(owner, "the end of the family", timeout=CALL_S))
        if not op.done:
            return
        for child in children:
            async with client.op("ping", owner, child) as op:
                try:
                    op.ok(await agents.get(child).options(timeout=CALL_S).ping())
                except AgentNotFound:
                    op.ok(None)

    async def final_reads(self, client: Client) -> None:
        agents = client.host.agents
        for number in range(TELLERS):
            name = f"teller/{number}"
            async with client.op("final", name) as op:
                op.ok(await agents.get(name).options(timeout=2 * CALL_S).total())
        async with client.op("living", None) as op:
            await client.host.ready(CALL_S)
            op.ok([info.name for info in agents.list(prefix=PREFIX)])

    def check(self, history: History) -> list[Verdict]:
        return [
            check_turns(part(history, lambda op: op.f in ("turn", "read", "final"))),
            check_fencing(history),
            check_families(history),
        ]


def check_families(history: History) -> Verdict:
    """Check that no child answers or is listed after its owner has stopped.

    The operations are `own` (key: owner; value: child), `end`, `ping`, and `living` (result: the
    names that a host lists at the end).
    """
    ended: dict[Key, Operation] = {}
    owner_of: dict[Any, Key] = {}
    found: list[Anomaly] = []
    checkers = ("own", "end", "ping", "living")
    asked = part(history, lambda op: op.f in checkers)
    for op in asked.operations:
        if op.f == "own":
            owner_of[op.value] = op.key
        elif op.f == "end" and op.outcome == "ok":
            ended[op.key] = op
        elif op.f == "ping" and op.outcome == "ok" and op.result is not None:
            end = ended.get(op.key)
            if end is not None and end.ended < op.invoked:
                text = (
                    f"{op.value!r} answered at {op.where}, after its owner stopped at {end.where}"
                )
                found.append(Anomaly("answer-of-the-dead", text, (end, op)))
        elif op.f == "living" and op.outcome == "ok":
            found += _orphans(op, owner_of, ended)
    living = [op for op in asked.operations if op.f == "living" and op.outcome == "ok"]
    alive = {name for op in living for name in op.result}
    found += failed_but_applied(history, "begin", lambda op: op.key, alive)
    found += failed_but_applied(history, "own", lambda op: op.value, alive)
    doubts = [] if living else ["no host listed its agents at the end"]
    return evaluated("families", len(asked.operations), found, history=asked, unknown=doubts)


def _orphans(
    living: Operation, owner_of: dict[Any, Key], ended: dict[Key, Operation]
) -> Iterator[Anomaly]:
    for name in living.result:
        end = ended.get(owner_of.get(name, name))
        if end is not None and end.ended < living.invoked:
            what = "an orphan" if name in owner_of else "a stopped agent"
            text = (
                f"{what} still exists at {living.where} on {living.host}: {name!r}, "
                f"after the stop at {end.where}"
            )
            yield Anomaly("orphan", text, (end, living))
