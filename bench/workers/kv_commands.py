"""Benchmark commands for the key-value store and the Raft group, which every host accepts.

Latency is measured around the public API call, on the host's event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import cProfile
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import quorate
from quorate.bench.load.closed_loop import answer_load, call_each, closed_loop
from quorate.chaos.process.worker import Command

FLOOD_MAX_S = 600.0
CALL_TIMEOUT_S = 10.0
PROBE_INTERVAL_S = 0.005
REFUSED_PAUSE_S = 0.05
FILL_IN_FLIGHT = 16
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
        return sum(function.callcount for function in profiler.getstats())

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

    async def flood(self, command: Command) -> dict[str, Any]:
        """Keep writing in the background, and return once the load has covered `keys` keys."""
        keys, value, all_there = command["keys"], os.urandom(100), asyncio.Event()

        def put(n: int) -> Awaitable[object]:
            if n == keys:
                all_there.set()
            return self.host.kv.put(f"bench/{n % keys:06d}", value, timeout=CALL_TIMEOUT_S)

        load = closed_loop(put, in_flight=1024, warmup_s=0, seconds=FLOOD_MAX_S)
        self._flooding = asyncio.ensure_future(load)
        await all_there.wait()
        return {}

    async def first_write(self, command: Command) -> dict[str, Any]:
        """Begin a write every few milliseconds; answers when the first of them is acknowledged.

        `at_ns` is on the system's monotonic clock, comparable between processes; `call_ns` is how
        long that write itself took. With `above_term`, only a write of a later term counts.
        """
        loop = asyncio.get_running_loop()
        done: asyncio.Future[dict[str, Any]] = loop.create_future()
        above = command.get("above_term", 0)

        async def probe(n: int) -> None:
            began = time.monotonic_ns()
            with contextlib.suppress(quorate.QuorateError):
                receipt = await self.host.kv.put(f"probe/{n % 64}", n, timeout=command["within_s"])
                now = time.monotonic_ns()
                if receipt.term > above and not done.done():
                    done.set_result({"at_ns": now, "call_ns": now - began, "term": receipt.term})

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

    async def transfer(self, command: Command) -> dict[str, Any]:
        """Hand leadership over; answers how long the call took."""
        began = time.monotonic_ns()
        await self.host.transfer_leadership(command["to"])
        return {"call_ns": time.monotonic_ns() - began}

    async def fill(self, command: Command) -> dict[str, Any]:
        """Write `count` values of `value_bytes`, each under its own key, from `first` on."""
        kv, value = self.host.kv, os.urandom(command["value_bytes"])
        write = partial(until_accepted, lambda n: kv.put(f"fill/{n:09d}", value, timeout=30.0))
        return await call_each(write, {"in_flight": FILL_IN_FLIGHT, **command})


async def until_accepted(write: Callable[[int], Awaitable[object]], number: int) -> object:
    """Retry a write while a queue or the disk is overloaded."""
    while True:
        with contextlib.suppress(quorate.Unavailable):
            return await write(number)
        await asyncio.sleep(REFUSED_PAUSE_S)
