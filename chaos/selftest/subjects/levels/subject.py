"""The callers and agents of the subject `levels`, which mix consistency levels on the same keys."""

from typing import Any, Final

from quorate.chaos.selftest.subjects.feature_subjects import AGENT_TIMERS
from quorate.chaos.selftest.subjects.levels.checker import check_levels
from quorate.chaos.virtual.faults import USUAL
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import OnDisk
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.workload import WorkloadSubject
from quorate.chaos.virtual.world import World
from quorate.chaos.workloads.agent_ledger import move
from quorate.chaos.workloads.client import Client, here
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from quorate.consistency.guarantees.levels import bounded
from quorate.hosts.api.agent import Agent

LEVELS: Final = ("strong", "session", "eventual")
READ_LEVELS: Final = ("local", "session", bounded(ms=500), "latest")
KEPT: Final = [f"kept/{number}" for number in range(12)]
ACTIONS: Final = ("get", "get", "put", "put", "delete", "update", "cas")
OWN_CALLS: Final = 15
"""How many calls each host makes on a key of its own, once the cluster has healed."""


async def perform(
    state: Any, action: str, key: str, value: str | None, **options: Any
) -> tuple[list[Any], Any]:
    """Perform an action on a store or on the state of an agent.

    Returns:
        A list with the value that the action read, if any, and the receipt of its write, if any.
    """
    if action == "get":
        return [await state.get(key, **options)], None
    if action == "cas":
        entry = await state.get_entry(key)
        version = entry.version.seq if entry.exists else 0
        return [entry.value], await state.cas(key, value, version=version)
    if action == "update":
        arguments: list[Any] = []

        def change(old: Any) -> str | None:
            arguments.append(old)
            return value

        receipt = await state.update(key, change, **options)
        return arguments[-1:], receipt
    if action == "put":
        return [], await state.put(key, value, **options)
    return [], await state.delete(key, **options)


def _store(client: Client) -> Any:
    return client.host.store("levels", consistency="strong")


class Keeper(Agent):
    """An agent that performs its callers' actions on its state."""

    kind = "chaos.Keeper"
    crashes_max = 1000  # its hosts are killed on purpose
    idle_after_s = 0.3

    async def act(self, action: str, key: str, value: str | None, level: str | None) -> list[Any]:
        """Return what the action read, the level of the class, and the witness of the turn."""
        options = {} if action == "get" else {"consistency": level}
        seen, _ = await perform(self.state, action, key, value, **options)
        if value:  # a turn that fails after its first write must leave neither
            await self.state.put("second", value)
        return [seen, self.consistency, (self.epoch, int(here("turn").now() * 1e9))]


class LevelsWorkload(Workload):
    """Calls a strong store and two agents. `checker.py` describes the families of keys."""

    agents = (Keeper,)
    settings = AGENT_TIMERS
    clients_per_host = 3
    rate_per_client = 6.0

    def __init__(self) -> None:
        self._keys = set(KEPT)
        self.wiped_at: dict[str, int] = {}

    async def setup(self, client: Client) -> None:
        copies = min(3, len(client.peers))
        for key in KEPT:
            await self._call_store(client, key, "put", consistency="eventual", wait_for=copies)

    async def invoke(self, client: Client) -> None:
        rng = client.rng
        family = rng.choice(("strong", "mixed", "mixed", "agent", "agent", "kept", "kept read"))
        if family == "agent":
            await self._call_agent(client, f"agent/{rng.randrange(2)}")
        elif family == "kept":
            await self._call_store(client, rng.choice(KEPT), "update")
        elif family == "kept read":
            level, session = rng.choice(READ_LEVELS), client.host.session()
            await self._call_store(client, rng.choice(KEPT), "get", level=level, session=session)
        else:
            # The keys change with time, so that many of them get their last write during a fault.
            key = f"{family}/{int(2 * client.now()) + rng.randrange(2)}"
            self._keys.add(key)
            await self._call_store(client, key, rng.choice(ACTIONS))

    async def _call_store(self, client: Client, key: str, action: str, **options: Any) -> None:
        value = None if action == "delete" else client.unique()
        if not (options or action == "get" or key.startswith("strong")):
            options = {"consistency": client.rng.choice(LEVELS), "on_partition": "degraded"}
        async with client.op(action, key, value, level=str(options.get("level", "strong"))) as op:
            seen, receipt = await perform(_store(client), action, key, value, **options)
            if receipt is None:
                op.ok(seen, witness=(0, 0))
                return
            # The order of one caller's writes is that of its calls, whatever their timestamps.
            rank = client.number() if key.startswith("own") else receipt.version.stamp
            dot = None if receipt.achieved == "strong" else (receipt.replicas[0], 1)
            op.ok(seen, level=receipt.achieved, witness=(0, rank), dot=dot)

    async def _call_agent(self, client: Client, name: str) -> None:
        action = client.rng.choice(ACTIONS)
        value = None if action in ("get", "delete") else client.unique()
        call_level, level = client.rng.choices((None, None, *LEVELS), k=2)
        if action == "cas":
            level = "strong"
        # A new key can be written while an old one cannot, as after a clock was set back.
        key = f"{name}/{int(client.now() / 2) + client.rng.randrange(2)}"
        async with client.op(action, key, value) as op:
            keeper = client.host.agents.get(Keeper.kind, name).options(consistency=call_level)
            seen, class_level, witness = await keeper.act(action, key, value, level)
            op.ok(seen, level=level or call_level or class_level, witness=witness)
        if client.rng.random() < 0.03:
            await move(client, name)

    async def final_reads(self, client: Client) -> None:
        for key in sorted(self._keys):
            async with client.op("final", key) as op:
                entry = await _store(client).get_entry(key)
                op.ok([entry.value], witness=(0, entry.version.stamp if entry.exists else 0))
        for action in client.rng.choices(ACTIONS, k=OWN_CALLS):
            await self._call_store(client, f"own/{client.host.id}", action)

    def check(self, history: History) -> list[Verdict]:
        return check_levels(history, self.wiped_at)


class LevelsSubject(WorkloadSubject):
    """Checks that a level never chooses which value a key has."""

    name = "levels"
    kinds = (*USUAL, "wipe")
    workload: LevelsWorkload

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options, LevelsWorkload())

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        choices["hosts"] = choices["hosts"] or (3, 5, 1, 3, 5)[seed % 5]
        return super().draw_options(seed, name, **choices)

    def on_disk(self, machine: Machine, what: OnDisk) -> None:
        self.workload.wiped_at[machine.id] = round(self.world.now * 1e9)

    async def _register(self, client: Client) -> None:
        """Give the class another level in each process, as rolling deploys do."""
        names = {"kind": Keeper.kind, "consistency": client.rng.choice(LEVELS)}
        client.host.agents.register(type("Keeper", (Keeper,), names))
