"""Writes the stores of a backup into the data folders of new hosts.

While all hosts get the same data, it is written once and copied at the end. Each host gets its own
database from the first store that has fewer replicas than there are hosts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, cast

from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.import_export import NewStates, seen_by
from quorate.consistency.replica.replica import STATE_TABLES
from quorate.consistency.replica.states import KeyState, Vector
from quorate.consistency.ring.placement import Placement, Ring
from quorate.core.clock import Scheduler
from quorate.core.storage.engine import Engine
from quorate.core.storage.state_store import StateStore
from quorate.hosts.backup.environment import Disks
from quorate.hosts.datadir.folder import STORES, STORES_FORMAT

NO_LOOP: Final = cast(Scheduler, None)
"""No scheduler is needed, because all writes here are blocking."""


class NewStores:
    """Writes the stores.

    Call `begin`, `take` and `take_conflicts` in backup order, then `finish`.
    """

    def __init__(self, folders: Mapping[str, Path], cluster: str, disks: Disks) -> None:
        """Prepare to write into `folders`, the data folder of each host by ID."""
        self._folders = {host: folder / STORES / "state" for host, folder in folders.items()}
        self._cluster, self._disks = cluster, disks
        self._placement = Placement(Ring.of(1, sorted(folders)))
        self._engines: list[Engine] = []
        self._states: list[NewStates] = []
        """One writer shared by all hosts, or one for each host."""
        self._seen: Vector = {}

    def begin(self, store: str, replicas: int) -> None:
        """Start a store whose keys each have `replicas` owners."""
        if not self._states:
            self._open([next(iter(self._folders))])
        if replicas < len(self._folders) and len(self._states) == 1:
            self._part()
        for states in self._states:
            states.begin(store, replicas)

    def take(self, rows: Sequence[tuple[str, KeyState]]) -> None:
        """Write key states of the current store."""
        seen = self._seen
        for _, state in rows:
            for actor, seq in seen_by(state).items():
                if seq > seen.get(actor, 0):
                    seen[actor] = seq
        for states in self._states:
            states.take(rows)

    def take_conflicts(self, conflicts: Sequence[Conflict]) -> None:
        """Write conflict feed entries of the current store, oldest first."""
        for states in self._states:
            states.take_conflicts(conflicts)

    def finish(self, applied: Vector, actors: dict[int, str], ring: Ring | None) -> None:
        """Persist everything, and mark every update that any state refers to as applied.

        Such an update is either here or was lost with the old group, so no host must wait for it.
        """
        had: Vector = {
            actor: max(applied.get(actor, 0), self._seen.get(actor, 0))
            for actor in {*applied, *self._seen}
        }
        for states in self._states:
            states.finish(had, actors, ring)
        is_one = len(self._states) == 1
        self.close()
        if is_one:
            self._copy_to_others()

    def close(self) -> None:
        """Close what is open; safe to call twice."""
        self._states.clear()
        while self._engines:
            self._engines.pop().close()

    # --- shared and separate databases ------------------------------------------------------------

    def _open(self, hosts: Sequence[str]) -> None:
        """Open the databases without a host ID. The first host that opens one becomes its owner."""
        for host in hosts:
            identity = {"cluster": self._cluster}
            engine = self._disks.open(self._folders[host], STATE_TABLES, STORES_FORMAT, identity)
            self._engines.append(engine)
            disk = StateStore(engine, NO_LOOP, tables=STATE_TABLES, clean_records_max=0)
            self._states.append(NewStates(disk, partial(self._placement.owned, host)))

    def _part(self) -> None:
        self._states[0].save()
        self.close()
        self._copy_to_others()
        self._open(list(self._folders))

    def _copy_to_others(self) -> None:
        first, *others = self._folders.values()
        for folder in others:
            self._disks.copy(first, folder)
