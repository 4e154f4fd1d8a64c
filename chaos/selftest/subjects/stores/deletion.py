"""Writes to one store and deletes it again and again, on any host and during any fault."""

import random
from contextlib import suppress

from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host

SCRATCH = "scratch"


class StoreDeletions:
    """Checks that a deletion removes every earlier key, and no later strong write."""

    def __init__(self, world: World, seed: int) -> None:
        self._world, self._rng = world, random.Random(f"store deletion {seed}")
        self.is_active = self._rng.random() < 0.3
        self._written: set[str] = set()
        self._deleted: set[str] = set()
        self._deletions_begun = self._deletions_ended = 0

    def tick(self) -> None:
        """Start a call on every host, and repeat that while active."""
        if self.is_active:
            self._world.queue.after(0.5, self.tick)
            for machine in self._world.running():
                if machine.host is not None:
                    machine.spawn(self._call(machine.host))

    async def _call(self, host: Host) -> None:
        written, deleted, key = set(self._written), set(self._deleted), str(self._rng.random())
        with suppress(QuorateError):
            if self._rng.random() < 0.15:
                await host.runtime.group.read_point("linearizable", None)  # so that few fail
                self._deletions_begun += 1
                if await host.delete_store(SCRATCH):
                    self._deleted |= written
                    self._world.reached("store deleted")
                self._deletions_ended += 1  # one that failed may still take effect
            ended, is_strong = self._deletions_ended, key < "0.5"
            store = host.store(
                SCRATCH, replicas=self._rng.choice((None, None, 3, 5)), consistency="eventual"
            )
            await store.put(key, 1, consistency="strong" if is_strong else "eventual")
            self._written.add(key)
            value = await store.get(key, level="linearizable")
            if is_strong and value is None and ended == self._deletions_begun:
                self._world.find(f"{host.id} lost a strong write that followed a store's deletion")
            if returned := deleted.intersection(await store.keys()):
                self._world.find(f"{host.id} lists keys of a deleted store: {sorted(returned)}")
