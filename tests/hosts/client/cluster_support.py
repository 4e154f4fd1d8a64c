"""Real hosts with admin ports, their agents, and a proxy that can stall connections."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import wraps
from typing import Any

import pytest

import quorate
from tests.scenarios import FAST, run_real

PATIENT = {"timeout": 60, "ttl": 120, "silence": 60}
TOKEN = "a-token-for-the-application"
AGAIN = quorate.Retry(1000, delay=0.05, delay_max=0.2)
signs: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
"""State shared between a scenario and the agents on its hosts."""


@dataclass
class Item:
    name: str
    count: int


class SoldOut(Exception):
    def __init__(self, item: str) -> None:
        super().__init__(f"no {item}")
        self.item = item


class Shop(quorate.Agent):
    turn_timeout_s = 120

    async def add(self, item: Item) -> Item:
        if not item.count:
            raise SoldOut(item.name)
        return Item(item.name, item.count * self.args.get("times", 1))

    async def note(self, value: Any = None) -> list[Any]:
        notes = await self.state.get("notes", default=[])
        if value is not None:
            notes = [*notes, value]
            await self.state.put("notes", notes)
            signs[f"noted {value}"].set()
        return notes

    async def items(self, count: int) -> AsyncIterator[Item]:
        try:
            for number in range(count):
                signs[f"item {number}"].set()
                yield Item("tea", number)
        finally:
            signs["closed"].set()

    @quorate.options(on_cancel="stop")
    async def hang(self) -> None:
        await self.note("hanging")
        await signs["never"].wait()

    @quorate.durable
    async def order(self, name: str) -> Item:
        await quorate.step("pack", pack, name, retry=quorate.Retry(2, delay=0))
        return await self.add(Item(name, await quorate.receive("count", type=int)))

    @quorate.durable
    async def unlucky(self) -> None:
        await quorate.step("fail", time_out)


async def time_out() -> None:
    raise quorate.Timeout("of the run itself")


async def pack(name: str) -> str:
    if name == "glass" and not signs["broken"].is_set():
        await quorate.emit("oops")
        await signs["broken"].wait()
        raise ValueError("dropped")
    for letter in name:
        await quorate.emit(letter)
    return name


def scenario(test: Callable[..., Any]) -> Callable[..., None]:
    """Wrap an `async def` test, and check that it leaves no task running."""

    @wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        signs.clear()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("tests.scenarios.SCENARIO_S", 300)
            run_real(test(*args, **kwargs))

    return run


@asynccontextmanager
async def hosts(count: int = 1, **settings: Any) -> AsyncIterator[quorate.Cluster]:
    """Only the last of them runs agents."""
    usual = {**FAST, "admin": "127.0.0.1:0", "timeout_s": 60, "agent_lease_s": 60}
    async with quorate.Cluster.local(count, **usual | settings) as cluster:
        last = list(cluster.hosts.values())[-1]
        last.agents.register(Shop)
        await last.agents.ready(60)
        yield cluster


def ports(cluster: quorate.Cluster) -> str:
    return ",".join(host.admin_address for host in cluster.hosts.values())


@asynccontextmanager
async def connected(**options: Any) -> AsyncIterator[tuple[quorate.Host, quorate.Client]]:
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT | options) as client:
        yield cluster.hosts["a"], client


async def until(true: Callable[[], object]) -> None:
    while not true():  # noqa: ASYNC110 - of counters, which tell nobody
        await asyncio.sleep(0.01)  # tidy-ok: the story's own deadline ends it


def served() -> list[str]:
    """The client calls that are in progress on the hosts."""
    names = (task.get_name() for task in asyncio.all_tasks())
    return [name for name in names if name.startswith("client: ") and name != "client: pulse"]


class Line:
    """A proxy to a host's admin port. Bytes are held back while `there` or `back` is not set."""

    def __init__(self, host: quorate.Host) -> None:
        self._to = host.admin_address.split(":")
        self.there, self.back = asyncio.Event(), asyncio.Event()
        self.there.set()
        self.back.set()
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Line:
        self._server = await asyncio.start_server(self._join, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def _join(self, reader: Any, writer: Any) -> None:
        far_reader, far_writer = await asyncio.open_connection(*self._to)
        for way in ((reader, far_writer, self.there), (far_reader, writer, self.back)):
            self._tasks.append(asyncio.create_task(self._copy(*way)))

    async def _copy(self, reader: Any, writer: Any, free: asyncio.Event) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(65536):
                    await free.wait()
                    writer.write(data)
        finally:
            writer.close()

    async def cut(self) -> None:
        """Close the proxy and its connections permanently."""
        self._server.close()
        await self.drop_connections()

    async def drop_connections(self) -> None:
        """Close the open connections. New ones are still accepted."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def __aexit__(self, *_: object) -> None:
        await self.cut()
