"""A benchmark process that embeds one plain PySyncObj node and generates load on it.

The setup follows PySyncObj's documentation: a `SyncObj` with replicated methods, `TCPTransport`, a
tick thread, and a journal and full dump on disk. Each completion callback issues the next operation
from the tick thread. That is the fastest option, because no thread is woken per operation.

Run by the harness: `python -m quorate.bench.peers.pysyncobj_host SETTINGS`.
"""

import asyncio
import json
import os
import sys
import time
from array import array
from collections.abc import Callable
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated  # pyright: ignore[reportUnknownVariableType]

from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.chaos.process.worker import Command, serve

GRACE_S = 10.0


class Store(SyncObj):  # type: ignore[misc]
    """A replicated dict."""

    def __init__(self, own: str, others: list[str], conf: Any) -> None:
        super().__init__(own, others, conf)  # pyright: ignore[reportUnknownMemberType]
        self._values: dict[str, bytes] = {}

    @replicated  # pyright: ignore[reportUntypedFunctionDecorator]
    def put(self, key: str, value: bytes) -> int:
        self._values[key] = value
        return len(value)


class ClosedLoop:
    """N operations in flight, each completion starting the next one."""

    def __init__(
        self, issue: Callable[[int, Any], None], command: Command, done: Callable[[], object]
    ):
        self._issue = issue
        self._done = done
        self._number = 0
        self.open = 0
        self.samples = array("q")
        self.errors = 0
        self.error = ""
        self.begin = time.perf_counter_ns() + int(command["warmup_s"] * 1e9)
        self.end = self.begin + int(command["seconds"] * 1e9)

    def start(self, in_flight: int) -> None:
        self.open = in_flight
        for _ in range(in_flight):
            self._next()

    def _next(self) -> None:
        started = time.perf_counter_ns()
        self._number += 1

        def on_done(result: Any, error: int) -> None:
            now = time.perf_counter_ns()
            if error:
                self.errors += 1
                self.error = f"PySyncObj FAIL_REASON {error}"
            elif self.begin <= now < self.end:
                self.samples.append(now - started)
            if now < self.end:
                self._next()
                return
            self.open -= 1
            if not self.open:
                self._done()

        self._issue(self._number, on_done)

    def result(self) -> Load:
        window_s = (self.end - self.begin) / 1e9
        return Load(
            len(self.samples), self.errors, window_s, Histogram.of(self.samples), self.error
        )


class Node:
    """The commands that a PySyncObj node accepts."""

    def __init__(self, store: Store) -> None:
        self._store: Any = store

    async def status(self, command: Command) -> dict[str, Any]:
        leader = self._store._getLeader()
        return {
            "role": "leader" if self._store._isLeader() else "follower",
            "leader": None if leader is None else str(leader),
            "ready": bool(self._store.isReady()),
        }

    async def load(self, command: Command) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        finished = asyncio.Event()
        value = os.urandom(command["value_bytes"])
        keys = [f"bench/{n:06d}" for n in range(command["keys"])]

        def put(n: int, callback: Any) -> None:
            self._store.put(keys[n % len(keys)], value, callback=callback)

        work = ClosedLoop(put, command, lambda: loop.call_soon_threadsafe(finished.set))
        work.start(command["in_flight"])
        try:
            await asyncio.wait_for(
                finished.wait(), command["warmup_s"] + command["seconds"] + GRACE_S
            )
        except TimeoutError:  # PySyncObj is known to drop some callbacks
            work.errors += work.open
            work.error = f"{work.open} operations never ended"
        return work.result().to_json()


async def main(settings: dict[str, Any]) -> None:
    folder = settings["folder"]
    conf = SyncObjConf(
        journalFile=os.path.join(folder, "journal"),
        fullDumpFile=os.path.join(folder, "dump"),
        autoTick=True,
        **settings["conf"],
    )
    store = Store(settings["own"], settings["others"], conf)
    node = Node(store)
    await serve({"status": node.status, "load": node.load})
    os._exit(0)  # skip stopping the tick thread, since the data is disposable


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
