"""A simulated cluster whose user code can kill or freeze its host. Killed hosts are restarted."""

import asyncio
from collections import Counter

import quorate
from quorate.chaos.virtual.world import World
from quorate.hosts.agents.model.crashes import CRASHES, GIVEN_UP

FREEZE_S = 8.0


class Farm:
    """The cluster of one test, as a context manager.

    A piece of work is named `kind:tag`. It misbehaves if it is in `poison`, after `takes_s[piece]`.
    """

    current: Farm

    def __init__(self, hosts, poison=(), *, freezes=False, cls=None, seed=0, **settings):
        self.world = World(f"crashes {seed}", hosts, **settings)
        self.poison, self.freezes, self.cls = set(poison), freezes, cls or Worker
        self.takes_s = {}
        self.started, self.done, self.crashed = Counter(), Counter(), Counter()

    def __enter__(self):
        Farm.current = self
        for machine in self.world.machines.values():
            self.boot(machine)
        self.world.go(3)
        return self

    def __exit__(self, *error):
        findings = list(self.world.findings)
        self.world.end()
        assert not findings

    def boot(self, machine):
        machine.start()
        machine.loop.call_soon(lambda host=machine.host: host.agents.register(self.cls))

    def kill(self, machine):
        machine.kill()
        self.world.queue.after(0.5, lambda: self.boot(machine))

    async def work(self, piece):
        self.started[piece] += 1
        if piece in self.takes_s:
            await real_wait(self.takes_s[piece])
        if piece in self.poison:
            self.crashed[piece] += 1
            loop = asyncio.get_running_loop()
            machine = next(one for one in self.world.machines.values() if one.loop is loop)
            if self.freezes:
                machine.pause()
                self.world.queue.after(FREEZE_S, machine.resume)
                await real_wait(0.001)
            else:
                self.kill(machine)
                await loop.create_future()
        self.done[piece] += 1

    @property
    def machine(self):
        """The leader, once there is one that is awake."""
        world = self.world
        assert world.go_until(lambda: world.leader() is not None and world.leader().awake, 30)
        return world.leader()

    def machine_of(self, agent):
        return self.world.machines[self.machine.host.runtime.group.machine.agent(agent).host]

    def call(self, work, machine=None):
        """Return the result of `work(host)`."""
        machine, results = machine or self.machine, []

        async def call():
            results.append(await work(machine.host))

        machine.spawn(call())
        assert self.world.go_until(lambda: bool(results), 60), self.world.findings
        return results[0]

    def submit(self, *pieces):
        """Start each piece on an agent of its own. Poison waits until all have been accepted."""
        for piece in self.poison:
            self.takes_s.setdefault(piece, 0.3)
        self.call(lambda host: asyncio.gather(*(self.start_piece(host, one) for one in pieces)))

    async def start_piece(self, host, piece):
        kind = piece.partition(":")[0]
        if kind == "start":
            start = asyncio.ensure_future(host.agents.start(self.cls, piece))
            start.add_done_callback(lambda task: task.cancelled() or task.exception())
            return
        agent = await host.agents.start(self.cls, piece)
        if kind in RUNS:
            await host.runs.start(agent.job(piece), request_id=piece)
        elif kind == "handler":
            await host.topic("pieces").publish(piece.partition(":")[2], piece, consistency="strong")
        elif kind == "held":
            agent.options(delivery="at_least_once").tell.handle(piece)
        else:
            await agent.arrange(piece)

    def run(self, id_):
        return self.machine.host.runs.get(id_)

    def dead_letters(self):
        return self.machine.host.agents.dead_letters()

    def records(self):
        rows = self.machine.host.runtime.group.machine.kv_range(ns=CRASHES)
        return [row for row in rows if row.key != GIVEN_UP]

    def until(self, holds, bound_s=90):
        return self.world.go_until(holds, bound_s)


RUNS = ("step", "method", "undo", "body")


async def real_wait(seconds):
    """Wait as I/O does: a run's body does not record it."""
    loop = asyncio.get_running_loop()
    future = loop.create_future()

    def wake():
        loop.call_soon(lambda: future.done() or future.set_result(None))

    Farm.current.world.queue.after(seconds, wake)
    await future


async def work(piece):
    await Farm.current.work(piece)


async def reserve(piece):
    return piece


async def release(piece):
    Farm.current.done[f"released {piece}"] += 1


class Worker(quorate.Agent):
    async def on_start(self):
        if self.name.startswith("start:"):
            await work(self.name)

    @quorate.durable
    async def job(self, piece):
        kind = piece.partition(":")[0]
        await quorate.step("reserve", reserve, piece, undo=work if kind == "undo" else release)
        if kind == "undo":
            raise ValueError("undo it")
        if kind == "body":
            await work(piece)
        else:
            await quorate.step("work", self.handle if kind == "method" else work, piece)

    async def arrange(self, piece):
        if piece.startswith("message:"):
            self.agents.get(self.name).options(delivery="exactly_once").tell.handle(piece)
        else:
            await self.remind(piece, after=0.1, every=5 if piece.startswith("periodic:") else None)

    async def handle(self, piece):
        await work(piece)

    async def on_reminder(self, id, data):
        await work(id)

    @quorate.on("pieces", "*", agent="handler:{key}")
    async def take(self, message):
        await work(message.value)
