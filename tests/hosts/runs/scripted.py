"""An agent whose durable method is whatever function a test gives it, and helpers to replay it."""

import asyncio
from contextlib import asynccontextmanager

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.runs.retry_plan import steps_of
from quorate.hosts.runs.rows import STEPS, stamped, step_key
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

EFFECTS = []
KEYS = []
CODE = {}
RELEASED_FIELDS = 8


async def do(what, seconds=0.0):
    await pause(seconds)
    EFFECTS.append(what)
    KEYS.append(quorate.request_id.get())
    return what


async def fail(what, seconds=0.0):
    await do(f"{what} failed", seconds)
    raise ConnectionError(what)


async def take_back(what):
    await do(f"undo {what}")


def step(name, seconds=0.0, **options):
    return quorate.step(name, do, name, seconds, **options)


async def real_io(seconds):
    """Wait for something that the run does not record, as a socket would be."""
    loop = asyncio.get_running_loop()
    arrived = loop.create_future()
    loop.call_later(seconds, lambda: arrived.done() or arrived.set_result(None))
    await arrived


class Scripted(quorate.Agent):
    @quorate.durable
    async def body(self, *args):
        return await CODE["body"](self, *args)

    async def reserve(self, count, seconds):
        await self.state.put("reserved", await self.reserved() + count)
        await pause(seconds)
        return count

    async def release(self, count):
        await self.state.put("reserved", await self.reserved() - count)

    async def reserved(self):
        return await self.state.get("reserved", default=0)


class Stage:
    """A cluster with one `Scripted` agent."""

    def __init__(self, cluster):
        self.cluster = cluster

    @property
    def host(self):
        return self.cluster.hosts["a"]

    @property
    def agent(self):
        return self.host.agents.get(Scripted, "one")

    @property
    def run(self):
        return self.host.runs.get("r")

    async def start(self, body, *args, wait_s=2.0, **options):
        CODE["body"] = body
        await self.host.runs.start(self.agent.body(*args), request_id="r", **options)
        await pause(wait_s)

    async def replay(self, body=None, wait_s=2.0):
        """Interrupt the run and have it executed from its start; with `body`, by other code."""
        CODE["body"] = body or CODE["body"]
        hosts = sorted(self.cluster.hosts)
        if len(hosts) == 1:
            await self.host.stop(hand_over=False)
            (await self.cluster.restart("a")).agents.register(Scripted)
            await self.host.agents.ready()
        else:
            here = (await self.host.agents.whereis("one")).host
            self.cluster.hosts[here].runtime.agents.hurry()  # the move waits for no step
            await self.host.agents.move("one", hosts[hosts.index(here) - 1])
        await pause(wait_s)

    def rows(self):
        return steps_of(self.run._service._group.machine, "r")

    def in_memory(self):
        hosts = self.cluster.hosts.values()
        return sum(host.statistics()["agents"]["runs"]["in_memory"] for host in hosts)

    async def downgrade_rows(self):
        """Leave the journal as release c28c9a2 would have written it."""
        for name, row in self.rows().items():
            command = commands.delete(step_key("r", name), STEPS)
            if not name.startswith("~timer") and row.until_ms < 1 << 52:
                data = stamped(codec.dumps(list(row[:RELEASED_FIELDS])))
                command = commands.put(step_key("r", name), data, ns=STEPS)
            await self.run._service._group.propose(command, 1000, None)


@asynccontextmanager
async def stage(hosts):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Scripted)
        for host in cluster.hosts.values():
            await host.agents.ready()
        yield Stage(cluster)


def play(scenario, hosts=3):
    """Run `scenario(stage)` in virtual time."""

    async def staged():
        async with stage(hosts) as one:
            await scenario(one)

    EFFECTS.clear()
    KEYS.clear()
    run_scenario(staged())
