"""Builds the components of a replica and passes events between them.

An update is applied in memory, logged, synced, acknowledged and then pushed. `Writer.put`,
`RedoLog._turn` and `_on_synced` implement that order. The replica's API is in `replica.py`.
"""

import random
from collections.abc import Callable
from typing import Any

from quorate.consistency.merkle.ports import Send
from quorate.consistency.replica.announcements import Announcements
from quorate.consistency.replica.clock_agreement import ClockAgreement
from quorate.consistency.replica.conflict_feed import ConflictFeed
from quorate.consistency.replica.definitions import (
    ReplicaConfig,
)
from quorate.consistency.replica.flusher import Done, FlushCheckpoint, Flusher
from quorate.consistency.replica.freshness import Freshness
from quorate.consistency.replica.hooks import ReplicaHooks
from quorate.consistency.replica.identity import ActorSelector, Identity
from quorate.consistency.replica.incoming import UpdateReceiver
from quorate.consistency.replica.key_owners import KeyOwners
from quorate.consistency.replica.key_states import KeyStates, StateCache
from quorate.consistency.replica.large_updates import UpdateAssembler
from quorate.consistency.replica.local_writes import Writer
from quorate.consistency.replica.log_resend import Rescans
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.outgoing import NOTICE_WAIT_S, UpdateSender, message
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.replica.quarantine import Quarantine
from quorate.consistency.replica.recovery import recover
from quorate.consistency.replica.redo_log import PLACE_BITS, RedoLog
from quorate.consistency.replica.repair_merge import ExchangeStates
from quorate.consistency.replica.states import Vector
from quorate.consistency.replica.tombstone_collector import Collector
from quorate.consistency.ring.placement import Ring
from quorate.consistency.versions.hlc import HybridClock
from quorate.core.errors import QuorateError, Stopped
from quorate.core.storage.engine import LogEngine
from quorate.core.storage.state_store import StateStore
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler


class ReplicaComponents:
    """One host's log, states and streams. See `StoreReplica`."""

    def __init__(
        self,
        *,
        host_id: str,
        log: LogEngine,
        state: StateStore,
        send: Send,
        clock: Clock,
        scheduler: Scheduler,
        rng: random.Random,
        hooks: ReplicaHooks,
        config: ReplicaConfig | None = None,
        mark: str = "",
        restored: bool = False,
        is_behind: bool = False,
    ) -> None:
        self.host_id = host_id
        self.config = config = config or ReplicaConfig()
        self.hooks = hooks
        self.send = send
        self.now: Callable[[], float] = clock.monotonic
        self.scheduler = scheduler
        self.stopped = False
        self.deleted: set[str] = set()
        """The deleted stores. Exchanges and moves ignore what is left of them."""
        self._pumping = False
        self._notices_wait = False
        self._routed_by: object = None
        """The ring, the members and the replica counts that `outgoing.routes` was made for."""
        self._hurried_at: dict[str, float] = {}
        """When each peer was last asked to push its progress at once."""
        self._timer = NO_TIMER
        self.hlc = HybridClock(clock, drift_max_ms=config.drift_max_ms)
        self.progress = ReplicationProgress()
        self.log = RedoLog(
            log,
            scheduler,
            config,
            now=clock.monotonic,
            before_commit=self._before_commit,
            on_synced=self._on_synced,
            on_full=self._on_full,
            on_fatal=self._on_fatal,
        )
        cache = StateCache(config.cache_bytes_max, config.cache_keys_max, self.log)
        self.key_states = KeyStates(state, cache)
        self.key_owners = KeyOwners(host_id, self.key_states)
        self.feed = ConflictFeed(state, config.conflicts_max)
        self.quarantine = Quarantine(self.key_states, hooks.on_problem, self._tell_unread)
        self.merger = StateMerger(
            self.key_states,
            self.feed,
            on_change=hooks.on_changed,
            observer=hooks.observer,
            on_conflict=hooks.on_conflict,
            on_overwritten=hooks.on_overwritten,
            quarantine=self.quarantine,
        )
        self.writer = Writer(self.key_states, self.merger, self.log, self.hlc, config)
        self.outgoing = UpdateSender(
            self.log,
            send,
            config,
            heads=self._own_durable,
            times_ms=self.hlc.times_ms,
            now=clock.monotonic,
        )
        # A single member has no peer to compare clocks with, so its own wall clock decides.
        self.hlc.walls_agree = lambda: (
            self.key_owners.members == (host_id,) or self.outgoing.walls_agree()
        )
        self.freshness = Freshness(self.progress.seen, clock.monotonic)
        self.collector = Collector(
            host_id, self.key_states, self.merger, self.progress, scheduler, self.key_owners
        )
        self.flusher = Flusher(
            self.key_states,
            scheduler,
            config,
            snapshot=self._snapshot,
            complete=self._complete,
            on_flushed=self._on_flushed,
            on_fatal=self._on_fatal,
        )
        self.identity = Identity(log, self.log, rng, mark, restored=restored, is_behind=is_behind)
        self.assembler = UpdateAssembler(config.parts_bytes_max)
        self.exchange = ExchangeStates(self)
        self.rescans = Rescans(self)
        self.announcements = Announcements(self)
        self.merger.on_first_key = self.announcements.on_first_key
        self.clocks = ClockAgreement(self, tell=lambda: self.announcements.tell(now=True))
        self.actor_selector = ActorSelector(
            host_id=host_id,
            identity=self.identity,
            progress=self.progress,
            writer=self.writer,
            log=self.log,
            states=state,
            key_owners=self.key_owners,
            hooks=hooks,
            wait_until=clock.monotonic() + config.vouch_wait_s,
            on_new_actor=self._announce_actor,
        )
        self.incoming = UpdateReceiver(
            self, self.actor_selector, self.announcements, self.clocks, self.rescans, self._on_acked
        )
        self._recover()

    def _recover(self) -> None:
        """Restore the replica from disk. Raises `CorruptStorage`."""
        mark, head, logged = recover(self, self.host_id, self.exchange.replay)
        self.actor_selector.begin(head, logged)
        self.flusher.flushed_group = mark.group
        if mark.ring is not None:
            self.key_owners.take(mark.ring)
            self.rescans.promised_epoch = mark.ring.epoch
        self.quarantine.try_again(self.merger.join_update, self.merger.join_state)

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the periodic progress reports and maintenance."""
        self._on_timer()

    def stop(self) -> None:
        """Stop sending and writing. Unsynced updates are not acknowledged."""
        self.stopped = True
        self.writer.closed = Stopped("the host is stopped or stopping")
        self.log.stop()
        self.flusher.stop()
        self.collector.stop()
        self._timer.cancel()

    def close_cleanly(self) -> None:
        """Write the log and the states synchronously. Call it before `stop` in a clean shutdown.

        Raises `StorageFull` or `StorageFailed`; the log still has every acknowledged durable
        update.
        """
        self.log.blocking()
        self.flusher.blocking()
        self.identity.close_cleanly()

    def flush(self, done: Done | None = None) -> None:
        """Write the changed states to disk."""
        self.flusher.flush(done)

    def _on_timer(self) -> None:
        """Report progress, resend pushes and collect tombstones, every `know_s` seconds.

        A host whose clock is rejected always reports, so that its peers can recheck the clock.
        """
        if self.stopped:
            return
        self._timer = self.scheduler.call_later(self.config.know_s, self._on_timer)
        self.actor_selector.check()
        self.announcements.tell(now=self.clocks.is_refused)
        self.clocks.check_refusals()
        if self.key_owners.placement is not None:
            self.outgoing.check_for_gaps()
        self.plan_pump()
        self.exchange.join_old_parts()
        self.collector.run()
        self._on_flushed(self.flusher.flushed_group)

    @property
    def actor(self) -> int:
        """The writer ID under which this host numbers its updates."""
        return self.writer.actor

    @property
    def own_actors(self) -> list[int]:
        """The current and former actors of this data folder."""
        return self.identity.own

    @property
    def head(self) -> int:
        """The last sequence number that this host has assigned."""
        return self.writer.head

    @property
    def applied(self) -> Vector:
        """For each actor, the sequence number up to which this host's updates are on disk."""
        return self.progress.applied

    @property
    def ring(self) -> Ring | None:
        return self.key_owners.ring

    # --- messages and events ----------------------------------------------------------------------

    def on_message(self, peer: str, parts: dict[str, Any]) -> None:
        """Handle a message from another replica. Raises `UsageError` if it is malformed."""
        if not self.stopped:
            self.incoming.on_message(peer, parts)

    def on_peer(self, peer: str, *, up: bool) -> None:
        """Handle a link going up or down."""
        if up:
            self.announcements.greet(peer)
        else:
            self.outgoing.on_down(peer)

    def post(self, peer: str, kind: str, **parts: Any) -> bool:
        return self.send(peer, message(kind, **parts), False)

    def _before_commit(self) -> None:
        self.writer.close_batch()
        if self.writer.logged > self.progress.seen.get(self.actor, 0):
            self.progress.saw(self.actor, self.writer.logged, self.log.group)

    def _on_synced(self, group: int) -> None:
        """Acknowledge and then push the updates of a synced commit group."""
        moved = self.progress.on_synced(group)
        self.writer.on_synced(group)
        self.identity.on_synced(self.log.synced)
        self.incoming.send_acks()
        self.exchange.on_synced(self.log.synced)
        if (own := moved.get(self.actor)) is not None:
            self.hooks.on_durable(own)
            self.plan_pump()
        self.hooks.on_applied()
        self.flusher.plan()

    def plan_pump(self) -> None:
        if not self._pumping:
            self._pumping = True
            self.scheduler.call_soon(self._pump)

    def _pump(self) -> None:
        self._pumping = False
        if self.stopped or self.key_owners.placement is None:
            return
        synced = (self.log.synced + 1 << PLACE_BITS) - 1
        if self.outgoing.pump(synced) and not self._notices_wait:
            self._notices_wait = True
            self.scheduler.call_later(NOTICE_WAIT_S, self._resume_notices)
        if self.outgoing.pump_rescans(synced):
            self.scheduler.call_later(self.config.retry_s / 10, self.plan_pump)

    def _resume_notices(self) -> None:
        self._notices_wait = False
        self.plan_pump()

    def _on_acked(self, peer: str, actor: int, upto: int) -> None:
        """Handle a peer's acknowledgement of pushed updates."""
        if self.outgoing.on_ack(peer, actor, upto) and actor == self.actor:
            self.hooks.on_held(peer, upto)
        self.plan_pump()

    def _announce_actor(self) -> None:
        """Announce a new actor, because peers reject pushes from an unknown one."""
        for peer in self.key_owners.others():
            self.announcements.greet(peer, reply=True)

    def _tell_unread(self, store: str, key: str, text: str) -> None:
        """Tell the peers that this host cannot read an update."""
        if self._timer is not NO_TIMER:
            for peer in self.key_owners.others():
                self.post(peer, "ack", v={}, unread=[store, key, text])

    def _own_durable(self) -> Vector:
        applied = self.progress.applied
        return {actor: applied[actor] for actor in self.identity.own if actor in applied}

    def _snapshot(self) -> FlushCheckpoint:
        return FlushCheckpoint(self.log.synced, 0, dict(self.progress.applied), {}, {})

    def _complete(self, mark: FlushCheckpoint) -> None:
        mark.head = self.actor_selector.head
        self.actor_selector.save()
        mark.collected = self.merger.collected
        mark.ring = self.ring
        mark.actors = self.progress.actors

    def _on_flushed(self, group: int) -> None:
        acked = 0 if self.ring is None else self.outgoing.acked_position(self.key_owners.others())
        if self.log.trim(group, acked) is not None:
            self.hooks.on_problem(
                "updates were dropped from the log before every owner had them; a host has been "
                "unreachable for too long and will be repaired by anti-entropy"
            )

    def _on_full(self, full: bool) -> None:
        self.hooks.on_problem("the disk is full" if full else "the disk has space again")

    def _on_fatal(self, error: BaseException) -> None:
        self.stop()
        if isinstance(error, QuorateError):
            self.writer.closed = error
        self.hooks.on_fatal(error)
