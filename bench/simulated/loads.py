"""The operations that simulated hosts perform, through the public API.

Every caller has its own agents, which run on hosts other than the caller's.
"""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import cycle, islice
from typing import Any

import quorate
from quorate.bench.simulated.cluster import MeteredCluster

VALUE = b"x" * 100
QUEUE = STORE = "bench"


async def _give() -> bytes:
    return VALUE


async def _handle(value: bytes) -> None:
    return None


class Subject(quorate.Agent):
    """An agent that answers, writes state, and executes runs."""

    kind = "bench.Subject"
    idle_after_s = 3600.0

    async def echo(self, value: bytes) -> bytes:
        return value

    async def write(self, consistency: Any) -> None:
        await self.state.put("value", VALUE, consistency=consistency)

    @quorate.durable
    async def steps(self, count: int) -> None:
        for number in range(count):
            await quorate.step(f"step/{number}", _give)


def _agent(host: quorate.Host, caller: int) -> Any:
    return host.agents.get(f"subject/{caller}")


async def _job(host: quorate.Host, caller: int) -> None:
    queue: Any = host.queue(QUEUE)
    await (await queue.put(VALUE))


CALLS: dict[str, Callable[[quorate.Host, int], Awaitable[object]]] = {
    "ask": lambda host, caller: _agent(host, caller).echo(VALUE),
    "eventual turn": lambda host, caller: _agent(host, caller).write("eventual"),
    "strong turn": lambda host, caller: _agent(host, caller).write("strong"),
    "job": _job,
}
"""The operations that need no handle. `perform` also has "step" and "eventual write"."""


def start_agents(cluster: MeteredCluster, agents: int) -> None:
    """Start this many agents. Those that one host calls are spread over the other hosts."""
    count = len(cluster.ids)

    async def start(host: quorate.Host, caller: int) -> None:
        distance = 1 + caller // count % max(1, count - 1)
        hints = {"host": cluster.ids[(caller + distance) % count]}
        await host.agents.start(Subject, name=f"subject/{caller}", hints=hints)

    _each_caller(cluster, agents, start)


def start_workers(cluster: MeteredCluster, concurrency: int) -> None:
    """Start a worker for the jobs on every host."""
    for host_id, machine in cluster.world.machines.items():
        machine.spawn(_work(cluster.host(host_id), concurrency))


async def _work(host: quorate.Host, concurrency: int) -> None:
    queue: Any = host.queue(QUEUE)
    await queue.work(_handle, concurrency=concurrency)


def perform(
    cluster: MeteredCluster, operation: str, callers: int, rounds: int, *, agents: int = 0
) -> None:
    """Have `callers` callers, spread over the hosts, each perform `rounds` operations in a row.

    If there are more `agents` than callers, each caller cycles through its share of them.
    """

    stores: dict[str, quorate.Store] = {}

    async def open_store(host: quorate.Host) -> None:
        stores[host.id] = host.store(STORE, consistency="eventual")

    async def call(host: quorate.Host, caller: int) -> None:
        if operation == "step":
            await _agent(host, caller).steps(rounds)
        elif operation == "eventual write":
            for _ in range(rounds):
                await stores[host.id].put(f"key/{caller}", VALUE)
        else:
            for subject in islice(cycle(range(caller, max(callers, agents), callers)), rounds):
                await CALLS[operation](host, subject)

    if operation == "eventual write":
        cluster.on_hosts(open_store)
    _each_caller(cluster, callers, call)


def _each_caller(
    cluster: MeteredCluster, callers: int, call: Callable[[quorate.Host, int], Awaitable[None]]
) -> None:
    async def on_host(host: quorate.Host) -> None:
        own = range(cluster.ids.index(host.id), callers, len(cluster.ids))
        await asyncio.gather(*(call(host, caller) for caller in own))

    cluster.on_hosts(on_host)
