"""The subject `partitions`: a merge must not depend on how long a network partition lasted.

Both sides write and delete keys. The partition and the quiet time after it may each outlast every
retention period of the stores. The writes of a key are seconds apart, so the last one must win.
"""

import random
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.chaos.selftest.subjects.stores.settings import load_of
from quorate.chaos.virtual.faults import between, cut
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import FaultSpec, Nemesis
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError

PARTITIONS: Final = "partitions"
KEYS: Final = tuple(f"k{number}" for number in range(48))
LEVELS: Final = ("strong", "eventual", "eventual", "eventual")
LONG_S: Final = 330.0
"""Longer than `store_dead_after_s`, and than the collection of any tombstone."""
ROUND_S: Final = 4.0
MERGE_S: Final = 30.0


def _durations_s(options: Options) -> tuple[float, float]:
    """Draw the length of the partition, and of the quiet time after the merge."""
    rng = random.Random(f"durations {options.seed}")
    return rng.choice((20.0, 40.0, LONG_S)), rng.choice((5.0, 5.0, LONG_S))


def extended(options: Options) -> Options:
    """Add the scenario to a run, after its ordinary faults have been repaired."""
    rng, (apart_s, quiet_s) = random.Random(options.seed), _durations_s(options)
    steps = [(kind, ROUND_S) for kind in ("write", "change", "partition", "change", "write")]
    steps += [("delete", apart_s - 4 * ROUND_S), ("change", ROUND_S + MERGE_S), ("read", quiet_s)]
    steps += [("read", ROUND_S), ("change", 2 * ROUND_S), ("read", ROUND_S)]
    at_s, faults = options.seconds + 10, list(options.faults)
    for kind, length_s in steps:
        faults.append(FaultSpec(at_s, kind, rng.getrandbits(32)))
        at_s += length_s
    # Drifting wall clocks would leave the allowed skew in so long a run.
    return replace(options, faults=tuple(faults), seconds=at_s, drift=0.0)


class PartitionsSubject(Subject):
    """Checks that every host reads the last write of each key, so no deleted key comes back."""

    name = PARTITIONS

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self.fault_kinds = {
            "partition": self._partition,
            "write": partial(self._write, 1.0, 0.2),
            "delete": partial(self._write, 1.0, 0.8),
            "change": partial(self._write, 0.25, 0.5),
            "read": self._read,
        }
        self._sides = [list(world.machines)]
        self._allowed: dict[tuple[str, str], list[int | None]] = {}
        """By key and read level: the last acknowledged value, and those with unknown outcomes."""
        self._answered = 0

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        return extended(super().draw_options(seed, name, **choices))

    def settings(self) -> dict[str, Any]:
        return {"store_dead_after_s": load_of(self.options).dead_after_s}

    def _partition(self, nemesis: Nemesis, rng: random.Random) -> None:
        ids, apart_s = list(self.world.machines), _durations_s(self.options)[0]
        left = rng.sample(ids, rng.randint(1, max(1, len(ids) // 2)))
        self._sides = [left, [one for one in ids if one not in left] or left]
        cut(nemesis, rng, between(nemesis, left), f"halves {'+'.join(left)}", (apart_s, apart_s))

    def _write(self, share: float, deletes: float, nemesis: Nemesis, rng: random.Random) -> None:
        """Write a share of the keys, each on either side. `deletes` is the share of deletes."""
        for key in rng.sample(KEYS, int(len(KEYS) * share)):
            machine = self.world.machines[rng.choice(rng.choice(self._sides))]
            value = None if rng.random() < deletes else rng.randrange(1, 10**9)
            machine.spawn(self._put(machine, key, value, rng.choice(LEVELS)))

    async def _put(self, machine: Machine, key: str, value: int | None, level: Any) -> None:
        store, is_known = machine.live_host.store(self.name, consistency="eventual"), True
        options: dict[str, Any] = {"consistency": level, "timeout": 1.0}
        try:
            await (store.put(key, value, **options) if value else store.delete(key, **options))
            self._answered += 1
        except QuorateError as error:
            if error.outcome == "not_applied":
                return
            is_known = False
        self.world.transcript.note(machine.id, level, key, "=", value, "" if is_known else "?")
        for read in ("local", "linearizable") if level == "strong" else ("local",):
            earlier = [] if is_known else self._allowed.get((key, read), [None])
            self._allowed[key, read] = [*earlier, value]

    def _read(self, nemesis: Nemesis, rng: random.Random) -> None:
        for machine in self.world.running():
            machine.spawn(self._check(machine, dict(self._allowed)))

    async def _check(self, machine: Machine, expected: dict[Any, list[int | None]]) -> None:
        for (key, level), allowed in expected.items():
            value = await machine.live_host.store(self.name, consistency="eventual").get(
                key, level=level
            )
            if value not in allowed:
                what = "a deleted key came back" if allowed == [None] else "the last write lost"
                self.world.find(f"{what}: {machine.id} reads {key} = {value} ({level}): {allowed=}")

    def counts(self) -> dict[str, int]:
        return {"answered": self._answered}
