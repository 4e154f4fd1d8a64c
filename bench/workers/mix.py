"""Benchmark commands that run a user's mix of reads and writes at one pair of levels.

Each write adds 1 to its key, so that the sum of all keys shows how many updates were lost. A
command's `names` has the prefix of the keys, their number and the level of the writes.
"""

import asyncio
import random
from itertools import batched
from typing import Any

from quorate.bench.load.closed_loop import answer_load
from quorate.bench.workers.single_calls import ProbeCommands
from quorate.bench.workers.stores import CALL_TIMEOUT_S, CHUNK_KEYS, OPEN_TIMEOUT_S, Call
from quorate.chaos.process.worker import Command


class MixCommands(ProbeCommands):
    """Adds the commands of the mix to `ProbeCommands`."""

    def _adding(self, level: Any, amount: int, timeout_s: float) -> Call:
        if level == "crdt":
            return lambda key: self.store.pn_counter(key).increment(timeout=timeout_s)
        options: dict[str, Any] = {"consistency": level, "timeout": timeout_s}
        if level == "session":
            options["session"] = self._session
        return lambda key: self.store.update(
            key, lambda old: [old[0] + amount, self.value], default=[0], **options
        )

    async def _for_all_keys(self, call: Call, command: Command) -> list[Any]:
        prefix, count, _ = command["names"]
        results: list[Any] = []
        for numbers in batched(range(count), CHUNK_KEYS, strict=False):
            results += await asyncio.gather(*(call(f"{prefix}/{number}") for number in numbers))
        return results

    async def mix_fill(self, command: Command) -> None:
        """Give every key a value, so that reads find one. A counter needs none."""
        await self.open_session()
        if (level := command["names"][2]) != "crdt":
            await self._for_all_keys(self._adding(level, 0, OPEN_TIMEOUT_S), command)

    async def mix_load(self, command: Command) -> dict[str, Any]:
        """Run the mix in a closed loop. `updates` counts all the acknowledged writes."""
        await self.open_session()
        prefix, count, level = command["names"]
        read = self._reading(command["read"], command["bound_ms"])
        write = self._adding(level, 1, CALL_TIMEOUT_S)
        rng = random.Random(self.host.id)
        updates = 0

        async def call(_: int) -> None:
            nonlocal updates
            is_hot = 100 * rng.random() < command["contention_percent"]
            key = f"{prefix}/{0 if is_hot else rng.randrange(count)}"
            if 100 * rng.random() < command["read_percent"]:
                await read(key)
            else:
                await write(key)
                updates += 1
            await asyncio.sleep(0)  # calls that are served from memory would starve the host

        return await answer_load(call, command) | {"updates": updates}

    async def mix_total(self, command: Command) -> int:
        """Return the sum of all keys."""
        level = command["names"][2]
        read = self._reading("linearizable" if level == "strong" else "local")
        values = await self._for_all_keys(read, command)
        return sum(value or 0 if level == "crdt" else value[0] for value in values)
