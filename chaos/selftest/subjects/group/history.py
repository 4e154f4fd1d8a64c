"""The history of the subject `group`: client operations and their effects in the log.

An operation ends at most once, as `ok`, `no` (certainly not applied) or `unknown`. Written values
are unique. Effects are recorded from the first host that applies each entry, and all other hosts
must agree with it.
"""

from dataclasses import dataclass, field
from typing import Any, Literal

Kind = Literal["add", "set", "cas", "read"]
Outcome = Literal["pending", "ok", "no", "unknown"]
INFINITY = float("inf")


@dataclass(slots=True, eq=False)
class Op:
    """One operation. `add` writes a key of its own; `set`, `cas` and `read` use a register."""

    id: int
    client: str
    kind: Kind
    key: str
    value: str | None
    """The written value, or the result of a read."""
    called: float
    expected: str | None = None
    """The value that a `cas` expects."""
    returned: float = INFINITY
    deadline: float = INFINITY
    outcome: Outcome = "pending"
    index: int = 0
    """The log index reported to the client. For a read, the applied index that it reflects."""
    revision: int = 0
    swapped: bool = True
    """False for a `cas` whose comparison failed."""


@dataclass(slots=True)
class Effect:
    """The effect of one operation, applied at `index` as `revision`."""

    op: Op
    index: int
    revision: int
    version: int
    wrote: bool


@dataclass(slots=True)
class History:
    """All operations in the order of their calls, and all effects in the order of the log."""

    ops: list[Op] = field(default_factory=list)
    effects: dict[int, Effect] = field(default_factory=dict)
    """By operation id."""
    names: dict[tuple[int, int], Op] = field(default_factory=dict)
    """The operation for each (session, sequence number)."""

    written: dict[bytes, Op] = field(default_factory=dict)
    """The operation that writes each encoded value."""

    def invoke(self, op: Op) -> Op:
        self.ops.append(op)
        return op

    def applied(self, index: int, session: int, sequence: int, result: Any) -> str | None:
        """Record the first application of a command. Return a violation, or None."""
        op = self.names.get((session, sequence))
        if op is None:
            return None
        wrote = result[0] != "failed"
        if not wrote and result[1] != "compare_failed":
            return None
        known = self.effects.get(op.id)
        version = result[1] if wrote else 0
        revision = result[0] if wrote else 0
        if known is None:
            self.effects[op.id] = Effect(op, index, revision, version, wrote)
            if op.kind == "add" and wrote and version != 1:
                return f"{op.key} was applied twice: its version is {version}"
            return None
        if (known.revision, known.version, known.wrote) != (revision, version, wrote):
            return f"{op.key} ({op.kind} {op.id}) has two effects: at {known.index} and at {index}"
        return None

    def acknowledged(self) -> list[Op]:
        """Return the acknowledged writes."""
        return [op for op in self.ops if op.outcome == "ok" and op.kind != "read" and op.swapped]
