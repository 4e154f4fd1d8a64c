"""Faults that last until the end of a run's fault phase. Each returns its description."""

import asyncio
import math
import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.network import Link
from quorate.core.wire.dialler import Resolver

NOTICE_S = (0.0, 1.0, 5.0)
"""How long a sender may take to notice a blocked link: from a reset to the silence limit."""
TIME_SLICE_S = 0.01
"""How long a throttled process runs between two pauses."""


def slow_disk(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Make every sync slow."""
    disk = machine.disk.model
    disk.latency_min_s = disk.latency_max_s = rng.choice((0.3, 1.0, 3.0, 10.0))
    return f"syncs take {disk.latency_max_s:g} s"


def stalling_disk(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Make the disk hang and recover repeatedly."""
    stall_s, gap_s = rng.choice((0.8, 1.6, 3.0, 6.0)), rng.choice((0.5, 2.0, 4.0))
    hang = partial(setattr, machine.disk.model, "hung")
    _alternate(nemesis, rng, (partial(hang, True), stall_s), (partial(hang, False), gap_s))
    return f"the disk stalls for {stall_s:g} s, with gaps of {gap_s:g} s"


def hung_disk(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Stop the disk from completing any write."""
    machine.disk.model.hung = True
    return "the disk hangs"


def throttled_processor(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Run the process in short slices, as an exhausted CPU quota does."""
    pause_s = rng.choice((0.09, 0.3, 0.9))
    _alternate(nemesis, rng, (machine.pause, pause_s), (machine.resume, TIME_SLICE_S))
    return f"the process runs for {TIME_SLICE_S:g} s after each pause of {pause_s:g} s"


def slow_link(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Delay all traffic of the host."""
    delay_s = rng.choice((0.2, 0.5, 2.0))
    for link in nemesis.world.network.of(machine.id):
        link.fault.slow_s = delay_s
    return f"its links add {delay_s:g} s each way"


def narrow_link(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Leave the host's links very little bandwidth."""
    bytes_per_s = rng.choice((2_000, 16_000, 125_000))
    for link in nemesis.world.network.of(machine.id):
        link.fault.bytes_per_s = bytes_per_s
    return f"its links carry {bytes_per_s} bytes/s"


def one_way_cut(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Block everything that the host sends, or everything that it receives."""
    outbound = rng.random() < 0.5
    links = nemesis.world.network.of(machine.id)
    links = [link for link in links if (link.source == machine.id) == outbound]
    notice_s = rng.choice(NOTICE_S)
    nemesis.world.network.block_all(links, notice_s)
    return f"it cannot {'send' if outbound else 'receive'} (noticed after {notice_s:g} s)"


def broken_link(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Block the link between this follower and another one."""
    world, notice_s = nemesis.world, rng.choice(NOTICE_S)
    excluded = (machine, world.leader())
    peer = rng.choice([other.id for other in world.machines.values() if other not in excluded])
    links = [world.network.links[pair] for pair in ((machine.id, peer), (peer, machine.id))]
    nemesis.world.network.block_all(links, notice_s)
    return f"its link to {peer} is broken (noticed after {notice_s:g} s)"


def flapping(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Block and unblock the host's links repeatedly."""
    network = nemesis.world.network
    down_s, up_s = rng.choice((0.3, 1.0, 3.0)), rng.choice((0.3, 1.0, 3.0))
    links, notice_s = network.of(machine.id), rng.choice(NOTICE_S)
    if notice_s > down_s:  # the timer of one outage must not close a connection during a later one
        notice_s = math.inf

    def block() -> None:
        for link in links:
            link.fault.ends_down += 1
        nemesis.world.network.block_all(links, notice_s)

    def unblock() -> None:
        for link in links:
            link.fault.ends_down -= 1
            if not link.fault.ends_down:
                network.unblock(link)

    _alternate(nemesis, rng, (block, down_s), (unblock, up_s))
    return f"its links are down for {down_s:g} s, up for {up_s:g} s (noticed after {notice_s:g} s)"


def slow_lookups(nemesis: Nemesis, rng: random.Random, machine: Machine) -> str:
    """Reset the host's links. Each is down until the product's resolver gives an address."""
    world, lookup_s, is_known = nemesis.world, rng.uniform(5.1, 10), rng.random() < 0.5

    async def redial(link: Link) -> None:
        delays_s = iter([0.0] if is_known else [])
        resolver = Resolver(lambda _: asyncio.sleep(next(delays_s, lookup_s), ["127.0.0.1"]))
        if is_known:
            await resolver.resolve(link.target)
        world.network.block(link, notice_s=0.0)
        link.fault.ends_down += 1
        until, ips = world.now + (1 if is_known else lookup_s + 1), None
        while link.fault.blocked and not ips:
            with suppress(TimeoutError):
                async with asyncio.timeout(world.network.limits.dial_deadline_s):
                    ips = await resolver.resolve(link.target)
            if world.now > until:
                world.find(f"slow lookups keep {link.source} from dialling {link.target}")
        link.fault.ends_down -= 1
        if not link.fault.ends_down:
            world.network.unblock(link)

    for link in world.network.of(machine.id):
        world.machines[link.source].spawn(redial(link))
    return f"its links are reset, and lookups {'now ' * is_known}take {lookup_s:.1f} s"


Phase = tuple[Callable[[], object], float]
"""An action, and the seconds until the next phase."""


def _alternate(nemesis: Nemesis, rng: random.Random, current: Phase, following: Phase) -> None:
    act, seconds = current
    act()
    switch = partial(_alternate, nemesis, rng, following, current)
    nemesis.later(0.9 * seconds, 1.1 * seconds, rng, switch)


DISK_FAULTS = ("slow_disk", "stalling_disk", "hung_disk")
ALL_DISKS_SLOW = "all_disks_slow"
FAULTS: dict[str, Callable[[Nemesis, random.Random, Machine], str]] = {
    "slow_disk": slow_disk,
    "stalling_disk": stalling_disk,
    "hung_disk": hung_disk,
    "throttled_processor": throttled_processor,
    "slow_link": slow_link,
    "narrow_link": narrow_link,
    "one_way_cut": one_way_cut,
    "broken_link": broken_link,
    "flapping": flapping,
    ALL_DISKS_SLOW: slow_disk,
    "slow_lookups": slow_lookups,
}
"""The faults by name. `ALL_DISKS_SLOW` affects every host, and the others a minority."""
