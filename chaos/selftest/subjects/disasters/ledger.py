"""The record of acknowledged writes, and of those that a disaster was allowed to lose.

Every write carries a unique label. A write must be readable at the end unless a disaster *waived*
it. The three rules for that are the promises of docs/guide/backup.md and docs/reference/hosts.md:

- A restore may lose what was acknowledged after the backup began, and eventual writes that were
  made on a host that the backup reports as missing.
- A recovery may lose strong writes that the survivor's log does not hold.
- A lost or rolled back disk may lose eventual writes that no remaining owner has on its disk.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import count

from quorate.chaos.virtual.machine import Machine
from quorate.consistency.replica.redo_log import LOG
from quorate.core.raft.journal import Journal

Position = tuple[int, int]
"""(index, term) of a log entry."""


@dataclass(slots=True)
class Write:
    """One acknowledged write."""

    feature: str
    label: str
    at_s: float
    position: Position | None = None
    """For a strong write: a committed entry at or after the one that holds it."""
    owners: Collection[str] = ()
    """For an eventual write: hosts that never drop it once they have it."""
    origins: Collection[str] = ()
    """For an eventual write: the hosts that may have made it."""
    waived: bool = False


class Ledger:
    """The writes of one run. `find` is called with each violation that shows at once."""

    def __init__(self, now: Callable[[], float], find: Callable[[str], object]) -> None:
        self.now, self._find = now, find
        self.writes: list[Write] = []
        self._labels = count(1)
        self._highest: dict[str, int] = {}
        self._updates: dict[tuple[int, int], Write] = {}

    def new_label(self) -> str:
        """Return a string that is not part of any other label."""
        return f"<#{next(self._labels)}#>"

    def required(self, feature: str) -> list[str]:
        """Return the labels that `feature` must still have."""
        return [one.label for one in self.writes if one.feature == feature and not one.waived]

    # --- numbers that never repeat ----------------------------------------------------------------

    def expect_growth(self, what: str, *, strictly: bool = True) -> Callable[[int], None]:
        """Call this before an operation, and the result with the number that it returned."""
        before = self._highest.get(what, 0)

        def check(number: int) -> None:
            if number < before + strictly:
                self._find(f"the {what} went back: {number} was given out after {before}")
            self._highest[what] = max(number, self._highest.get(what, 0))

        return check

    def on_update(self, actor: int, seq: int, write: Write) -> None:
        """Check that the number of a store update was not used before."""
        first = self._updates.setdefault((actor, seq), write)
        if first is not write:
            self._find(
                f"update number {actor}:{seq} was reused: first for {first.label} at "
                f"{first.at_s:.3f} s, then for {write.label}"
            )

    def release_lost_numbers(self) -> None:
        """After an undetected rollback, a host cannot know the updates that reached nobody else."""
        self._updates = {dot: write for dot, write in self._updates.items() if not write.waived}

    # --- permitted losses -------------------------------------------------------------------------

    def on_restore(self, began_at_s: float, missing: Collection[str]) -> None:
        """The cluster was replaced by a backup that began at `began_at_s`."""
        for write in self.writes:
            if write.at_s >= began_at_s or any(host in missing for host in write.origins):
                write.waived = True

    def on_recover(self, journal: Journal) -> None:
        """Only the log `journal` is left."""
        lost: set[str] = set()
        for write in self.writes:
            if write.position is not None:
                index, term = write.position
                if index > journal.base_index and journal.term_at(index) != term:
                    write.waived = True
                    lost.add(write.label)
        for write in self.writes:
            if write.position is None and write.label in lost:  # the other half of a lost turn
                write.waived = True

    def on_disks_left(self, machines: Collection[Machine]) -> None:
        """Data was destroyed, and only the disks of `machines` remain."""
        contents = {one.id: b"\0".join(_store_records(one)) for one in machines}
        # A topic message becomes a strong write, and its key is deleted. The redo log may still
        # show the value on a host that got the delete but not the Raft entry.
        states = {one.id: b"\0".join(_store_records(one, but=LOG)) for one in machines}
        for write in self.writes:
            if write.position is None:
                label = write.label.encode()
                disks = states if write.feature == "messages" else contents
                if not any(label in disks.get(host, b"") for host in write.owners):
                    write.waived = True


def _store_records(machine: Machine, but: str = "") -> Iterator[bytes]:
    """The raw records are searched, so that the checker does not rely on the code under test."""
    for image in machine.store_images():
        for table, rows in image.tables.items():
            if table != but:
                yield from rows.values()
