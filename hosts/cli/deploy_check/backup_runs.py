"""Reads open runs, their journals and the state of their agents from a backup file."""

from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from quorate.consistency.replica.states import KeyState
from quorate.consistency.store.visible_state import View, strong_view, view_of
from quorate.consistency.strong_plane import ABSENT, StrongRecord
from quorate.core.machine.machine import Machine
from quorate.core.machine.store import TABLES
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.raft.state_adapter import STATE_FORMAT
from quorate.core.storage.state_store import StateStore
from quorate.hosts.agents.state.keys import NAMESPACE, STORE, scope_of
from quorate.hosts.agents.state.reads import with_large_value
from quorate.hosts.node.backup.environment import Disks
from quorate.hosts.node.backup.format import Part
from quorate.hosts.node.backup.reader import BackupFile
from quorate.hosts.node.backup.restore import NO_LOOP, load_tables
from quorate.hosts.runs.rows import RunRow, agent_and_id, open_run
from quorate.hosts.runs.schedules import SCHEDULES, read_schedule


class Snapshot:
    """A cluster as a backup has it. Read-only."""

    def __init__(self, machine: Machine, parts: Iterator[Part]) -> None:
        """`parts`: those of the backup that follow the group's tables."""
        self.machine = machine
        scopes: set[str] = set()
        for _, run in self.runs():
            if (agent := machine.agent(run.agent)) is not None:
                scopes.update(scope_of(agent.name, agent.life, kept=kept) for kept in (False, True))
        self._states: dict[str, KeyState] = {
            key: state
            for kind, store, rows in parts
            if (kind, store) == ("states", STORE)
            for key, state in rows
            if key.partition("/")[0] in scopes
        }

    def runs(self) -> Iterator[tuple[str, RunRow]]:
        """Yield (id, row) for each open run, then for the next run of each schedule."""
        for row in self.machine.kv_rows("", OPEN_RUNS):
            id_ = agent_and_id(row.key)[1]
            if run := open_run(self.machine, id_):
                yield id_, run
        for row in self.machine.kv_rows("", SCHEDULES):
            agent, method, body, *_ = schedule = read_schedule(row)
            yield f"{row.key}@next", RunRow(agent, method, body, schedule.due_ms, schedule.due_ms)

    def view(self, key: str, *, strong_only: bool = False) -> View:
        """Return a key of an agent's state, given with the agent's prefix."""
        row = self.machine.kv_get(key, NAMESPACE)
        record = ABSENT if row is None else StrongRecord(*read_stamped(row.value), row.version)
        view = strong_view(record) if strong_only else view_of(self._states.get(key), record)
        return with_large_value(self.machine, view)


@contextmanager
def snapshot_of(path: str | Path) -> Generator[Snapshot]:
    """Load a backup file. The group's state is kept in a temporary folder until the block ends.

    Raises:
        UsageError: The file cannot be read or is not a backup.
        CorruptStorage: The file is damaged.
        Unavailable: The backup was not finished.
    """
    with (
        TemporaryDirectory(prefix="quorate-check-") as folder,
        closing(Disks().open(Path(folder, "state"), TABLES, STATE_FORMAT, {})) as engine,
    ):
        rest = load_tables(engine, BackupFile(path).parts())
        yield Snapshot(Machine(StateStore(engine, NO_LOOP, tables=TABLES)), rest)
