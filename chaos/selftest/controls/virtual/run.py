"""Runs plain PySyncObj under simulated faults, and checks for lost acknowledged writes.

The verdict is `broken` if a write is on no host, or is missing on a host that applied later ones.
Other problems, such as a duplicate or a stuck host, give `unknown`.
"""

import logging
import random
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

from quorate.chaos.selftest.controls.virtual.host import BaseClock, UnpatchedMachine
from quorate.chaos.selftest.subjects.group.history import History
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.nemesis import Kind, Nemesis
from quorate.chaos.virtual.network import Network
from quorate.chaos.virtual.run import Report
from quorate.chaos.virtual.time import EventQueue
from quorate.chaos.virtual.transcript import Transcript
from quorate.chaos.virtual.world import World

SECONDS = 30.0
CALM_S = 25.0
IDS = ("a", "b", "c")


def compact(nemesis: Nemesis, rng: random.Random, share: float = 0.5) -> None:
    """Compact the log on each host with the probability `share`."""
    for machine in cast("list[UnpatchedMachine]", nemesis.world.running()):
        if rng.random() < share:
            machine.compact()


def island(nemesis: Nemesis, rng: random.Random) -> None:
    """Disconnect the leader until the others have elected a new one and compacted their logs.

    The old leader then receives a snapshot while it has uncommitted entries (hazard S1).
    """
    leader, network = nemesis.world.leader(), nemesis.world.network
    if leader is None:
        return
    nemesis.note("island", leader.id)
    links = network.of(leader.id)
    network.block_all(links, 0.0)

    nemesis.later(3.0, 4.0, rng, lambda: compact(nemesis, rng, share=1.0))
    nemesis.later(4.0, 5.0, rng, lambda: network.unblock_all(links))


FAULTS: dict[str, Kind] = {
    **{
        name: KINDS[name]
        for name in (
            *("kill", "pause", "isolate", "isolate_leader", "halves", "one_way"),
            *("cut_pair", "reset", "slow"),
        )
    },
    "compact": compact,
    "island": island,
}
"""Only faults that can occur with TCP and a correctly working disk."""
ISLANDS: dict[str, Any] = {"kinds": ("island",), "per_s": 0.25}
"""The faults of odd seeds. Frequent random faults rarely leave the time that a loss needs."""


class ControlWorld:
    """The part of a `World` that the nemesis uses."""

    def __init__(self, seed: int, echo: Callable[[str], object] | None) -> None:
        self.queue = EventQueue()
        self.transcript = Transcript(lambda: self.queue.now, echo)
        options = draw(seed, ("control",))
        self.network = Network(
            self.queue, random.Random(f"network {seed}"), self.transcript, weather=options.weather
        )
        self.machines: dict[str, UnpatchedMachine] = {}

    @property
    def now(self) -> float:
        return self.queue.now

    def running(self) -> list[UnpatchedMachine]:
        return [machine for machine in self.machines.values() if machine.running]

    def leader(self) -> UnpatchedMachine | None:
        leaders = [machine for machine in self.running() if machine.leads]
        return max(leaders, key=lambda machine: machine.term, default=None)


def run_control(
    seed: int, seconds: float = SECONDS, echo: Callable[[str], object] | None = None
) -> Report:
    """Run one seed. Every third seed uses files and kills; the others run in memory."""
    logging.disable(logging.CRITICAL)  # PySyncObj would log hundreds of errors
    try:
        with tempfile.TemporaryDirectory(prefix="control-") as folder:
            return _run(seed, seconds, echo, Path(folder) if seed % 3 == 2 else None)
    finally:
        logging.disable(logging.NOTSET)


def _run(
    seed: int, seconds: float, echo: Callable[[str], object] | None, folder: Path | None
) -> Report:
    world, history = ControlWorld(seed, echo), History()
    clock = BaseClock(world.queue)
    clock.inject()
    rng = random.Random(f"unpatched {seed}")
    random.seed(rng.random())  # PySyncObj draws election timeouts from the global generator
    conf: dict[str, Any] = {
        "appendEntriesUseBatch": rng.random() < 0.5,
        "leaderFallbackTimeout": rng.choice((1.5, 30.0)),
    }
    for host_id in IDS:
        world.machines[host_id] = UnpatchedMachine(
            host_id,
            IDS,
            queue=world.queue,
            network=world.network,
            clock=clock,
            history=history,
            rng=random.Random(f"host {host_id} {seed}"),
            folder=folder and folder / host_id,
            conf=conf,
            writes_per_s=rng.choice((1.0, 3.0, 6.0)),
        )
    faults: dict[str, Any] = ISLANDS if seed % 2 else {"kinds": tuple(FAULTS)}
    options = draw(seed, ("control",), seconds=seconds, **faults)
    nemesis = Nemesis(cast(World, world), options.faults, FAULTS)
    where = "with files" if folder else "in memory"
    world.transcript.note("seed", seed, "plain PySyncObj", conf, where)
    for machine in world.machines.values():
        machine.start()
    nemesis.begin()
    world.queue.run_until(seconds)
    nemesis.calm()
    for machine in world.machines.values():
        machine.calls = False
    world.queue.run_until(world.now + CALM_S)
    return _evaluate(seed, world, history, nemesis)


def _evaluate(seed: int, world: ControlWorld, history: History, nemesis: Nemesis) -> Report:
    states = {host_id: machine.object.data.values for host_id, machine in world.machines.items()}
    longest = max(states.values(), key=len)
    acked = [op for op in history.ops if op.outcome == "ok"]
    lost: list[str] = []
    for op in acked:
        without = [
            host_id
            for host_id, values in states.items()
            if op.value not in values and values != longest[: len(values)]
        ]
        if all(op.value not in values for values in states.values()):
            lost.append(f"acknowledged write {op.key} is lost: no host has it")
        elif without:
            lost.append(f"acknowledged write {op.key} is lost on {'+'.join(without)}")
    disorder = [
        f"{host_id} applied something twice"
        for host_id, values in states.items()
        if len(set(values)) != len(values)
    ] + [f"{host_id} did not catch up" for host_id, values in states.items() if values != longest]
    for text in lost[:5]:
        world.transcript.note("FOUND", text)
    return Report(
        seed=seed,
        verdict="broken" if lost else "unknown" if disorder else "held",
        findings=lost[:10] + disorder,
        hash=world.transcript.hash,
        virtual_s=world.now,
        events=world.queue.count,
        heal_s=0.0,
        counts={"calls": len(history.ops), "answered": len(acked)},
        faults=dict(sorted(nemesis.counts.items())),
        trace=world.transcript.last() if lost else [],
    )
