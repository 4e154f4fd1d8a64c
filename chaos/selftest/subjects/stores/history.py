"""The history of the subject `stores`: client calls, and the updates that replicas made.

A call ends at most once, as `ok`, `no` (not applied, or a read that was not served) or `unknown`.
Written values are unique. A *dot* is the (actor, sequence number) that identifies an update.
"""

from dataclasses import dataclass, field
from typing import Any, Literal

from quorate.consistency.store.receipts import Version

Outcome = Literal["pending", "ok", "no", "unknown"]
Kind = Literal["put", "delete", "operate", "get", "strong_put", "strong_get", "promote", "update"]
Level = Literal["local", "eventual", "session", "bounded", "strong", "crdt"]
INFINITY = float("inf")
Dot = tuple[int, int]
Vector = dict[int, int]

WRITES: tuple[Kind, ...] = ("put", "delete", "operate", "strong_put", "promote", "update")


@dataclass(slots=True)
class ObservedRead:
    """The result of a read."""

    value: Any
    siblings: list[Any]
    version: Version | None
    type: str
    saw: Vector
    """The updates that the session's later reads must reflect."""
    host: str
    """The host that answered."""
    context: Vector
    """The causal context of the key on that host, including collected tombstones."""


@dataclass(slots=True, eq=False)
class Call:
    """One call of a client. Times are virtual seconds."""

    id: int
    session: str
    host: str
    kind: Kind
    level: Level
    store: str
    key: str
    called: float
    deadline: float
    operation: tuple[str, str, list[Any]] | None = None
    """(CRDT kind, op, arguments)"""
    value: Any = None
    own: Any = None
    """The number that this call adds or removes."""
    durable: bool = True
    wait_for: int = 1
    bound_ms: int = 0
    unreachable: tuple[str, ...] = ()
    """The hosts whose writes a bounded read reported that it may miss."""
    returned: float = INFINITY
    outcome: Outcome = "pending"
    reason: str = ""
    dot: Dot | None = None
    stamp: int = 0
    index: int = 0
    """The log index of a strong write."""
    strong_version: int = 0
    """The key's version after a strong write."""
    holders: tuple[str, ...] = ()
    achieved_durable: bool = False
    seen: ObservedRead | None = None
    on_owner: bool = True
    """Whether the calling host owned the key when the call began."""
    degraded: bool = False
    """Whether a strong call fell back to the local plane."""

    @property
    def writes(self) -> bool:
        return self.kind in WRITES

    @property
    def name(self) -> str:
        return f"{self.store}/{self.key}"


@dataclass(slots=True, eq=False)
class Edit:
    """One update of the local plane, as a replica made it."""

    host: str
    store: str
    key: str
    dot: Dot
    """Its last dot, where it took several."""
    stamp: int
    value: Any
    """The decoded value, or [kind, op, arguments] for a CRDT."""
    is_delete: bool
    overwrote: Vector
    """The key's causal context before the update."""
    at: float
    acked: bool = False
    """Whether a client was told that the update is durable."""
    excused: str = ""
    """The reason why the update may be lost, such as the loss of every disk that held it."""

    @property
    def name(self) -> str:
        return f"{self.store}/{self.key}"

    @property
    def sure(self) -> bool:
        """Whether the update must survive to the end."""
        return self.acked and not self.excused


@dataclass(slots=True)
class Calls:
    """All calls in the order in which they were made, and all updates by their dots."""

    all: list[Call] = field(default_factory=list)
    events: list[tuple[Call, bool]] = field(default_factory=list)
    """The starts (False) and ends (True) of all calls, in order."""
    made: dict[Dot, Edit] = field(default_factory=dict)

    def begin(self, call: Call) -> None:
        self.all.append(call)
        self.events.append((call, False))

    def end(self, call: Call) -> None:
        self.events.append((call, True))
