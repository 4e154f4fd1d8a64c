"""The options and the result of a chaos test."""

import dataclasses
import json
import shlex
import string
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from quorate.chaos.patches import bug_name
from quorate.chaos.report.outages import Service, headline
from quorate.chaos.report.units import many
from quorate.consistency.check.verdict import Verdict
from quorate.core.errors import UsageError
from quorate.hosts.settings.value_checks import checked_path

Word = Literal["held", "broken", "unknown", "invalid"]
EXIT_CODES: dict[Word, int] = {"held": 0, "broken": 1, "unknown": 3, "invalid": 4}
HOSTS_MAX = 9
SECONDS_MAX = 7 * 24 * 3600.0
OPERATIONS_PER_S_MIN = 100.0
"""A test with lower throughput before the faults is invalid."""
FAST = {"heartbeat_s": 0.1, "election_min_s": 0.4, "election_max_s": 0.8}


@dataclass(frozen=True, slots=True)
class RunOptions:
    """The options of one chaos test. Raises `UsageError` for a value that is out of range."""

    workload: str = "register"
    """A name from `quorate chaos list`, or "module:Class"."""
    nemesis: str = "none"
    """A fault's name. "a,b" injects faults in turn, and "a+b" injects them together."""
    hosts: int = 3
    seconds: float = 20.0
    """The duration of the faults. The test also runs for `calm_s` before and after them."""
    seed: int = 1
    rate: float | None = None
    """Operations per second for each client. Defaults to the workload's rate."""
    clients: int | None = None
    """Clients per host. Defaults to the workload's number."""
    folder: str | Path = "runs"
    plant: str | None = None
    """A bug to inject into the hosts, as "module:name". See `patches.changes_of`."""
    settings: Mapping[str, Any] = field(default_factory=dict[str, Any])
    """Keyword arguments for every `Host`."""
    calm_s: float = 3.0
    report: bool = True

    def __post_init__(self) -> None:
        object.__setattr__(self, "folder", checked_path(self.folder, "folder"))
        if not 1 <= self.hosts <= HOSTS_MAX:
            raise UsageError(f"hosts must be 1 to {HOSTS_MAX}, not {self.hosts}")
        if not 0 < self.seconds <= SECONDS_MAX:
            raise UsageError(f"seconds must be above 0, not {self.seconds:g}")
        if self.rate is not None and self.rate <= 0:
            raise UsageError(f"rate must be above 0, not {self.rate:g}")
        if self.clients is not None and self.clients < 1:
            raise UsageError(f"clients must be above 0, not {self.clients}")

    @property
    def host_ids(self) -> tuple[str, ...]:
        """The IDs of the hosts: `a`, `b`, `c` and so on."""
        return tuple(string.ascii_lowercase[: self.hosts])

    def command(self) -> str:
        """Return the command that repeats the test."""
        parts = ["quorate", "chaos", "run", "--workload", self.workload, "--nemesis", self.nemesis]
        parts += ["--hosts", str(self.hosts), "--seconds", f"{self.seconds:g}"]
        parts += ["--seed", str(self.seed)]
        optional = {"rate": self.rate, "clients": self.clients, "plant": bug_name(self.plant)}
        for name, value in optional.items():
            if value is not None:
                parts += [f"--{name}", str(value)]
        for name, value in self.settings.items():
            parts += ["--set", f"{name}={json.dumps(value, default=str)}"]
        return shlex.join(parts)

    def as_dict(self) -> dict[str, Any]:
        """Return the options as plain values for `run.json`."""
        body = {one.name: getattr(self, one.name) for one in dataclasses.fields(self)}
        return {**body, "folder": str(self.folder), "settings": dict(self.settings)}


@dataclass(frozen=True, slots=True)
class RunResult:
    """The result of a chaos test. Only the verdict `held` is a pass."""

    verdict: Word
    verdicts: list[Verdict]
    operations: int
    """The number of acknowledged operations."""
    per_s: float
    """Acknowledged operations per second before the faults."""
    faults: int
    """The number of faults that began."""
    folder: Path
    notes: list[str] = field(default_factory=list)
    """The reasons why the test is invalid or inconclusive, if any."""
    interrupted: bool = False
    outages: list[Service] = field(default_factory=list)
    """The outages of each consistency level, in seconds since the test began."""
    expectations: list[dict[str, str]] = field(default_factory=list)
    """The `text`, `verdict` and `reason` of each expectation of an experiment."""
    report: Path | None = None
    """The HTML report, if one was written."""

    @property
    def exit_code(self) -> int:
        return 130 if self.interrupted else EXIT_CODES[self.verdict]

    def text(self) -> str:
        """Return a readable summary, including any counterexample. It ends with the verdict."""
        lines = [
            f"{self.verdict}: {self.operations} operations acknowledged, {self.per_s:.0f}/s "
            f"before the faults, {many(self.faults, 'fault')}"
        ]
        lines += [f"  {note}" for note in self.notes]
        for verdict in self.verdicts:
            lines += [f"  {line}" for line in verdict.text().splitlines()]
        return "\n".join([*lines, f"folder: {self.folder}", "", *self.ending()])

    def ending(self) -> list[str]:
        """Return the last lines of `text`: outages, expectations, verdict and report."""
        lines = [*headline(self.outages), ""] if self.outages else []
        for one in self.expectations:
            lines += [f"{one['verdict']:<8}{one['text']}", f"{'':<8}{one['reason']}"]
        lines += [""] if self.expectations else []
        return [*lines, f"verdict: {self.verdict}", f"report: {self.report or 'not written'}"]
