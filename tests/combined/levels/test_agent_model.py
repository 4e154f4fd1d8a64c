"""An agent's state is a dict and a list of events, whatever the levels of class, call and write."""

import random

import pytest

import quorate
from quorate.hosts.agents.state import agent_state
from quorate.hosts.agents.state.reads import StateReads
from tests.combined.levels.support import (
    KEYS,
    LEVELS,
    SEEDS,
    draw_delays,
    restart,
    uneven_cluster,
)
from tests.consistency.store.sides import pass_time
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

TURNS = 50
IDLE_S = 1.0
OPERATIONS = (
    *("put", "put", "delete", "update", "update", "append"),
    *("get", "get", "entry", "keys", "events", "rebuild", "claim", "cas"),
)


def collect(values, event):
    return [*values, event.value]


def agent_class(level):
    """Return the class as one deploy has it."""

    class Notebook(quorate.Agent):
        kind = "tests.levels.Notebook"
        consistency = level
        idle_after_s = IDLE_S

        async def perform(self, steps, *, fails):
            results = [await perform_step(self.state, *step) for step in steps]
            if fails:
                raise ValueError("rolled back")
            return results

    return Notebook


async def perform_step(state, operation, key, argument, level):
    view = getattr(state, level) if level in ("shared", "persistent") else state
    options = {"consistency": level} if level in LEVELS else {}
    log = state.events("log", snapshot_every=3)
    match operation:
        case "put":
            await view.put(key, [argument], **options)
        case "delete":
            await view.delete(key, **options)
        case "update":
            await view.update(key, lambda items: [*items, argument], default=[], **options)
        case "append":
            await log.append(argument, **options)
        case "get":
            return await view.get(key)
        case "entry":
            entry = await state.get_entry(key)
            return [entry.value, entry.version.seq if entry.exists else 0]
        case "keys":
            return list(await state.keys())
        case "events":
            return [event.value for event in await log.read()]
        case "rebuild":
            return await log.rebuild(collect, [], name="all", fold_version=1)
        case "claim" | "cas":
            try:
                await state.cas(key, ["swapped"], version=argument)
            except quorate.CompareFailed:
                return False
            return True
    return None


class Model:
    """A dict, a list, and the versions that were handed out."""

    def __init__(self):
        self.values = {}
        self.events = []
        self.versions = {}
        """By key, the last version that was read."""
        self.current = {}
        """By key, the versions that were read since its last write."""

    def draw_step(self, rng, number):
        operation = rng.choice(OPERATIONS)
        key = rng.choice(KEYS)
        argument = {"claim": 0, "cas": self.versions.get(key, 0)}.get(operation, number)
        return [operation, key, argument, rng.choice([*LEVELS, "", "", "shared", "persistent"])]

    def write(self, key, value):
        self.values[key] = value
        self.current[key] = set()

    def check(self, step, result):
        operation, key, argument, _ = step
        value = self.values.get(key)
        match operation:
            case "put":
                self.write(key, [argument])
            case "delete":
                self.write(key, None)
            case "update":
                self.write(key, [*(value or []), argument])
            case "append":
                self.events.append(argument)
            case "get":
                assert result == value
            case "entry":
                assert result[0] == value
                self.versions[key] = result[1]
                self.current.setdefault(key, set()).add(result[1])
            case "keys":
                assert result == sorted(key for key in self.values if self.values[key])
            case "events" | "rebuild":
                assert result == self.events
            case "claim" | "cas":
                assert result == (argument in self.current[key] if argument else value is None)
                if result:
                    self.write(key, ["swapped"])


def rewrites_after_entry(steps):
    """Return whether a turn may write a key strongly twice, which gives it only one version."""
    read = set()
    for operation, key, _, _ in steps:
        if operation == "entry":
            read.add(key)
        elif key in read and operation in ("put", "delete", "update", "claim", "cas"):
            return True
    return False


async def compare_with_dict(size, seed):
    rng = random.Random(f"{size}/{seed}")

    async def deploy(host):
        host.agents.register(agent_class(rng.choice(LEVELS)))
        await host.agents.ready(30)

    async with uneven_cluster(size, rng) as cluster:
        names = sorted(cluster.hosts)
        for host in cluster.hosts.values():
            await deploy(host)
        await cluster.hosts["a"].agents.start("tests.levels.Notebook", "notebook")
        model = Model()
        for number in range(TURNS):
            steps = [model.draw_step(rng, 10 * number + at) for at in range(rng.randint(1, 4))]
            if rewrites_after_entry(steps):
                continue
            agents = cluster.hosts[rng.choice(names)].agents
            notebook = agents.get("notebook").options(consistency=rng.choice([None, *LEVELS]))
            if rng.random() < 0.1:
                with pytest.raises(Exception, match="rolled back"):
                    await notebook.perform(steps, fails=True)
            else:
                results = await notebook.perform(steps, fails=False)
                for step, result in zip(steps, results, strict=True):
                    model.check(step, result)
            chance = rng.random()
            if chance < 0.04:
                await deploy(await restart(cluster, (await agents.whereis("notebook")).host))
                await pass_time(2)
            elif chance < 0.2:
                await agents.move("notebook", rng.choice(names))
            elif chance < 0.24:
                await pass_time(4 * IDLE_S)
            elif chance < 0.3:
                draw_delays(cluster, rng)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [1, 3, 5])
def test_the_state_of_an_agent_behaves_like_a_dict(size, seed):
    run_scenario(compare_with_dict(size, seed))


def strong_reads_ignore_weak_writes(monkeypatch):
    read_level = agent_state.read_level

    def released_level(*args, **options):
        return read_level(*args, **options).replace("latest", "linearizable")

    monkeypatch.setattr(agent_state, "read_level", released_level)


def strong_logs_ignore_weak_events(monkeypatch):
    monkeypatch.setattr("quorate.consistency.events.log.STRONG_READ_LEVEL", "linearizable")


def non_owners_never_ask(monkeypatch):
    monkeypatch.setattr(StateReads, "_is_only_strong", lambda reads, key: True)


@pytest.mark.parametrize(
    ("inject", "size"),
    [
        (strong_reads_ignore_weak_writes, 1),
        (strong_logs_ignore_weak_events, 1),
        (non_owners_never_ask, 5),
    ],
)
def test_the_model_finds_an_injected_bug(inject, size, monkeypatch):
    inject(monkeypatch)
    with pytest.raises(AssertionError):
        for seed in range(20):
            run_scenario(compare_with_dict(size, seed))
