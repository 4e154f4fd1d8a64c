"""The checks shared by all drawn configurations: small limits, agent and lock invariants, and
counters of rare situations.
"""

import random
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.group.subject import GroupSubject, draw_raft, small_raft
from quorate.chaos.selftest.subjects.mixed.configuration import (
    MIXED,
    draw_configuration,
    draw_options,
)
from quorate.chaos.selftest.subjects.mixed.coverage_counters import probes
from quorate.chaos.selftest.subjects.stores.partitions import PARTITIONS, extended
from quorate.chaos.selftest.subjects.stores.settings import load_of, small
from quorate.chaos.selftest.subjects.stores.subject import StoresSubject
from quorate.chaos.virtual.invariants import InvariantChecker
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.hosts.settings.config import Settings

LARGE_HOSTS = 5
TIMERS = ("heartbeat_s", "election_min_s", "election_max_s", "agent_lease_s")
"""Most subjects shorten these. Large clusters keep the defaults, which also costs far less CPU."""


class MixedSubject(Subject):
    """Has no clients of its own: the subjects of the drawn features run beside it."""

    name = MIXED

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._guard = InvariantChecker(world)

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        configuration = draw_configuration(
            seed, choices.pop("hosts"), choices.pop("features", None)
        )
        options = draw_options(seed, configuration, **choices)
        return extended(options) if PARTITIONS in options.subjects else options

    def settings(self) -> dict[str, float]:
        settings = {"store_dead_after_s": load_of(self.options).dead_after_s}
        if self.options.hosts >= LARGE_HOSTS:
            settings |= {name: getattr(Settings(), name) for name in TIMERS}
        return settings

    def changes(self) -> tuple[Change, ...]:
        options = self.options
        changes = [*self._guard.changes(), *probes(self.world)]
        if GroupSubject.name not in options.subjects:
            changes += small_raft(draw_raft(random.Random(f"{self.name} {options.seed}")))
        if StoresSubject.name not in options.subjects:
            changes += small(options, load_of(options))
        return tuple(changes)

    def on_new_group(self) -> None:
        self._guard.forget_holders()

    def begin(self) -> None:
        self._guard.begin()
