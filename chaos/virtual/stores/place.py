"""One machine as the judges of the stores see it: its replica, and what ever lay on its disk.

The law: nothing is changed. What is durable is known from the log's disk itself, not from what the
replica says. The last replica is kept when its process is gone: it tells what was known then.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.stores.calls import Made
from quorate.consistency.replica import batches
from quorate.consistency.replica.replica import StoreReplica
from quorate.core.storage.disk_model import Op
from quorate.core.storage.engine import Engine

Vector = dict[int, int]


class Place:
    """See the law above."""

    def __init__(self, machine: Machine) -> None:
        self.id, self.machine = machine.id, machine
        self.was_put_back = False
        self.upto: Vector = {}
        """Actor -> the furthest of its updates in a log record that lay on this disk."""
        self.ever: Vector = {}
        """The same, of this machine's lost disks as well."""
        self.replica: StoreReplica | None = None
        self.log: Engine
        self._life: object = None

    # --- the host there ---------------------------------------------------------------------------

    def opened(self, replica: StoreReplica, log: Engine) -> None:
        """The process that runs now has opened its stores."""
        self.replica, self.log, self._life = replica, log, self.machine.life

    @property
    def lives(self) -> bool:
        """The process that opened the stores last is still there."""
        return self._life is not None and self._life is self.machine.life

    @property
    def running(self) -> bool:
        """A host runs here that has opened its stores."""
        return self.lives and self.machine.running

    @property
    def serves(self) -> bool:
        """A host runs here, and knows itself to be a member of the group."""
        host = self.machine.host
        return (
            host is not None
            and host.state == "running"
            and host.configuration.get(self.id) is not None
        )

    @property
    def data(self) -> StoreReplica:
        """The replica, which is there."""
        assert self.replica is not None, f"{self.id} has never opened its stores"
        return self.replica

    def unheard(self, store: str, key: str) -> frozenset[str]:
        """Hosts that were away when the key's partition came here."""
        host = self.machine.host
        assert host is not None
        return host.stores.mover.unheard(
            self.data.partition_of(store, key), self.data.stores()[store]
        )

    @property
    def gave_up_partitions(self) -> bool:
        """Whether the host took over partitions without reaching any of their former owners."""
        host = self.machine.host
        return self.running and host is not None and host.stores.mover.gaining.given_up > 0

    # --- its disk ---------------------------------------------------------------------------------

    def look(self, log: Engine) -> None:
        """At the start of a process: what the crash left."""
        for _, body in log.scan("log"):
            self._note(body)

    def on_commit(self, ops: list[Op]) -> None:
        """These operations of the log are on disk."""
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

    def may_reuse(self, made: Made, places: Iterable[Place]) -> bool:
        """Whether a rollback of this host erased the only trace of the update's number."""
        actor, seq = made.dot
        others = (place for place in places if place is not self)
        return self.was_put_back and all(other.ever.get(actor, 0) < seq for other in others)

    def on_wiped(self) -> None:
        """The disk was emptied."""
        self.upto = {}

    def on_put_back(self) -> None:
        """An older copy lies there now. What it lacks of its own comes from the others, and not by
        its log."""
        self.was_put_back = True
        self.upto = dict(self.ever)
