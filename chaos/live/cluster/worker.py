"""The process of one host and its clients: `python -m quorate.chaos.live.cluster.worker '<json>'`.

The argument has the fields `host` (keywords for `Host`), `workload`, `plant`, `seed`,
`incarnation`, `resource` (the external resource's address), `peers` (all host IDs) and `status_s`
(the interval between `status` events).

The worker prints one line per event: `op` (a history event), `ready`, `status`, `answer` or
`error`. Lines are written immediately, so a kill loses no evidence. The parent checks the history.

The protocol is that of `quorate.chaos.process.json_lines`. SIGTERM, or `stop` with `hand_over`,
stops the clients and then the host gracefully.
"""

import asyncio
import json
import os
import signal
import sys
import time
import traceback
from contextlib import suppress
from random import Random
from typing import Any

from quorate.chaos.live.cluster import host_faults
from quorate.chaos.patches import inject
from quorate.chaos.process.worker import Command, emit, handlers_of, serve, write
from quorate.chaos.workloads.catalogue import workload_of
from quorate.chaos.workloads.client import Client, open_house
from quorate.chaos.workloads.fenced_resource import Resource
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.history import Event
from quorate.consistency.check.jsonl import dump
from quorate.core.errors import QuorateError
from quorate.core.system.tasks import cancel_and_wait
from quorate.hosts.node.host import Host
from quorate.hosts.settings.loop import run as run_loop

STATUS_S = 0.2
STATUS_FIELDS = ("role", "leader", "term", "commit_index", "applied_index", "last_index")
UNLOAD_S = 12.0

Answer = dict[str, Any]


def tell_event(event: Event) -> None:
    """Write a history event to the parent immediately, as one line."""
    write(b'{"k": "op", ' + dump(event)[1:].encode())


class LabWorker:
    """A host, its clients, and the pipe to the parent."""

    def __init__(self, host: Host, workload: Workload, settings: Answer) -> None:
        self.hand_over = False
        """Whether the host should hand over its work before it stops."""
        self._ended = asyncio.Event()
        self._host = host
        self._workload = workload
        self._settings = settings
        self._seed = int(settings.get("seed", 0))
        self._name = f"{host.id}.{settings.get('incarnation', 1)}"
        self._resource = Resource(settings.get("resource"))
        self._peers = tuple(settings.get("peers") or host.settings.listed_peers)
        self._clients: set[asyncio.Task[None]] = set()
        self._status_s = float(settings.get("status_s", STATUS_S))
        self._loads = 0
        self._calls = 0
        self._loading = False

    async def serve(self) -> None:
        """Execute commands until the parent sends `stop` or SIGTERM, or closes the pipe."""
        loop = asyncio.get_running_loop()
        self._handle_signals()
        open_house(self._client("agent"))
        for cls in self._workload.agents:
            self._host.agents.register(cls)
        background = [loop.create_task(self._run_commands()), loop.create_task(self._report())]
        await self._ended.wait()
        for task in background:
            task.cancel()
        await self._halt(1.0 if self._host.state == "running" else 0.0)
        await asyncio.gather(*background, return_exceptions=True)
        self._resource.close()

    def _handle_signals(self) -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._on_terminate)

    def _on_terminate(self) -> None:
        self.hand_over = True
        self._ended.set()

    async def _run_commands(self) -> None:
        stop = await serve(
            handlers_of(self),
            on_error=self._on_error,
            host=self._host.id,
            t=time.monotonic(),
            address=self._host.address,
            admin=self._host.admin_address,
        )
        self.hand_over |= bool(stop.get("hand_over"))
        self._ended.set()

    async def _report(self) -> None:
        while True:
            emit("status", pid=os.getpid(), **self._status())
            if self._host.failure is not None:
                failure = self._host.failure
                tell_error("host", f"stopped itself: {type(failure).__name__}: {failure}")
                self._ended.set()
            await asyncio.sleep(self._status_s)

    def _status(self) -> Answer:
        status = self._host.status()
        known: Answer = {name: status.get(name) for name in STATUS_FIELDS}
        with suppress(QuorateError):
            known["partition"] = self._host.partition.state
        return {"host": self._host.id, "t": time.monotonic(), **known}

    def _on_error(self, command: Command, error: Exception) -> None:
        text = f"{command.get('do')!r}: {type(error).__name__}: {error}"
        tell_error("order" if command.get("do") == "fault" else "workload", text)

    def _client(self, name: str | int) -> Client:
        client_id = f"{self._name}/{name}"
        return Client(
            self._host,
            client_id,
            rng=Random(f"{self._seed}:{client_id}"),
            resource=self._resource,
            sink=tell_event,
            peers=self._peers,
        )

    # --- commands ---------------------------------------------------------------------------------

    async def ready(self, command: Command) -> Answer:
        """Wait until the host serves requests, and agent calls if the workload has agents."""
        within_s = float(command.get("within_s", 10.0))
        async with asyncio.timeout(within_s + 1):
            await self._host.ready(within_s)
            if self._workload.agents:
                await self._host.agents.ready(within_s)
        return {}

    async def setup(self, command: Command) -> Answer:
        """Run the workload's setup. The parent sends this command once, to one host."""
        await self._workload.setup(self._client("setup"))
        return {}

    async def load(self, command: Command) -> Answer:
        """Start `clients` clients, each at `rate` operations per second."""
        await self._halt(UNLOAD_S)
        self._loading = True
        self._loads += 1
        count = int(command.get("clients") or self._workload.clients_per_host)
        rate = float(command.get("rate") or self._workload.rate_per_client)
        wanted = self._workload.clients_of(self._host.id, count, rate)
        for number, (invoke, per_s) in enumerate(wanted):
            name = f"{self._loads}-{number}" if self._loads > 1 else str(number)
            client = self._client(name)
            calls = client.repeat(invoke, per_s, lambda: self._loading, self._on_bug)
            task = asyncio.ensure_future(calls)
            self._clients.add(task)
            task.add_done_callback(self._clients.discard)
        return {"clients": len(wanted)}

    async def unload(self, command: Command) -> Answer:
        """Stop the clients, and wait until their operations finish or are cancelled."""
        left = await self._halt(float(command.get("within_s", UNLOAD_S)))
        return {"cut_short": left}

    async def final(self, command: Command) -> Answer:
        """Run the workload's final reads on this host."""
        self._loads += 1
        await self._workload.final_reads(self._client(f"final-{self._loads}"))
        return {}

    async def call(self, command: Command) -> Answer:
        """Call the workload's `method` with a new client and `arguments`, for a `Scenario`."""
        self._calls += 1
        method = getattr(self._workload, command["method"])
        return await method(self._client(f"call-{self._calls}"), **command["arguments"]) or {}

    async def status(self, command: Command) -> Answer:
        return self._status()

    async def fault(self, command: Command) -> Answer:
        """Inject the in-process fault named by `which`."""
        return dict(await host_faults.inject_fault(self._host, command))

    # --- clients ---------------------------------------------------------------------------------

    def _on_bug(self, client: Client, error: Exception) -> None:
        """Report a bug in the workload. Its client continues."""
        where = traceback.format_exc(limit=-3)
        tell_error("workload", f"{client.id}: {type(error).__name__}: {error}\n{where}")

    async def _halt(self, within_s: float) -> int:
        """Stop the load, and return the number of clients that had to be cancelled."""
        self._loading = False
        if not self._clients:
            return 0
        _, running = await asyncio.wait(list(self._clients), timeout=within_s)
        await cancel_and_wait(running)
        return len(running)


def tell_error(what: str, text: str) -> None:
    """Report an error to the parent. `what` is `host`, `workload` or `order` (a command)."""
    emit("error", what=what, text=text[:2000])


async def main(
    settings: Answer, workload: Workload | None = None, worker_class: type[LabWorker] = LabWorker
) -> int:
    """Run the host of `settings["host"]` until it is told to stop.

    `workload` replaces the one that the settings name.
    """
    inject(settings.get("plant"))
    try:
        workload = workload or workload_of(str(settings.get("workload", "")))
        host = Host(**{"tune_interpreter": True} | settings["host"])
        host_faults.prepare(host)
        await host.start()
        worker = worker_class(host, workload, settings)
        with suppress(asyncio.CancelledError):
            await worker.serve()
        host_faults.end_stall(host)
        await host.stop(hand_over=worker.hand_over)
    except QuorateError as error:
        tell_error("host", f"{type(error).__name__}: {error}")
        return 1
    return 0 if host.failure is None else 1


if __name__ == "__main__":
    sys.exit(run_loop(main(json.loads(sys.argv[1]))))
