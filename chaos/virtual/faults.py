"""Injects the faults of the catalogue into simulated processes, links, clocks and disks.

Each fault takes effect immediately and schedules its own repair. Faults may overlap in any way. A
fault makes all random choices with its own generator.
"""

import random
from collections.abc import Callable, Collection, Sequence
from functools import partial

from quorate.chaos.faults import partitions
from quorate.chaos.faults.catalogue import VIRTUAL, Area, FaultKind
from quorate.chaos.virtual.disk_rollbacks import ROLLBACKS
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Kind, Nemesis
from quorate.chaos.virtual.network import Link

ONE_LINK_PROBABILITY = 0.4
"""How often a one-way partition blocks only one of its links."""


def _machine(nemesis: Nemesis, rng: random.Random) -> Machine:
    return rng.choice(list(nemesis.world.machines.values()))


def _target(kind: FaultKind, nemesis: Nemesis, rng: random.Random) -> Machine | None:
    """Choose the target of a fault. That of a process fault must be running."""
    if kind.target == "leader":
        return nemesis.world.leader()
    return nemesis.victim(rng) if kind.area == "process" else _machine(nemesis, rng)


# --- processes ------------------------------------------------------------------------------------


def kill(kind: FaultKind, nemesis: Nemesis, rng: random.Random) -> None:
    if (machine := _target(kind, nemesis, rng)) is not None:
        nemesis.note("kill", machine.id)
        nemesis.crash(machine, 0.02, 2.0, rng)


def kill_some(nemesis: Nemesis, rng: random.Random) -> None:
    """Kill a random subset of the hosts at once."""
    running = nemesis.world.running()
    chosen = rng.sample(running, rng.randint(0, len(running)))
    nemesis.note("kill", "+".join(machine.id for machine in chosen))
    for machine in chosen:
        nemesis.crash(machine, 0.05, 2.5, rng)


def kill_all(nemesis: Nemesis, rng: random.Random) -> None:
    """Kill all hosts at once, as in a power failure."""
    nemesis.note("kill all")
    for machine in nemesis.world.running():
        nemesis.crash(machine, 0.1, 1.0, rng)


def pause(kind: FaultKind, nemesis: Nemesis, rng: random.Random) -> None:
    machine = _target(kind, nemesis, rng)
    if machine is not None and machine.awake:
        nemesis.pause(machine)
        nemesis.later(0.1, 2.5, rng, machine.resume)


# --- the network ----------------------------------------------------------------------------------


def cut(
    nemesis: Nemesis,
    rng: random.Random,
    links: Sequence[Link],
    what: str,
    for_s: tuple[float, float] = (0.3, 4.0),
) -> None:
    """Block `links` for a while. Their senders notice immediately or after a delay."""
    notice_s = rng.choice((0.0, 0.0, 0.3, 2.0))
    nemesis.note(what, f"(noticed after {notice_s} s)")
    network = nemesis.world.network
    for link in links:
        network.block(link, notice_s * rng.random())

    def heal() -> None:
        nemesis.note("heal", what)
        network.unblock_all(links)

    nemesis.later(*for_s, rng, heal)


def _links(nemesis: Nemesis, pairs: Collection[partitions.Pair]) -> list[Link]:
    return [link for pair, link in nemesis.world.network.links.items() if pair in pairs]


def between(nemesis: Nemesis, left: Sequence[str]) -> list[Link]:
    """Return the links between `left` and the other hosts."""
    return _links(nemesis, partitions.around(left, nemesis.world.machines))


def partition(kind: FaultKind, nemesis: Nemesis, rng: random.Random) -> None:
    """Block the links of the fault's shape."""
    target = ""
    if kind.target:
        if (machine := _target(kind, nemesis, rng)) is None:
            return
        target = machine.id
    pairs, text = kind.shape(list(nemesis.world.machines), rng, target)
    links = _links(nemesis, pairs)
    if kind.shape is partitions.one_way and rng.random() < ONE_LINK_PROBABILITY:
        links = [rng.choice(links)]
    cut(nemesis, rng, links, text)


def cut_pair(nemesis: Nemesis, rng: random.Random) -> None:
    # Stored seeds depend on this draw and on the order of the links, so `partition` does not fit.
    pairs, text = partitions.pair_of(*rng.sample(list(nemesis.world.machines), 2))
    cut(nemesis, rng, [nemesis.world.network.links[pair] for pair in pairs], text)


def flap(nemesis: Nemesis, rng: random.Random) -> None:
    """Block and unblock a host's links several times a second."""
    machine, network = _machine(nemesis, rng), nemesis.world.network
    nemesis.note("flap", machine.id)
    links = network.of(machine.id)

    def block() -> None:
        notice_s = rng.choice((0.0, 0.05))
        network.block_all(links, notice_s)

    for step in range(rng.randint(3, 8)):
        at = step * 0.25
        nemesis.later(at, at + 0.05, rng, block)
        nemesis.later(at + 0.1, at + 0.2, rng, lambda: network.unblock_all(links))
    nemesis.later(2.3, 2.4, rng, lambda: network.unblock_all(links))


def reset(nemesis: Nemesis, rng: random.Random) -> None:
    network = nemesis.world.network
    links = list(network.links.values())
    for link in rng.sample(links, rng.randint(1, min(4, len(links)))):
        nemesis.note("reset", f"{link.source}>{link.target}")
        network.cut(link, notice_s=rng.random() * 0.01)


def slow(nemesis: Nemesis, rng: random.Random) -> None:
    links = list(nemesis.world.network.links.values())
    links = rng.sample(links, rng.randint(1, min(3, len(links))))
    slow_s = rng.choice((0.05, 0.3, 1.0))
    for link in links:
        link.fault.slow_s = slow_s
    nemesis.note("slow", slow_s, " ".join(f"{link.source}>{link.target}" for link in links))

    def heal() -> None:
        for link in links:
            link.fault.slow_s = 0.0

    nemesis.later(0.5, 3.0, rng, heal)


# --- clocks ---------------------------------------------------------------------------------------


def clock(nemesis: Nemesis, rng: random.Random) -> None:
    """Shift a host's wall clock, and sometimes restart the host while the clock is wrong."""
    machine = _machine(nemesis, rng)
    seconds = rng.choice((3600.0, -600.0, rng.uniform(-0.8, 0.8)))
    nemesis.note("clock", machine.id, f"{seconds:+g} s")
    machine.hardware.jump(seconds)
    if rng.random() < 0.4 and machine.running:
        nemesis.note("kill", machine.id)
        nemesis.crash(machine, 0.02, 0.5, rng)
    nemesis.later(0.5, 4.0, rng, machine.hardware.repair)


# --- disks ----------------------------------------------------------------------------------------


def slow_disk(nemesis: Nemesis, rng: random.Random) -> None:
    machine = _machine(nemesis, rng)
    model, stall_s = machine.disk.model, rng.choice((0.1, 0.4, 1.5))
    nemesis.note("slow disk", machine.id, stall_s)
    if rng.random() < 0.5:
        model.stalled_s = stall_s
        return
    before, model.latency_max_s = model.latency_max_s, stall_s

    def heal() -> None:
        model.latency_max_s = min(before, 0.03)

    nemesis.later(0.5, 2.5, rng, heal)


def full_disk(nemesis: Nemesis, rng: random.Random) -> None:
    machine = _machine(nemesis, rng)
    nemesis.note("full disk", machine.id)
    machine.disk.model.full = True

    def heal() -> None:
        machine.disk.model.full = False
        if machine.incarnation is not None:
            nemesis.revive(machine)  # it may have failed to start on the full disk

    nemesis.later(0.2, 2.5, rng, heal)


def failing_disk(nemesis: Nemesis, rng: random.Random) -> None:
    """Fail a host's writes so that it stops, then restart it on a working disk."""
    machine = nemesis.victim(rng)
    if machine is None:
        return
    nemesis.note("failing disk", machine.id)
    machine.disk.model.failing = True

    def heal() -> None:
        machine.disk.model.failing = False
        nemesis.revive(machine)

    nemesis.later(0.5, 2.0, rng, heal)


def wipe(nemesis: Nemesis, rng: random.Random) -> None:
    """Erase a host's disk and restart the host under the same ID."""
    machine = nemesis.loser(rng)
    if machine is None:
        return
    nemesis.note("wipe", machine.id)
    nemesis.kill(machine)
    nemesis.wipe(machine)
    nemesis.later(0.1, 1.5, rng, lambda: nemesis.start(machine))


def _each(
    inject: Callable[[FaultKind, Nemesis, random.Random], None], *names: str
) -> dict[str, Kind]:
    return {name: partial(inject, VIRTUAL[name]) for name in names}


_INJECTORS: dict[str, Kind] = {
    **_each(kill, "kill", "kill_leader"),
    **_each(pause, "pause", "pause_leader"),
    **_each(partition, "isolate", "isolate_leader", "halves", "bridge", "one_way"),
    **{inject.__name__: inject for inject in (kill_some, kill_all, cut_pair, flap, reset, slow)},
    **{inject.__name__: inject for inject in (clock, slow_disk, full_disk, failing_disk, wipe)},
    **ROLLBACKS,
}


def _of(area: Area) -> dict[str, Kind]:
    return {name: _INJECTORS[name] for name, kind in VIRTUAL.items() if kind.area == area}


PROCESSES = _of("process")
LINKS = _of("link")
CLOCKS = _of("clock")
DISKS = _of("disk")
USUAL: dict[str, Kind] = {**PROCESSES, **LINKS, **CLOCKS, **DISKS}
LOSSES = _of("loss")
"""Faults that lose durable data. A subject opts in through `Subject.kinds`."""
KINDS: dict[str, Kind] = {**USUAL, **LOSSES}
"""All faults, by their names in a schedule."""


def possible(kinds: Sequence[str], hosts: int) -> tuple[str, ...]:
    """Omit the faults that need more hosts: one host has no links, and no copy of its disk."""
    of_clusters = (*LINKS, *LOSSES, *ROLLBACKS, "lose_lease", "deploy")
    return tuple(kind for kind in kinds if hosts > 1 or kind not in of_clusters)
