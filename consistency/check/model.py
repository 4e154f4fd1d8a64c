"""The interface between the linearizability checker and a sequential model."""

from collections.abc import Sequence
from itertools import repeat
from typing import NamedTuple, Protocol

from quorate.consistency.check.history import Operation
from quorate.consistency.check.verdict import Anomaly
from quorate.consistency.check.wgl import Call, Code, Search, State, Step, search


class Compiled(NamedTuple):
    """Operations prepared for the search, without those that constrain nothing.

    `reads[i]` is True if operation i never changes the state.
    """

    operations: list[Operation]
    codes: list[Code]
    reads: list[bool]
    initial: State
    step: Step
    needs: Sequence[State | None] | None = None
    gives: Sequence[State | None] | None = None
    """As in `Call`, where the model can tell."""

    def calls(self) -> list[Call]:
        needs = self.needs or repeat(None)
        gives = self.gives or repeat(None)
        rows = zip(self.operations, self.codes, self.reads, needs, gives, strict=False)
        return [
            Call(op.invoked, op.ended, code, pure, needed, given)
            for op, code, pure, needed, given in rows
        ]

    def search(self, steps_max: int) -> Search:
        """Search for a linearization of the operations."""
        return search(self.calls(), self.initial, self.step, steps_max)


Rounds = list[list[list[Operation]]]


class Model(Protocol):
    """A sequential specification."""

    name: str

    def partition(self, operations: Sequence[Operation]) -> list[tuple[str, list[Operation]]]:
        """Split a history into named, independent parts. Raises `MalformedHistory`."""
        ...

    def compile(self, operations: Sequence[Operation]) -> Compiled: ...

    def signs(self, operations: Sequence[Operation]) -> tuple[list[Anomaly], bool]:
        """Return the anomalies found without a search, and whether finding none is a proof."""
        ...

    def removable(self, operations: Sequence[Operation]) -> Rounds:
        """Return groups of operations whose removal preserves linearizability, for shrinking.

        The groups come in rounds, in the order to try them. Groups in one round do not overlap.
        """
        ...
