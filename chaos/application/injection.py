"""Injects the faults of a test, and determines whether any of them met the application's code.

Every fault has a name and its own random generator, so that a test can be replayed with a subset:
`r3` strikes at a random time, `a3` is aimed at a call, `l3` is aimed at one line of code,
`f3` meets the first call of a `run`, and `t3` takes the application past a threshold.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial

from quorate.chaos.application.call_observer import Call, Role, observing
from quorate.chaos.application.situation_counter import SituationCounter
from quorate.chaos.application.targeted_faults import AIMED, EARLY, OPENING, Aimed, Targeter
from quorate.chaos.application.timeline import Timeline
from quorate.chaos.patches import Change
from quorate.chaos.virtual.cluster import FAULTS, KILLS, PER_S, PLAN_S, VirtualCluster
from quorate.chaos.virtual.faults import CLOCKS, possible
from quorate.chaos.virtual.nemesis import FaultSpec, plan
from quorate.chaos.virtual.threshold_faults import SHARES

AIMED_SHARE = 0.4
"""The rate of each kind of aimed fault, as a share of the rate of random faults."""
EARLY_PROBABILITY = 0.5
"""The probability that a kind of aimed fault is ready when the test begins."""
SKIPPED_CALLS_MAX = 4
"""Before any line is known, a fault skips up to this many calls, so that the seeds differ."""
IDEMPOTENT_WEIGHT = 0.2
"""How often a call with a request ID is aimed at, relative to other calls."""
RECENT_S = 5.0
"""A later fault is aimed at one of the lines that made a call within this time. Otherwise it would
mostly meet the call that follows the application's longest wait.
"""
LINE_PROBABILITY = 0.7
"""The probability that a line gets its own fault of each kind that fits it. The scheduled faults
alone are too few: in a test of some seconds, they miss most lines.
"""
LINES_MAX = 10
"""Beyond this many lines the probability falls, so that a large application makes progress."""
LINE_DELAY_S = 1.0
"""A line's own fault waits at least this long after its first call, which spares short tests.
Jobs and steps do not wait, because the cluster repeats them without help from the test.
"""


@dataclass(slots=True)
class _Armed:
    """A fault that waits for a call."""

    name: str
    kind: str
    strike: Aimed
    rng: random.Random
    roles: tuple[Role, ...] | None = None
    exposes: tuple[Role, ...] = ()
    skips: int = 0
    site: str | None = None


class Injection:
    """The faults of one test.

    Args:
        cluster: The cluster under test.
        kinds: The kinds of fault that the test asks for.
        per_s: The average number of random faults per virtual second.
        has_programs: Returns whether the application runs code of its own on the hosts.

    Attributes:
        only: The names of the faults to inject, or None for all.
        struck: The names of the faults that were injected, in order.
        met: Whether a fault was injected during or between calls of the application.
    """

    def __init__(
        self,
        cluster: VirtualCluster,
        kinds: Sequence[str],
        per_s: float,
        has_programs: Callable[[], bool],
    ) -> None:
        self._cluster, self._world, self._nemesis = cluster, cluster.world, cluster.nemesis
        self.wanted = bool(kinds)
        self.kinds, self._per_s = possible(kinds, len(self._world.machines)), per_s
        self._aimed_kinds = [kind for kind, aim in AIMED.items() if aim.needs in self.kinds]
        self._aimed_per_s = per_s or PER_S
        self._has_programs = has_programs
        self._lines: set[tuple[str, str]] = set()
        self.timeline = Timeline(lambda: self._world.now + self._world.queue.skipped_s)
        self.only: Collection[str] | None = None
        self.struck: list[str] = []
        self.met = False
        self.calls = 0
        self._targeter = Targeter(cluster)
        self.situations = SituationCounter(cluster, has_faults=bool(set(kinds) - {"deploy"}))
        self._armed: dict[str, _Armed] = {}
        self._last_calls: dict[tuple[Role, str], tuple[float, Call]] = {}
        self._runs = 0
        self._on = self._next_call_meets = self._struck_in_run = False

    def changes(self) -> list[Change]:
        """Return the patches to apply while the test runs."""
        transcript = self._world.transcript
        note = transcript.note

        def noted(*words: object) -> None:
            note(*words)
            self.timeline.note(*words)

        return [
            (transcript, "note", noted),
            *observing(self),
            *self._targeter.changes(),
        ]

    def begin(self) -> None:
        """Inject faults until `calm` is called."""
        self._nemesis.over, self._on = False, True
        self._runs += 1
        if self._runs == 1:
            self._schedule()
        if self.kinds:
            self._arm_opening()

    def calm(self) -> None:
        """Stop injecting faults, and repair the active ones."""
        self._on = self._struck_in_run = False
        self._targeter.calm()
        if not self._nemesis.over:
            self._nemesis.calm()

    # --- the application's calls ------------------------------------------------------------------

    def on_begin(self, call: Call) -> None:
        """Record a call, and offer it to the faults that wait for one."""
        if call.method == "work" and (host := self._cluster.hosts.get(call.host)):
            self._cluster.loop.processes.adopt_worker(host)  # before a fault can meet the call
        self.calls += 1
        self.met |= self._next_call_meets or self._struck_in_run
        self._last_calls[call.role, call.site] = self._world.now, call
        self.timeline.begin(call)
        self.situations.on_begin(call)
        self._plan_for_line(call)
        self._offer(call)

    def on_end(self, call: Call) -> None:
        """Record the end of a call, and offer it to the faults that wait for one."""
        self.timeline.end(call)
        self.situations.on_end(call)
        self._targeter.on_end(call)
        self._offer(call)

    def preparation(self) -> Awaitable[object] | None:
        """Return the move of an agent that is in progress. A short test would outrun it."""
        moving = self._targeter.moving
        return None if moving is None or moving.done() else asyncio.wait([moving])

    def _offer(self, call: Call) -> None:
        for key, armed in list(self._armed.items()) if self.is_on() else ():
            if armed.site is not None and call.site != armed.site:
                continue
            if call.role in armed.exposes and self._targeter.expose(call, armed.rng):
                self.struck.append(armed.name)
            if armed.roles is not None and call.role not in armed.roles:
                continue
            if armed.skips:
                armed.skips -= bool(call.outcome)
                continue
            if armed.strike(self._targeter, call, armed.rng):
                del self._armed[key]
                self._count(armed.name, armed.kind)
                self.met = True
                return

    # --- the schedule -----------------------------------------------------------------------------

    def is_on(self) -> bool:
        """Return whether faults are being injected."""
        return self._on and not self._nemesis.over

    def _is_chosen(self, name: str) -> bool:
        return self.only is None or name in self.only

    def _count(self, name: str, kind: str) -> None:
        counts = self._nemesis.counts
        counts[kind] = counts.get(kind, 0) + 1
        if name not in self.struck:
            self.struck.append(name)
        self._struck_in_run = True
        self._next_call_meets |= self.calls > 0
        self.met |= bool(self.timeline.open)
        self.met |= (kind in CLOCKS or kind in SHARES) and self._has_programs()  # without any call

    def _schedule(self) -> None:
        seed, after = self._world.seed, self._world.queue.after
        # Two schedules, so that a seed keeps its random faults when a test adds a threshold.
        brief = [kind for kind in self.kinds if kind not in SHARES]
        long = [kind for kind in self.kinds for _ in range(SHARES.get(kind, 0))]
        for letter, plan_seed, kinds, per_s in (
            ("r", seed, brief, self._per_s),
            ("t", f"thresholds {seed}", long, self._aimed_per_s * len(long) / 2),
        ):
            for number, fault in enumerate(plan(plan_seed, kinds, per_s, PLAN_S) if per_s else ()):
                after(fault.at_s, partial(self._strike, f"{letter}{number}", fault))
        kinds = self._aimed_kinds
        rng = random.Random(f"early {seed}")
        early = [
            FaultSpec(0.0, kind, rng.getrandbits(32))
            for kind in kinds
            if kind in EARLY and rng.random() < EARLY_PROBABILITY
        ]
        per_s = self._aimed_per_s * AIMED_SHARE * max(1, len(kinds))
        later = plan(f"aimed {seed}", kinds, per_s, PLAN_S)
        for number, fault in enumerate((*early, *later)):
            if fault.at_s:
                after(fault.at_s, lambda name=f"a{number}", fault=fault: self._arm(name, fault))
            else:
                self._arm(f"a{number}", fault)

    def _strike(self, name: str, fault: FaultSpec) -> None:
        if not self.is_on() or not self._is_chosen(name):
            return
        if self._inject(fault.kind, random.Random(fault.seed)):
            self._count(name, fault.kind)

    def _inject(self, kind: str, rng: random.Random) -> bool:
        """Inject a fault, and return whether it had a victim."""
        machines, entries = self._world.machines.values(), self.timeline.entries
        awake, lines = [machine for machine in machines if machine.awake], len(entries)
        FAULTS[kind](self._nemesis, rng)
        if kind in KILLS or kind.startswith("pause"):
            # The fault's own line may name the host that is spared.
            del entries[lines:]
            if hit := "+".join(machine.id for machine in awake if not machine.awake):
                self.timeline.note("nemesis:", kind.partition("_")[0], hit)
        return len(entries) > lines

    def _arm(self, name: str, fault: FaultSpec) -> None:
        if not self.is_on() or not self._is_chosen(name):
            return
        aim, since_s = AIMED[fault.kind], self._world.now - RECENT_S
        rng = random.Random(fault.seed)
        armed = _Armed(name, fault.kind, aim.strike, rng, aim.roles, aim.exposes)
        self._armed[fault.kind] = armed
        weights = {
            site: IDEMPOTENT_WEIGHT if call.has_request_id else 1.0
            for (role, site), (at_s, call) in self._last_calls.items()
            if role in aim.roles and at_s >= since_s
        }
        if weights:
            (armed.site,) = armed.rng.choices(list(weights), list(weights.values()))
        else:
            armed.skips = armed.rng.randint(0, SKIPPED_CALLS_MAX)

    def _plan_for_line(self, call: Call) -> None:
        """Give a line its own faults when it makes its first call."""
        if call.has_request_id or not self.is_on():
            return
        for kind in self._aimed_kinds:
            aim = AIMED[kind]
            if call.role not in aim.roles or (kind, call.site) in self._lines:
                continue
            name = f"l{len(self._lines)}"
            self._lines.add((kind, call.site))
            rng = random.Random(f"line {name} {self._world.seed}")
            probability = LINE_PROBABILITY * min(1.0, LINES_MAX / len(self._lines))
            if rng.random() < probability and self._is_chosen(name):
                armed = _Armed(name, kind, aim.strike, rng, aim.roles, aim.exposes, 0, call.site)
                delay_s = LINE_DELAY_S + rng.random() / self._aimed_per_s
                if call.role == "work":
                    self._armed[name] = armed
                else:
                    self._world.queue.after(delay_s, partial(self._armed.__setitem__, name, armed))

    def _arm_opening(self) -> None:
        """Make the first call of this `run` meet a fault, however short the `run` is."""

        def any_kind(_: Targeter, call: Call, rng: random.Random) -> bool:
            if not call.outcome or call.is_in_turn:
                return False  # a caller is waiting, and would not learn its outcome
            kinds = rng.sample(self.kinds, len(self.kinds))
            return any(self._inject(kind, rng) for kind in kinds)

        name = f"f{self._runs}"
        self._armed.pop("first_call", None)
        if self._is_chosen(name):
            strike = next((OPENING[kind] for kind in OPENING if kind in self.kinds), any_kind)
            rng = random.Random(f"first call {self._runs} {self._world.seed}")
            self._armed["first_call"] = _Armed(name, "first_call", strike, rng)
