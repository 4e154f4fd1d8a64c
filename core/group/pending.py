"""The proposer's data types: pending commands, batches, sessions and limits."""

from dataclasses import asdict, dataclass
from operator import attrgetter
from typing import Any, Protocol

from quorate.core.errors import LimitExceeded, QuorateError
from quorate.core.group.failure_rules import Rule
from quorate.core.structures.dicts import totals

COMMAND_OVERHEAD_BYTES = 24
"""A command's size in a batch apart from its arguments: sequence, operation and list headers."""
_FENCE = attrgetter("fence")


@dataclass(frozen=True, slots=True)
class ProposerLimits:
    """The limits of the proposer. Sizes refer to encoded commands."""

    batch_ops_max: int = 1024
    batch_bytes_max: int = 256 * 1024
    inflight_ops_max: int = 4096
    inflight_bytes_max: int = 16 * 1024 * 1024
    command_bytes_max: int = 4 * 1024 * 1024
    """The largest command that the leader accepts (`RaftConfig.batch_bytes_max`)."""
    waiting_ops_max: int = 1_000_000
    silence_s: float = 0.5
    """A command without an answer for this long is sent again."""
    leader_wait_s: float = 3.0
    """Calls fail with `NoLeader` once no leader has been known for this long."""

    def too_large(self, size_bytes: int) -> LimitExceeded:
        """Return the error for a command that exceeds `command_bytes_max`."""
        return LimitExceeded(
            f"the command has about {size_bytes} bytes, but the limit is "
            f"{self.command_bytes_max}: split it"
        )


class Waiter(Protocol):
    """Receives a command's result: an asyncio future, or an object with the same methods."""

    def done(self) -> bool: ...
    def set_result(self, result: Any, /) -> None: ...
    def set_exception(self, exception: Any, /) -> None: ...


@dataclass(slots=True, eq=False)
class Pending:
    """One command and its caller. Instances are compared by identity."""

    command: tuple[Any, ...]
    """(operation, *arguments), as the machine expects it."""
    size_bytes: int
    waiter: Waiter
    deadline: float
    owner: Any = None
    """The `Submitter`, which is notified at the deadline."""
    called_at: float | None = None
    """When the call was made, or None for the command that opens a session."""
    fence: bytes = b""
    """The claims that must be held when the command is applied."""
    bucket: dict[Any, None] | None = None
    sequence: int = 0
    copies: int = 0
    sends: int = 0
    sent_at: float = 0.0
    ahead_bytes: int = 0
    """The bytes in flight when it was sent, including its own."""
    ahead_s: float = 0.0
    """For how long the oldest of those bytes had been in flight."""
    refused: Rule | None = None
    """Why the last copy was refused."""

    def on_deadline(self, now: float) -> None:
        self.owner.on_deadline(self, now)


Ended = list[tuple[Pending, QuorateError]]


@dataclass(slots=True, eq=False)
class Batch:
    """Commands that are sent together."""

    session: int
    ack_low: int
    members: list[Pending]

    def commands(self) -> list[tuple[Any, ...]]:
        """[(sequence, operation, *arguments), ...]"""
        return [(pending.sequence, *pending.command) for pending in self.members]

    def fences(self) -> list[bytes]:
        """Return the fence of each command, or the one that all have, or [] if none has one."""
        if not any(map(_FENCE, self.members)):
            return []
        fences = [*map(_FENCE, self.members)]
        return fences[:1] if fences.count(fences[0]) == len(fences) else fences


@dataclass(slots=True)
class Session:
    """A client session in the group. `opened` is set once the state machine has confirmed it."""

    id: int
    next_sequence: int = 1
    opening: Pending | None = None
    opened: bool = False


@dataclass(slots=True)
class Counters:
    """Totals since the start."""

    submitted: int = 0
    answered: int = 0
    batches: int = 0
    resent: int = 0
    refused: int = 0
    ended_without_answer: int = 0
    sessions: int = 0

    def totals(self) -> dict[str, object]:
        """Return the counters by name, for statistics."""
        return totals(asdict(self))
