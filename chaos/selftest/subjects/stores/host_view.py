"""The checkers' read-only view of one machine: its replica and its disk.

Durability is read from the simulated disk, not from the replica's claims. The last replica is kept
after its process ends, to show what it knew.
"""

from collections.abc import Iterable
from typing import Any

from quorate.chaos.selftest.subjects.stores.history import Edit
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.storage.disk_model import Op
from quorate.consistency.replica import batches
from quorate.consistency.replica.replica import StoreReplica
from quorate.core.storage.engine import Engine

Vector = dict[int, int]


class HostView:
    """One machine's replica, and the updates that its disk has held."""

    def __init__(self, machine: Machine) -> None:
        self.id, self.machine = machine.id, machine
        self.was_put_back = False
        self.upto: Vector = {}
        """The highest sequence number of each actor that has been logged on this disk."""
        self.ever: Vector = {}
        """Like `upto`, but including this machine's lost disks."""
        self.replica: StoreReplica | None = None
        self.log: Engine
        self._incarnation: object = None

    # --- the host ---------------------------------------------------------------------------------

    def opened(self, replica: StoreReplica, log: Engine) -> None:
        """Record that the current process has opened its stores."""
        self.replica, self.log, self._incarnation = replica, log, self.machine.incarnation

    @property
    def lives(self) -> bool:
        """Whether the process that last opened the stores still exists."""
        return self._incarnation is not None and self._incarnation is self.machine.incarnation

    @property
    def running(self) -> bool:
        """Whether a host is running here with its stores open."""
        return self.lives and self.machine.running

    @property
    def serves(self) -> bool:
        """Whether a host is running here and considers itself a member."""
        return self.machine.serves and self.machine.live_host.configuration.get(self.id) is not None

    @property
    def data(self) -> StoreReplica:
        """The most recent replica. The stores must have been opened."""
        assert self.replica is not None, f"{self.id} has never opened its stores"
        return self.replica

    def unheard(self, store: str, key: str) -> frozenset[str]:
        """Return the hosts that were unreachable when the key's partition moved here."""
        host = self.machine.live_host
        return host.runtime.stores.rebalancer.unheard(
            self.data.partition_of(store, key), self.data.stores()[store]
        )

    @property
    def gave_up_partitions(self) -> bool:
        """Whether the host took over partitions without reaching any of their former owners."""
        host = self.machine.host
        return (
            self.running
            and host is not None
            and host.runtime.stores.rebalancer.acquisition.given_up > 0
        )

    # --- the disk ---------------------------------------------------------------------------------

    def scan_log(self, log: Engine) -> None:
        """Record the log's contents at the start of a process."""
        for _, body in log.scan("log"):
            self._note(body)

    def on_commit(self, ops: list[Op]) -> None:
        """Record log operations that have become durable."""
        for table, _, value, is_put in ops:
            if is_put and table == "log":
                self._note(value)

    def _note(self, body: Any) -> None:
        record = batches.decode_record(body)
        if isinstance(record, batches.Batch):
            rows = [(record.actor, record.upto)]
        elif isinstance(record, batches.Advance):
            rows = list(record.vector.items())
        else:
            return
        for actor, seq in rows:
            self.upto[actor] = max(seq, self.upto.get(actor, 0))
            self.ever[actor] = max(seq, self.ever.get(actor, 0))

    def may_reuse(self, made: Edit, places: Iterable[HostView]) -> bool:
        """Whether a rollback of this host erased the only trace of the update's number."""
        actor, seq = made.dot
        others = (place for place in places if place is not self)
        return self.was_put_back and all(other.ever.get(actor, 0) < seq for other in others)

    def on_wiped(self) -> None:
        """Record that the disk was erased."""
        self.upto = {}

    def on_put_back(self) -> None:
        """Record a rollback. The host recovers its missing updates from peers, not through its
        log.
        """
        self.was_put_back = True
        self.upto = dict(self.ever)
