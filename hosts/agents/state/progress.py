"""Tracks one activation's last turn, the updates that it has seen, and its unresolved commits.

Recovery and commits update these values. Only `fetch_current` waits.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from quorate.consistency.replica.local_writes import Update
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.tokens import Past
from quorate.core.errors import Unavailable
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine.agents.agent_commands import Mark, Write
from quorate.hosts.agents.state import apply
from quorate.hosts.agents.state.apply import LocalPart
from quorate.hosts.agents.state.keys import Keys, Usage
from quorate.hosts.agents.state.markers import (
    NO_TURN,
    Redo,
    TurnMark,
    actor_of,
    decode_redo,
    first_dot,
)
from quorate.hosts.model.activation_protocol import ActivationProtocol

__all__ = ["Bindings", "Fetch", "Mark", "Progress", "Write"]


class Fetch(Protocol):
    """Brings a key's state here from an owner that has all of `past`."""

    async def __call__(
        self, core: Keyspace, key: str, until: float, past: Past, *, first: str
    ) -> None: ...


class ClosedRedo(NamedTuple):
    """The redo records before the last one."""

    sizes: tuple[int, ...] = ()
    """The bytes of each record."""
    seq: int | None = None
    """A local update that follows all their entries, or None until one has been chosen."""


class DeletedValue(NamedTuple):
    """A strong value that waits to be freed."""

    stamp: int
    seq: int
    """A local update that follows its delete."""


@dataclass(eq=False, repr=False, slots=True)
class Progress:
    """The commit and replication progress of one activation's state."""

    holder: ActivationProtocol
    keys: Keys
    core: Keyspace
    plane: StoreContext
    bindings: Bindings
    fetch: Fetch
    usage: Usage
    mark: TurnMark = NO_TURN
    """The last turn whose local updates are in this host's replica."""
    found: TurnMark = NO_TURN
    """What `mark` was when the activation began."""
    last: tuple[int, int] = (0, 0)
    """The dot of the agent's last local update."""
    seen: Past = field(default_factory=lambda: Past({}))
    """The other updates that it has seen, and the index of its last strong commit."""
    former: list[str] = field(default_factory=list[str])
    """The markers of earlier epochs, which the first turn of this epoch deletes."""
    _turn_key: tuple[int, str] = (0, "")
    _minority_id: int = 0
    """Replaces the epoch in the dots of turns without a majority."""
    is_writing: bool = False
    """Whether its updates are being applied to the replica right now."""
    unknown: bool = False
    """Whether a strong commit has an unknown outcome: it may have happened, or may still."""
    redo_due: bool = False
    """The local part of a turn that was committed is not in the replica yet."""
    redo: list[Redo] = field(default_factory=list[Redo])
    """The entries of the last redo record."""
    closed_redo: ClosedRedo = field(default_factory=ClosedRedo)
    redo_seqs: dict[tuple[int, int], int] = field(default_factory=dict[tuple[int, int], int])
    """(epoch, number) of a turn -> this host's update that contained its local part."""
    brought: set[str] = field(default_factory=set[str])
    """The keys that this host does not own, and has fetched from their owners."""
    owner: str = ""
    """The owner that was last found up to date. It is asked first: a stale one costs a wait."""
    deleted: dict[str, DeletedValue] = field(default_factory=dict[str, DeletedValue])
    """The strong values that weaker deletes have hidden, and that are not freed yet."""
    has_late_writes: bool = False
    """Whether an owner is known to have writes that another host made for the agent."""
    is_closed: bool = False

    @property
    def in_doubt(self) -> bool:
        return self.unknown or self.redo_due

    # --- positions --------------------------------------------------------------------------------

    @property
    def is_home(self) -> bool:
        """Whether this host owns the agent's keys. All of them have the same owners."""
        core = self.core
        return core.whole or core.is_home(self.keys.turns)

    def next_mark(self, used_bytes: int) -> TurnMark:
        """Return the marker for the turn that is being committed."""
        epoch, mark, found = self.holder.epoch, self.mark, self.found
        if mark.epoch == epoch:
            return TurnMark(epoch, mark.number + 1, used_bytes, *mark[3:])
        return TurnMark(epoch, mark.number + 1, used_bytes, found.epoch, found.number)

    def dots_of_next_turn(self) -> tuple[int, int]:
        """Return (the actor ID, the dot just before the next turn's range)."""
        ahead = 2 if self.in_doubt else 1
        epoch = self.holder.epoch
        if self.holder.degraded:
            # The majority may run the agent under the same epoch. Equal dots would not merge.
            epoch = self._minority_id = self._minority_id or self.plane.group.rng.getrandbits(52)
        return actor_of(epoch), first_dot(self.mark.number + ahead)

    # --- reading ----------------------------------------------------------------------------------

    def turn_key(self) -> str:
        """Return the key of this epoch's turn marker."""
        epoch = self.holder.epoch
        if self._turn_key[0] != epoch:
            self._turn_key = (epoch, self.keys.turn(epoch))
        return self._turn_key[1]

    def read_redo(self) -> list[Redo]:
        """Read all redo records from this host's copy of the group. Raises `CorruptStorage`."""
        entries: list[Redo] = []
        sizes: list[int] = []
        self.redo = []
        while (data := self.core.record(self.keys.redo_record(len(sizes))).value) is not None:
            self.redo = decode_redo(data, f"agent {self.keys.agent!r}")
            entries += self.redo
            sizes.append(len(data))
        self.closed_redo = ClosedRedo(tuple(sizes[:-1]))
        return entries

    def kept_redo(self) -> list[Redo]:
        """Return the last record's entries that no other owner is known to have yet."""
        seqs = self.redo_seqs
        return [one for one in self.redo if self.is_only_here(seqs.get(one.mark.place, 0))]

    def is_only_here(self, seq: int) -> bool:
        """Return whether there are other owners, and none is known to have this local update.

        0 stands for an update that came from another owner's disk before this activation.
        """
        core, key, me = self.core, self.keys.turns, self.plane.host_id
        if not seq or core.homes(key) == self.plane.me:
            return False
        return all(host == me for host in self.plane.replica.holders(core.name, key, seq))

    @property
    def last_own_seq(self) -> int:
        """The agent's last local update, or 0 if another host made it."""
        actor, seq = self.last
        return seq if actor == self.plane.replica.actor else 0

    # --- what was written and seen ----------------------------------------------------------------

    def admit(self, part: LocalPart) -> None:
        """Raise if the replica would refuse any update of a turn, or else reserve their batch."""
        apply.check_keys(self.core, part, self.keys.turn(part.mark.epoch))
        self.plane.replica.admit(part.updates, part.size_bytes)

    def apply(self, part: LocalPart, deps: dict[int, int] | None) -> Update:
        """Apply a turn's local part. Call `admit` first, without yielding in between."""
        self.is_writing = True
        try:
            update = apply.apply(self.core, part, self.keys.turn(part.mark.epoch), deps)
            self.applied(part.mark, update)
        finally:
            self.is_writing = False
        return update

    def applied(self, mark: TurnMark, update: Update) -> None:
        """Record that a turn's local part was applied. Call it without yielding after that."""
        self.mark = mark
        self.usage.local = mark.used_bytes
        self.wrote(self.plane.replica.actor, update.seq)
        if self.former and mark.epoch == self.holder.epoch:
            # The new marker supersedes them. The turn has been applied and must not fail now, so a
            # later turn deletes what the clock or a busy disk refuses.
            with suppress(Unavailable):
                while self.former:
                    self.plane.replica.put(self.core.name, self.former[0], None)
                    del self.former[0]

    @property
    def past(self) -> Past:
        """The updates that the agent wrote and saw. A host that has them has its whole state."""
        actor, seq = self.last
        if not actor:
            return self.seen
        vector = dict(self.seen.vector)
        vector[actor] = max(seq, vector.get(actor, 0))
        return self.seen._replace(vector=vector)

    async def fetch_current(self, key: str, until: float) -> None:
        """Fetch `key` from an owner that has the agent's writes. Raises `NotCommitted`."""
        await self.fetch(self.core, key, until, self.past_elsewhere, first=self.owner)

    @property
    def past_elsewhere(self) -> Past:
        """The updates of `past` that other hosts made: an owner must have them to be fetched from.

        This host's own are in its replica already, so a fetch does not wait for them."""
        own = self.plane.replica.actor
        return Past({actor: seq for actor, seq in self.past.vector.items() if actor != own})

    def wrote(self, actor: int, seq: int) -> None:
        """Record the agent's latest local update."""
        if self.last[0] not in (0, actor):
            self.seen = self.past
        self.last = (actor, seq)

    def committed(self, index: int) -> None:
        """Record the agent's latest strong commit."""
        self.seen = self.seen._replace(strong=max(index, self.seen.strong))

    def saw(self, past: Past) -> None:
        """Add `past` to the updates that the agent has seen."""
        mine = self.seen
        vector = dict(mine.vector)
        for actor, seq in past.vector.items():
            vector[actor] = max(seq, vector.get(actor, 0))
        self.seen = Past(vector, max(mine.strong, past.strong), max(mine.stamp, past.stamp))
