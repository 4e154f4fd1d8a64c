"""The workload of the agent scenario. Its operations are recorded in the run's history.

turn     key: a shop; result: its new total; witness: (epoch, total)
effect   see `Teller.act`
final    key: a shop; result: its total after the load
line     key: the sending host; value: a number that was sent to the scribe
lines    result: the [host, number] pairs that the scribe has received
"""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, ClassVar

from quorate.chaos.workloads.agents import Teller
from quorate.chaos.workloads.client import Client
from quorate.chaos.workloads.workload import Workload
from quorate.core.errors import AgentNotFound, QuorateError, Timeout
from quorate.hosts.agents.model.hooks import shared
from quorate.hosts.api.agent import Agent

POLL_S = 0.005
CALL_S = 30.0
START_S = 120.0
"""Allows for a busy machine."""
START_CALLS_MAX = 64
PAGE_ROWS = 2000
Answer = dict[str, Any]


class Shop(Teller):
    """Counts its sales with strong writes, and has side effects outside the cluster."""

    kind = "demo.Shop"

    async def sell(self) -> list[int]:
        """Record a sale. Return the new total and this agent's epoch."""
        return [await self.turn(), self.epoch]


class Scribe(Agent):
    """Keeps the lines it receives in memory, and carries them along when it is moved."""

    kind = "demo.Scribe"
    mailbox_full = "wait"  # all hosts write without waiting for answers

    def __init__(self) -> None:
        self.lines: list[list[Any]] = []

    async def write(self, sender: str, number: int) -> None:
        self.lines.append([sender, number])

    @shared
    async def read(self) -> list[list[Any]]:
        return self.lines

    async def on_checkpoint(self) -> Any:
        return self.lines

    async def on_restore(self, value: Any) -> None:
        self.lines = value


class Chain(Agent):
    """Owns shops, and stops itself on request."""

    kind = "demo.Chain"

    async def close(self) -> None:
        await self.stop("closed down")


class AgentWorkload(Workload):
    """Calls random shops. A sale is never retried. The scenario calls the other methods."""

    name: ClassVar[str] = "agents"
    agents: ClassVar[tuple[type[Agent], ...]] = (Shop, Scribe, Chain)

    def __init__(self) -> None:
        self._shops: list[str] = []
        self._act_every = 1
        self._stream: asyncio.Task[None] | None = None

    # --- shops ------------------------------------------------------------------------------------

    async def aim(self, client: Client, names: list[str], act_every: int) -> None:
        """Set the shops to call. One call in `act_every` causes side effects instead of a sale."""
        self._shops, self._act_every = names, act_every

    async def invoke(self, client: Client) -> None:
        if not self._shops:  # the host has restarted, and waits for `aim`
            return
        name = client.rng.choice(self._shops)
        proxy = client.host.agents.get(name).options(timeout=CALL_S)
        if client.rng.randrange(self._act_every):
            await record_sale(client, name, proxy.sell)
        else:
            await proxy.act()

    async def sell(self, client: Client, name: str) -> Answer:
        """Make one sale, and return the shop's total."""
        proxy = client.host.agents.get(name).options(timeout=CALL_S)
        total, _ = await record_sale(client, name, proxy.sell)
        return {"total": total}

    async def probe(self, client: Client, names: list[str], within_s: float = CALL_S) -> Answer:
        """Make one sale in each shop. Return [total, epoch, time] for each that succeeded."""
        sales: dict[str, list[float]] = {}

        async def sell(name: str) -> None:
            proxy = client.host.agents.get(name).options(timeout=within_s)
            with suppress(QuorateError):
                sold = await record_sale(client.alone("probe"), name, proxy.sell)
                sales[name] = [*sold, time.monotonic()]

        await asyncio.gather(*map(sell, names))
        return {"sales": sales}

    async def read_totals(self, client: Client, names: list[str]) -> None:
        """Record each shop's total. Retries, because a host may briefly be unsure of its lease."""
        until = time.monotonic() + START_S

        async def read(name: str) -> None:
            reader = client.alone("total")
            while (left_s := until - time.monotonic()) > 0:
                async with reader.op("final", name) as op:
                    op.ok(await client.host.agents.get(name).options(timeout=left_s).total())
                if op.done or isinstance(op.error, AgentNotFound):
                    return
                await asyncio.sleep(POLL_S)

        await asyncio.gather(*map(read, names))

    # --- the scribe -------------------------------------------------------------------------------

    async def start_stream(self, client: Client, name: str, rate: float) -> None:
        """Send a scribe `rate` numbers per second without waiting for the answers."""
        proxy = client.host.agents.get(name).options(timeout=CALL_S)

        async def send(number: int) -> None:
            async with client.alone("line").op("line", client.host.id, number) as op:
                op.ok(await proxy.ask.write(client.host.id, number).future)

        async def stream() -> None:
            began = time.monotonic()
            async with asyncio.TaskGroup() as calls:
                for number in itertools.count(1):
                    if self._stream is None:
                        break
                    calls.create_task(send(number))
                    await asyncio.sleep(began + number / rate - time.monotonic())

        self._stream = asyncio.ensure_future(stream())

    async def end_stream(self, client: Client) -> None:
        """Stop sending, and wait for the calls in flight."""
        stream, self._stream = self._stream, None
        if stream is not None:
            await stream

    async def read_lines(self, client: Client, name: str) -> Answer:
        """Record and return what a scribe has received."""
        lines = await client.host.agents.get(name).options(timeout=CALL_S).read()
        async with client.op("lines", name) as op:
            op.ok(lines)
        return {"lines": lines}

    # --- lifecycle --------------------------------------------------------------------------------

    async def wait_for_classes(self, client: Client, hosts: int) -> None:
        """Wait until this host knows that `hosts` hosts can run every agent class."""
        classes = client.host.agents.classes
        await _until(
            lambda: all(len(classes().get(cls.kind, ())) >= hosts for cls in self.agents),
            "all hosts to register the agent classes",
        )

    async def start(
        self, client: Client, cls: str, names: list[str], on: str = "", owner: str | None = None
    ) -> None:
        """Start agents of the class named `cls` on host `on`, or on any host with capacity."""
        [agent_class] = (one for one in self.agents if one.__name__ == cls)
        limit = asyncio.Semaphore(START_CALLS_MAX)
        hints: Answer = {"hints": {"host": on}} if on else {}

        async def start(name: str) -> None:
            async with limit:
                await client.host.agents.start(
                    agent_class, name, owner=owner, timeout=START_S, **hints
                )

        await asyncio.gather(*map(start, names))

    async def move(self, client: Client, name: str, to: str) -> None:
        await client.host.agents.move(name, to, timeout=CALL_S)

    async def close(self, client: Client, name: str) -> None:
        """Ask a chain to stop itself."""
        await client.host.agents.get(name).options(timeout=CALL_S).close()

    async def wait_until_gone(self, client: Client, names: list[str]) -> Answer:
        """Wait until this host sees none of the named agents, and return the time."""
        look_up = client.host.agents.look
        await _until(lambda: all(look_up(name) is None for name in names), "the agents to stop")
        return {"at": time.monotonic()}

    async def locate(self, client: Client, prefix: str) -> Answer:
        """Return the host and the epoch of each agent whose name starts with `prefix`."""
        await client.host.runtime.group.read_point("linearizable", CALL_S)
        hosts: dict[str, str | None] = {}
        epochs: dict[str, int] = {}
        after = ""
        while page := client.host.agents.list(prefix=prefix, limit=PAGE_ROWS, after=after):
            hosts |= {agent.name: agent.host for agent in page}
            epochs |= {agent.name: agent.epoch for agent in page}
            after = page[-1].name
        return {"hosts": hosts, "epochs": epochs}


async def record_sale(
    client: Client, name: str, sell: Callable[[], Awaitable[list[int]]]
) -> list[int]:
    """Record a call of `sell`, and return its total and epoch or raise its error."""
    async with client.op("turn", name) as op:
        total, epoch = await sell()
        op.ok(total, witness=(epoch, total))
        return [total, epoch]
    assert op.error is not None
    raise op.error


async def _until(condition: Callable[[], bool], what: str) -> None:
    until = time.monotonic() + START_S
    while not condition():
        if time.monotonic() > until:
            raise Timeout(f"waited {START_S:g} s for {what}")
        await asyncio.sleep(POLL_S)
