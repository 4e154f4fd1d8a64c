"""Benchmark commands that generate load on a host's stores.

Loads use the public API, with `eventual` as the default level. Setup and inspection commands use
internals. For example, `load_states` gives states directly to the replica to avoid a million
writes, and `positions` and `wait_covers` read replication progress, which is not public.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from array import array
from collections.abc import Awaitable, Callable
from typing import Any

import quorate
from quorate.bench.load.closed_loop import Load, answer_load
from quorate.bench.load.histogram import Histogram
from quorate.bench.load.nonyielding_calls import bursts, cost_ns
from quorate.bench.load.open_loop import paced
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command
from quorate.core.values import codec

CALL_TIMEOUT_S = 20.0
OPEN_TIMEOUT_S = 120.0
"""The timeout for setup writes. It is long, so that a busy machine does not fail the setup."""
POLL_S = 0.002
STORE = "bench"
COUNTERS = "counters"
PROBES = "probes"
PROBE_KEYS = 4096
CHUNK_KEYS = 1000
STAMP = 1 << 40
"""The timestamp of loaded states. It lies in 1970, before any real write."""

Call = Callable[[Any], Awaitable[object]]


def key_of(number: int) -> str:
    return f"key/{number:07d}"


class StoreCommands(HostCommands):
    """The commands that a host with stores accepts."""

    _session: Any = None
    _lags: array[int] | None = None

    # --- levels -----------------------------------------------------------------------------------

    async def open(self, command: Command) -> None:
        """Define the stores and write this host's share (`own`) of the keys.

        Each host shuffles the full key list differently for loads that use all keys.
        """
        host, replicas = self.host, command.get("replicas")
        self.store = host.store(STORE, replicas=replicas, consistency="eventual")
        self.counters = host.store(COUNTERS, replicas=replicas, consistency="eventual")
        self.probes = host.store(PROBES, consistency="eventual")
        self.keys = [key_of(n) for n in range(command["keys"])]
        self.value = os.urandom(command["value_bytes"])
        await self.counters.pn_counter("first").increment(timeout=OPEN_TIMEOUT_S)
        await self.probes.put("first", 0, timeout=OPEN_TIMEOUT_S)
        self.own = part = self.keys[command["part"] :: command["parts"]]
        random.Random(command["part"]).shuffle(self.keys)
        for start in range(0, len(part), CHUNK_KEYS):
            chunk = part[start : start + CHUNK_KEYS]
            await asyncio.gather(
                *(self.store.put(key, self.value, timeout=OPEN_TIMEOUT_S) for key in chunk)
            )

    def _reading(self, level: str, bound_ms: int = 0) -> Call:
        store, session = self.store, self._session
        if level == "default":
            return store.get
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
        if level in ("eventual", "contended"):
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

    async def generator(self, command: Command) -> float:
        """What the burst generator costs for each call, in nanoseconds."""
        return await cost_ns(command["seconds"])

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

    async def content(self, command: Command) -> str:
        """A digest of every key and state of the store `bench`, as the Merkle tree has it."""
        replica = self.host.runtime.stores.replica
        replica.settle()
        return f"{replica.tree(STORE).root():x}"

    async def values(self, command: Command) -> None:
        """Write `count` keys from `first` on, each once, at the eventual level."""
        numbers = range(command["first"], command["first"] + command["count"])
        await asyncio.gather(*(self.store.put(key_of(n), self.value) for n in numbers))

    # --- lag --------------------------------------------------------------------------------------

    async def lag_watch(self, command: Command) -> None:
        """Start recording the lag of each probe from another host."""
        own, replica = f"{self.host.id}/", self.host.runtime.stores.replica
        self._lags = lags = array("q")
        clock, begin = time.monotonic_ns, time.monotonic_ns() + int(command["warmup_s"] * 1e9)

        def on_change(store: str, key: str) -> None:
            if key.startswith(own):
                return
            state: Any = replica.read(store, key)
            written_ns = codec.decode_value(state.entries[0].value)
            if written_ns > begin:
                lags.append(clock() - written_ns)

        self.probes.on_change(on_change)

    async def lag_load(self, command: Command) -> dict[str, Any]:
        """`per_s` eventual writes a second; every `probe_every`th carries the time of its call."""
        put, probe, own = self.store.put, self.probes.put, self.host.id
        keys, value, every = self.own, self.value, command["probe_every"]
        count, clock = len(keys), time.monotonic_ns

        def operation(n: int) -> Awaitable[object]:
            if n % every == 0:
                return probe(f"{own}/{n // every % PROBE_KEYS}", clock())
            return put(keys[n % count], value)

        done = await paced(
            operation,
            per_s=command["per_s"],
            warmup_s=command["warmup_s"],
            seconds=command["seconds"],
        )
        return done.to_json()

    async def lags(self, command: Command) -> dict[str, Any]:
        """Return the lags that `lag_watch` recorded."""
        lags = self._lags or array("q")
        return Load(len(lags), 0, 1.0, Histogram.of(lags)).to_json()

    # --- repair -----------------------------------------------------------------------------------

    async def load_states(self, command: Command) -> None:
        """Merge, log and sync states from `actor` into the replica, as an exchange would.

        The `count` keys start at `first` and are `step` apart.
        """
        replica, loop = self.host.runtime.stores.replica, asyncio.get_running_loop()
        actor, step, generation = command["actor"], command["step"], command["generation"]
        value = codec.encode_value(command["text"])
        numbers = range(command["first"], command["first"] + command["count"] * step, step)
        waiting: list[asyncio.Future[Any]] = []
        for start in range(0, len(numbers), CHUNK_KEYS):
            entries: list[list[Any]] = []
            for n in numbers[start : start + CHUNK_KEYS]:
                seq = (generation << 32) + n + 1
                rows = [[actor, seq, STAMP + generation, value, None]]
                entries.append([STORE, key_of(n), ["register", rows, [actor, seq]]])
            done: asyncio.Future[Any] = loop.create_future()
            replica.absorb(entries, done.set_result)
            waiting.append(done)
            is_last = start + CHUNK_KEYS >= len(numbers)
            while len(waiting) > (0 if is_last else 3):
                failed = (await waiting.pop(0)).failed
                if failed:
                    raise ValueError(failed)
            await asyncio.sleep(0)
        await self.flush(command)

    async def repair(self, command: Command) -> dict[str, Any]:
        """Run one exchange with `peer` over the whole store, and return its report."""
        stores, loop = self.host.runtime.stores, asyncio.get_running_loop()
        done: asyncio.Future[Any] = loop.create_future()
        began = time.monotonic_ns()
        if not stores.exchange.start(command["peer"], [STORE], range(256), done.set_result):
            raise ValueError("too many exchanges run with this peer")
        report = await done
        return {
            "took_s": (time.monotonic_ns() - began) / 1e9,
            "complete": report.complete,
            "why": report.why,
            "keys_sent": report.keys_sent,
            "keys_received": report.keys_received,
            "buckets_differing": report.buckets_differing,
            "rounds": report.rounds,
        }

    async def wire(self, command: Command) -> dict[str, int]:
        """Return the bytes exchanged with other hosts, including framing."""
        counts: Any = self.host.runtime.mesh.statistics()
        return {"sent": int(counts["bytes_out"]), "received": int(counts["bytes_in"])}
