"""Faults that take an application past thresholds which brief faults never reach.

Each looks for a victim in the running hosts, and does nothing if there is none.
"""
# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING

from quorate.core.errors import QuorateError
from quorate.core.group.leases import Lease
from quorate.hosts.host import Host

if TYPE_CHECKING:
    from quorate.chaos.virtual.cluster import SharedNemesis

PAUSE_PROBABILITY = 0.5
"""How often a holder is paused instead of isolated. A pause also meets a lock that is brief."""
TEST_HOST_WEIGHT = 8
"""The test's host is the likeliest first victim. A kill of any other host would hide the loss."""
RUN_IDLE_S = 0.1
"""A run is unloaded if it has waited this long, and will wait as long again."""


def holdings(host: Host) -> dict[Lease, list[tuple[str, str]]]:
    """Return the kinds and names of the locks, elections and names that a host holds, by lease."""
    runtime = host.runtime
    registry = runtime.registry
    held = [
        (claim._lease, claim.kind, claim.name)
        for claims in runtime.claims.by_lease.values()
        for claim in claims
        if claim._token
    ]
    held += [(lease, "name", name) for name, lease in registry._leased_names.items()]
    held += [(one._lease, "name", name) for name, one in registry._keepers.items() if one._epoch]
    by_lease: dict[Lease, list[tuple[str, str]]] = {}
    for lease, *what in sorted(held, key=lambda row: row[1:]):  # a set has no repeatable order
        if lease is not None:
            by_lease.setdefault(lease, []).append((what[0], what[1]))
    return by_lease


def lose_lease(nemesis: SharedNemesis, rng: random.Random) -> None:
    """Isolate or pause a holder until its lease has expired. No kill rescues it meanwhile."""
    world = nemesis.world
    holders = [
        (machine, lease, held[0])
        for machine in world.serving()
        for lease, held in holdings(machine.live_host).items()
        if not lease.lost and machine.id not in nemesis.spared[1:]
    ]
    if not holders or not world.network.links or world.now < nemesis.next_lease_loss_s:
        return
    first_weight = 1 if nemesis.next_lease_loss_s else TEST_HOST_WEIGHT
    weights = [first_weight if holder[0].id in nemesis.spared else 1 for holder in holders]
    ((machine, lease, (kind, name)),) = rng.choices(holders, weights)
    # If the holder is the Raft leader, its successor starts the TTL again.
    for_s = lease.ttl * rng.uniform(1.02, 1.2) + 2 * machine.live_host.settings.election_max_s
    nemesis.next_lease_loss_s = world.now + 1.5 * for_s  # the application needs time to recover
    links = world.network.of(machine.id)
    verb, begin = "isolate", partial(world.network.block_all, links, rng.random())
    end = partial(world.network.unblock_all, links)
    if machine.id not in nemesis.spared and rng.random() < PAUSE_PROBABILITY:
        verb, begin, end = "pause", machine.pause, machine.resume
    nemesis.note(f"{verb} {machine.id} for {for_s:.1f} s, so that it loses {kind} {name!r}")
    nemesis.lease_victim = machine.id, begin
    begin()

    def repair() -> None:
        nemesis.note(f"end the fault of {machine.id}")
        nemesis.lease_victim = None
        end()

    nemesis.later(for_s, for_s, rng, repair)


def unload(nemesis: SharedNemesis, rng: random.Random) -> None:
    """Passivate the idle agents and unload the waiting runs of a host, as if they had waited."""
    machine = nemesis.victim(rng)
    if machine is None or not machine.serves:
        return
    parts = machine.live_host.runtime.agents.parts

    def unload_all() -> None:
        for activation in list(parts.activations.live.values()):
            if parts.activations.passivate_if_idle(activation, float("inf")):
                nemesis.note("passivate", activation.name)
        for run in list(parts.local_runs._live.values()):
            if parts.local_runs.unload_if_idle(run, RUN_IDLE_S):
                nemesis.note("unload run", run.id)

    assert machine.incarnation is not None
    machine.incarnation.run(unload_all)


def deploy(nemesis: SharedNemesis, rng: random.Random) -> None:
    """Restart the hosts one at a time. The test's host is drained instead, and keeps running."""
    cluster = nemesis.cluster
    if cluster.deploying.locked() or not nemesis.world.network.links:
        return
    nemesis.note("deploy")

    async def roll() -> None:
        async with cluster.deploying:
            for host_id in rng.sample(sorted(cluster.hosts), len(cluster.hosts)):
                host = cluster.hosts.get(host_id)
                if host is None or nemesis.over:
                    continue
                with suppress(QuorateError):  # another fault has prevented this step
                    await cluster.replace(host, is_drained=host_id == nemesis.spared[0])

    asyncio.Task(roll(), loop=cluster.loop, context=Context())  # it belongs to no host


THRESHOLDS = {"lose_lease": lose_lease, "unload": unload, "deploy": deploy}
SHARES = {"lose_lease": 6, "unload": 6, "deploy": 1}
"""How often each kind looks for a victim, relative to the others."""
