"""Handles messages from other replicas.

A batch is accepted only in order, from the host that owns its actor, and with a stamp that is not
too far ahead. It is merged and logged in one loop iteration, and acknowledged once synced. A
rejected batch changes nothing, and the reply gives the reason.

    hello      the sender's actors and progress
    push       batches of updates, in order
    know       a periodic progress report
    ack        the sender has updates up to here on disk
    need       the sender lacks earlier updates: resend from here
    gap        the sender's log no longer has the needed updates: use anti-entropy
    ahead      the receiver's clock is too far ahead
    who        the sender does not know the pushed actor: send `hello`
    parts      the sender has buffered these parts of a large update
    probe      a request for the receiver's latest sequence numbers, and for prompt pushes
    heads      the reply to `probe`
    rescan     a request to push the whole retained log again
    rescanned  the end of that push
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, cast

from quorate.consistency.crdt.limits import COLLECTIONS
from quorate.consistency.replica import batches
from quorate.consistency.replica.announcements import Announcements
from quorate.consistency.replica.clock_agreement import ClockAgreement
from quorate.consistency.replica.identity import ActorSelector
from quorate.consistency.replica.key_states import SLICE_HEAP_BYTES
from quorate.consistency.replica.log_resend import Rescans
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.progress import Report
from quorate.consistency.replica.states import Vector, joined, vector_from
from quorate.core.errors import UsageError
from quorate.core.values.codec import Malformed

_kind_of = itemgetter(batches.KIND)
_deps_of = itemgetter(batches.DEPS)


@dataclass(eq=False, repr=False)
class UpdateReceiver:
    """The receiving side of one replica.

    `on_acked(peer, actor, upto)` reports an acknowledgement.
    """

    replica: ReplicaParts
    actor_selector: ActorSelector
    announcements: Announcements
    clocks: ClockAgreement
    rescans: Rescans
    on_acked: Callable[[str, int, int], None]

    def __post_init__(self) -> None:
        self._acks: list[tuple[int, str, int, int]] = []
        """(group, peer, actor, upto) to be acknowledged when the group is synced."""
        self._pushes: deque[Iterator[bool]] = deque()
        """A push that has paused, and those that arrived after it."""
        self._counts: dict[str, int] = dict.fromkeys(
            ("batches", "updates", "duplicates", "gaps", "unknown", "ahead", "malformed"), 0
        )
        self._handlers: dict[str, Callable[[str, dict[str, Any]], None]] = {
            "hello": self._on_hello,
            "push": self._on_push,
            "know": self._on_know,
            "ack": self._on_ack,
            "parts": self._on_parts,
            "need": self._on_need,
            "gap": self._on_gap,
            "ahead": lambda peer, parts: self.clocks.on_ahead(peer, parts["w"]),
            "who": lambda peer, _: self.announcements.greet(peer),
            "probe": self._on_probe,
            "heads": self._on_heads,
            "rescan": self._on_rescan,
        }

    # --- messages ---------------------------------------------------------------------------------

    def on_message(self, peer: str, parts: dict[str, Any]) -> None:
        """Dispatch a message. Raises `UsageError` for a malformed part, which changes nothing."""
        handler = self._handlers.get(parts.get("k", ""))
        try:
            if handler is None:
                raise Malformed(f"unknown store message type {parts.get('k')!r}")
            handler(peer, parts)
        except (TypeError, ValueError, KeyError, AttributeError) as error:
            self._counts["malformed"] += 1
            if isinstance(error, UsageError):
                raise
            raise Malformed(
                f"a malformed {parts.get('k')!r} message: {type(error).__name__}: {error}"
            ) from error

    def _on_hello(self, peer: str, parts: dict[str, Any]) -> None:
        heads = vector_from(parts["h"])
        vector = vector_from(parts["v"])
        held = vector_from(parts["p"])
        highest = joined(joined(vector, held), vector_from(parts["s"]))
        members = [str(member) for member in parts["m"]]
        progress = self.replica.progress
        actors = progress.actors
        for actor in heads:
            if actors.setdefault(actor, peer) != peer:
                raise Malformed(f"host {peer!r} claims to be actor {actor} of {actors[actor]!r}")
        self.clocks.on_times(peer, parts["w"])
        self.actor_selector.on_hello(peer, highest, members)
        self.announcements.on_stores(peer, parts["u"], is_hello=True)
        progress.newest_epoch = max(progress.newest_epoch, int(parts["e"]))
        own = {actor: vector.get(actor, 0) for actor in self.replica.identity.own}
        self.replica.outgoing.on_hello(peer, own, held)
        # The acknowledgement may have been lost with the previous connection.
        self.replica.hooks.on_held(peer, own.get(self.replica.identity.actor, 0))
        if not parts["r"]:
            self.announcements.greet(peer, reply=True)
        self.replica.plan_pump()

    def _on_push(self, peer: str, parts: dict[str, Any]) -> None:
        self.clocks.on_times(peer, parts["w"])
        self._pushes.append(self._take_push(peer, parts["b"], again=bool(parts.get("again"))))
        if len(self._pushes) == 1:
            self._take_pushes()

    def _take_pushes(self) -> None:
        """Merge the pushes in order, until one must pause."""
        try:
            while self._pushes and not next(self._pushes[0], False):
                self._pushes.popleft()
        finally:
            if self._pushes:  # a push that has raised is exhausted, and is dropped next
                self.replica.scheduler.call_soon(self._resume_pushes)

    def finish_pushes(self) -> None:
        """Merge the paused pushes now, for a message that must not overtake them."""
        while self._pushes and not self.replica.stopped:
            self._take_pushes()

    def _resume_pushes(self) -> None:
        # A malformed push is sent again, and `on_message` then reports it.
        with suppress(UsageError, TypeError, ValueError, KeyError, AttributeError):
            if not self.replica.stopped:
                self._take_pushes()

    def _take_push(self, peer: str, bodies: list[bytes], *, again: bool) -> Iterator[bool]:
        """Merge one push. It yields True to pause, after each slice of CRDTs read from disk."""
        loaded_bytes = 0
        for body in bodies:
            batch = batches.decode_record(body)
            if not isinstance(batch, batches.Batch):
                raise Malformed("a push must hold batches")
            for update in filter(_kind_of, batch.updates):  # a register's kind is 0
                if loaded_bytes >= SLICE_HEAP_BYTES:
                    loaded_bytes = 0
                    yield True
                if update[batches.KIND] in COLLECTIONS and (
                    held := self.replica.key_states.stores.get(update[batches.STORE])
                ):
                    loaded_bytes += held.preload(update[batches.KEY])
            if not self._take(peer, body, batch, again=again):
                return
        self.replica.freshness.on_seen()
        self.replica.hooks.on_fresh()

    def _take(self, peer: str, body: bytes, batch: batches.Batch, *, again: bool) -> bool:
        """Merge and log one batch. Return False if it and the following batches are rejected."""
        actor = batch.actor
        progress = self.replica.progress
        assembler = self.replica.assembler
        if progress.actors.get(actor) != peer:
            self._counts["unknown"] += 1
            # A push can overtake its actor's `hello`.
            self.replica.post(peer, "who")
            return False
        seen = progress.seen.get(actor, 0)
        came = assembler.upto(actor, seen)
        if not again and batch.prev > came:
            self._counts["gaps"] += 1
            self.replica.post(peer, "need", a=actor, s=seen, p=assembler.vector())
            return False
        if not again and batch.upto <= came:
            self._counts["duplicates"] += 1
            applied = progress.applied.get(actor, 0)  # `seen` may include unsynced updates
            self._acks.append((0, peer, actor, min(batch.upto, applied)))
            self.replica.scheduler.call_soon(self.send_acks)
            return True
        if not self.clocks.believes(peer, batch.stamp_max):
            self._counts["ahead"] += 1
            return False
        group = self.replica.log.group
        if again:
            progress.saw_ahead({actor: batch.upto})
            self._join(body, batch, 0)
        elif assembler.keep(batch, body):
            self.replica.post(peer, "parts", v=assembler.vector())
            return True
        else:
            for part in assembler.take(actor):
                self._join(part, cast(batches.Batch, batches.decode_record(part)), seen)
            self._join(body, batch, seen)
            progress.saw(actor, batch.upto, group)
            self._acks.append((group, peer, actor, batch.upto))
        self.replica.flusher.plan()
        return True

    def _join(self, body: bytes, batch: batches.Batch, seen: int) -> None:
        updates = batch.updates
        if updates and updates[0][batches.SEQ] <= seen:
            updates = [update for update in updates if update[batches.SEQ] > seen]
        self.replica.merger.apply_all(batch.actor, updates, self.replica.log.group)
        for deps in filter(None, map(_deps_of, updates)):
            self.replica.progress.saw_ahead(deps)
        self.replica.log.append(body)
        self._counts["batches"] += 1
        self._counts["updates"] += len(batch.updates)

    def send_acks(self) -> None:
        """Acknowledge the batches whose commit groups are now synced."""
        synced = self.replica.log.synced
        ready: dict[str, Vector] = {}
        for group, peer, actor, upto in self._acks:
            if group <= synced:
                ready.setdefault(peer, {})[actor] = upto
        self._acks = [ack for ack in self._acks if ack[0] > synced]
        for peer, vector in ready.items():
            self.replica.post(peer, "ack", v=vector)

    def _on_ack(self, peer: str, parts: dict[str, Any]) -> None:
        self._acked(peer, vector_from(parts["v"]))
        if "unread" in parts:
            store, key, text = parts["unread"]
            self.replica.hooks.on_problem(
                f"store {store!r}, key {key!r}: host {peer!r} cannot read an update, and has "
                f"quarantined it until that host is upgraded ({text})"
            )

    def _acked(self, peer: str, vector: Vector) -> None:
        for actor in self.replica.identity.own:
            if actor in vector:
                self.on_acked(peer, actor, vector[actor])

    def _on_parts(self, peer: str, parts: dict[str, Any]) -> None:
        self.replica.outgoing.on_parts(peer, vector_from(parts["v"]))
        self.replica.plan_pump()

    def _on_know(self, peer: str, parts: dict[str, Any]) -> None:
        vector = vector_from(parts["v"])
        heads = vector_from(parts["h"])
        epoch = _checked_epoch(parts["e"])
        self.clocks.on_times(peer, parts["w"])
        self.announcements.on_stores(peer, parts["u"], is_hello=False)
        progress = self.replica.progress
        progress.on_report(peer, Report(epoch, vector, heads, strong_index=int(parts["g"])))
        progress.newest_epoch = max(progress.newest_epoch, epoch)
        self._acked(peer, vector)

    def _on_need(self, peer: str, parts: dict[str, Any]) -> None:
        outgoing = self.replica.outgoing
        actor = parts["a"]
        known = outgoing.peer(peer)
        if actor in self.replica.identity.own and type(parts["s"]) is int:
            known.acked[actor] = parts["s"]
            known.parts = vector_from(parts.get("p", {}))
            outgoing.rewind(known)
            self.replica.hooks.on_held(peer, known.acked.get(self.replica.identity.actor, 0))
            self.replica.plan_pump()

    def _on_gap(self, peer: str, parts: dict[str, Any]) -> None:
        """Acknowledge first, since the peer's view may be outdated, then repair if necessary."""
        actor = parts["a"]
        applied = self.replica.progress.applied.get(actor, 0)
        if type(parts["h"]) is not int:
            raise Malformed("a gap message must give the last update's position")
        if applied:
            self.replica.post(peer, "ack", v={actor: applied})
        if applied < parts["h"]:
            self.replica.hooks.on_gap(peer)

    def _on_probe(self, peer: str, parts: dict[str, Any]) -> None:
        orphans = self.replica.progress.orphans(self.replica.identity.own)
        known_heads = orphans | self.announcements.heads()
        self.replica.post(peer, "heads", id=parts["id"], h=known_heads)
        if self.replica.outgoing.hurry(peer):
            self.replica.plan_pump()

    def _on_heads(self, peer: str, parts: dict[str, Any]) -> None:
        self.replica.freshness.on_heads(peer, parts["id"], vector_from(parts["h"]))
        self.replica.hooks.on_fresh()

    def _on_rescan(self, peer: str, parts: dict[str, Any]) -> None:
        self.rescans.ask(peer, _checked_epoch(parts["epoch"]))

    def statistics(self) -> dict[str, int]:
        return dict(self._counts)


def _checked_epoch(epoch: object) -> int:
    if type(epoch) is not int:
        raise Malformed("an epoch must be a number")
    return epoch
