"""Stops an agent and cascades the stop to its links, monitors and owned agents.

An incarnation (`life`) stops once, and its rows are removed with it. Its watchers get a "down" row,
and its linked agents stop too. The agents that it owned lose that owner, and follow their orphan
policy if they have no other. The cascade is breadth first in row order, so it is deterministic. A
cycle of owners or links terminates because a stopped agent has no rows.

One command handles at most `CASCADE_THINGS_MAX` agents and rows, plus the rows of its last agent.
The remaining agents are queued in the store, and exist until `agent_sweep` stops them.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from quorate.core import codec
from quorate.core.machine.agent_owners import AgentOwners, agent_owner, answer, lease_owner
from quorate.core.machine.agent_rows import (
    CHILD,
    DOWN,
    LINK,
    WATCHED,
    WATCHER,
    AgentRows,
    number,
)
from quorate.core.machine.limits import CASCADE_THINGS_MAX, REASON_CHARS_MAX
from quorate.core.machine.records import AgentDown, AgentRecord
from quorate.core.machine.results import Result, failed
from quorate.core.machine.write_batch import Effects

SWEEP_LIVES_MAX = 4096


class AgentDeaths:
    """Stops agents. `things_max` limits the agents and rows handled by one command."""

    __slots__ = ("_fx", "_owners", "_revision", "_rows", "_spent", "_waited", "_work", "things_max")

    def __init__(self, fx: Effects, rows: AgentRows, owners: AgentOwners) -> None:
        self._fx = fx
        self._rows = rows
        self._owners = owners
        self._work: deque[tuple[str, int, str]] = deque()
        self._revision = self._spent = self._waited = 0
        self.things_max = CASCADE_THINGS_MAX

    # --- commands ---------------------------------------------------------------------------------

    def stop(self, command: list[Any]) -> Result:
        """Return `[revision, number stopped, number waiting for a sweep]`."""
        _, _, name, epoch, life, reason = command
        record = self._rows.get(name)
        if record is None:
            return [self._fx.revision, 0, self._rows.dying]
        if (epoch and record.epoch != epoch) or (life and record.life != life):
            return failed("stale_epoch", answer(self._fx, record))
        revision = self._fx.next_revision()
        return [revision, self.end(record, reason), self._rows.dying]

    def sweep(self, command: list[Any]) -> Result:
        """Return `[revision, number stopped, number still waiting]`."""
        fx = self._fx
        if not self._rows.dying:
            return [fx.revision, 0, 0]
        revision = fx.next_revision()
        fx.event("agent.swept", "", b"", revision, 0)
        self._work.extend(self._rows.take_dying(SWEEP_LIVES_MAX))
        return [revision, self._run(), self._rows.dying]

    def on_lease_gone(self, lease: int, key: bytes) -> None:
        """Remove an ended lease from the owners of an agent."""
        name = key.decode()
        owner = lease_owner(lease)
        self._lose(name, self._rows.life_of(name), owner, (), f"owner {owner} ended")
        self._run()

    # --- used by other commands -------------------------------------------------------------------

    def end(self, record: AgentRecord, reason: str) -> int:
        """Stop this agent and its dependants at the current revision, and return their number."""
        self._work.append((record.name, record.life, reason))
        return self._run()

    def tell(self, watcher: str, watcher_life: int, target: str, reason: str) -> None:
        """Add a "down" row for the watcher. The caller must ensure that there is room."""
        rows = self._rows
        rows.downs += 1
        rows.add(watcher_life, DOWN, number(rows.downs), codec.dumps([target, reason]))
        self._fx.agent_downs.append(AgentDown(watcher, rows.downs, target, reason))

    # --- the cascade ------------------------------------------------------------------------------

    def _run(self) -> int:
        if self._revision != self._fx.revision:  # a new command
            self._revision = self._fx.revision
            self._spent = self._waited = 0
        died = 0
        work = self._work
        while work and self._spent < self.things_max:
            name, life, reason = work.popleft()
            record = self._rows.get(name)
            if record is not None and record.life == life:
                died += 1
                self._die(record, reason)
        while work:
            self._wait(*work.popleft())
        return died

    def _wait(self, name: str, life: int, reason: str) -> None:
        """Queue the agent for a sweep, and remove its owners that no longer exist."""
        record = self._rows.get(name)
        if record is None or record.life != life:
            return
        self._rows.put_dying(self._waited, name, life, reason)
        self._waited += 1
        left = tuple(owner for owner in record.owners if self._owners.is_alive(owner))
        if left != record.owners:
            self._rows.put(record._replace(owners=left, revision=self._fx.revision), "updated")

    def _die(self, record: AgentRecord, reason: str) -> None:
        rows, key = self._rows, record.name.encode()
        rows.erase(record, reason)
        for owner in record.owners:
            self._owners.untie(owner, key)
        hung = rows.take_all(record.life, record.reminders)
        self._spent += 1 + len(hung)
        children: list[tuple[bytes, bytes]] = []
        for tag, rest, value in hung:
            if tag == CHILD:
                children.append((rest, value))
            elif tag == LINK:
                other_life = int.from_bytes(value, "big")
                rows.remove(other_life, LINK, key)
                linked = f"linked: {record.name}: {reason}"[:REASON_CHARS_MAX]
                self._work.append((rest.decode(), other_life, linked))
            elif tag == WATCHER:
                watcher_life = int.from_bytes(value, "big")
                rows.remove(watcher_life, WATCHED, key)
                self.tell(rest.decode(), watcher_life, record.name, reason)
            elif tag == WATCHED:
                rows.remove(int.from_bytes(value, "big"), WATCHER, key)
        owner = agent_owner(record.name)
        for child, life in children:
            why = f"owner {owner} ended"
            self._lose(child.decode(), int.from_bytes(life, "big"), owner, record.owners, why)

    def _lose(self, name: str, life: int, owner: str, above: tuple[str, ...], reason: str) -> None:
        """Remove an owner from the agent. `above` lists the owners of that owner."""
        record = self._rows.get(name)
        if record is None or record.life != life or owner not in record.owners:
            return
        left = tuple(other for other in record.owners if other != owner)
        if not left and record.orphan == "adopt":
            left = self._adopted(record, above)
        if not left and record.orphan != "continue":
            self._work.append((name, life, reason))
            return
        self._rows.put(record._replace(owners=left, revision=self._fx.revision), "updated")

    def _adopted(self, record: AgentRecord, above: tuple[str, ...]) -> tuple[str, ...]:
        """Give the agent to those of `above` that exist, have room and are not the agent itself."""
        itself = agent_owner(record.name)
        takers = tuple(one for one in above if one != itself and self._owners.takes(one))
        for taker in takers:
            self._owners.tie(taker, record.name.encode(), record.life)
        return takers
