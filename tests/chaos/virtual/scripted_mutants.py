"""Injected bugs that random runs rarely trigger, so only scripted scenarios use them."""

from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    Mutant,
)
from quorate.core.errors import Cancelled, Moved, NotCommitted, OutcomeUnknown
from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.directory.hosts import HostRow
from quorate.hosts.agents.messaging import streams
from quorate.hosts.agents.messaging.streams import Streams, StreamWriter
from quorate.hosts.agents.migration.source import MigrationSource
from quorate.hosts.agents.model.message import Message
from quorate.hosts.node.engine import components


class ResumesInDoubt(MigrationSource):
    """An unknown outcome of the rebinding is treated as a failure."""

    async def _find_out(
        self, record: AgentRecord, row: HostRow, error: OutcomeUnknown
    ) -> AgentRecord:
        raise NotCommitted(f"agent {record.name!r} was not moved") from error


class OrphanedExecution(Streams):
    """A stream's buffered items do not move with its agent."""

    async def carry(self, name: str, life: int, to: str, until: float) -> None:
        return None


class LosesAPiece(StreamWriter):
    """The last stream item is lost in a move."""

    def row(self) -> list[Any]:
        method, count, rows = super().row()
        return [method, count - 1, rows[:-1]]


class DoublesAPiece(StreamWriter):
    """The last stream item is duplicated in a move."""

    def row(self) -> list[Any]:
        method, count, rows = super().row()
        return [method, count + 1, [*rows, rows[-1]]]


class NeverFull(StreamWriter):
    """The generator does not wait for its reader."""

    @property
    def _is_full(self) -> bool:
        return False


def ends_it_for_the_caller(self: Activation, message: Message, why: str) -> None:
    """The caller is told that the turn was cancelled, but the turn continues."""
    message.fail(Cancelled(why))


def begins_again_unseen(self: Activation, why: str) -> None:
    """A stream interrupted by a move silently restarts, after the items that were already read."""
    for turn in self.streams():
        self._stop(turn, Moved(why))  # pyright: ignore[reportPrivateUsage]


IN_DOUBT = Mutant(
    "no-answer-taken-for-a-no", "agents", ((components, "MigrationSource", ResumesInDoubt),)
)


STREAMS: tuple[Mutant, ...] = (
    Mutant("stream-stays-behind", "agents", ((components, "Streams", OrphanedExecution),)),
    Mutant("stream-loses-a-piece", "agents", ((streams, "StreamWriter", LosesAPiece),)),
    Mutant("stream-doubles-a-piece", "agents", ((streams, "StreamWriter", DoublesAPiece),)),
    Mutant("stream-begins-again", "agents", ((Activation, "end_streams", begins_again_unseen),)),
    Mutant("stream-never-waits", "agents", ((streams, "StreamWriter", NeverFull),)),
    Mutant("cancelled-goes-on", "agents", ((Activation, "cancel", ends_it_for_the_caller),)),
)
"""These need scripted scenarios too, which are in `tests/chaos/virtual/test_streams.py`."""
