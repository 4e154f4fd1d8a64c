"""A benchmark process that measures plain py-lmdb as a baseline.

The measured loop has no event loop, network or replication. A read is one transaction with one
`get`. A synced write commits `per_commit` values. An increment reads and writes in the same commit.
Values are raw bytes.

Run by the harness: `python -m quorate.bench.peers.lmdb_alone '{"data"}'`.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from array import array
from collections.abc import Callable
from typing import Any

import lmdb

from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.chaos.process.worker import Command, serve

MAP_BYTES = 256 * 1024 * 1024
READS_PER_SAMPLE = 64
Step = Callable[[int], int]
"""Performs operations from the given number on, and returns how many."""


class LmdbBaseline:
    """One environment."""

    def __init__(self, folder: str) -> None:
        os.makedirs(folder)
        self.env: Any = lmdb.open(folder, map_size=MAP_BYTES)

    async def load(self, command: Command) -> dict[str, Any]:
        """Run `op` (get, put or increment) in a thread, so that commands are still received."""
        return (await asyncio.to_thread(self._load, command)).to_json()

    def _load(self, command: Command) -> Load:
        keys = [b"key/%07d" % n for n in range(command["keys"])]
        value = os.urandom(command["value_bytes"])
        with self.env.begin(write=True) as transaction:
            for key in keys:
                transaction.put(key, (0).to_bytes(8) if command["op"] == "increment" else value)
        step = self._step(command["op"], keys, value, command["per_commit"])
        self._run(step, command["warmup_s"], array("q"))
        samples = array("q")
        ops, window_s = self._run(step, command["seconds"], samples)
        return Load(ops, 0, window_s, Histogram.of(samples))

    def _step(self, op: str, keys: list[bytes], value: bytes, per_commit: int) -> Step:
        env, count = self.env, len(keys)

        def get(at: int) -> int:
            for n in range(at, at + READS_PER_SAMPLE):
                with env.begin() as transaction:
                    transaction.get(keys[n % count])
            return READS_PER_SAMPLE

        def put(at: int) -> int:
            with env.begin(write=True) as transaction:
                for n in range(at, at + per_commit):
                    transaction.put(keys[n % count], value)
            return per_commit

        def increment(at: int) -> int:
            with env.begin(write=True) as transaction:
                for n in range(at, at + per_commit):
                    key = keys[n % count]
                    old = int.from_bytes(transaction.get(key) or b"")
                    transaction.put(key, (old + 1).to_bytes(8))
            return per_commit

        return {"get": get, "put": put, "increment": increment}[op]

    def _run(self, step: Step, seconds: float, samples: array[int]) -> tuple[int, float]:
        began = now = time.perf_counter_ns()
        until = began + int(seconds * 1e9)
        ops = 0
        while now < until:
            started = now
            done = step(ops)
            now = time.perf_counter_ns()
            ops += done
            samples.append((now - started) // (done if done == READS_PER_SAMPLE else 1))
        return ops, (now - began) / 1e9


async def main(settings: dict[str, Any]) -> None:
    await serve({"load": LmdbBaseline(settings["data"]).load})


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
