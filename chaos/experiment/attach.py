"""Runs inside the user's program, and points its `Host` and its clients at the experiment.

The experiment replaces the program's ID, data folder, addresses and credentials, so the program
needs no changes, and cannot reach the cluster that it normally uses. The worker of `worker.py` then
runs beside the program, on the host's event loop.
"""

import asyncio
import json
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from quorate.chaos.experiment import worker
from quorate.chaos.experiment.model import MANAGED
from quorate.chaos.live.cluster import host_faults
from quorate.chaos.patches import inject
from quorate.chaos.process.worker import take_standard_streams
from quorate.core.errors import UsageError
from quorate.hosts.client import client
from quorate.hosts.client.connection import ClusterLink
from quorate.hosts.client.dial import Dialler
from quorate.hosts.node.host import Host

SETTINGS_VARIABLE: Final = "QUORATE_EXPERIMENT"
REPLACED: Final = (*MANAGED, "admin_token_files", "admin_tls_proxy")


class _ProgramWorker(worker.ExperimentWorker):
    """A worker that leaves the signals and the host's lifetime to the program."""

    def _handle_signals(self) -> None:
        pass

    async def _run_commands(self) -> None:
        await super()._run_commands()
        host_faults.end_stall(self._host)
        os.kill(os.getpid(), signal.SIGTERM)  # the runner has finished, or is gone

    async def serve_beside_program(self) -> None:
        """Serve until the program stops the host."""
        serving = asyncio.ensure_future(self.serve())
        try:
            await self._host.wait_stopped()
        finally:
            self._ended.set()
            with suppress(asyncio.CancelledError):
                await serving


def attach() -> None:
    """Patch `connect` and `Host` in this process. `import quorate` calls this in an experiment."""
    settings: dict[str, Any] = json.loads(os.environ[SETTINGS_VARIABLE])
    inject(settings["plant"])
    _attach_clients(settings["admins"], Path(settings["connects"]))
    _attach_host(settings)


def _attach_clients(admins: str, connects: Path) -> None:
    # Both `discover` and `prefer_leader` would learn addresses that bypass the proxies.
    def dial(hosts: str, token: object, ca: object, silence_s: float, discover: bool) -> object:
        connects.touch()
        return Dialler(admins, None, None, silence_s, False)

    def connect(dialler: Dialler, timeout_s: float, prefer_leader: bool = False) -> object:
        return ClusterLink(dialler, timeout_s)

    for name, function in ("Dialler", dial), ("ClusterLink", connect):
        setattr(client, name, function)


def _attach_host(settings: dict[str, Any]) -> None:
    create, start = Host.__init__, Host.start
    workers: list[asyncio.Task[None]] = []

    def create_in_experiment(host: Host, host_id: str, **own: Any) -> None:
        if "host" not in settings:
            raise UsageError("a client of an experiment cannot be a host: run it as `command`")
        kept = {key: value for key, value in own.items() if key not in REPLACED}
        create(host, **kept | settings["host"])

    async def start_with_worker(host: Host) -> None:
        if workers:
            raise UsageError("in an experiment, a process can start only one host")
        take_standard_streams()
        workload = worker.workload_from(settings)
        host_faults.prepare(host)
        await start(host)
        serving = _ProgramWorker(host, workload, settings).serve_beside_program()
        workers.append(asyncio.ensure_future(serving))

    for name, method in ("__init__", create_in_experiment), ("start", start_with_worker):
        setattr(Host, name, method)
