"""A cluster whose hosts or clients are the user's own commands; see `attach.py` for their side."""

import asyncio
import json
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, Final

from quorate.chaos.experiment.attach import SETTINGS_VARIABLE
from quorate.chaos.experiment.model import Experiment
from quorate.chaos.live.cluster.cluster import LabCluster, log_tail
from quorate.chaos.live.cluster.links import Links, ProxyLinks
from quorate.chaos.process.child import Child
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_ports

CONNECT_S: Final = 10.0
POLL_S: Final = 0.02


class ProgramCluster(LabCluster):
    """Runs `experiment.programs`. Faults apply to a client, by its name, as they do to a host."""

    def __init__(self, experiment: Experiment, folder: Path, **options: Any) -> None:
        super().__init__(folder.absolute(), **options)  # the programs run in another folder
        self._experiment = experiment
        self._admins: dict[str, str] = {}
        self._watchers: set[asyncio.Task[None]] = set()
        self._is_ending = False
        for name in experiment.clients:
            self._incarnations[name] = 0
            self._starting[name] = asyncio.Lock()

    def _make_links(self, ports: Sequence[int]) -> Links:
        clients, count = self._experiment.clients, len(self.hosts)
        more = free_ports(count + 2 * count * len(clients))
        self._admins = {host: f"127.0.0.1:{more.pop()}" for host in self.hosts}
        return ProxyLinks(self.server, self.addresses, [*ports, *more], clients, self._admins)

    def _arguments(self, host: str) -> dict[str, Any]:
        arguments = super()._arguments(host)
        arguments["host"]["admin"] = arguments["admins"] = self._admins[host]
        return arguments

    async def _spawn(self, host: str) -> Child:
        program = self._experiment.programs.get(host)
        if program is None:
            return await super()._spawn(host)
        if host in self.hosts:
            settings = self._arguments(host)
        else:
            # Each client prefers another host, so that together they use all of them.
            admins = list(self.links.dial(host).values())
            first = self._experiment.clients.index(host) % len(admins)
            settings = {"admins": ",".join(admins[first:] + admins[:first]), "plant": self._mutant}
        settings["connects"] = str(self._connects(host))
        paths = [program.env.get("PYTHONPATH"), child_environment()["PYTHONPATH"]]
        env: dict[str, Any] = {
            **program.env,
            **self._environment(host),
            "PYTHONPATH": os.pathsep.join(filter(None, paths)),
            "QUORATE_ADMIN": settings["admins"],
            SETTINGS_VARIABLE: json.dumps(settings),
        }
        child = await Child.spawn(
            f"`{' '.join(program.command)}`",
            program.command,
            log=self.log_of(host),
            on_event=partial(self._take, host),
            protocol=host in self.hosts,
            quote_log=False,
            env=env,
            cwd=self._experiment.path.parent,
            signals_group=True,
        )
        watcher = asyncio.ensure_future(self._watch(host, child))
        self._watchers.add(watcher)
        watcher.add_done_callback(self._watchers.discard)
        return child

    async def _watch(self, name: str, child: Child) -> None:
        """Report an exit that no fault has caused, unless a client has simply finished."""
        code = await child.wait()
        child.kill_nowait()  # whatever it has left in its group
        is_caused = self._is_ending or name in self._ending or self._processes[name] is not child
        if not is_caused and (code or name in self.hosts):
            text = f"{name} exited with code {code}:\n{log_tail(self.log_of(name))}"
            self._take(name, {"k": "error", "what": "workload", "text": text})

    def _connects(self, name: str) -> Path:
        """Return the file that a program creates when it calls `connect`."""
        return self.data_of(f"{name}.connects")

    async def start_clients(self) -> None:
        """Start the user's clients, and wait for a while until they connect or exit."""
        clients, until_s = self._experiment.clients, monotonic() + CONNECT_S
        await self._together(self.start_host, clients)
        for name in clients:
            while name in self.up and not self._connects(name).exists() and monotonic() < until_s:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)

    async def stop_clients(self) -> None:
        """Stop the user's clients with SIGTERM."""
        await self._together(self.terminate, self._experiment.clients)

    async def _end(self) -> None:
        self._is_ending = True
        await self.stop_clients()
        await super()._end()
        await asyncio.gather(*self._watchers)
