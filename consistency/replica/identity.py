"""The current and former actors (writer IDs) of a data folder.

A dot must never be assigned twice. A new folder therefore gets a new random actor. So does a folder
that may have lost updates that other hosts know: after a crash with non-durable updates, a copy of
the folder, or a disk rollback. An actor is stored no later than its first dot. A check with the
peers handles older copies that cannot be detected locally.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from quorate.consistency.replica.batches import Batch
from quorate.consistency.replica.hooks import ReplicaHooks
from quorate.consistency.replica.key_owners import KeyOwners
from quorate.consistency.replica.key_states import META
from quorate.consistency.replica.local_writes import Writer
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.replica.redo_log import RedoLog
from quorate.consistency.replica.states import Vector, vector_from
from quorate.consistency.ring.ports import COPY, EMPTY
from quorate.core.errors import InvariantBroken
from quorate.core.storage.engine import LogEngine
from quorate.core.storage.state_store import StateStore
from quorate.core.values import codec

# --------------------------------------------------------------------------------------------------
# The current and former actors (writer IDs) of a data folder.

IDENTITY = b"identity"
MARK = b"mark"
REFILL = b"refill"
ACTOR_BITS = 52


class Identity:
    """Loads the actor at startup, and replaces it if it is unsafe to reuse.

    It also records that the replica needs a refill. `is_behind` says that the rest of the data
    folder is new or a copy.
    """

    def __init__(
        self,
        engine: LogEngine,
        log: RedoLog,
        rng: random.Random,
        mark: str,
        *,
        restored: bool,
        is_behind: bool,
    ) -> None:
        self._engine = engine
        self._log = log
        self._rng = rng
        self.actor = 0
        self.retired: list[int] = []
        self.volatile = False
        """Whether updates were acknowledged from memory since the last clean shutdown."""
        self._volatile_synced = False
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        body = log.meta(IDENTITY)
        marked = log.meta(MARK)
        if body is not None:
            self.actor, self.retired, self.volatile = codec.loads(body)
        is_copy = restored or (bool(mark) and marked not in (None, mark.encode()))
        self.is_new = body is None or self.volatile or is_copy
        """Whether the actor was drawn at this start, so that no host can have updates of it."""
        self.refill = recorded = (log.meta(REFILL) or b"").decode()
        if not recorded and (is_behind or is_copy):
            self.refill = EMPTY if body is None else COPY
        if self.is_new:
            self._become(self.draw())
            self.volatile = False
        elif (marked is not None or not mark) and self.refill == recorded:
            return
        if (writer := engine.writer()) is None:
            raise InvariantBroken("the replica's log is busy before it was opened")
        writer.put(META, IDENTITY, self._encode())
        writer.put(META, REFILL, self.refill.encode())
        if mark:
            writer.put(META, MARK, mark.encode())
        engine.commit_blocking()

    def end_refill(self) -> None:
        """Record with the log's next commit that the replica has its keys."""
        self.refill = ""
        self._log.put_meta(REFILL, b"")

    def draw(self) -> int:
        """Return a random actor that nobody has used."""
        return self._rng.getrandbits(ACTOR_BITS) | 1

    def _become(self, actor: int) -> None:
        if self.actor:
            self.retired.append(self.actor)
        self.actor = actor

    def renew(self, actor: int) -> None:
        """Retire the present actor and store `actor` with the log's next commit."""
        self._become(actor)
        self._log.put_meta(IDENTITY, self._encode())

    def _encode(self) -> bytes:
        return codec.dumps([self.actor, self.retired, self.volatile])

    @property
    def own(self) -> list[int]:
        """The current actor and all former ones."""
        return [self.actor, *self.retired]

    def mark_volatile(self, done: Callable[[], None]) -> None:
        if self._volatile_synced:
            done()
            return
        if not self.volatile:
            self.volatile = True
            self._log.put_meta(IDENTITY, self._encode())
        self._waiting.append((self._log.group, done))

    def on_synced(self, group: int) -> None:
        while self._waiting and self._waiting[0][0] <= group:
            self._volatile_synced = True
            self._waiting.pop(0)[1]()

    def close_cleanly(self) -> None:
        """Record that all updates are on disk, so that the next start may reuse the actor."""
        if self.volatile:
            self.volatile = self._volatile_synced = False
            if writer := self._engine.writer():
                writer.put(META, IDENTITY, self._encode())
                self._engine.commit_blocking()


# --------------------------------------------------------------------------------------------------
# Chooses the actor under which a restarted replica numbers its updates.
#
# A data folder may be an older copy that nothing on disk gives away, such as a volume snapshot. Its
# next sequence numbers would then name updates that other hosts already hold, and those hosts would
# drop the new updates as duplicates. A replica therefore starts under a provisional actor. It
# resumes its previous actor once every other member has vouched for the folder, by reporting no
# update of that actor beyond what the folder has. If it makes an update before then, the
# provisional actor becomes permanent.
#
# Invariants: An unused provisional actor is neither stored nor announced, so a restart adds an
# entry to version vectors only if the host writes while a member has not vouched. Every member must
# vouch, because an update may have reached a single host.

ACTOR = b"actor"
"""Key, beside the key states, of the newest actor that this replica took."""
AHEAD = b"ahead"
"""Key, beside the key states, of `ReplicationProgress.ahead`."""


class PreviousActor(NamedTuple):
    """The actor found on disk, its last sequence number, and the last one in the log."""

    actor: int
    head: int
    logged: int


@dataclass(eq=False, repr=False, kw_only=True)
class ActorSelector:
    """Decides between the previous actor and a new one.

    `on_new_actor()` is called after a new actor was taken, so that the other hosts can be told.
    `wait_until` is the monotonic time until which updates should wait for the decision.
    """

    host_id: str
    identity: Identity
    progress: ReplicationProgress
    writer: Writer
    log: RedoLog
    states: StateStore
    key_owners: KeyOwners
    hooks: ReplicaHooks
    wait_until: float
    on_new_actor: Callable[[], None]

    def __post_init__(self) -> None:
        self._previous = PreviousActor(0, 0, 0)
        self._vouched: dict[str, frozenset[str]] = {}
        """For each host that vouched, the members that it knows."""
        self._rollback_reported = False

    @property
    def pending(self) -> bool:
        """Whether the writer's actor is still provisional."""
        return self.writer.before_first_update is not None

    @property
    def head(self) -> int:
        """The last sequence number of the actor that the disk names."""
        return self._previous.head if self.pending else self.writer.head

    def begin(self, head: int, logged: int) -> None:
        """Give the writer its first actor, after recovery found `head` and `logged` on disk."""
        identity = self.identity
        self._previous = PreviousActor(identity.actor, head, logged)
        if (stored := self.states.get(META, AHEAD)) is not None:
            self.progress.saw_ahead(vector_from(codec.loads(stored)))
        if identity.is_new:
            self.writer.begin(*self._previous)
            self.states.put(META, ACTOR, codec.dumps(identity.actor))
            return
        self.writer.begin(identity.draw(), 0, 0)
        self.writer.before_first_update = self._keep_provisional

    def save(self) -> None:
        """Add to the running flush what this host needs in order to vouch for others."""
        ahead = self.progress.still_ahead()
        if ahead or self.states.get(META, AHEAD) is not None:
            self.states.put(META, AHEAD, codec.dumps(ahead))

    def on_hello(self, peer: str, has: Vector, members: Iterable[str]) -> None:
        """Take a peer's report of the highest sequence numbers and the members that it knows."""
        previous = self._previous
        writer = self.writer
        if writer.actor != previous.actor and has.get(previous.actor, 0) > previous.head:
            self._report_rollback(peer)
            if self.pending:
                self._keep_provisional()
        elif has.get(writer.actor, 0) > writer.head:
            self._report_rollback(peer)
            writer.close_batch()
            writer.begin(self.identity.draw(), 0, 0)
            self._take_writers_actor()
        elif self.pending:
            self._vouched[peer] = frozenset(members)
            self.check()
        # Peers await these updates until they are declared lost (`ReplicationProgress.buried`).
        self.progress.saw_ahead({actor: has.get(actor, 0) for actor in self.identity.retired})

    def check(self) -> None:
        """Resume the previous actor if every member has vouched for this folder."""
        if not self.pending or not self._all_vouched():
            return
        if self._is_consistent():
            self.writer.before_first_update = None
            self.writer.begin(*self._previous)
            self.hooks.on_fresh()
        else:
            self._keep_provisional()

    def _all_vouched(self) -> bool:
        owners = self.key_owners
        if not owners.members and owners.ring is None:
            return False
        # An older copy does not know the members that joined later, but its peers do.
        members = set(owners.others()).union(*self._vouched.values())
        return members - {self.host_id} <= self._vouched.keys()

    def _is_consistent(self) -> bool:
        """Whether nothing on this host is ahead of the previous actor's last sequence number."""
        actor, head, _ = self._previous
        stored = self.states.get(META, ACTOR)
        return (
            self.progress.highest().get(actor, 0) <= head
            and (stored is None or codec.loads(stored) in self.identity.own)
            and all(record.upto <= head for record in self.log.own if record.actor == actor)
        )

    def _keep_provisional(self) -> None:
        actor, head, logged = self._previous
        self.writer.before_first_update = None
        if head > logged:
            # A crash left key states ahead of the log. No later batch of this actor will span
            # their numbers, and a session that reads them would wait for ever.
            self.writer.log_batch(Batch(actor, logged, head, 0, []))
            self.progress.saw(actor, head, self.log.group)
        self._take_writers_actor()
        self.hooks.on_fresh()

    def _take_writers_actor(self) -> None:
        actor = self.writer.actor
        self.identity.renew(actor)
        self.states.put(META, ACTOR, codec.dumps(actor))
        self.progress.actors[actor] = self.host_id
        self.on_new_actor()

    def _report_rollback(self, peer: str) -> None:
        if not self._rollback_reported:
            self._rollback_reported = True
            self.hooks.on_problem(
                f"host {peer!r} has updates from this host that its own disk lost (the data "
                "folder is an older copy, or the disk ignores fsync); continuing as a new actor"
            )
