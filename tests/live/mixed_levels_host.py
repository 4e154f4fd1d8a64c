"""A host that writes and reads keys at mixed levels. It runs on 650d17a1 and on this tree.

Usage: `mixed_levels_host.py FOLDER ID PEERS LEVELS`. PEERS and LEVELS are JSON, and LEVELS has the
consistency of each agent kind. Each line of standard input is a call `[method, *arguments]` of
`Calls`, whose result is printed as JSON. The host stops in order when its standard input is closed.
"""

import asyncio
import json
import sys
from functools import partial
from itertools import count
from pathlib import Path

import quorate

SECRET = "a-shared-secret-for-tests"
TIMEOUT_S = 60
REPLICAS = 2


class Cart(quorate.Agent):
    """Reads its state only at the default level."""

    async def add(self, item: str) -> None:
        await self.state.put("items", [*await self.state.get("items", default=[]), item])
        await self.state.events("history").append(item)

    async def put(self, key: str, value: str) -> None:
        await self.state.put(key, value)

    async def delete(self, key: str) -> None:
        await self.state.delete(key)

    async def contents(self) -> dict:
        return {
            "items": await self.state.get("items"),
            "coupon": await self.state.get("coupon"),
            "keys": list(await self.state.keys()),
            "history": [event.value for event in await self.state.events("history").read()],
        }

    async def owners(self) -> list[str]:
        progress = self.state._progress
        keyspace = getattr(progress, "keyspace", None) or progress.core  # 0.3.0 runs this file too
        return list(keyspace.homes(progress.keys.turns))


class BecomesStrong(Cart):
    kind = "becomes-strong"


class BecomesEventual(Cart):
    kind = "becomes-eventual"


KINDS = {cls.kind: cls for cls in (BecomesStrong, BecomesEventual)}


class Calls:
    """What the test can ask of this host."""

    def __init__(self, host):
        self.host = host
        self.store = host.store("accounts", consistency="strong", replicas=REPLICAS)

    async def wait_for_ring(self, size):
        while True:
            ring = self.host.runtime.stores.replica.ring
            if ring is not None and ring.before is None and len(ring.hosts) == size:
                break
            await asyncio.sleep(0.05)
        await self.store.get("opens the store", timeout=TIMEOUT_S)

    async def find_key(self, prefix, host_id, is_owner):
        """Return a key that the host owns, or one that it does not own, and the key's owners."""
        owners = partial(self.host.runtime.stores.replica.owners, "accounts")
        keys = (f"{prefix}/{number}" for number in count())
        return next((key, owners(key)) for key in keys if (host_id in owners(key)) == is_owner)

    async def write(self, key, level, value):
        """Put a value on all owners, or delete the key if the value is None."""
        options = {"consistency": level, "timeout": TIMEOUT_S}
        if level != "strong":
            options["wait_for"] = REPLICAS
        if value is None:
            await self.store.delete(key, **options)
        else:
            await self.store.put(key, value, **options)

    async def get(self, key):
        return await self.store.get(key, timeout=TIMEOUT_S)

    async def mark(self, key):
        await self.store.update(key, lambda value: f"{value}, marked", timeout=TIMEOUT_S)

    async def ask(self, name, level, method, *arguments):
        options = {"consistency": level} if level else {}
        cart = self.host.agents.get(KINDS[name.partition(":")[0]], name)
        call = getattr(cart.options(timeout=TIMEOUT_S, retry=20, **options), method)
        return await call(*arguments)

    async def move(self, name, host_id):
        await self.host.agents.move(name, host_id, retry=20, timeout=TIMEOUT_S)


async def main(folder, host_id, peers, levels):
    assert Path(quorate.hosts.__file__).is_relative_to(Path.cwd()), "the wrong tree was imported"
    # On a busy machine, these hosts cannot renew a lease of the default length.
    settings = {"peers": peers, "secret": SECRET, "agent_lease_s": 30}
    async with quorate.Host(host_id, data=folder / host_id, **settings) as host:
        for kind, cls in KINDS.items():
            cls.consistency = levels[kind]
            host.agents.register(cls)
        await host.agents.ready(TIMEOUT_S)
        calls = Calls(host)
        while line := await asyncio.to_thread(sys.stdin.readline):
            method, *arguments = json.loads(line)
            print(json.dumps(await getattr(calls, method)(*arguments)), flush=True)


if __name__ == "__main__":
    import quorate.hosts

    asyncio.run(main(Path(sys.argv[1]), sys.argv[2], *map(json.loads, sys.argv[3:])))
