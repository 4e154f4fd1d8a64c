"""The history of the subject `agents`: calls, turns, effects and activations.

An agent records each turn when it begins, with the sequence number that the sender assigned.
"""

from dataclasses import dataclass, field
from itertools import count
from typing import Any, Literal

Outcome = Literal["pending", "ok", "no", "unknown"]
INFINITY = float("inf")
Source = str
"""A sender: `program <host>.<life>` or `agent <name>.<epoch>`."""


@dataclass(slots=True, eq=False)
class AgentCall:
    """One call of a program. Times are virtual seconds."""

    id: int
    kind: str
    host: str
    name: str
    called: float
    deadline: float
    plan: dict[str, Any] = field(default_factory=dict)
    returned: float = INFINITY
    outcome: Outcome = "pending"
    reason: str = ""
    value: Any = None


@dataclass(slots=True, eq=False)
class TurnRow:
    """One message that an agent began to handle."""

    name: str
    life: int
    epoch: int
    host: str
    source: Source
    number: int
    message: int
    """The id of the call, or of the message that an agent sent."""
    began: float
    ended: float = INFINITY
    """When its method returned; infinite if it never did."""
    caller_over: bool = False
    """Whether the sending activation was known to be superseded when the message arrived."""
    rests_on: list[int] | tuple[()] = ()
    """The last strong write that the sending turn had read, if any."""


@dataclass(slots=True)
class FencedOp:
    """A local action that is guarded only by `fence.check()`."""

    at: float
    name: str
    life: int
    token: int
    host: str


@dataclass(slots=True)
class Effect:
    """A write that the external register accepted."""

    at: float
    name: str
    token: int
    turn: TurnRow


@dataclass(slots=True)
class ActivationStart:
    """The start of an activation."""

    at: float
    name: str
    life: int
    epoch: int
    host: str


@dataclass(slots=True)
class Record:
    """All events of one run, in order."""

    calls: dict[int, AgentCall] = field(default_factory=dict)
    own_moves: list[AgentCall] = field(default_factory=list)
    """The moves of drains and of rebalancing, except those that said `not_applied`."""
    turns: list[TurnRow] = field(default_factory=list)
    acts: list[FencedOp] = field(default_factory=list)
    effects: list[Effect] = field(default_factory=list)
    activated: list[ActivationStart] = field(default_factory=list)
    restored: list[tuple[str, int, int, int]] = field(default_factory=list)
    """(name, incarnation, epoch of the checkpoint, epoch under which it was restored)"""
    ids: count[int] = field(default_factory=lambda: count(1))
    _numbers: dict[tuple[Source, str], int] = field(default_factory=dict)

    def number(self, source: Source, target: str) -> int:
        """The number of the next message of `source` to `target`."""
        key = (source, target)
        self._numbers[key] = found = self._numbers.get(key, 0) + 1
        return found

    def begin(self, call: AgentCall) -> AgentCall:
        self.calls[call.id] = call
        return call
