"""Benchmark commands for the key-value store and the Raft group, which every host accepts.

Latency is measured around the public API call, on the host's event loop.
"""

import asyncio
import contextlib
import cProfile
import os
import time
from typing import Any

import quorate
from quorate.bench.load.closed_loop import answer_load
from quorate.chaos.process.worker import Command

CALL_TIMEOUT_S = 10.0
PROBE_INTERVAL_S = 0.005
CLIENTS_MAX = 100


class HostCommands:
    """The commands that a host accepts."""

    def __init__(self, host: quorate.Host) -> None:
        self.host = host
        self._profiler: cProfile.Profile | None = None

    async def ready(self, command: Command) -> Any:
        """Wait until the host serves; answers the moment on the system's monotonic clock."""
        await self.host.ready(command["within_s"])
        return {"at_ns": time.monotonic_ns()}

    async def status(self, command: Command) -> dict[str, Any]:
        status = self.host.status()
        keys = ("role", "leader", "term", "commit_index", "applied_index", "revision")
        return {key: status.get(key) for key in keys}

    async def totals(self, command: Command) -> dict[str, int]:
        """Return the entries of the Raft log and the calls of the connected clients so far."""
        clients, _ = await self.host.survey.clients.clients(("", 0), CLIENTS_MAX, CALL_TIMEOUT_S)
        calls = sum(client["calls_total"] for client in clients)
        return {"entries": self.host.status()["last_index"], "client_calls": calls}

    async def count_calls(self, command: Command) -> int:
        """Start counting the Python calls on the event loop, or stop and return their number."""
        if self._profiler is None:
            self._profiler = cProfile.Profile(builtins=False)
            self._profiler.enable()
            return 0
        profiler, self._profiler = self._profiler, None
        profiler.disable()
        # C functions, whose `code` is a name, are counted despite `builtins=False`.
        return sum(one.callcount for one in profiler.getstats() if type(one.code) is not str)

    async def load(self, command: Command) -> dict[str, Any]:
        """A closed loop of `put` or of linearizable `get`."""
        kv = self.host.kv
        keys = [f"bench/{n:06d}" for n in range(command["keys"])]
        count = len(keys)
        if command["op"] == "put":
            value = os.urandom(command["value_bytes"])
            return await answer_load(
                lambda n: kv.put(keys[n % count], value, timeout=CALL_TIMEOUT_S), command
            )
        return await answer_load(lambda n: kv.get(keys[n % count], timeout=CALL_TIMEOUT_S), command)

    async def first_write(self, command: Command) -> dict[str, Any]:
        """Begin a write every few milliseconds; answers when the first of them is acknowledged.

        `at_ns` is on the system's monotonic clock, which is comparable between processes.
        """
        loop = asyncio.get_running_loop()
        done: asyncio.Future[dict[str, Any]] = loop.create_future()

        async def probe(n: int) -> None:
            with contextlib.suppress(quorate.QuorateError):
                await self.host.kv.put(f"probe/{n % 64}", n, timeout=command["within_s"])
                if not done.done():
                    done.set_result({"at_ns": time.monotonic_ns()})

        probes: set[asyncio.Task[None]] = set()
        until, n = loop.time() + command["within_s"], 0
        while not done.done() and loop.time() < until:
            probes.add(task := loop.create_task(probe(n)))
            task.add_done_callback(probes.discard)
            n += 1
            await asyncio.wait([done], timeout=PROBE_INTERVAL_S)
        for task in list(probes):
            task.cancel()
        if not done.done():
            raise TimeoutError(f"no write was acknowledged in {command['within_s']} s")
        return done.result()
