"""The owners, links and monitors of agents, and how a stop cascades through them."""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Final

from quorate.core.machine import lease_attachments
from quorate.core.machine.agents.agent_rows import (
    CHILD,
    DOWN,
    LINK,
    WATCHED,
    WATCHER,
    AgentRows,
    number,
)
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import AGENT_OWNERS_MAX, CASCADE_THINGS_MAX, REASON_CHARS_MAX
from quorate.core.machine.records import AgentDown, AgentRecord
from quorate.core.machine.results import (
    AGENT_FULL,
    LEASE_FULL,
    NOT_FOUND,
    OWNER_FULL,
    Result,
    failed,
)
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

# --------------------------------------------------------------------------------------------------
# Tracks the owners of agents. An owner is `agent:<name>` or `lease:<id>`.
#
# An agent's record lists its owners, and each owner has a row for every agent that it owns. For a
# lease, that row is an attachment. Callers must check `refusal` before `tie`. An agent keeps
# running if it never had an owner, or if its last owner is removed explicitly.

AGENT_PREFIX: Final = "agent:"
LEASE_PREFIX: Final = "lease:"
OWNERS_AT: Final = AgentRecord._fields.index("owners")
_SKIP: Final = len(AGENT_PREFIX)


def agent_owner(name: str) -> str:
    return AGENT_PREFIX + name


def lease_owner(lease: int) -> str:
    return f"{LEASE_PREFIX}{lease}"


def answer(fx: WriteBatch, record: AgentRecord) -> list[Any]:
    """Convert a record to nested lists, so that a stored result decodes to an equal value."""
    fx.carried_bytes = len(record.spec) + len(record.meta)
    row: list[Any] = list(record)
    row[OWNERS_AT] = list(record.owners)
    return row


class AgentOwners:
    """Adds and removes the owners of agents."""

    __slots__ = ("_attachments", "_fx", "_rows")

    def __init__(self, fx: WriteBatch, attachments: Attachments, rows: AgentRows) -> None:
        self._fx = fx
        self._attachments = attachments
        self._rows = rows

    def own(self, command: list[Any]) -> Result:
        """[revision, record]"""
        _, _, name, owner, on = command
        record = self._rows.get(name)
        if record is None:
            return NOT_FOUND
        if on == (owner in record.owners):
            return [self._fx.revision, answer(self._fx, record)]
        if on:
            changed = self.add(record, (owner,))
            if not isinstance(changed, AgentRecord):
                return changed
        else:
            left = tuple(other for other in record.owners if other != owner)
            changed = record._replace(owners=left, revision=self._fx.next_revision())
            self.untie(owner, name.encode())
            self._rows.put(changed, "updated")
        return [self._fx.revision, answer(self._fx, changed)]

    def add(self, record: AgentRecord, owners: Iterable[str]) -> AgentRecord | Result:
        """Add the new owners at one revision, and return the current record or the failure."""
        new = [owner for owner in owners if owner not in record.owners]
        if not new:
            return record
        if len(record.owners) + len(new) > AGENT_OWNERS_MAX:
            return OWNER_FULL
        refused = self.refusal(new)
        if refused is not None:
            return refused
        revision = self._fx.next_revision()
        for owner in new:
            self.tie(owner, record.name.encode(), record.life)
        changed = record._replace(owners=(*record.owners, *new), revision=revision)
        self._rows.put(changed, "updated")
        return changed

    def refusal(self, owners: Iterable[str]) -> Result | None:
        """Return the failure if any of these owners cannot own one more agent."""
        for owner in owners:
            room = self._room(owner)
            if room is None:
                return failed("owner_dead", owner)
            if room < 1:
                return AGENT_FULL if owner.startswith(AGENT_PREFIX) else LEASE_FULL
        return None

    def _room(self, owner: str) -> int | None:
        """Return how many more agents the owner can own, or None if it does not exist."""
        if not owner.startswith(AGENT_PREFIX):
            return self._attachments.room(int(owner[_SKIP:]))
        life = self._rows.incarnation_of(owner[_SKIP:])
        return self._rows.room(life) if life else None

    def is_alive(self, owner: str) -> bool:
        return self._room(owner) is not None

    def takes(self, owner: str) -> bool:
        """Return whether the owner exists and can own one more agent."""
        return (self._room(owner) or 0) > 0

    def tie(self, owner: str, name: bytes, life: int) -> None:
        if owner.startswith(AGENT_PREFIX):
            self._rows.add(self._rows.incarnation_of(owner[_SKIP:]), CHILD, name, number(life))
        else:
            self._attachments.attach(int(owner[_SKIP:]), lease_attachments.AGENT_OWNER, name)

    def untie(self, owner: str, name: bytes) -> None:
        """Remove the owner's row for the agent, if the owner still exists."""
        if not owner.startswith(AGENT_PREFIX):
            self._attachments.detach(int(owner[_SKIP:]), lease_attachments.AGENT_OWNER, name)
            return
        life = self._rows.incarnation_of(owner[_SKIP:])
        if life:
            self._rows.remove(life, CHILD, name)


# --------------------------------------------------------------------------------------------------
# Stops an agent and cascades the stop to its links, monitors and owned agents.
#
# An incarnation (`life`) stops once, and its rows are removed with it. Its watchers get a "down"
# row, and its linked agents stop too. The agents that it owned lose that owner, and follow their
# orphan policy if they have no other. The cascade is breadth first in row order, so it is
# deterministic. A cycle of owners or links terminates because a stopped agent has no rows.
#
# One command handles at most `CASCADE_THINGS_MAX` agents and rows, plus the rows of its last agent.
# The remaining agents are queued in the store, and exist until `agent_sweep` stops them.

SWEEP_AGENTS_MAX = 4096


class AgentDeaths:
    """Stops agents. `things_max` limits the agents and rows handled by one command."""

    def __init__(
        self, fx: WriteBatch, rows: AgentRows, owners: AgentOwners, on_died: Callable[[str], None]
    ) -> None:
        self._on_died = on_died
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
        self._work.extend(self._rows.take_dying(SWEEP_AGENTS_MAX))
        return [revision, self._run(), self._rows.dying]

    def on_lease_gone(self, lease: int, key: bytes) -> None:
        """Remove an ended lease from the owners of an agent."""
        name = key.decode()
        owner = lease_owner(lease)
        self._lose(name, self._rows.incarnation_of(name), owner, (), f"owner {owner} ended")
        self._run()

    # --- used by other commands -------------------------------------------------------------------

    def end(self, record: AgentRecord, reason: str) -> int:
        """Stop this agent and its dependants at the current revision, and return their number."""
        self._work.append((record.name, record.life, reason))
        return self._run()

    def tell(self, watcher: str, watcher_incarnation: int, target: str, reason: str) -> None:
        """Add a "down" row for the watcher. The caller must ensure that there is room."""
        rows = self._rows
        rows.downs += 1
        rows.add(watcher_incarnation, DOWN, number(rows.downs), codec.dumps([target, reason]))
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
        self._on_died(record.name)
        for owner in record.owners:
            self._owners.untie(owner, key)
        hung = rows.take_all(record.life, record.reminders)
        self._spent += 1 + len(hung)
        children: list[tuple[bytes, bytes]] = []
        for tag, rest, value in hung:
            if tag == CHILD:
                children.append((rest, value))
            elif tag == LINK:
                other_incarnation = int.from_bytes(value, "big")
                rows.remove(other_incarnation, LINK, key)
                linked = f"linked: {record.name}: {reason}"[:REASON_CHARS_MAX]
                self._work.append((rest.decode(), other_incarnation, linked))
            elif tag == WATCHER:
                watcher_incarnation = int.from_bytes(value, "big")
                rows.remove(watcher_incarnation, WATCHED, key)
                self.tell(rest.decode(), watcher_incarnation, record.name, reason)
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
        takers = tuple(
            candidate
            for candidate in above
            if candidate != itself and self._owners.takes(candidate)
        )
        for taker in takers:
            self._owners.tie(taker, record.name.encode(), record.life)
        return takers


# --------------------------------------------------------------------------------------------------
# Links and monitors between agents.
#
# Both connect two incarnations and have a row on each side, so stopping either agent finds them.
# Links are symmetric. Monitoring an agent that does not exist notifies the watcher immediately.

GONE_REASON = "not_found"


class AgentLinks:
    """Adds and removes links and monitors."""

    __slots__ = ("_deaths", "_fx", "_rows")

    def __init__(self, fx: WriteBatch, rows: AgentRows, deaths: AgentDeaths) -> None:
        self._fx = fx
        self._rows = rows
        self._deaths = deaths

    def link(self, command: list[Any]) -> Result:
        """[revision, whether that changed anything]"""
        _, _, a, b, on = command
        rows = self._rows
        agent, other = rows.get(a), rows.get(b)
        if agent is None or other is None:
            return NOT_FOUND if on else [self._fx.revision, False]
        if on == (rows.row(agent.life, LINK, b.encode()) is not None):
            return [self._fx.revision, False]
        return self._change(agent, LINK, other, LINK, "linked" if on else "unlinked", on=on)

    def monitor(self, command: list[Any]) -> Result:
        """[revision, whether that changed anything]"""
        _, _, watcher, target, on = command
        fx, rows = self._fx, self._rows
        agent, other = rows.get(watcher), rows.get(target)
        if agent is None:
            return NOT_FOUND if on else [fx.revision, False]
        if other is None:
            if not on:
                return [fx.revision, False]
            if rows.room(agent.life) < 1:
                return AGENT_FULL
            revision = fx.next_revision()
            self._deaths.tell(watcher, agent.life, target, GONE_REASON)
            self._event(agent, "monitored", target)
            return [revision, True]
        if on == (rows.row(agent.life, WATCHED, target.encode()) is not None):
            return [fx.revision, False]
        what = "monitored" if on else "unmonitored"
        return self._change(agent, WATCHED, other, WATCHER, what, on=on)

    def _change(
        self,
        agent: AgentRecord,
        tag: bytes,
        other: AgentRecord,
        other_tag: bytes,
        what: str,
        *,
        on: bool,
    ) -> Result:
        rows = self._rows
        if on and min(rows.room(agent.life), rows.room(other.life)) < 1:
            return AGENT_FULL
        revision = self._fx.next_revision()
        sides = ((agent, tag, other), (other, other_tag, agent))
        for side, its_tag, facing in sides:
            if on:
                rows.add(side.life, its_tag, facing.name.encode(), number(facing.life))
            else:
                rows.remove(side.life, its_tag, facing.name.encode())
        self._event(agent, what, other.name)
        return [revision, True]

    def _event(self, agent: AgentRecord, what: str, name: str) -> None:
        self._fx.event(f"agent.{what}", agent.name, b"", agent.epoch, agent.lease, name.encode())
