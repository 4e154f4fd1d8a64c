"""Subclasses that report Raft events to `RaftInvariants` without changing behaviour.

Every value is written only once, so a log entry is matched to its operation by value.
"""

from typing import TYPE_CHECKING, Any

from quorate.chaos.selftest.subjects.group.history import History
from quorate.chaos.selftest.subjects.group.invariants import RaftInvariants
from quorate.chaos.virtual.links import VirtualLinks
from quorate.core.machine import ops
from quorate.core.raft.entries import batches_of
from quorate.core.raft.journal import Journal
from quorate.core.values import codec
from quorate.core.wire.mesh_interface import Links
from quorate.hosts.node import host
from quorate.hosts.node.runtime import runtime

if TYPE_CHECKING:
    from quorate.chaos.patches import Change


def telling(watch: RaftInvariants, history: History) -> tuple[Change, ...]:
    """Return the patches that make hosts report to `watch`."""
    journals: dict[str, Journal] = {}

    class TellingRuntime(runtime.Runtime):
        async def start(self) -> None:
            journals[self.host_id] = self.folder.journal
            watch.on_started(self.host_id, self.folder.journal)
            await super().start()

        def on_applied(self, index: int, term: int, results: list[tuple[int, int, Any]]) -> None:
            if results and index not in watch.truth:
                _name(history, self.folder.journal, index)
            digest = self.folder.state.machine.digest
            watch.on_applied(self.host_id, index, term, digest, results)
            super().on_applied(index, term, results)

        def on_leader(self, leader: str | None, term: int) -> None:
            watch.on_leader(self.host_id, leader, term)
            super().on_leader(leader, term)

        def on_snapshot_installed(self, index: int) -> None:
            digest = self.folder.state.machine.digest
            watch.on_snapshot_installed(self.host_id, index, digest)
            super().on_snapshot_installed(index)

    class TellingNet(runtime.RaftNet):
        def __init__(self, mesh: Links) -> None:
            super().__init__(mesh)
            assert isinstance(mesh, VirtualLinks)
            self._host_id = mesh.host_id

        def send(self, peer: str, message: dict[str, Any], *, bulk: bool = False) -> bool:
            watch.on_sent(self._host_id, message, journals[self._host_id])
            return super().send(peer, message, bulk=bulk)

    return ((host, "Runtime", TellingRuntime), (runtime, "RaftNet", TellingNet))


def _name(history: History, journal: Journal, index: int) -> None:
    """Map the (session, sequence number) of each command in an entry to its operation."""
    for command, _, _ in journal.entries(index, index):
        for batch in batches_of(command):
            _, session, _, commands = codec.loads(batch)
            for sequence, operation, *arguments in commands:
                if operation in (ops.PUT, ops.COMPARE_AND_SET):
                    op = history.written.get(arguments[2])
                    if op is not None:
                        history.names[session, sequence] = op
