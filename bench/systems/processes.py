"""What all systems under test share: starting their processes, commanding and stopping them."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load
from quorate.chaos.process.child import Child, kill_all, python_command
from quorate.core.wire.port_allocator import free_addresses

HOSTS = ("a", "b", "c")
LOAD_GRACE_S = 30.0


def shares(total: int, count: int) -> list[int]:
    """Split `total` into `count` parts that differ by at most one."""
    return [total // count + (n < total % count) for n in range(count)]


async def run_load(child: Child, do: str, **fields: Any) -> Load:
    """Send a command that runs a load for `warmup_s` plus `seconds`, and return its result."""
    return Load.from_json(await child.call(do, load_timeout_s(fields), **fields))


def load_timeout_s(window: Mapping[str, Any]) -> float:
    """Return the deadline for a load that runs for `warmup_s` plus `seconds`."""
    return window["warmup_s"] + window["seconds"] + LOAD_GRACE_S


class Processes(ABC):
    """The processes of one system. They start in an empty folder and leave no process behind."""

    name: ClassVar[str]
    durable: ClassVar[str]
    """Describes the durability of an acknowledged write."""
    synced: ClassVar[bool]
    hosts: tuple[str, ...] = HOSTS
    command_timeout_s = 120.0

    def __init__(self) -> None:
        self.folder = Path()
        self.children: dict[str, Child] = {}
        """The running process of each host."""
        self.peers: dict[str, str] = {}
        """The address of each host."""
        self._client: Child | None = None

    @classmethod  # noqa: B027 - some systems need nothing
    def check(cls) -> None:
        """Raise `Missing` if it cannot be measured here."""

    @abstractmethod
    async def _start(self) -> None:
        """Start the processes in `folder`, and wait until they serve."""

    async def start(self, folder: Path) -> None:
        """Start the system and wait until it serves. If that fails, stop what was started."""
        self.folder = folder
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Kill every process."""
        children = [*self.children.values(), *filter(None, [self._client])]
        self.children, self._client = {}, None
        await kill_all(children)

    async def kill_host(self, host: str) -> None:
        """Kill a host with SIGKILL, wait until it is gone, and keep its folder."""
        await self.children.pop(host).kill()

    def _free_addresses(self) -> dict[str, str]:
        return dict(zip(self.hosts, free_addresses(len(self.hosts)), strict=True))

    async def _start_worker(self, host: str, command: Sequence[str], **options: Any) -> Child:
        """Start a host that accepts commands, and wait for it. `options` go to `Child.start`."""
        log = self.folder / f"{host}.stderr"
        self.children[host] = child = await Child.start(host, command, log=log, **options)
        return child

    async def _start_server(self, host: str, command: Sequence[str]) -> None:
        """Start a host that is a third-party server, without waiting for it."""
        name, log = f"{command[0]} {host}", self.folder / f"{host}.stderr"
        self.children[host] = await Child.spawn(name, command, log=log, protocol=False)

    async def _start_client(self, name: str, command: Sequence[str] = ()) -> None:
        """Start the process that generates an external load, by default `bench/peers/<name>.py`."""
        command = command or python_command(f"quorate.bench.peers.{name}")
        self._client = await Child.start(name, command, log=self.folder / "client.stderr")

    @property
    def client(self) -> Child:
        """The process that generates an external load."""
        assert self._client is not None
        return self._client

    def pids(self) -> dict[str, int]:
        """Return the ID of each running host's process."""
        return {host: self.children[host].pid for host in self.hosts if host in self.children}

    # --- commands ---------------------------------------------------------------------------------

    async def call(self, host: str, do: str, **fields: Any) -> Any:
        """Send a command to one host and return its result. `timeout_s` sets the deadline."""
        fields.setdefault("timeout_s", self.command_timeout_s)
        return await self.children[host].call(do, **fields)

    async def each(self, do: str, work: Mapping[str, dict[str, Any]], **fields: Any) -> list[Any]:
        """Send a command to several hosts concurrently, with separate fields for each."""
        return await asyncio.gather(
            *(self.call(host, do, **fields | own) for host, own in work.items())
        )

    async def all(self, do: str, hosts: Iterable[str] | None = None, **fields: Any) -> list[Any]:
        """Send the same command to several hosts concurrently, by default to all."""
        chosen = self.hosts if hosts is None else hosts
        return await self.each(do, {host: {} for host in chosen}, **fields)

    async def counted(self, leader: str, run: Callable[[], Awaitable[Load]]) -> dict[str, float]:
        """Run a load on quorate hosts, and return its `entries` and `client_calls` per call.

        They are rounded to one decimal, below which the background work of the hosts shows.
        """
        before = await self.call(leader, "totals")
        load = await run()
        after = await self.call(leader, "totals")
        return {name: round((after[name] - before[name]) / load.calls, 1) for name in after}

    async def _shared_load(
        self,
        do: str,
        hosts: Sequence[str],
        work: dict[str, Any],
        fields: Callable[[str], dict[str, Any]] = lambda host: {},
    ) -> list[Load]:
        """Run an embedded load on `hosts`, which share the operations in flight.

        `fields` returns the part of the command that differs between hosts.
        """
        parts = zip(hosts, shares(work["in_flight"], len(hosts)), strict=True)
        own = {host: {"in_flight": share, **fields(host)} for host, share in parts}
        rows = await self.each(do, own, timeout_s=load_timeout_s(work), **work)
        return [Load.from_json(row) for row in rows]
