"""A log that has filled its store frees space, and pending entries are then written.

The tests use LMDB, because LMDB decides when the space that a transaction frees can be reused.
"""

from pathlib import Path

import pytest

from quorate.core.errors import StorageFull
from quorate.core.raft import journal_buffer
from quorate.core.raft.journal import TABLES, Journal
from tests.core.storage.storage_tools import Bench, lmdb_bench

pytestmark = pytest.mark.slow

MAP_BYTES = 1 << 20


class SmallLog:
    """A journal whose store takes no more than `MAP_BYTES`."""

    def __init__(self, folder: Path) -> None:
        self.bench: Bench = lmdb_bench(folder, tables=TABLES, map_size_max_bytes=MAP_BYTES)
        self.journal = Journal(self.bench.engine)

    def flush(self) -> Exception | None:
        outcomes: list[Exception | None] = []
        assert self.journal.flush(outcomes.append)
        self.bench.run_until(lambda: bool(outcomes))
        return outcomes[0]

    def fill(self, entry_bytes: int) -> int:
        """Write entries until one does not fit: its index. It waits in memory from then on."""
        journal, outcome = self.journal, None
        while outcome is None:
            journal.add(bytes(entry_bytes), journal.last_index + 1, 1)
            outcome = self.flush()
        assert isinstance(outcome, StorageFull)
        return journal.last_index

    def make_room(self) -> None:
        """What the group does once the state is durable."""
        self.journal.setRaftCommitIndex(self.journal.durable_last)
        self.journal.compact_to(self.journal.durable_last)


@pytest.mark.parametrize("entry_bytes", [200, 3000, 20_000, 250_000])
def test_a_full_log_takes_what_waited_once_entries_could_go(
    tmp_path: Path, entry_bytes: int
) -> None:
    log = SmallLog(tmp_path / "log")
    for _ in range(3):
        waited = log.fill(entry_bytes)
        log.make_room()
        assert log.flush() is None
        assert log.journal.durable_last == waited
    log.bench.engine.close()
    again = SmallLog(tmp_path / "log")
    assert (again.journal.base_index, again.journal.last_index) == (waited - 1, waited)
    assert again.journal.entries(waited, waited)[0][0] == bytes(entry_bytes)
    again.bench.engine.close()


@pytest.mark.parametrize("ahead", [0, 1])
def test_drops_that_do_not_go_well_ahead_leave_the_log_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ahead: int
) -> None:
    """Injected bug: one transaction does everything, or the space is needed before LMDB releases
    it.
    """
    log = SmallLog(tmp_path / "log")
    log.fill(20_000)
    log.make_room()
    monkeypatch.setattr(journal_buffer, "_AHEAD", ahead)
    if not ahead:
        monkeypatch.setattr(
            journal_buffer.JournalBuffer, "ended", _ended_in_one(journal_buffer.JournalBuffer.ended)
        )
    assert isinstance(log.flush(), StorageFull)
    log.bench.engine.close()


def _ended_in_one(ended):  # type: ignore[no-untyped-def]
    return lambda self, flight, error: ended(self, flight, error) and False


def test_a_log_knows_its_size_after_a_restart(tmp_path: Path) -> None:
    log = SmallLog(tmp_path / "log")
    log.fill(20_000)
    log.bench.engine.close()
    again = SmallLog(tmp_path / "log")
    assert again.journal.bytes_since_base > MAP_BYTES / 2
    log.bench.engine.close()
