"""`Progress`: how far one activation's state has been committed and replicated.

A turn has a *strong part*, which the Raft group commits, and a *local part*, which this host's
replica applies and sends to the other owners. The local part ends with a *turn marker*. If a turn
has both parts, the strong one carries a *redo record*, from which the local one can be repeated.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import NO_PAST, Keyspace
from quorate.consistency.store.visible_state import View
from quorate.core.errors import Unavailable
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.state import apply
from quorate.hosts.agents.state.apply import LocalPart
from quorate.hosts.agents.state.keys import Keys, Usage
from quorate.hosts.agents.state.marker_scan import MarkerScan
from quorate.hosts.agents.state.markers import (
    NO_TURN,
    Redo,
    StoredRedo,
    TurnMark,
    actor_of,
    decode_redo,
    first_dot,
)


class Fetch(Protocol):
    """Brings a key's state here from an owner that has all of `past`."""

    async def __call__(
        self, keyspace: Keyspace, key: str, until: float, past: Past, /, *, first: str
    ) -> None: ...


class ClosedRedo(NamedTuple):
    """The redo records before the last one."""

    sizes: tuple[int, ...] = ()
    """The bytes of each record."""
    seq: int | None = None
    """A local update that follows all their entries, or None until one has been chosen."""


NO_CLOSED_REDO: Final = ClosedRedo()


class DeletedValue(NamedTuple):
    """A strong value that waits to be freed."""

    stamp: int
    seq: int
    """A local update that follows its delete."""


@dataclass(eq=False, repr=False, slots=True)
class Progress:
    """The commit and replication progress of one activation's state.

    Other modules change it through its methods, unless a field says otherwise. Only `fetch_current`
    waits.
    """

    holder: ActivationProtocol
    """The activation whose state this is."""
    keys: Keys
    keyspace: Keyspace
    """The store that holds the state of all agents."""
    plane: StoreContext
    """This host's replica, clock and Raft group."""
    bindings: Bindings
    fetch: Fetch
    usage: Usage

    # Turn markers
    mark: TurnMark = NO_TURN
    """The last turn whose local updates are in this host's replica."""
    initial_mark: TurnMark = NO_TURN
    """What `mark` was when the activation began."""
    _stale_marker_keys: list[str] = field(default_factory=list)
    """The markers of earlier epochs, which the first turn of this epoch deletes."""
    _cached_turn_key: tuple[int, str] = (0, "")
    """(epoch, the key of its marker)"""
    _minority_id: int = 0
    """Replaces the epoch in the dots of turns without a majority."""

    # Commits that are not resolved: see `unknown_commits.py`
    is_outcome_unknown: bool = False
    """Whether a strong commit has an unknown outcome: it may have happened, or may still."""
    _is_redo_due: bool = False
    """Whether the local part of a committed turn is not in the replica yet."""

    # Redo records
    open_redo: tuple[StoredRedo, ...] = ()
    """The entries of the last redo record."""
    closed_redo: ClosedRedo = NO_CLOSED_REDO
    redo_seqs: dict[tuple[int, int], int] = field(default_factory=dict)
    """(epoch, number) of a turn -> this host's update that contained its local part.

    `commit.py` drops the oldest entries.
    """

    # What the agent has written and seen
    last_actor: int = 0
    """The replica that made the agent's last local update, or 0 if there is none."""
    _last_seq: int = 0
    """The number of that update."""
    _seen: Past = NO_PAST
    """The other updates that it has seen."""
    _committed_index: int = 0
    """The log index of its last strong commit."""

    # The owners, if this host is not one of them
    preferred_owner: str = ""
    """The owner that was last found up to date. It is asked first: a stale one costs a wait."""
    has_late_writes: bool = False
    """Whether an owner is known to have writes that another host made for the agent."""

    strong_views: dict[str, View] | None = None
    """The cache of `reads.py`. None while a commit may change the strong records."""
    deleted: dict[str, DeletedValue] = field(default_factory=dict)
    """The strong values that weaker deletes have hidden. `deleted_values.py` manages them."""
    is_writing: bool = False
    """Whether a local part is being applied right now. `local_commit.py` sets it too."""
    is_closed: bool = False

    # --- start and end ----------------------------------------------------------------------------

    def continue_from(self, scan: MarkerScan) -> None:
        """Start after the last turn that recovery has found."""
        self.mark = self.initial_mark = scan.mark
        self.usage.local = scan.mark.used_bytes
        if self.is_home:
            self._stale_marker_keys = [key for key in scan.keys if key != self.turn_key()]
        if not scan.actor:
            return
        self.wrote(scan.actor, scan.seq)
        if scan.actor == self.plane.replica.actor:
            for entry in self.read_redo():
                if entry.mark.place <= scan.mark.place:
                    self.on_redo_applied(entry.mark, scan.seq)

    def close(self) -> None:
        """Record that the activation has ended."""
        self.is_closed = True
        self.strong_views = None

    # --- owners -----------------------------------------------------------------------------------

    @property
    def is_home(self) -> bool:
        """Whether this host owns the agent's keys. All of them have the same owners."""
        return self.keyspace.whole or self.keyspace.is_home(self.keys.turns)

    def is_only_here(self, seq: int) -> bool:
        """Return whether too few disks are known to have this local update.

        It needs this host's, another owner's, and as many reachable ones as make a majority. 0
        stands for an update that came from another owner's disk before this activation.
        """
        plane = self.plane
        replica = self.plane.replica
        if not seq or replica.durable < seq:
            return bool(seq)
        copies = len(replica.holders(self.keyspace.name, self.keys.turns, seq)) - 1
        if copies >= max(1, (len(replica.others()) + 1) // 2):
            return False
        owners = self.keyspace.homes(self.keys.turns)
        reachable = sum(host != plane.host_id and plane.context.is_up(host) for host in owners)
        return owners != plane.me and copies < max(1, reachable)

    def prefer_owner(self, host: str) -> None:
        """Record that an owner was up to date."""
        self.preferred_owner = host

    def on_late_writes(self) -> None:
        """Record that an owner has writes that another host made for the agent."""
        self.has_late_writes = True

    async def fetch_current(self, key: str, until: float) -> None:
        """Fetch `key` from an owner that has the agent's writes. Raises `NotCommitted`."""
        await self.fetch(self.keyspace, key, until, self.past_elsewhere, first=self.preferred_owner)

    # --- the next turn ----------------------------------------------------------------------------

    def turn_key(self, epoch: int = 0) -> str:
        """Return the key of the turn marker of an epoch, by default the current one."""
        epoch = epoch or self.holder.epoch
        if self._cached_turn_key[0] != epoch:
            self._cached_turn_key = (epoch, self.keys.turn(epoch))
        return self._cached_turn_key[1]

    def next_mark(self, used_bytes: int) -> TurnMark:
        """Return the marker for the turn that is being committed."""
        epoch = self.holder.epoch
        mark = self.mark
        if mark.epoch == epoch:
            return TurnMark(epoch, mark.number + 1, used_bytes, mark.from_epoch, mark.from_number)
        return TurnMark(epoch, mark.number + 1, used_bytes, *self.initial_mark.place)

    def dots_of_next_turn(self) -> tuple[int, int]:
        """Return (the actor ID, the dot just before the next turn's range)."""
        turns_ahead = 2 if self.in_doubt else 1  # the turn in doubt may take the next number
        epoch = self.holder.epoch
        if self.holder.degraded:
            # The majority may run the agent under the same epoch. Equal dots would not merge.
            epoch = self._minority_id = self._minority_id or self.plane.group.rng.getrandbits(52)
        return actor_of(epoch), first_dot(self.mark.number + turns_ahead)

    # --- the local part ---------------------------------------------------------------------------

    def admit(self, part: LocalPart) -> None:
        """Raise if the replica would refuse any update of a turn, or else reserve their batch."""
        apply.check_keys(self.keyspace, part, self.turn_key(part.mark.epoch))
        self.plane.replica.admit(part.updates, part.size_bytes)

    def apply(self, part: LocalPart, deps: dict[int, int] | None) -> Update:
        """Apply a turn's local part. Call `admit` first, without yielding in between."""
        self.is_writing = True
        try:
            update = apply.apply(self.keyspace, part, self.turn_key(part.mark.epoch), deps)
            self.applied(part.mark, update)
        finally:
            self.is_writing = False
        return update

    def applied(self, mark: TurnMark, update: Update) -> None:
        """Record that a turn's local part was applied. Call it without yielding after that."""
        self.mark = mark
        self.usage.local = mark.used_bytes
        self.wrote(self.plane.replica.actor, update.seq)
        if self._stale_marker_keys and mark.epoch == self.holder.epoch:
            self._delete_stale_markers()

    def _delete_stale_markers(self) -> None:
        # The turn has been applied and must not fail now, so a later turn deletes what the clock or
        # a busy disk refuses.
        with suppress(Unavailable):
            while self._stale_marker_keys:
                self.plane.replica.put(self.keyspace.name, self._stale_marker_keys[0], None)
                del self._stale_marker_keys[0]

    # --- commits that are not resolved ------------------------------------------------------------

    @property
    def in_doubt(self) -> bool:
        """Whether the replica may lack a committed turn."""
        return self.is_outcome_unknown or self._is_redo_due

    def on_outcome_unknown(self) -> None:
        """Record that a strong commit was sent, and that no answer will come."""
        self.is_outcome_unknown = True

    def on_rebound(self) -> None:
        """Record that the agent has a new epoch, so no earlier commit can still happen."""
        self.is_outcome_unknown = False

    def defer_local_part(self) -> None:
        """Record that a committed turn's local part must be applied from its redo record."""
        self._is_redo_due = True

    def on_redone(self) -> None:
        """Record that the replica has the local parts of all committed turns."""
        self._is_redo_due = False
        self.strong_views = {}

    # --- redo records -----------------------------------------------------------------------------

    def read_redo(self) -> list[Redo]:
        """Read all redo records from this host's copy of the group. Raises `CorruptStorage`."""
        entries: list[Redo] = []
        sizes: list[int] = []
        last: list[Redo] = []
        while (data := self.keyspace.record(self.keys.redo_record(len(sizes))).value) is not None:
            last = decode_redo(data, f"agent {self.keys.agent!r}")
            entries += last
            sizes.append(len(data))
        self.open_redo = tuple(entry.stored() for entry in last)
        self.closed_redo = ClosedRedo(tuple(sizes[:-1]))
        return entries

    def kept_redo(self) -> tuple[StoredRedo, ...]:
        """Return the last record's entries from the first one that too few disks have."""
        for at, (place, _) in enumerate(self.open_redo):
            if self.is_only_here(self.redo_seqs.get(place, 0)):
                return self.open_redo[at:]
        return ()

    def on_redo_stored(self, entries: tuple[StoredRedo, ...], closed: ClosedRedo) -> None:
        """Record the redo records that a strong commit has left."""
        self.open_redo = entries
        self.closed_redo = closed

    def on_redo_applied(self, mark: TurnMark, seq: int) -> None:
        """Record which local update contains the local part of a turn that has a redo entry."""
        self.redo_seqs[mark.place] = seq

    # --- what was written and seen ----------------------------------------------------------------

    @property
    def last_own_seq(self) -> int:
        """The agent's last local update, or 0 if another host made it."""
        return self._last_seq if self.last_actor == self.plane.replica.actor else 0

    @property
    def past(self) -> Past:
        """The updates that the agent wrote and saw. A host that has them has its whole state."""
        vector = dict(self._seen.vector)
        if self.last_actor:
            vector[self.last_actor] = max(self._last_seq, vector.get(self.last_actor, 0))
        return Past(vector, max(self._seen.strong, self._committed_index), self._seen.stamp)

    @property
    def past_elsewhere(self) -> Past:
        """The updates of `past` that other hosts made: an owner must have them to be fetched from.

        This host's own are in its replica already, so a fetch does not wait for them.
        """
        own = self.plane.replica.actor
        return Past({actor: seq for actor, seq in self.past.vector.items() if actor != own})

    def wrote(self, actor: int, seq: int) -> None:
        """Record the agent's latest local update."""
        if self.last_actor not in (0, actor):
            self._seen = self.past  # keep the last update of the other replica
        self.last_actor = actor
        self._last_seq = seq

    def committed(self, index: int) -> None:
        """Record the agent's latest strong commit."""
        self.strong_views = {}
        self._committed_index = max(index, self._committed_index)

    def saw(self, past: Past) -> None:
        """Add `past` to the updates that the agent has seen."""
        seen = self._seen
        vector = dict(seen.vector)
        for actor, seq in past.vector.items():
            vector[actor] = max(seq, vector.get(actor, 0))
        self._seen = Past(vector, max(seen.strong, past.strong), max(seen.stamp, past.stamp))
