"""Faults that take an application past thresholds which brief faults never reach.

Each looks for a victim in the running hosts, and does nothing if there is none.
"""
# pyright: reportPrivateUsage=false

import random
from functools import partial
from itertools import chain
from typing import Any

from quorate.chaos.virtual.shared_nemesis import SharedNemesis
from quorate.core.coordination.lease_validity import DRIFT_RATIO
from quorate.core.coordination.leases import Lease
from quorate.hosts.node.host import Host

PAUSE_PROBABILITY = 0.5
"""How often a holder is paused instead of isolated. A pause also meets a lock that is brief."""
TEST_HOST_WEIGHT = 8
"""The test's host is the likeliest first victim. A kill of any other host would hide the loss."""
CHECK_SHARE = 0.1
"""After this share of the TTL, a fault ends if its victim has released what it held."""
RUN_IDLE_S = 0.1
"""A run is unloaded if it has waited this long, and will wait as long again."""


def holdings(host: Host) -> list[tuple[str, str, Lease | None]]:
    """List the kind, name and lease of each lock, election and name of a host."""
    runtime = host.runtime
    claims = chain(*runtime.claims.by_lease.values())
    leases = {lease.id: lease for lease, _ in runtime.leases._held.values()}
    names = runtime.group.machine.names()
    return [
        *((claim.kind, claim.name, claim._lease) for claim in claims if claim._token),
        *(("name", row.name, leases[row.lease]) for row in names if row.lease in leases),
    ]


def lose_lease(nemesis: SharedNemesis, rng: random.Random) -> None:
    """Isolate or pause a holder until its lease has expired. No kill rescues it meanwhile."""
    world = nemesis.world
    holders = sorted(  # because a set of claims has no repeatable order
        (machine.id, kind, name, lease.ttl)
        for machine in world.serving()
        for kind, name, lease in holdings(machine.live_host)
        if lease and not lease.lost and machine.id not in nemesis.spared[1:]
    )
    if not holders or world.now < nemesis.next_lease_loss_s:
        return
    if not nemesis.next_lease_loss_s:
        holders += [holder for holder in holders if holder[0] in nemesis.spared] * TEST_HOST_WEIGHT
    host_id, kind, name, ttl_s = rng.choice(holders)
    machine = world.machines[host_id]
    host = machine.live_host
    # If the holder is the Raft leader, its successor starts the TTL again.
    for_s = ttl_s * (1 + DRIFT_RATIO) + 2 * host.settings.election_max_s
    links = world.network.of(host_id)
    verb = "isolate"
    begin = partial(world.network.block_all, links, rng.random())
    end = partial(world.network.unblock_all, links)
    if host_id not in nemesis.spared and rng.random() < PAUSE_PROBABILITY:
        verb, begin, end = "pause", machine.pause, machine.resume
    nemesis.note(f"{verb} {host_id} until it loses {kind} {name!r}")
    nemesis.lease_victim = host_id, begin
    nemesis.next_lease_loss_s = world.now + 1.5 * for_s  # the application needs time to recover
    begin()

    def repair() -> None:
        nemesis.note("heal", verb, host_id)
        nemesis.lease_victim = None
        end()

    def check() -> None:
        if any(held[1] == name for held in holdings(host)):
            nemesis.later(for_s - check_s, for_s, rng, repair)
        else:  # it has released a brief lock, so try another holder
            nemesis.next_lease_loss_s = world.now
            repair()

    check_s = ttl_s * CHECK_SHARE
    nemesis.later(check_s, check_s, rng, check)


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
    """Begin a rolling restart, unless one is in progress."""
    nemesis.deploy(rng)


THRESHOLDS: dict[str, Any] = {"lose_lease": lose_lease, "unload": unload, "deploy": deploy}
SHARES = {"lose_lease": 6, "unload": 6, "deploy": 1}
"""How often each kind looks for a victim, relative to the others."""
