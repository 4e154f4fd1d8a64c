"""Benchmark commands that measure individual store calls.

The commands use the public API with its defaults. The exception is `flush`, which
forces deferred disk writes so that they are counted. The harness does all arithmetic except
histograms.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import quorate
from quorate.bench.load.sampled_calls import trial
from quorate.bench.workers.stores import CALL_TIMEOUT_S, OPEN_TIMEOUT_S, StoreCommands
from quorate.chaos.process.worker import Command

RETRY_AFTER_S = 0.1

Calls = Callable[[int], Awaitable[object]]


class _WriterState:
    """The state of `write_versions`: whether it has begun and whether it should stop."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.stopped = False


async def _until(due_ns: int) -> None:
    """Sleep until `due_ns` on the monotonic clock."""
    early_ns = due_ns - time.monotonic_ns()
    if early_ns > 0:
        await asyncio.sleep(early_ns / 1e9)


class ProbeCommands(StoreCommands):
    """Adds commands that measure individual calls to `StoreCommands`."""

    def __init__(self, host: quorate.Host) -> None:
        super().__init__(host)
        self._writers: defaultdict[str, _WriterState] = defaultdict(_WriterState)

    async def fill_strong(self, command: Command) -> None:
        """Write this host's share of the strong keys, so that linearizable reads find a value."""
        put, value = self.store.put, self.value
        await asyncio.gather(
            *(
                put(f"strong/{key}", value, consistency="strong", timeout=OPEN_TIMEOUT_S)
                for key in self.own
            )
        )

    # --- network partition ------------------------------------------------------------------------

    async def trials(self, command: Command) -> dict[str, Any]:
        """Make `per_s` calls per second at all levels at once, with deadlines of `within_s`."""
        await self.open_session()
        within_s: float = command["within_s"]
        bound = quorate.bounded(ms=command["bound_ms"])
        store, session, own, value = self.store, self._session, self.own, self.value
        count = len(own)
        counter = self.counters.pn_counter("cut")
        calls: dict[str, Calls] = {
            "strong write": lambda n: store.put(
                f"strong/{own[n % count]}", value, consistency="strong", timeout=within_s
            ),
            "session write": lambda n: store.put(
                own[n % count], value, consistency="session", session=session, timeout=within_s
            ),
            "eventual write": lambda n: store.put(own[n % count], value, timeout=within_s),
            "CRDT increment": lambda n: counter.increment(timeout=within_s),
            "linearizable read": lambda n: store.get(
                f"strong/{own[n % count]}", level="linearizable", timeout=within_s
            ),
            "session read": lambda n: store.get(
                own[n % count], level="session", session=session, timeout=within_s
            ),
            "bounded read": lambda n: store.get(own[n % count], level=bound, timeout=within_s),
            "local read": lambda n: store.get(own[n % count], level="local", timeout=within_s),
        }
        found = await asyncio.gather(
            *(
                trial(call, per_s=command["per_s"], seconds=command["seconds"])
                for call in calls.values()
            )
        )
        return {name: one.to_json() for name, one in zip(calls, found, strict=True)}

    async def add_one(self, command: Command) -> list[str]:
        """Add 1 to each key of `levels` at its level. Return the keys that were acknowledged."""
        await self.open_session()
        acknowledged: list[str] = []

        async def add(key: str, level: Any) -> None:
            options: dict[str, Any] = {"timeout": command["within_s"]}
            if level == "session":
                options["session"] = self._session
            with suppress(quorate.Unavailable):
                if level == "crdt":
                    await self.store.pn_counter(key).increment(**options)
                else:
                    await self.store.update(
                        key, lambda n: n + 1, default=0, consistency=level, **options
                    )
                acknowledged.append(key)

        await asyncio.gather(*(add(key, level) for key, level in command["levels"].items()))
        return acknowledged

    async def sums(self, command: Command) -> dict[str, int]:
        """Return the value of each key that `add_one` updated."""

        async def read(key: str, level: str) -> int:
            if level == "crdt":
                return await self.store.pn_counter(key).value()
            fresh = "linearizable" if level == "strong" else "local"
            return await self.store.get(key, default=0, level=fresh, timeout=CALL_TIMEOUT_S)

        return {key: await read(key, level) for key, level in command["levels"].items()}

    async def conflicts(self, command: Command) -> list[str]:
        """Return the keys on this host's conflict feed."""
        await self.flush(command)
        return [conflict.key async for conflict in self.store.conflicts(follow=False)]

    # --- versions ---------------------------------------------------------------------------------

    async def write_versions(self, command: Command) -> dict[str, Any]:
        """Write versions 1, 2, 3, … of one key sequentially, at `per_s`, until `stop_versions`.

        A strong write that finds no majority is repeated. Return the [called, acknowledged] times
        of each write.
        """
        key, level, store = command["key"], command["level"], self.store
        counter = self.counters.pn_counter(key)
        state = self._writers[key]
        options: dict[str, Any] = {"consistency": level, "timeout": CALL_TIMEOUT_S}
        if level == "session":
            options["session"] = self.host.session()
        rows: list[list[int]] = []
        first = time.monotonic_ns()
        try:
            while not state.stopped:
                await _until(first + round(len(rows) / command["per_s"] * 1e9))
                called, version = time.monotonic_ns(), len(rows) + 1
                if level == "crdt":
                    await counter.increment(timeout=CALL_TIMEOUT_S)
                else:
                    try:
                        await store.put(key, [version, called, self.value], **options)
                    except quorate.Unavailable:
                        if level != "strong":
                            raise
                        await asyncio.sleep(RETRY_AFTER_S)
                        continue
                rows.append([called, time.monotonic_ns()])
                state.begun.set()
        finally:
            state.begun.set()
        return {"rows": rows}

    async def versions_begun(self, command: Command) -> None:
        """Wait until the first version is acknowledged or the writer has stopped."""
        await self._writers[command["key"]].begun.wait()

    async def stop_versions(self, command: Command) -> None:
        """Stop writing after the current version."""
        self._writers[command["key"]].stopped = True

    async def read_versions(self, command: Command) -> dict[str, Any]:
        """Read the key `per_s` times per second for `seconds`.

        Return [called, returned, version] for each read that succeeds.
        """
        read = self._version_reading(command)
        rows: list[list[int]] = []
        first, n = time.monotonic_ns(), 0
        while n == 0 or time.monotonic_ns() < first + command["seconds"] * 1e9:
            await _until(first + round(n / command["per_s"] * 1e9))
            n += 1
            called = time.monotonic_ns()
            with suppress(quorate.QuorateError):
                version = await read()
                rows.append([called, time.monotonic_ns(), version])
        return {"rows": rows}

    def _version_reading(self, command: Command) -> Callable[[], Awaitable[int]]:
        key, level, store = command["key"], command["level"], self.store
        options: dict[str, Any] = {"level": level, "timeout": command["within_s"]}
        if level == "bounded":
            options["level"] = quorate.bounded(ms=command["bound_ms"])
        if level == "session":
            options["session"] = self.host.session()
        if command["crdt"]:
            counter = self.counters.pn_counter(key)
            return lambda: counter.value(**options)

        async def read() -> int:
            value = await store.get(key, **options)
            return 0 if value is None else int(value[0])

        return read
