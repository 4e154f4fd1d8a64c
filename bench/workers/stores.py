"""Benchmark commands that generate load on a host's stores.

Loads use the public API, with `eventual` as the default level. Setup and inspection commands use
internals. For example, `positions` and `wait_covers` read replication progress, which is private.
"""

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Callable
from typing import Any

import quorate
from quorate.bench.load.closed_loop import answer_load
from quorate.bench.load.nonyielding_calls import bursts
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command

CALL_TIMEOUT_S = 20.0
OPEN_TIMEOUT_S = 120.0
"""The timeout for setup writes. It is long, so that a busy machine does not fail the setup."""
POLL_S = 0.002
STORE = "bench"
COUNTERS = "counters"
CHUNK_KEYS = 1000

Call = Callable[[Any], Awaitable[object]]


def key_of(number: int) -> str:
    return f"key/{number:07d}"


class StoreCommands(HostCommands):
    """The commands that a host with stores accepts."""

    _session: Any = None

    # --- levels -----------------------------------------------------------------------------------

    async def open(self, command: Command) -> None:
        """Define the stores and write this host's share (`own`) of the keys.

        Each host shuffles the full key list differently for loads that use all keys.
        """
        host, replicas = self.host, command.get("replicas")
        self.store = host.store(STORE, replicas=replicas, consistency="eventual")
        self.counters = host.store(COUNTERS, replicas=replicas, consistency="eventual")
        self.keys = [key_of(n) for n in range(command["keys"])]
        self.value = os.urandom(command["value_bytes"])
        await self.counters.pn_counter("first").increment(timeout=OPEN_TIMEOUT_S)
        self.own = part = self.keys[command["part"] :: command["parts"]]
        random.Random(command["part"]).shuffle(self.keys)
        for start in range(0, len(part), CHUNK_KEYS):
            chunk = part[start : start + CHUNK_KEYS]
            await asyncio.gather(
                *(self.store.put(key, self.value, timeout=OPEN_TIMEOUT_S) for key in chunk)
            )

    def _reading(self, level: str, bound_ms: int = 0) -> Call:
        store, session = self.store, self._session
        if level == "session":
            return lambda key: store.get(key, level="session", session=session)
        if level == "bounded":
            bound = quorate.bounded(ms=bound_ms)
            return lambda key: store.get(key, level=bound, timeout=CALL_TIMEOUT_S)
        if level == "local":
            return lambda key: store.get(key, level="local")
        return lambda key: store.get(key, level="linearizable", timeout=CALL_TIMEOUT_S)

    def _writing(self, level: str) -> Callable[[int], Awaitable[object]]:
        store, value, session = self.store, self.value, self._session
        keys = self.own if level in ("eventual", "session") else self.keys
        count = len(keys)
        if level == "eventual":
            return lambda n: store.put(keys[n % count], value)
        if level == "crdt":
            handles = [self.counters.pn_counter(key) for key in keys]
            return lambda n: handles[n % count].increment()
        if level == "session":
            return lambda n: store.put(
                keys[n % count], value, consistency="session", session=session
            )
        return lambda n: store.put(
            f"strong/{keys[n % count]}", value, consistency="strong", timeout=CALL_TIMEOUT_S
        )

    async def open_session(self) -> None:
        """Open this host's session and use it to read a sample of all hosts' keys."""
        if self._session is None:
            self._session = self.host.session()
            await self._session.ready()
            for key in self.keys[::97]:
                await self.store.get(key, level="session", session=self._session)

    async def store_load(self, command: Command) -> dict[str, Any]:
        """Run `op` ("get" or "put") at `level`, in a closed loop or, for in-memory reads, in
        bursts. With `strong_keys`, reads use the keys that strong writes use.
        """
        await self.open_session()
        window = {"warmup_s": command["warmup_s"], "seconds": command["seconds"]}
        level: str = command["level"]
        if command["op"] == "get":
            read, keys = self._reading(level, command.get("bound_ms", 0)), self.keys
            if command.get("strong_keys"):
                keys = [f"strong/{key}" for key in keys]
            if command["in_flight"] == 0:
                return (await bursts(read, keys, **window)).to_json()
            count = len(keys)
            return await answer_load(lambda n: read(keys[n % count]), command)
        return await answer_load(self._writing(level), command)

    # --- replication progress ---------------------------------------------------------------------

    async def positions(self, command: Command) -> dict[str, int]:
        """Return the last durable sequence number of each actor on this host."""
        replica = self.host.runtime.stores.replica
        return {str(actor): seq for actor, seq in replica.applied.items()}

    async def wait_covers(self, command: Command) -> dict[str, int]:
        """Wait until everything in `vector` is durable here, and return the monotonic time."""
        replica, loop = self.host.runtime.stores.replica, asyncio.get_running_loop()
        vector = {int(actor): seq for actor, seq in command["vector"].items()}
        until = loop.time() + command["within_s"]
        while not replica.covers(vector):
            if loop.time() > until:
                raise TimeoutError(f"not there after {command['within_s']} s: {replica.applied}")
            await asyncio.sleep(POLL_S)
        return {"at_ns": time.monotonic_ns()}

    async def flush(self, command: Command) -> None:
        """Flush all deferred writes to disk now, so that the next load does not pay for them."""
        replica = self.host.runtime.stores.replica
        replica.settle()
        flushed: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        replica.flush(flushed.set_result)
        await flushed
