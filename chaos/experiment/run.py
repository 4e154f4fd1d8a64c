"""What live and virtual runs of an experiment share: the options, the verdict and the results."""

import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar, cast

from quorate.chaos.experiment.expectations import SKIPPED, evaluate, never_acknowledged
from quorate.chaos.experiment.model import Experiment
from quorate.chaos.experiment.module_state import Variable
from quorate.chaos.experiment.timeline_runner import Send, Stage, Timeline
from quorate.chaos.experiment.workload import MixWorkload, workload_for
from quorate.chaos.live.runner import verdicts
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.live.runner.progress import Echo
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.patches import bug_name
from quorate.chaos.process.records import read_records
from quorate.chaos.report.run_data import RunData, calls_of, faults_of
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict, Word

NAME_CHARS_MAX = 60
"""How much of an experiment's name goes into the name of its folder."""
FINAL_KEYS_PER_S = 500
"""The slowest rate at which a host is expected to do its final reads."""


@dataclass(frozen=True, slots=True)
class ExperimentOptions(RunOptions):
    """The options of a run whose hosts have names of their own."""

    names: tuple[str, ...] = ()
    repeated_by: str = ""

    @property
    def host_ids(self) -> tuple[str, ...]:
        return self.names

    def command(self) -> str:
        return self.repeated_by


def options_for(
    experiment: Experiment,
    folder: str | Path,
    plant: str | None,
    *,
    report: bool,
    virtual: bool = False,
) -> ExperimentOptions:
    """Return the options of one run; see `run_live`."""
    words = ["quorate", "chaos", "run", str(experiment.path), "--seed", str(experiment.seed)]
    name = bug_name(plant)
    words += [*(["--virtual"] if virtual else []), *(["--plant", name] if name else [])]
    return ExperimentOptions(
        workload=experiment.name,
        hosts=len(experiment.hosts),
        seconds=experiment.duration_s,
        seed=experiment.seed,
        folder=folder,
        plant=plant,
        calm_s=0.0,
        report=report,
        names=tuple(experiment.hosts),
        repeated_by=shlex.join(words),
    )


class ExperimentRun(Run):
    """A run whose load and faults are those of an experiment."""

    workload: MixWorkload
    timeouts: ClassVar[Mapping[str, float]] = {}
    virtual: ClassVar[bool] = False

    def __init__(self, experiment: Experiment, options: RunOptions, echo: Echo) -> None:
        self.experiment = experiment
        workload = workload_for(
            experiment.operations, options.host_ids, experiment.agents, experiment.path.parent
        )
        super().__init__(options, echo, workload)
        # The results name the faults, but the timeline injects them.
        faults = dict.fromkeys(action.kind for action in experiment.timeline)
        names = ", ".join(name for name in faults if name not in ("heal", "start"))
        self.options = replace(options, nemesis=names or options.nemesis)
        self.host_settings = experiment.hosts
        inserts = [one for one in experiment.operations if one.kind == "insert"]
        keys = experiment.duration_s * sum(one.rate * len(one.hosts) for one in inserts)
        keys += sum(action.count for action in experiment.timeline)
        self.final_s += keys / FINAL_KEYS_PER_S
        self._timeline: Timeline | None = None
        self._changed_elsewhere: set[Variable] = set()

    def _label(self) -> tuple[str, str]:
        return self.experiment.name[:NAME_CHARS_MAX], "virtual" if self.virtual else "live"

    def begin(self, stage: Stage, send: Send) -> Timeline:
        """Create the timeline, whose 0 s is now. Call this just before the load starts."""
        hosts, clients = self.options.host_ids, self.experiment.clients
        timeline = Timeline(stage, hosts, self._on_fault, send, clients, self._holder)
        self._timeline = timeline
        first_s = min((one.at_s for one in self.experiment.timeline), default=0.0)
        self._calm = (timeline.began_s, timeline.began_s + (first_s or self.experiment.duration_s))
        return timeline

    def _holder(self, name: str) -> str:
        """Return the process that has recorded the highest token under a name, if any."""
        holders: dict[int, str] = {}
        with suppress(ValueError):  # the expectations report damaged records
            for record in read_records(self.folder.path, 0.0):
                if record.name == name and type(token := record.fields.get("token")) is int:
                    holders[token] = record.process
        return holders[max(holders)] if holders else ""

    def is_unready(self, host: str) -> bool:
        """Return whether a host's clients must still wait for its rolling restart."""
        return self._timeline is not None and host in self._timeline.unready

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        if event.get("k") == "changed":
            self._changed_elsewhere.update(map(tuple, event["variables"]))
        super()._on_event(host, event)

    def _facts(self) -> dict[str, Any]:
        facts = super()._facts() | {
            "title": self.experiment.name,
            "description": self.experiment.description,
            "virtual": self.virtual,
            "hosts": list(self.options.host_ids),
        }
        if (timeline := self._timeline) is not None:
            facts["zero_s"] = timeline.began_s
            facts["timeline"] = [timeline.began_s, timeline.ended_s]
            facts["duration_s"] = timeline.ended_s - timeline.began_s
        return facts

    def _summary(
        self, history: History, evaluated: list[Verdict], per_s: float
    ) -> verdicts.Summary:
        against = [] if self._timeline is None else list(self._timeline.failures)
        answered = {op.f for op in verdicts.acknowledged(history)}
        if self._timeline is not None and self.failure is None:
            against += never_acknowledged(self.experiment, calls_of(history, 0.0))
        elif self.experiment.operations and not answered - {"final", "conflicts"}:
            against.append("no operation was acknowledged")
        expected = self._expected(history, evaluated)
        if verdicts.NO_VERDICT in evaluated:  # the mix has no operation on a store
            evaluated = [verdict for verdict in evaluated if verdict != verdicts.NO_VERDICT]
            if not (expected or self._doubts):
                self._doubts.append("nothing was checked: add an expectation")
        # An expectation says nothing about faults that did not happen as written.
        words = [] if against else [one["verdict"] for one in expected]
        counted = [Verdict(cast(Word, word), "", 0) for word in words if word != SKIPPED]
        found = verdicts.summary(
            [*evaluated, *counted], per_s=None, against=against, doubts=self._doubts
        )
        return replace(found, verdicts=evaluated, expectations=expected)

    def _expected(self, history: History, evaluated: list[Verdict]) -> list[dict[str, str]]:
        """Evaluate the expectations. They are all unknown if the run ended early."""
        timeline = self._timeline
        if timeline is None or self.failure is not None:
            return [
                {"text": one.text, "verdict": "unknown", "reason": "the run ended early"}
                for one in self.experiment.expectations
            ]
        zero_s = timeline.began_s
        calls, faults = calls_of(history, zero_s), faults_of(self.faults, zero_s)
        record = RunData(self.folder.path.name, self._facts(), calls, faults, history, zero_s)
        return evaluate(
            self.experiment, record, evaluated, self._changed_elsewhere, self.folder.path
        )
