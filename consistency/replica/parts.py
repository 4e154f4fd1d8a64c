"""The components of a replica on which its protocols and its recovery are built."""

from collections.abc import Callable
from typing import Any, Protocol

from quorate.consistency.merkle.ports import Send
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.flusher import Flusher
from quorate.consistency.replica.freshness import Freshness
from quorate.consistency.replica.hooks import ReplicaHooks
from quorate.consistency.replica.identity import Identity
from quorate.consistency.replica.key_owners import KeyOwners
from quorate.consistency.replica.key_states import KeyStates
from quorate.consistency.replica.large_updates import UpdateAssembler
from quorate.consistency.replica.local_writes import Writer
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.outgoing import UpdateSender
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.replica.quarantine import Quarantine
from quorate.consistency.replica.redo_log import RedoLog
from quorate.consistency.versions.hlc import HybridClock
from quorate.core.system.clock import Scheduler


class ReplicaParts(Protocol):
    """The lower layer of `ReplicaComponents`."""

    config: ReplicaConfig
    hooks: ReplicaHooks
    send: Send
    now: Callable[[], float]
    scheduler: Scheduler
    hlc: HybridClock
    progress: ReplicationProgress
    log: RedoLog
    stopped: bool
    key_states: KeyStates
    key_owners: KeyOwners
    quarantine: Quarantine
    merger: StateMerger
    writer: Writer
    outgoing: UpdateSender
    freshness: Freshness
    flusher: Flusher
    identity: Identity
    assembler: UpdateAssembler

    def post(self, peer: str, kind: str, **parts: Any) -> bool:
        """Send a short message. Return False if the link does not take it."""
        ...

    def plan_pump(self) -> None:
        """Schedule a push."""
