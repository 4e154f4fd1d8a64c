"""The result of a checker: `held`, `broken` or `unknown`, with anomalies and a counterexample.

`unknown` is never a pass. A history with nothing to check is also `unknown`.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from quorate.consistency.check.history import History, Operation, describe
from quorate.consistency.check.timeline import timeline

Word = Literal["held", "broken", "unknown"]
ANOMALIES_SHOWN_MAX = 10
EXIT_CODES: dict[Word, int] = {"held": 0, "broken": 1, "unknown": 3}


@dataclass(frozen=True, slots=True)
class Anomaly:
    """One violation that a checker has found.

    Attributes:
        kind: The type of violation, such as `stale-read` or `lost-element`.
        text: A description.
        operations: The operations that demonstrate it.
    """

    kind: str
    text: str
    operations: tuple[Operation, ...] = ()


@dataclass(slots=True)
class Verdict:
    """The result of checking one history against one model.

    Attributes:
        verdict: `held`, `broken` or `unknown`.
        model: The name of the model.
        anomalies: The violations that were found.
        notes: Remarks, including the reasons for an `unknown` verdict.
    """

    verdict: Word
    model: str
    operations: int
    """The number of operations that were checked."""
    anomalies: list[Anomaly] = field(default_factory=list)
    counterexample: History | None = None
    """A small history that violates the same model, if the verdict is `broken`."""
    steps: int = 0
    """The number of search steps, or 0 if there was no search."""
    notes: list[str] = field(default_factory=list)

    @property
    def exit_code(self) -> int:
        """The exit code of `quorate check`: 0 for held, 1 for broken and 3 for unknown."""
        return EXIT_CODES[self.verdict]

    @property
    def kinds(self) -> set[str]:
        """The distinct kinds of the anomalies."""
        return {anomaly.kind for anomaly in self.anomalies}

    def as_dict(self) -> dict[str, Any]:
        """Convert the verdict for JSON output.

        Returns:
            The verdict's fields as plain values.
        """
        example = self.counterexample
        return {
            "verdict": self.verdict,
            "model": self.model,
            "operations": self.operations,
            "steps": self.steps,
            "anomalies": [
                {
                    "kind": anomaly.kind,
                    "text": anomaly.text,
                    "operations": list(map(_plain, anomaly.operations)),
                }
                for anomaly in self.anomalies
            ],
            "counterexample": None if example is None else list(map(_plain, example.operations)),
            "notes": self.notes,
        }

    def text(self) -> str:
        """Format the verdict for display.

        Returns:
            The result, the notes, the first ten anomalies, and the counterexample as a timeline.
        """
        lines = [f"{self.verdict}: {self.model}, {self.operations} operations, {self.steps} steps"]
        lines += [f"  note: {note}" for note in self.notes]
        lines += [f"  {one.kind}: {one.text}" for one in self.anomalies[:ANOMALIES_SHOWN_MAX]]
        more = len(self.anomalies) - ANOMALIES_SHOWN_MAX
        if more > 0:
            lines.append(f"  and {more} more")
        if self.counterexample is not None:
            lines += ["", f"counterexample ({len(self.counterexample.operations)} operations):"]
            lines += timeline(self.counterexample)
        return "\n".join(lines)


def _plain(operation: Operation) -> dict[str, Any]:
    return {
        "line": operation.line,
        "process": operation.process,
        "start": operation.start,
        "end": operation.end,
        "outcome": operation.outcome,
        "what": describe(operation),
    }


def evaluated(
    model: str,
    operations: int,
    anomalies: Sequence[Anomaly],
    *,
    history: History,
    counterexample: History | None = None,
    unknown: Iterable[str] = (),
    notes: Iterable[str] = (),
    steps: int = 0,
) -> Verdict:
    """Build a verdict: `broken` with anomalies, else `unknown` with doubts, else `held`.

    The counterexample defaults to the operations of the first anomaly.
    """
    doubts = list(unknown)
    if not operations:
        doubts.append("the history has no operations that this model checks")
    if anomalies and counterexample is None:
        counterexample = history.only(set(anomalies[0].operations))
    word: Word = "broken" if anomalies else "unknown" if doubts else "held"
    all_notes = [*history.notes, *notes, *doubts]
    return Verdict(word, model, operations, list(anomalies), counterexample, steps, all_notes)
