"""Read-only queries about agents, answered from the state at the applied index."""

from collections.abc import Sequence

from quorate.core.machine.agents.agent_rows import (
    CHILD,
    DOWN,
    LINK,
    REMINDER,
    WATCHER,
    AgentRows,
    decode,
    number,
)
from quorate.core.machine.limits import READ_RECORDS
from quorate.core.machine.records import AgentDown, AgentRecord, Reminder
from quorate.core.machine.write_batch import AgentChange, WriteBatch
from quorate.core.values import codec


class AgentReads:
    """The agent queries of `Machine`, which sets the attributes below."""

    _fx: WriteBatch
    _agent_rows: AgentRows

    # --- what the last applied entry did ----------------------------------------------------------

    @property
    def agent_changes(self) -> list[AgentChange]:
        """(name, new record, reason) for each agent whose record changed, in order.

        The reason is "started", "moved", "updated" or "stopped <reason>".
        """
        return self._fx.agent_changes

    @property
    def agent_taken(self) -> Sequence[str]:
        """Names of agents that were taken over from a host whose lease had ended."""
        return self._fx.agent_taken

    # --- agents -----------------------------------------------------------------------------------

    def agent(self, name: str) -> AgentRecord | None:
        """Return the agent's record, or None if it does not exist."""
        return self._agent_rows.get(name)

    def agents(
        self,
        prefix: str = "",
        *,
        pattern: str | None = None,
        limit: int = READ_RECORDS,
        after: str = "",
    ) -> list[AgentRecord]:
        """Return, in order, the agents after `after` that match `prefix` and `pattern`."""
        return [decode(*row) for row in self._agent_rows.index.find(prefix, pattern, limit, after)]

    def agents_count(self, prefix: str = "") -> int:
        """Count the agents whose names start with `prefix`."""
        return self._agent_rows.index.count(prefix) if prefix else self._agent_rows.count

    # --- placement --------------------------------------------------------------------------------

    def agents_on(
        self, lease: int, *, after: str = "", limit: int = READ_RECORDS
    ) -> list[AgentRecord]:
        """Return the agents after `after` that are placed on the lease, even if it has ended."""
        records = (
            self._agent_rows.get(name) for name in self._agent_rows.placed(lease, after, limit)
        )
        return [record for record in records if record is not None]

    def agents_unplaced(self, *, after: str = "", limit: int = READ_RECORDS) -> list[AgentRecord]:
        """Return the unplaced agents after `after`."""
        return self.agents_on(0, after=after, limit=limit)

    def agent_leases(self) -> list[tuple[int, int]]:
        """Return (lease, number of agents) for each lease with agents, even if it has ended."""
        return self._agent_rows.placed_counts()

    def agents_on_count(self, lease: int) -> int:
        """Count the agents on the lease in constant time. Lease 0 counts the unplaced agents."""
        return self._agent_rows.placed_count(lease)

    @property
    def agents_dying(self) -> int:
        """The number of agents waiting for `agent_sweep` to stop them."""
        return self._agent_rows.dying

    # --- owners, links, monitors and reminders ----------------------------------------------------

    def downs_for(self, watcher: str, *, limit: int = READ_RECORDS) -> list[AgentDown]:
        """Return the monitor notifications that the agent has not acknowledged, oldest first."""
        life = self._agent_rows.incarnation_of(watcher)
        if not life:
            return []
        rows = self._agent_rows.rows(life, DOWN, b"", limit)
        return [
            AgentDown(watcher, int.from_bytes(seq, "big"), *codec.loads(data)) for seq, data in rows
        ]

    def watchers_of(self, name: str) -> list[str]:
        """Return the names of the agents that monitor this one."""
        return self._related(name, WATCHER, READ_RECORDS)

    def owned_by(self, name: str) -> list[str]:
        """Return the names of all agents that this one owns."""
        return self._related(name, CHILD, None)

    def linked_to(self, name: str) -> list[str]:
        """Return the names of all agents that are linked to this one."""
        return self._related(name, LINK, None)

    def _related(self, name: str, tag: bytes, limit: int | None) -> list[str]:
        life = self._agent_rows.incarnation_of(name)
        rows = self._agent_rows.rows(life, tag, b"", limit) if life else ()
        return [other.decode() for other, _ in rows]

    def reminders(self, name: str) -> list[Reminder]:
        """Return the agent's reminders, ordered by ID."""
        life = self._agent_rows.incarnation_of(name)
        return self._agent_rows.reminders(life) if life else []

    def reminder(self, name: str, id_: str) -> Reminder | None:
        """Return one of the agent's reminders, or None if it is not set."""
        life = self._agent_rows.incarnation_of(name)
        data = self._agent_rows.row(life, REMINDER, id_.encode()) if life else None
        return None if data is None else Reminder(id_, *codec.loads(data))

    def down(self, watcher: str, seq: int) -> AgentDown | None:
        """Return one monitor notification, or None if it was acknowledged."""
        life = self._agent_rows.incarnation_of(watcher)
        data = self._agent_rows.row(life, DOWN, number(seq)) if life else None
        return None if data is None else AgentDown(watcher, seq, *codec.loads(data))
