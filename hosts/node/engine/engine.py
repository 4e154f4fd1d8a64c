"""`AgentEngine`: starts and stops the agent components of one host, and dispatches events to them.

Events reach the components in layer order. Everything runs on the host's event loop. The clock, the
random generator, the connections and the Raft group come from `context`.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.core.machine.watches import changed_keys
from quorate.core.machine.write_batch import EVENT_FIELDS, OPEN_RUNS, WriteBatch
from quorate.core.system.clock import NO_TIMER, SystemClock
from quorate.hosts.agents.directory import directory, hosts
from quorate.hosts.agents.health.watchdog import LoopStall, Watchdog
from quorate.hosts.agents.messaging.deadlocks import TYPE as PROBE
from quorate.hosts.agents.model.classes import ANY
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.log_context import label_log_records
from quorate.hosts.node.engine.components import AgentComponents
from quorate.hosts.node.engine.shutdown import AgentShutdown
from quorate.hosts.runs.concurrency_keys import PLACES
from quorate.hosts.runs.rows import RUNS

if TYPE_CHECKING:
    from quorate.core.errors import QuorateError
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.queues.job_service import Jobs
    from quorate.hosts.topics.topics import Topics

MESSAGES: Final = frozenset(("agents", "agents.load", "agents.probe"))
"""The types of messages between hosts that belong to agents."""
_WATCHED_NAMESPACES: Final = frozenset((RUNS, OPEN_RUNS, PLACES, hosts.NAMESPACE))
"""The keys whose changes the components of `_dispatch` look for."""
BEAT_S: Final = 0.2
SWEEP_BEATS: Final = 25
CHECK_S: Final = 0.05
REVOKE_S: Final = 1.0
REVOKE_MIN_S: Final = 0.1
"""A stop waits this long for a revocation even at the end of a phase."""


class AgentEngine:
    """The agent subsystem of one host. Call `start` once the host listens.

    Args:
        context: The parts of the host that agents use.
        queues: The host's queues, into which agents put jobs.
        topics: The host's topics, which agents publish to and handle.
        on_tick: Called every `BEAT_S`, so that the host's other periodic work needs no timer.
    """

    def __init__(
        self, context: AgentContext, queues: Jobs, topics: Topics, on_tick: Callable[[], None]
    ) -> None:
        self._queues, self._topics, self._on_tick = queues, topics, on_tick
        self._context = context
        self._group = context.group
        self.now = context.group.clock.monotonic
        self.parts = AgentComponents(
            context, queues, topics, check_hosts=self._check_hosts, statistics=self.statistics
        )
        self.facade = self.parts.agents
        self.shutdown = AgentShutdown(context, parts=self.parts)
        self.live = self.parts.activations.live
        self.host_lease = self.parts.lease
        self._watchdog: Watchdog | None = None
        self._beat = NO_TIMER
        self._check_timer = NO_TIMER
        self.tell_blocked: Callable[[LoopStall], None] = lambda blocked: None
        self._beats = 0
        self._started = False
        self._stopped = False
        self.parts.classes.listener = self._on_class
        self.parts.lease.when_changed(self._on_lease)

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self, classes: Iterable[str] = ()) -> None:
        """Start the background work and register these classes. Returns immediately."""
        if self._started or self._stopped:
            return
        self._started = True
        label_log_records()
        self.parts.hosts.refresh()
        self.parts.placement.start()
        if isinstance(self._group.clock, SystemClock):  # not in virtual time
            self._watchdog = Watchdog.of(self._context.loop, self.now)
            self._watchdog.listen(self.tell_blocked)
        self._on_beat()
        for path in classes:
            if path == ANY:
                self.facade.register_any()
            else:
                self.facade.register(path)

    def _on_class(self) -> None:
        """After a class was registered, join the hosts that run agents or publish the new class."""
        self.parts.latency_targets.on_class()
        lease = self.parts.lease
        if self._stopped:
            return
        self._tell_handlers()
        if lease.state == "joining" and not lease.lease:
            lease.start()
        else:
            lease.tell_soon()

    def _tell_handlers(self) -> None:
        for cls in self.parts.classes.all():
            self._topics.declared.handlers(cls)

    def _on_beat(self) -> None:
        if self._stopped:
            return
        parts = self.parts
        now = self.now()
        self._beats += 1
        if not parts.lease.valid():
            parts.lease.on_leader()
        parts.lease.on_beat()
        parts.activations.check_for_late(now)
        parts.activations.check_for_idle(now)
        if self._beats % SWEEP_BEATS == 0:
            parts.calls.sweep()
            parts.inbox.sweep()
            parts.envelopes.check_links()
            parts.deadlines.sweep()
            parts.streams.sweep()
            parts.reminders.on_beat()
            parts.durable_messages.on_beat()
            parts.revival.on_beat()
            parts.run_collector.on_beat()
            parts.orphaned_runs.on_beat()
            parts.run_purger.on_beat()
            parts.run_index.on_beat()
            parts.activations.crashes.collector.on_beat()
        parts.schedules.on_beat()
        parts.admissions.on_beat()
        self._on_tick()
        parts.job_outbox.on_beat()
        parts.minority.check()
        parts.deadlocks.check(now)
        parts.placement.on_beat()
        parts.states.on_beat(now)
        parts.health_monitor.on_beat(now)
        parts.latency_targets.on_beat(now)
        self._check_hosts()
        self._beat = self._group.scheduler.call_later(BEAT_S, self._on_beat)

    # --- events from the host ---------------------------------------------------------------------

    def on_applied(self) -> None:
        """Dispatch the changes of the log entry that this host has just applied."""
        effects = self._group.machine.effects
        is_watched = not _WATCHED_NAMESPACES.isdisjoint(effects.events[2::EVENT_FIELDS])
        if (
            is_watched
            or effects.lease_changes
            or effects.agent_changes
            or effects.agent_downs
            or effects.agent_messages
            or effects.agent_runs
        ):
            self._dispatch(effects, is_watched)

    def _dispatch(self, effects: WriteBatch, is_watched: bool) -> None:
        parts = self.parts
        leases = effects.lease_changes
        if leases:
            gone = [lease for lease, ttl_ms, _ in leases if ttl_ms == 0]
            if gone:
                self._on_leases_gone(gone)
            if self._check_timer is NO_TIMER and not self._stopped:  # host rows may have been added
                self._check_timer = self._group.scheduler.call_later(CHECK_S, self._on_check)
        # At once, or this host would go on placing agents on a host that is leaving.
        if is_watched and any(
            key.startswith(hosts.PREFIX) for key in changed_keys(effects.events, hosts.NAMESPACE)
        ):
            self._check_hosts()
        changes = effects.agent_changes
        downs = effects.agent_downs
        message_keys = effects.agent_messages
        if changes:
            for _, record, _ in changes:
                if record is not None and record.lease and not parts.directory.runs(record):
                    self._check_hosts()
                    break
            self._clean_after(changes)
            parts.minority.before_changes(changes)
            parts.directory.on_changes(changes)
            parts.activations.crashes.on_changes(changes, effects.agent_taken)
            parts.activations.on_changes(changes)
            parts.placement.on_applied(changes)
            parts.reminders.on_applied(changes)
        if changes or message_keys:
            parts.durable_messages.on_applied(changes, message_keys)
        if parts.placement.failover.backlogs:  # these agents are no longer dormant
            names = [key.partition("*")[0] for key in (*message_keys, *effects.agent_runs)]
            parts.placement.failover.want([*names, *(down.watcher for down in downs)])
        if is_watched:
            parts.run_index.on_applied()
            parts.admissions.on_applied()
        if changes or effects.agent_runs:
            parts.orphaned_runs.on_applied(changes, effects.agent_runs)
            parts.run_purger.on_applied(changes)
            parts.local_runs.on_applied(changes, effects.agent_runs)
        if changes or downs or leases:
            parts.ownership.on_applied(changes, downs)

    def _clean_after(self, changes: Sequence[Change]) -> None:
        """Clean up the state of this host's agents that died while they were passive.

        The periodic sweep of states finds those that are not cached here.
        """
        parts = self.parts
        for name, record, _ in changes:
            if record is not None or name in self.live:
                continue
            former = parts.directory.cached(name)
            if former is not None and parts.lease.covers(former):
                cls = parts.classes.get(former.kind)
                if cls is not None:
                    parts.states.on_died(name, former.life, keep_state=cls.cls.keep_state)

    def _on_leases_gone(self, gone: list[int]) -> None:
        parts = self.parts
        parts.hosts.on_leases_gone(gone)
        parts.lease.on_gone(gone)
        parts.directory.wake_all()
        parts.placement.on_hosts()
        parts.ownership.leases.granted.on_gone(gone)

    def _on_check(self) -> None:
        self._check_timer = NO_TIMER
        self._check_hosts()

    def _check_hosts(self) -> None:
        """Reload the host rows, and notify the components if they changed."""
        if self.parts.hosts.refresh():
            self.parts.directory.wake_all()
            self.parts.placement.on_hosts()

    def on_snapshot_installed(self) -> None:
        """Reconcile all components with the new state, after a snapshot skipped log entries."""
        parts = self.parts
        machine = self._group.machine
        parts.run_index.stop()
        parts.directory.on_everything_changed()
        parts.hosts.refresh()
        parts.lease.on_snapshot_installed()
        parts.activations.on_changes(
            [(name, machine.agent(name), "stopped") for name in list(self.live)]
        )
        parts.placement.on_snapshot_installed()
        parts.reminders.on_snapshot_installed()
        parts.durable_messages.on_snapshot_installed()
        parts.local_runs.on_snapshot_installed()
        parts.ownership.on_snapshot_installed()

    def on_leader(self, leader: str | None) -> None:
        self.parts.lease.on_leader()
        self.parts.placement.on_leader()
        self.parts.ownership.leases.granted.on_leader()

    def on_stalled(self) -> None:
        """Give up or resume work, because `Group.stalled` has changed."""
        self.parts.lease.on_stalled()

    def on_woke(self) -> None:
        """Check the lease and the timers after this process was suspended."""
        self.parts.lease.on_woke()
        self.parts.timers.on_woke()

    def on_peer(self, peer: str, *, up: bool) -> None:
        if not up:
            self.parts.envelopes.far.discard(peer)
            self.parts.envelopes.expect_link(peer)
            self.parts.hosts.on_peer_down(peer)
            self.parts.calls.on_peer_down(peer)
            self.parts.deadlines.on_peer_down(peer)
        else:
            self.parts.envelopes.send_buffered(peer)
            self.parts.calls.router.check_again()
            self.parts.hosts.changed.notify()
        self.parts.placement.on_peer(peer, up=up)

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Dispatch a message from another host. Raises `ProtocolError` if it is malformed."""
        if self._stopped or not self._started:
            return
        if message["type"] == "agents":
            self.parts.inbox.on_message(peer, message)
        elif message["type"] == PROBE:
            self.parts.deadlocks.on_message(peer, message)
        else:
            self.parts.placement.on_message(peer, message)

    def _on_lease(self, state: str) -> None:
        parts = self.parts
        if state == "lost":
            parts.activations.lose_all()
        elif state == "held":
            parts.activations.resume_all()
            parts.directory.wake_all()
            parts.minority.on_held()
            parts.reminders.on_held()
            parts.durable_messages.on_held()
            parts.local_runs.on_held()
            parts.ownership.downs.on_held()
            self._tell_handlers()

    # --- shutdown ---------------------------------------------------------------------------------

    async def leave(self, timeout_s: float, handlers: asyncio.Task[None]) -> None:
        """Move this host's agents or finish their work. See `AgentShutdown.run`."""
        if not self._stopped:
            await self.shutdown.run(timeout_s, handlers)
            await self.parts.ownership.leases.leave(self._revoke_s())

    def _revoke_s(self) -> float:
        return max(REVOKE_MIN_S, min(REVOKE_S, self._context.departure.left_s))

    def hurry(self) -> None:
        """Make `leave` wait no longer for running work."""
        self.parts.local_runs.gate.hurry()

    def be_quiet(self, failure: QuorateError | None) -> None:
        """Stop all background work immediately. Safe to call twice."""
        parts = self.parts
        self._stopped = True
        self.hurry()
        parts.lease.stop()
        parts.hosts.changed.stop()
        parts.calls.stop(failure)
        self._beat.cancel()
        self._check_timer.cancel()
        if self._watchdog is not None:
            self._watchdog.unlisten(self.tell_blocked)
        for part in (
            parts.reminders,
            parts.durable_messages,
            parts.local_runs,
            parts.admissions,
            parts.revival,
            parts.run_collector,
            parts.orphaned_runs,
            parts.run_purger,
            parts.run_index,
            parts.schedules,
            parts.job_outbox,
            parts.timers,
            parts.rpc,
            parts.ownership,
            parts.restarts,
            parts.placement,
            parts.activations.crashes,
            parts.code_search,
            parts.drain,
            parts.states,
            parts.migration,
            parts.migration_target,
            parts.anonymous,
        ):
            part.stop()

    async def hand_back(self) -> None:
        """Stop the agents and revoke the lease, so that other hosts can take over at once."""
        parts = self.parts
        if self._started and not self._stopped:
            await parts.restarts.hand_back(self.live.values())
            parts.local_runs.stop()  # or the runs would reactivate their agents
            if parts.inbox.has_tell_senders() and not self._context.cut_off():
                parts.lease.is_leaving = True  # they keep what is returned until this host is back
            is_leaving = parts.lease.is_leaving
            has_parked = any(agent.mailbox.parked for agent in self.live.values())
            if is_leaving:
                await self.shutdown.release_agents()
            await parts.activations.close()
            lease = parts.lease.lease
            remaining = lease and self._group.machine.agents_on_count(lease)
            if remaining > directory.BATCH_AGENTS or (remaining and is_leaving):
                parts.activations.crashes.report_survival(lease)
            await parts.activations.crashes.close()
            await parts.lease.give_up(self._revoke_s())
            if is_leaving or has_parked:
                parts.activations.lose_all()  # a parked message may have been sent again
                await parts.migration_target.dismiss_senders()

    async def wait_stopped(self) -> None:
        """Wait until all work has ended. Call `be_quiet` first."""
        parts = self.parts
        await parts.activations.close()
        for part in (
            self.shutdown,
            parts.calls,
            parts.lease,
            parts.migration,
            parts.migration_target,
            parts.code_search,
            parts.drain,
            parts.placement,
            parts.activations.crashes,
            parts.local_runs,
            parts.run_collector,
            parts.schedules,
            parts.revival,
            parts.job_outbox,
            parts.orphaned_runs,
            parts.run_purger,
            parts.admissions,
            parts.restarts,
            parts.ownership,
            parts.states,
            parts.durable_messages,
        ):
            await part.wait_stopped()

    def statistics(self) -> dict[str, Any]:
        """Counters of every part."""
        parts = self.parts
        return {
            "tenancy": parts.lease.statistics(),
            "directory": parts.directory.statistics(),
            "residents": parts.activations.statistics(),
            "pools": parts.activations.pools.statistics(),
            "calls": parts.calls.statistics(),
            "methods": parts.latency_targets.statistics(),
            "incoming": parts.inbox.statistics(),
            "outbox": parts.envelopes.statistics(),
            "dead_letters_total": parts.dead_letters.total,
            "moves": {**parts.migration.statistics(), **parts.migration_target.statistics()},
            "apart": parts.minority.statistics(),
            "state": parts.states.statistics(),
            "placing": parts.placement.statistics(),
            "reminders": parts.reminders.statistics(),
            "told": parts.durable_messages.statistics(),
            "runs": parts.local_runs.statistics(),
            "queues": self._queues.statistics(),
            "topics": self._topics.statistics(),
            "timers": parts.timers.statistics(),
            "kin": parts.ownership.statistics(),
            "health": parts.health_monitor.statistics(),
            "watchdog": {} if self._watchdog is None else self._watchdog.statistics(),
            **parts.restarts.statistics(),
            **parts.deadlocks.statistics(),
            **parts.deadlines.statistics(),
            "streams": parts.streams.statistics(),
        }
