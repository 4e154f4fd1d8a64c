"""The replicas of a service discover each other, and divide twelve shards among themselves.

    for id in a b c; do python examples/shards.py $id & done

Stop, kill or pause a replica, and the others take its shards. It gets them back when it returns.
The registry says who should own a shard, and a lock ensures that only one replica does.
"""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Awaitable, Callable, Iterable
from hashlib import sha256
from pathlib import Path

import quorate

PEERS = "a=127.0.0.1:7401,b=127.0.0.1:7402,c=127.0.0.1:7403"
SHARDS = range(12)
REBALANCE_S = 0.25

Work = Callable[[int, int], Awaitable[None]]
"""Takes a shard and a fencing token, and runs until it is cancelled."""


def owner_of(shard: int, members: Iterable[str]) -> str | None:
    """Choose by rendezvous hashing, so that only the shards of a joining or leaving member move."""
    return max(members, key=lambda name: sha256(f"{name}/{shard}".encode()).digest(), default=None)


async def own(host: quorate.Host | quorate.Client, shard: int, work: Work) -> None:
    """Work on a shard whenever its lock is held. Two members' views can differ for a moment."""
    while True:
        try:
            # With a lease of its own, a lost lock is free as soon as the cluster is reachable.
            async with host.lock(f"shards/{shard}", ttl=10) as lock:
                await work(shard, lock.token)
        except quorate.LockLost, quorate.LeaseExpired, quorate.Unavailable:
            await asyncio.sleep(REBALANCE_S)


async def serve(host: quorate.Host | quorate.Client, member_id: str, work: Work) -> None:
    """Join the members, and work on this member's shards until cancelled."""
    name = f"indexers/{member_id}"
    await host.registry.keep_registered(name, f"{member_id}.example:9000", holder=member_id)
    members = await host.registry.follow("indexers/")
    tasks: dict[int, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as group:
        while True:
            wanted = {shard for shard in SHARDS if owner_of(shard, members) == name}
            for shard in tasks.keys() - wanted:
                tasks.pop(shard).cancel()
            for shard in wanted - tasks.keys():
                tasks[shard] = group.create_task(own(host, shard, work))
            await asyncio.sleep(REBALANCE_S)


async def main() -> None:
    parser = argparse.ArgumentParser(description="One of several replicas that divide shards.")
    parser.add_argument("id", help="this host's ID")
    parser.add_argument("--peers", default=PEERS, help="all hosts, as ID=HOST:PORT,...")
    parser.add_argument(
        "--data", type=Path, default=Path("data"), help="the data folder (default: data)"
    )
    args = parser.parse_args()
    peers = dict(peer.split("=") for peer in args.peers.split(","))

    async def index(shard: int, token: int) -> None:
        print(f"{args.id} owns shard {shard} with token {token}", flush=True)
        try:
            await asyncio.Event().wait()  # do the shard's work here, and fence it with the token
        finally:
            print(f"{args.id} gives up shard {shard}", flush=True)

    async with quorate.Host(args.id, data=args.data / args.id, peers=peers) as host:
        await host.ready(timeout=300)
        async with asyncio.TaskGroup() as group:
            group.create_task(serve(host, args.id, index))
            # If the host fails, as on a damaged disk, exit so that a supervisor sees it.
            raise RuntimeError(f"the host has stopped: {await host.wait_stopped()}")


if __name__ == "__main__":
    quorate.run(main())
