"""The values that the driver exchanges with the replicated state (`state_adapter.py`).

A snapshot is the durable state at one index, and replaces another host's state atomically.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.core.raft.members import Configuration
from quorate.core.values import codec

Results = list[tuple[int, int, Any]]
"""(session, sequence, result) for each command of an entry."""

Done = Callable[[Exception | None], None]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot's description, which is sent with its bytes."""

    id: str
    index: int
    term: int
    size: int
    sha256: str
    configuration: Configuration

    def to_wire(self) -> bytes:
        return codec.dumps(
            [self.id, self.index, self.term, self.size, self.sha256, self.configuration.to_wire()]
        )

    @classmethod
    def from_wire(cls, data: bytes) -> Snapshot:
        """Raises `codec.Malformed` or `ValueError` for bytes that are not a description."""
        row: list[Any] = codec.loads(data)
        kinds = [str, int, int, int, str, list]
        if type(row) is not list or [type(part) for part in row] != kinds:
            raise codec.Malformed("a snapshot's description is malformed")
        if min(row[1:4]) < 0:
            raise codec.Malformed("a snapshot's description has a negative number")
        return cls(row[0], row[1], row[2], row[3], row[4], Configuration.from_wire(row[5]))
