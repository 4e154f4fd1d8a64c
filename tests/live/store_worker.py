"""A host process that updates its stores: `python -m tests.live.store_worker '{...}'`.

It prints each acknowledged update immediately, one per line. The parent keeps the record, so kill
-9 destroys no evidence. It reads the commands `load`, `halt` and `dump` from standard input.
"""

import asyncio
import json
import os
import sys
from typing import Any

from quorate import Host
from quorate.chaos.patches import inject
from quorate.core.errors import QuorateError

WRITERS = 8
PAUSE_S = 0.002 if os.environ.get("QUORATE_SOAK") == "1" else 0.04
STORE = "proof"


def tell(kind: str, **parts: Any) -> None:
    os.write(1, (json.dumps({"kind": kind, **parts}) + "\n").encode())


class Worker:
    """The load on one host: every writer has keys of its own, all share a counter and a set."""

    def __init__(self, host: Host, run: int) -> None:
        self.host = host
        self.run = run
        self.store = host.store(STORE, replicas=3, consistency="eventual")
        self.loading = False
        self.halted = [asyncio.Event() for _ in range(WRITERS)]

    async def writer(self, number: int) -> None:
        likes, tags = self.store.pn_counter("likes"), self.store.or_set("tags")
        made = 0
        while True:
            if not self.loading:
                self.halted[number].set()
                await asyncio.sleep(0.02)
                continue
            made += 1
            self.halted[number].clear()
            key = f"{self.host.id}/{self.run}/{number}/{made}"
            try:
                if made % 8 == 0:
                    tell("trying", counter=1)
                    await likes.increment(1, timeout=5)
                    tell("counted", counter=1)
                elif made % 8 == 1:
                    await tags.add(key, timeout=5)
                    tell("added", key=key)
                else:
                    k = 2 if made % 8 == 2 else 1
                    receipt = await self.store.put(key, made, wait_for=k, timeout=5)
                    tell("held" if k == 2 else "acked", key=key, held=list(receipt.replicas))
            except QuorateError as error:
                tell("error", error=type(error).__name__, outcome=error.outcome)
                await asyncio.sleep(0.05)
            await asyncio.sleep(PAUSE_S)

    def root(self) -> int:
        replica = self.host.runtime.stores.replica
        replica.settle()
        return replica.tree(STORE).level(0)[0]

    async def dump(self) -> None:
        """Report one state. The reads wait while a wiped host is refilled, so they may repeat."""
        for halted in self.halted:
            await halted.wait()
        root = None
        while root != (root := self.root()):
            likes = await self.store.pn_counter("likes").value()
            tags = await self.store.or_set("tags").value()
        replica = self.host.runtime.stores.replica
        keys = [key for key in replica.keys(STORE) if "/" in key]
        tell("dump", keys=keys, likes=likes, tags=tags, root=root, actor=replica.actor)


async def main(parts: dict[str, Any]) -> None:
    if parts["bug"]:
        from quorate.chaos.selftest.mutants import catalogue

        inject(catalogue.live_path(parts["bug"]))
    async with Host(**parts["host"]) as host:
        await host.ready(200)
        worker = Worker(host, parts["run"])
        writers = [asyncio.create_task(worker.writer(n)) for n in range(WRITERS)]
        tell("ready")
        reader = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
        )
        while line := (await reader.readline()).decode().strip():
            if line == "dump":
                await worker.dump()
            else:
                worker.loading = line == "load"
        for task in writers:
            task.cancel()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
