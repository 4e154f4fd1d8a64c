"""Drives one simulated run through its phases: start, faults, repair, healing and checking."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal

from quorate.chaos.patches import changed
from quorate.chaos.virtual import learners
from quorate.chaos.virtual.disk_rollbacks import ROLLBACKS
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.garbage import collected_once
from quorate.chaos.virtual.membership import Operator
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World

Verdict = Literal["held", "broken", "unknown"]

CHECK_S = 0.1
BEGIN_S = 20.0
"""The time in which the hosts must elect their first leader."""
HEAL_S = 30.0
"""The time in which the cluster must reach its final state after the faults end."""
ANSWERED_MIN_CALLS = 5


@dataclass(slots=True)
class Report:
    """The result of one simulated run.

    Attributes:
        seed: The seed of the run.
        verdict: `broken` if there was a violation, `unknown` if a checker could not decide or
            fewer than five calls were answered, and otherwise `held`.
        findings: The violations, or the reason for `unknown`.
        hash: The hash of the transcript. Identical runs have equal hashes.
        virtual_s: The length of the run, in virtual seconds.
        events: The number of simulated events.
        heal_s: Virtual seconds from the end of the faults until the cluster had healed.
        counts: The sums of the subjects' `counts()`.
        configuration: The drawn configuration, if the run has one.
    """

    seed: int
    verdict: Verdict
    findings: list[str]
    hash: str
    virtual_s: float
    events: int
    heal_s: float
    counts: dict[str, int] = field(default_factory=dict)
    faults: dict[str, int] = field(default_factory=dict)
    """The number of injected faults of each kind."""
    trace: list[str] = field(default_factory=list)
    """The last notable lines of the transcript. Empty if the run held."""
    configuration: str = ""
    coverage: dict[str, int] = field(default_factory=dict)
    """How often each rare situation was reached."""


class Run:
    """One simulated run of a cluster, its clients and a fault schedule.

    Args:
        options: The parameters of the run, usually from `draw`.
        subjects: The `Subject` classes that provide the clients and checkers.
        echo: A function that receives every transcript line, such as `print`.

    Example:
        ```python
        from quorate.chaos.virtual.draw import draw
        from quorate.chaos.selftest.subjects.group.subject import GroupSubject
        from quorate.chaos.virtual.run import Run

        report = Run(draw(7, ("group",)), [GroupSubject]).run()
        assert report.verdict == "held", report.findings
        ```
    """

    def __init__(
        self,
        options: Options,
        subjects: Sequence[Callable[[World, Options], Subject]],
        *,
        echo: Callable[[str], object] | None = None,
    ) -> None:
        self.options = options
        self.world = World(
            options.seed,
            options.hosts,
            weather=options.weather,
            drift=options.drift,
            skew_s=options.skew_s,
            echo=echo,
            **options.settings,
        )
        self._learners = learners.configure(self.world, options.learners)
        self.subjects = [make(self.world, options) for make in subjects]
        self._healing = list(self.subjects)
        for subject in self.subjects:
            for machine in self.world.machines.values():
                machine.settings.update(subject.settings())
        self.operator = Operator(self.world)
        own = {name: kind for part in self.subjects for name, kind in part.fault_kinds.items()}
        kinds = {**ROLLBACKS, **KINDS, **self.operator.kinds, **own}
        self.nemesis = Nemesis(self.world, options.faults, kinds, self.subjects)
        self.heal_s = self._calm_at = self._heal_by = 0.0
        self._leader = ""
        """The leader at the last poll."""

    # --- phases -----------------------------------------------------------------------------------

    def run(self) -> Report:
        """Start the hosts, inject the faults, wait for healing, and run the checkers.

        Returns:
            The report. The run ends at the first violation, which is reported and not raised.
        """
        changes = [change for subject in self.subjects for change in subject.changes()]
        with self.world.isolated(), collected_once(), changed(changes):
            self._begin()
            if not self.world.findings:
                self.nemesis.begin()
                self.world.go(self.options.seconds)
            if not self.world.findings:
                self.nemesis.calm()
                for subject in self.subjects:
                    subject.calm()
                self._heal()
            report = self._evaluate()
            self.world.end()
            return report

    def _begin(self) -> None:
        world = self.world
        world.transcript.note("seed", self.options.seed, "hosts", "".join(world.machines))
        if self.options.configuration:
            world.transcript.note("configuration:", self.options.configuration)
        for machine in world.machines.values():
            self.nemesis.start(machine)
        if not world.go_until(lambda: world.leader() is not None, BEGIN_S):
            world.find(f"no leader {BEGIN_S:g} s after the start")
            return
        for machine in self._learners:
            learners.admit(world, machine)
        for subject in self.subjects:
            subject.begin()
        self._check()

    def _check(self) -> None:
        leader = self.world.leader()
        if leader is not None and leader.id != self._leader:
            self._leader = leader.id
            self.world.transcript.note(leader.id, "leads")
        for subject in self.subjects:
            subject.look()
        self.world.queue.after(CHECK_S, self._check)

    def _missing(self) -> str:
        busy = (subject.operating() for subject in self.subjects)
        members = self.operator.missing(self.nemesis) or next(filter(None, busy), "")
        if members:
            self._heal_by = min(self.world.now, self._calm_at + HEAL_S) + HEAL_S
            return members
        # A subject that has healed is not asked again: the others keep the cluster busy.
        missing = [(subject, subject.missing()) for subject in self._healing]
        self._healing = [subject for subject, text in missing if text]
        return "; ".join(text for _, text in missing if text)

    def _heal(self) -> None:
        """Allow `HEAL_S` to restore the membership, and then `HEAL_S` for the subjects to heal."""
        world = self.world
        self._calm_at = world.now
        self._heal_by = world.now + HEAL_S
        while not world.go_until(lambda: not self._missing(), self._heal_by - world.now):
            if world.findings:
                break
            if world.now >= self._heal_by:
                world.find(
                    f"after {world.now - self._calm_at:.0f} s without faults: {self._missing()}"
                )
                break
        self.heal_s = world.now - self._calm_at

    def _evaluate(self) -> Report:
        world = self.world
        if not world.findings:
            for subject in self.subjects:
                for text in subject.judge():
                    world.find(text)
        counts: dict[str, int] = {}
        for subject in self.subjects:
            for name, count in subject.counts().items():
                counts[name] = counts.get(name, 0) + count
        verdict: Verdict = "broken" if world.findings else "held"
        answered = counts.get("answered", 0)
        if verdict == "held":
            world.findings += [text for subject in self.subjects for text in subject.doubts()]
            if answered < ANSWERED_MIN_CALLS:
                world.findings.append(f"only {answered} calls were answered: too few for a verdict")
            verdict = "unknown" if world.findings else "held"
        return Report(
            seed=self.options.seed,
            verdict=verdict,
            findings=list(world.findings),
            hash=world.transcript.hash,
            virtual_s=world.now,
            events=world.queue.count,
            heal_s=self.heal_s,
            counts=counts,
            faults=dict(sorted(self.nemesis.counts.items())),
            trace=[] if verdict == "held" else world.transcript.last(),
            configuration=self.options.configuration,
            coverage=dict(sorted(world.coverage.items())),
        )
