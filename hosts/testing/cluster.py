"""Runs a whole cluster in one process, for experiments and tests.

The hosts use real sockets on loopback and real LMDB files in a temporary folder.
"""

import asyncio
import shutil
import string
import tempfile
from pathlib import Path
from types import TracebackType
from typing import Any, Self, Unpack

from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import ConfigError, Timeout, UsageError
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.node.host import Host, drain_workers
from quorate.hosts.settings.keywords import HostSettings
from quorate.hosts.settings.value_checks import checked_path
from quorate.hosts.testing.cluster_programs import HostPrograms

HOSTS_MAX = 9
LEADER_POLL_S = 0.01
"""The wait for a leader polls, because callers may add to `hosts` meanwhile without notice."""


class Cluster(PublicApi):
    """A cluster of hosts in the current process, for experiments and tests.

    Create one with `Cluster.local` and use it with `async with`, or call `start` and `stop`.

    Args:
        count: The number of hosts, from 1 to 9. They are named "a", "b", "c" and so on.
        folder: The parent of the hosts' data folders, or None for a temporary folder.
        settings: The settings of every host; see `Settings`.

    Raises:
        ConfigError: `count` is out of range.

    Example:
        ```python
        import asyncio

        import quorate


        async def main() -> None:
            async with quorate.Cluster.local(3) as cluster:
                await cluster.hosts["a"].kv.put("colour", "green")
                await cluster.kill(await cluster.leader())
                leader = await cluster.leader()
                print(await leader.kv.get("colour"))


        asyncio.run(main())
        ```
    """

    _quorate_hidden = "prepare"

    _programs: HostPrograms | None = None
    """Set by the pytest plugin, which runs the user's code on each host."""

    def __init__(self, count: int, folder: str | Path | None, settings: dict[str, Any]) -> None:
        if not 1 <= count <= HOSTS_MAX:
            raise ConfigError(f"a local cluster has 1 to {HOSTS_MAX} hosts, not {count!r}")
        self._own_folder = folder is None
        path = tempfile.mkdtemp("quorate") if folder is None else checked_path(folder, "folder")
        self.folder = Path(path)
        self._settings = settings
        self.peers = dict(zip(string.ascii_lowercase, free_addresses(count), strict=False))
        self.hosts: dict[str, Host] = {}
        """The running hosts, by ID."""

    @classmethod
    def local(
        cls, count: int = 3, *, folder: str | Path | None = None, **settings: Unpack[HostSettings]
    ) -> Cluster:
        """Create a cluster on loopback, without starting it.

        Args:
            count: The number of hosts, from 1 to 9. They are named "a", "b", "c" and so on.
            folder: The parent of the hosts' data folders. By default a temporary folder is created,
                and deleted when the cluster stops.
            **settings: The settings of every host; see `Settings`.

        Returns:
            The cluster, for use with `async with`.

        Raises:
            ConfigError: `count` is out of range.
        """
        return cls(count, folder, dict(settings))

    def make(self, host_id: str, **more: Unpack[HostSettings]) -> Host:
        """Create a host with this cluster's folder and settings.

        Args:
            host_id: The ID of the host, which is also the name of its data folder.
            **more: Settings that override those of the cluster.

        Returns:
            The host. It is not started, and not added to `hosts`.

        Raises:
            ConfigError: The ID or a setting is invalid.
        """
        settings: dict[str, Any] = {**self._settings, **more}
        peers = settings.pop("peers", self.peers)
        return Host(host_id, data=self.folder / host_id, peers=peers, **settings)

    def prepare(self) -> None:
        """Create the hosts without starting them, so that `hosts` can be used before `start`."""
        self.hosts = {host_id: self.make(host_id) for host_id in self.peers}

    async def start(self) -> None:
        """Start all hosts and wait until they are ready. After an error, all hosts are stopped.

        Raises:
            ConfigError: A setting is invalid, or an address cannot be used.
            WrongDataFolder: A data folder is in use or belongs to another host or cluster.
            Unavailable: The hosts were not ready within 10 seconds, or their storage failed.
        """
        try:
            if not self.hosts:
                self.prepare()
            for host in list(self.hosts.values()):
                await host.start()
            await self.ready()
        except BaseException:
            await self.stop()
            raise

    async def ready(self, timeout: float = 10.0) -> None:
        """Wait until all running hosts can serve requests.

        Args:
            timeout: Seconds to wait.

        Raises:
            Unavailable: A host was not ready in time.
        """
        await asyncio.gather(*(host.ready(timeout) for host in self.hosts.values()))

    async def leader(self, timeout: float = 10.0) -> Host:
        """Wait for a leader that a majority of the voters recognizes.

        Args:
            timeout: Seconds to wait.

        Returns:
            The leader.

        Raises:
            Timeout: No leader was elected in time.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + timeout
        while True:
            running = list(self.hosts.values())
            for host in running:
                term = host.runtime.group.term
                agree = sum(
                    h.runtime.group.leader == host.id and h.runtime.group.term == term
                    for h in running
                )
                if host.runtime.group.leads and agree > len(host.configuration.voters) // 2:
                    return host
            if loop.time() > until:
                raise Timeout(f"no leader after {timeout:g} s")
            await asyncio.sleep(LEADER_POLL_S)

    async def kill(self, host: Host | str) -> None:
        """Stop a host as if it had crashed, and remove it from `hosts`.

        Args:
            host: The host or its ID.

        Raises:
            UsageError: The host is not running.
        """
        taken = self._take(host)
        self._on_ended(taken)
        await taken.kill()

    async def stop_host(self, host: Host | str) -> None:
        """Stop a host gracefully, and remove it from `hosts`.

        Args:
            host: The host or its ID.

        Raises:
            UsageError: The host is not running.
        """
        taken = self._take(host)
        try:
            await taken.stop()
        finally:
            self._on_ended(taken)

    def _on_ended(self, host: Host) -> None:
        if self._programs is not None:
            self._programs.on_ended(host)

    def _take(self, host: Host | str) -> Host:
        host_id = host if isinstance(host, str) else host.id
        if host_id not in self.hosts:
            raise UsageError(f"host {host_id!r} is not running; running: {', '.join(self.hosts)}")
        return self.hosts.pop(host_id)

    async def restart(self, host_id: str, **more: Unpack[HostSettings]) -> Host:
        """Start a host from its data folder. If it is running, it is stopped first.

        To start an additional host, pass a new ID with `join=True` and `listen=`.

        Args:
            host_id: The ID of the host.
            **more: Settings that override those of the cluster.

        Returns:
            The new `Host` object. Await its `ready()` to wait until it can serve requests.

        Raises:
            ConfigError: A setting is invalid, or the address cannot be used.
            WrongDataFolder: The data folder is in use or belongs to another host or cluster.
        """
        if host_id in self.hosts:
            await self.stop_host(host_id)
        host = self.hosts[host_id] = self.make(host_id, **more)
        await host.start()
        if self._programs is not None and self.hosts.get(host_id) is host:
            self._programs.on_started(host)
        return host

    async def stop(self) -> None:
        """Stop all hosts, and delete the folder if it is temporary.

        The call does not raise if the cluster has already stopped.
        """
        hosts, self.hosts = list(self.hosts.values()), {}
        if self._programs is not None:
            self._programs.close()
        await drain_workers(hosts)
        await asyncio.gather(*(host.stop(hand_over=False) for host in hosts))
        if self._own_folder:
            shutil.rmtree(self.folder, ignore_errors=True)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.stop()
