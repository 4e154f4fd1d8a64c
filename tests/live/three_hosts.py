"""Three host processes for clients to connect to, whose leader a test can kill."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, ClassVar

from quorate.core.wire.port_allocator import free_addresses
from tests.live.processes import HostProcess, wait_for_leader, words_of

IDS = ("a", "b", "c")


class ThreeHosts:
    """Use it as `quorate.connect(hosts.address, **hosts.options)`."""

    options: ClassVar[dict[str, Any]] = {"timeout": 60, "ttl": 120, "silence": 60}
    """Options of a client that hold on a loaded machine."""

    def __init__(self, folder: Path, *words: str) -> None:
        """`words` are further options of every host."""
        self._folder, self._words = folder, words
        addresses = free_addresses(2 * len(IDS))
        self._peers = dict(zip(IDS, addresses[: len(IDS)], strict=True))
        self._admins = dict(zip(IDS, addresses[len(IDS) :], strict=True))
        self.address = ",".join(self._admins.values())
        self.hosts: dict[str, HostProcess] = {}

    def __enter__(self) -> ThreeHosts:
        try:
            for host_id in IDS:
                self._start(host_id)
            self.leader()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        for host in self.hosts.values():
            host.stop(signal.SIGKILL)

    def _start(self, host_id: str) -> None:
        words = [*words_of(host_id, self._folder, self._peers), "--admin", self._admins[host_id]]
        self.hosts[host_id] = HostProcess([*words, *self._words], self._folder / f"{host_id}.log")

    def leader(self) -> str:
        """Wait for a leader that every running host knows, and return its ID."""
        return wait_for_leader(self.hosts)

    @contextmanager
    def leader_killed(self) -> Iterator[str]:
        with self.killed(self.leader()) as host_id:
            yield host_id

    @contextmanager
    def killed(self, host_id: str) -> Iterator[str]:
        """Kill a host, and start it again on the same ports when the block ends."""
        self.hosts.pop(host_id).stop(signal.SIGKILL)
        try:
            yield host_id
        finally:
            self._start(host_id)
            self.leader()
