"""Feature flags that any host can change and every host reads from memory.

    python examples/feature_flags.py

A flag is on for a stable percentage of users. Changes reach all hosts within milliseconds. Reads
need no round trip. During a network partition, a host returns the last value it received.
"""

import asyncio
import zlib

import quorate

PREFIX = "flags/"


class Flags:
    """One host's view of the cluster's flags."""

    def __init__(self, host: quorate.Host) -> None:
        self._kv = host.kv

    async def is_on(self, flag: str, user: str) -> bool:
        """Return whether the flag is on for this user, reading from this host's memory."""
        percent = await self._kv.get(PREFIX + flag, level="local")
        return zlib.crc32(f"{flag}/{user}".encode()) % 100 < (percent or 0)

    async def set(self, flag: str, percent: int) -> None:
        """Enable the flag for `percent` percent of users. Return once a majority has it on disk."""
        await self._kv.put(PREFIX + flag, percent)

    async def changes(self) -> None:
        """Print every change, in order."""
        async for event in self._kv.watch(PREFIX):
            print(f"{event.key.removeprefix(PREFIX)} is on for {event.value or 0} %", flush=True)


async def main() -> None:
    async with quorate.Cluster.local(3) as cluster:
        here, there, _ = (Flags(host) for host in cluster.hosts.values())
        telling = asyncio.create_task(there.changes())
        users = [f"user:{number}" for number in range(1000)]
        for percent in (0, 20, 100):
            await here.set("new-checkout", percent)
            # wait until b is up to date
            await cluster.hosts["b"].kv.get(PREFIX, level="linearizable")
            on = [await there.is_on("new-checkout", user) for user in users]
            print(f"{sum(on)} of {len(users)} users see it", flush=True)
        telling.cancel()


if __name__ == "__main__":
    asyncio.run(main())
