"""The driver's interface to the replicated state, for both real disks and the simulator.

`apply` is called once for each committed entry, in order. Its changes and the applied index become
durable together. A snapshot is the durable state at one index, and replaces another host's state
atomically.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.core import codec
from quorate.core.raft.members import Configuration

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


class ReplicatedState(Protocol):
    """The replicated machine with its store and its snapshots."""

    @property
    def applied_index(self) -> int: ...

    @property
    def durable_index(self) -> int:
        """The applied index that a restart would find."""
        ...

    @property
    def dirty(self) -> bool:
        """Whether any applied entry is not yet durable."""
        ...

    @property
    def wants_flush(self) -> bool:
        """Whether enough changes have accumulated that a flush should start now."""
        ...

    @property
    def overloaded(self) -> bool:
        """Whether the unflushed changes are at their limit, so applying must wait for a flush."""
        ...

    @property
    def entry_writes(self) -> int:
        """About how many rows the last applied entry wrote or deleted."""
        ...

    def apply(self, index: int, term: int, batches: list[bytes]) -> Results: ...

    def flush(self, done: Done) -> None:
        """Make everything applied so far durable."""
        ...

    def export(self, configuration_at: Callable[[int], Configuration], done: Done) -> None:
        """Create a snapshot of the durable state, which `latest()` then returns."""
        ...

    def latest(self) -> Snapshot | None: ...

    def read(self, snapshot_id: str, offset: int, length: int) -> bytes | None:
        """Read bytes of a local snapshot, or return None if it no longer exists."""
        ...

    def begin_receive(self, snapshot: Snapshot) -> int:
        """Start or resume receiving a snapshot, and return the next offset needed."""
        ...

    def write(self, snapshot_id: str, offset: int, data: bytes) -> int:
        """Write received bytes, and return the next offset needed. Other offsets are ignored."""
        ...

    def prepare(
        self, snapshot: Snapshot, done: Callable[[str | None, Exception | None], None]
    ) -> None:
        """Verify the received bytes and build a state generation from them.

        Calls `done(generation, None)` or `done(None, error)`.
        """
        ...

    @property
    def can_switch(self) -> bool:
        """Whether `switch` would return without waiting for a copy of the present state."""
        ...

    def switch(self, generation: str) -> None:
        """Switch to the prepared generation, which the journal already names."""
        ...

    def discard_snapshots(self) -> None:
        """Delete all snapshots, and any generation that was prepared but never switched to."""
        ...

    def statistics(self) -> dict[str, Any]: ...
