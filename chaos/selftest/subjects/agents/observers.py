"""Follows the Raft group's decisions about agents, as each log entry is first applied.

Invariants:

- The epoch of a name increases with every placement, even across incarnations.
- Nothing is committed under an old epoch or an expired lease.
- An agent's list of strong writes grows by one entry at a time.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.selftest.subjects.agents.actors import LOG
from quorate.core.machine import ops, results
from quorate.core.machine.commands import decode_batch
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.values import codec

Applied = list[tuple[int, int, Any]]
"""(session, sequence, result) of each command of an entry."""


@dataclass(slots=True)
class IncarnationRow:
    """One incarnation of an agent."""

    name: str
    life: int
    began: float
    ended: float | None = None
    reason: str = ""
    begun: bool = False
    """Whether its `on_start` completed."""
    places: list[tuple[float, str, int]] = field(default_factory=list)
    """(when, host, epoch)"""


class Observer:
    """Tracks incarnations, placements and commits. Violations go to `find(text)`."""

    def __init__(self, now: Callable[[], float], find: Callable[[str], object]) -> None:
        self._now, self._find = now, find
        self.lives: dict[tuple[str, int], IncarnationRow] = {}
        self.present: dict[str, AgentRecord] = {}
        self.logs: dict[int, list[Any]] = {}
        """The list of strong writes of each incarnation."""
        self.postponed: set[int] = set()
        """The calls whose reminders were set by a wall clock that was far ahead."""
        self.moves: list[tuple[float, str, str]] = []
        """(when, name, new host) for each agent that a live host has handed over."""
        self._epochs: dict[str, int] = {}
        self.ended_leases: dict[int, float] = {}
        self.leases: dict[tuple[str, int], int] = {}
        """The lease that each epoch of a name was given under."""
        self._answered: set[tuple[int, int]] = set()
        self.commits = 0

    def on_first(self, machine: Machine, batches: list[bytes], applied: Applied) -> None:
        """Process an entry that the state machine `machine` is the first to apply."""
        before = dict(self.present)
        for name, record, why in machine.agent_changes:
            self._on_change(name, record, why)
        self._on_batches(batches, applied, before)
        for lease, ttl_ms, _ in machine.lease_changes:  # after the commits of the same entry
            if not ttl_ms:
                self.ended_leases[lease] = self._now()

    # --- incarnations and placements --------------------------------------------------------------

    def _on_change(self, name: str, record: AgentRecord | None, why: str) -> None:
        now = self._now()
        known = self.present.get(name)
        if record is None:
            if known is None:
                self._find(f"{name} ended ({why}) but did not exist")
                return
            row = self.lives[name, known.life]
            row.ended, row.reason = now, why.partition(" ")[2]
            del self.present[name]
            return
        if why in ("started", "moved"):
            highest = self._epochs.get(name, 0)
            if record.epoch <= highest:
                self._find(f"{name} got epoch {record.epoch} after {highest}")
            self._epochs[name] = record.epoch
        elif known is None or known.epoch != record.epoch:
            self._find(
                f"{name} was changed ({why}) to epoch {record.epoch} without a start or move"
            )
        if why == "started":
            if known is not None:
                self._find(f"{name} was started while incarnation {known.life} still existed")
            self.lives[name, record.life] = IncarnationRow(name, record.life, now)
        elif known is not None and known.life != record.life:
            self._find(f"{name} changed from incarnation {known.life} to {record.life} by {why!r}")
        row = self.lives[name, record.life]
        row.begun = row.begun or record.begun
        if why in ("started", "moved"):
            row.places.append((now, record.host, record.epoch))
            self.leases[name, record.epoch] = record.lease
        if known and known.begun and known.lease not in (0, record.lease, *self.ended_leases):
            self.moves.append((now, name, record.host))
        self.present[name] = record

    # --- commits ----------------------------------------------------------------------------------

    def _on_batches(
        self, batches: list[bytes], applied: Applied, before: dict[str, AgentRecord]
    ) -> None:
        answers = {(session, sequence): result for session, sequence, result in applied}
        for batch in batches:
            decoded = decode_batch(batch)
            if decoded is None:
                continue
            session, _, commands, _ = decoded
            for command in commands:
                key = (session, command[0])
                if command[1] != ops.AGENT_COMMIT or key in self._answered:
                    continue
                self._answered.add(key)
                answer = answers.get(key)
                if answer is not None and not results.is_failed(answer):
                    self._on_commit(command, before)

    def _on_commit(self, command: list[Any], before: dict[str, AgentRecord]) -> None:
        _, _, name, epoch, writes, _ = command
        self.commits += 1
        known = [record for record in (before.get(name), self.present.get(name)) if record]
        if not any(record.epoch == epoch for record in known):
            there = ", ".join(str(record.epoch) for record in known) or "none"
            self._find(f"{name} committed under epoch {epoch}; its current epoch is {there}")
        elif all(record.lease in self.ended_leases for record in known):
            self._find(f"{name} committed under epoch {epoch}, after its lease had ended")
        for _, key, value, _ in writes:
            scope, _, rest = key.partition("/")
            if value is not None and rest == LOG:
                self._on_log(name, int(scope, 36), codec.decode_value(value))

    def _on_log(self, name: str, life: int, value: Any) -> None:
        former = self.logs.get(life, [])
        if value[:-1][: len(former)] != former:
            self._find(f"{name} wrote {value[-3:]} over {former[-3:]}: a strong update is lost")
        self.logs[life] = value
