"""Builds a host's components, routes events between them and shuts them down in order.

A `Runtime` starts once and closes once. A restarted host has a new one.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from quorate.consistency.cache.caches import Caches
from quorate.core.coordination.claims import Claims
from quorate.core.coordination.guards.guards import Guards
from quorate.core.coordination.kv import KV
from quorate.core.coordination.lease_keeper import LeaseKeeper
from quorate.core.coordination.leases import Leases
from quorate.core.coordination.name_registry import Registry
from quorate.core.errors import InvariantBroken, QuorateError, UsageError
from quorate.core.group.command_versions import runs_previous
from quorate.core.group.divergence import DIGEST, DigestExchange
from quorate.core.group.group import Group
from quorate.core.group.loop_guard import LoopGuard
from quorate.core.group.request_id_expiry import RequestIdExpiry
from quorate.core.group.rpc import URGENT, Reply
from quorate.core.group.signals import Signal
from quorate.core.group.task_set import TaskSet
from quorate.core.group.time_keeper import TimeKeeper
from quorate.core.machine.write_batch import EVENT_FIELDS, TOPICS
from quorate.core.raft.driver import RaftDriver
from quorate.core.raft.hooks import Hooks
from quorate.core.raft.members import Configuration
from quorate.core.raft.messages import MalformedMessage
from quorate.core.raft.state import Results
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler, SystemClock
from quorate.core.system.tasks import answers_of
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.handshake import Code, Refusal
from quorate.core.wire.heartbeat_threads import LISTENS
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.core.wire.relay import RELAY, Relay
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.api.partition_view import PartitionEvent
from quorate.hosts.node.bootstrap.addresses import (
    OwnAddress,
    PeerBook,
    about_membership,
    was_added_since,
    was_removed,
)
from quorate.hosts.node.bootstrap.bootstrap import FOUND, TICKET, Bootstrap
from quorate.hosts.node.bootstrap.catch_up import CatchUp
from quorate.hosts.node.bootstrap.copied_folders import CopiedFolderCheck
from quorate.hosts.node.datadir import diverged
from quorate.hosts.node.datadir.backup_records import is_paused
from quorate.hosts.node.datadir.folder import RESTORED, DataFolder, latest_configuration
from quorate.hosts.node.disk_space.compaction import Compactor
from quorate.hosts.node.disk_space.reserve import DiskReserve
from quorate.hosts.node.disk_space.usage import DiskUsage
from quorate.hosts.node.engine.engine import MESSAGES as AGENT_MESSAGES
from quorate.hosts.node.engine.engine import AgentEngine
from quorate.hosts.node.logs.host_log import HostLog
from quorate.hosts.node.logs.reporter import Reporter
from quorate.hosts.node.partition.stores import PartitionStores
from quorate.hosts.node.runtime.backup_handler import BackupHandler
from quorate.hosts.node.runtime.dependencies import HostDependencies, Waker
from quorate.hosts.node.runtime.health_history import History
from quorate.hosts.node.runtime.upgrade_check import check_until_raised
from quorate.hosts.node.runtime.wiring import (
    LANES,
    RaftNet,
    agent_settings_of,
    auth_of,
    limits_of,
    raft_config_of,
    send_request,
)
from quorate.hosts.node.stalls.disruptions import DisruptionMonitor
from quorate.hosts.node.stalls.leader_check import LeaderCheck
from quorate.hosts.node.stalls.monitor import STANDS, StallMonitor
from quorate.hosts.node.stores.stores import STORE, Stores
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.maintenance import Maintenance
from quorate.hosts.settings.config import Settings
from quorate.hosts.topics.topics import Topics
from quorate.hosts.user_code.call_user_code import call_to_end
from quorate.hosts.workers.departure import Departure, Phase

log = logging.getLogger("quorate")

OnFatal = Callable[[BaseException], None]
STOPPING = "host.stopping"
CLOSED = Phase.CLOSED  # checked for every message, and an enum's attributes are slow
ROUTED = frozenset((RELAY, "req", "res", *AGENT_MESSAGES))
"""The message types that pass through the relay. Raft and the stores use only direct links."""


class Runtime(Hooks):
    """The components of a running host.

    It calls `on_fatal(error)` when the host must stop serving.
    """

    def __init__(
        self,
        host_id: str,
        settings: Settings,
        listen: str,
        *,
        folder: DataFolder,
        loop: asyncio.AbstractEventLoop,
        on_fatal: OnFatal,
        dependencies: HostDependencies,
    ) -> None:
        self.host_id = host_id
        self.settings = settings
        self.folder = folder
        if settings.restored:
            folder.distrust(RESTORED)
        self.configuration = Configuration()
        self.own_loop = LoopGuard(loop, f"host {host_id!r}")
        self.changes = Signal(self.own_loop.create_future)
        """Notified when the leader, the members or the routes to them change."""
        self.driver: RaftDriver | None = None
        self._on_fatal = on_fatal
        self.loop = loop
        self.dependencies = dependencies
        self.clock: Clock = dependencies.clock
        self._rng = dependencies.rng
        self.departure = Departure(self.clock.monotonic, settings.stop_timeout_s)
        self._majority_lost_at = math.inf
        self._leader_poll = NO_TIMER
        self.host_log = HostLog(host_id, self.clock, cast(Scheduler, loop))
        self.reporter = Reporter(host_id, self.host_log, self.clock.monotonic, self.departure)
        later = loop.call_later
        self.bootstrap = Bootstrap(
            host_id, settings, folder, self.clock, later, dependencies.fresh_bytes, on_fatal
        )
        self.own_address = OwnAddress(host_id, settings, folder.path)
        self.on_ticket: Callable[[str, PeerMetadata], Refusal | None] = lambda peer, about: None
        """Handles a host that asks to be added, and returns the refusal of its connection."""
        self.mesh = self._make_mesh(listen)
        self.relay = Relay(
            host_id,
            self.mesh,
            self.clock,
            cast(Scheduler, loop),
            deliver=self._on_routed,
            on_route=self._on_route,
        )
        self.folder_check = CopiedFolderCheck(self.bootstrap, self.host_log, later)
        self.peer_book = PeerBook(host_id, self.mesh, settings, loop.call_later)
        self.group = group = self._make_group()
        group.is_paused = is_paused(group.machine)
        versions = group.versions
        versions.peers = self._arrived_peers
        versions.about = self.mesh.about
        versions.runs_previous = partial(runs_previous, self.mesh)
        if settings.command_version_max is not None:
            versions.postpone(settings.command_version_max)
        self.tasks = TaskSet(self.own_loop, "runtime")
        self._log_version = folder.state.machine.log_version
        group.reads.why_no_leader = self.bootstrap.waits_for_copies
        group.submitter.proposer.why_no_leader = self.bootstrap.waits_for_copies
        self.lease_keeper = LeaseKeeper(group)
        self.request_keeper = RequestIdExpiry(group)
        self.time_keeper = TimeKeeper(group, self._members_to_compare)
        self.leases = Leases(
            group,
            session_ttl_s=settings.session_lease_s,
            may_renew=self._may_renew,
            on_survived=self._on_session_survived,
        )
        self.claims = Claims(group, self.leases, name=host_id)
        self.guards = Guards(group, self.leases)
        self.kv = KV(group)
        self.registry = Registry(group, self.leases, call_to_end, holder=f"host {host_id}")
        self.digests = DigestExchange(
            group,
            send=self.mesh.send,
            members=self._members_to_compare,
            on_out=self._on_diverged,
            interval_s=settings.digest_interval_s,
            grace_s=settings.digest_grace_s,
        )
        self._malformed: MalformedMessage | None = None
        """Set if the Raft message that is being handled turns out to be malformed."""
        self.stores = Stores(self, dependencies.fresh_bytes)
        self._catch_up = CatchUp(folder, group, self.stores, self.tasks)
        group.error_log.report = self.stores.on_problem
        self.caches = Caches(group, self.leases, self.stores.key_versions)
        self.replication = PartitionStores(self, self.stores)
        self.partition = self.replication.partition
        context = _agent_context(self)
        self.topics = Topics(context, self._start_topic_handler, self.leases.session)
        self.queues = Jobs(group, self.relay.is_up, context.crash_gate)
        self.queues.workers.default_grace_s = settings.drain_timeout_s
        self._queue_maintenance = Maintenance(context, self.queues)
        self.agents = AgentEngine(
            context, self.queues, self.topics, self._queue_maintenance.on_beat
        )
        self.reporter.listen_to(self.partition, self.leases, self.stores, self.agents)
        group.group_id = lambda: self.folder.journal.group
        self.topics.events.unreachable = lambda: self.partition.status().unreachable
        self.queues.workers.on_drain = self._on_workers_drain
        self.stores.when_opened.append(self.topics.unsequenced.on_stores_opened)
        self.partition.listeners.append(self._emit_partition)
        group.requests.handle(STOPPING, self._on_peer_stopping)
        self._waker: Waker | None = None
        copies = dependencies.make_copies(folder, self.stores)
        self.backups = BackupHandler(self, self.stores, self.agents.parts.states.pause, copies)
        self.stall_monitor = StallMonitor(self)
        self._leader_check: LeaderCheck | None = None
        self._disruptions: DisruptionMonitor | None = None
        self.history = History(group, loop, self.stores, self.agents, self.queues)
        self.disk = DiskUsage(folder, self.stores, self.clock, self.tasks)
        self.reserve = DiskReserve(
            group, folder, self.disk, self.stores, self.reaches, self.host_log
        )
        self.compactor = Compactor(self.disk, self.reserve, self.claims, self.host_log)
        self._takers = {
            DIGEST: self.digests.on_message,
            FOUND: self.bootstrap.on_message,
            STANDS: self.stall_monitor.on_message,
        }
        """Handlers by message type. Each returns False for a malformed message."""

    @property
    def raft(self) -> RaftDriver:
        """The Raft driver. Raises `UsageError` while the host is starting."""
        if self.driver is None:
            raise UsageError(f"host {self.host_id!r} is still starting")
        return self.driver

    # --- building --------------------------------------------------------------------------------

    def _make_mesh(self, listen: str) -> Links:
        settings = self.settings
        journal = self.folder.journal
        joins = settings.join or settings.peers_name is not None
        waits = joins and not latest_configuration(journal).members

        def on_stranger(peer: str, about: PeerMetadata) -> Refusal | None:
            if TICKET in about and not was_added_since(journal, about):
                return self.on_ticket(peer, about)
            if waits or self.bootstrap.on_stranger(peer, about):
                self.peer_book.on_stranger(peer, about)
            if self.group.leader is None and was_added_since(journal, about):
                self.peer_book.admit(peer, about)
            elif about.get("group") and self._is_removed():  # its log lacks all later members
                return Refusal(Code.BUSY, f"host {self.host_id!r} is not a member itself")
            if was_removed(journal, peer, about):
                return Refusal(Code.REMOVED, f"host {peer!r} was removed from the cluster")
            return None

        return self.dependencies.open_mesh(
            host_id=self.host_id,
            cluster_id=settings.cluster,
            listen=listen,
            peers={p: a for p, a in settings.listed_peers.items() if p != self.host_id},
            on_message=self._on_message,
            about=self.tell,
            on_peer_about=self._on_about,
            why_not=lambda peer, about: (
                self.bootstrap.why_not(peer, about) or self.group.versions.why_rejected(peer, about)
            ),
            on_stranger=on_stranger,
            on_peer_up=lambda peer: self._on_peer(peer, up=True),
            on_peer_down=lambda peer: self._on_peer(peer, up=False),
            on_fatal=self._on_fatal,
            clock=self.clock,
            auth=auth_of(settings),
            dial_overrides=settings.dial,
        )

    def _make_group(self) -> Group:
        settings = self.settings
        loop = self.loop
        return Group(
            host_id=self.host_id,
            machine=self.folder.state.machine,
            send=partial(send_request, self.mesh, self.relay),
            clock=self.clock,
            scheduler=cast(Scheduler, loop),
            rng=self._rng,
            own_loop=self.own_loop,
            limits=limits_of(settings),
            timeout_s=settings.timeout_s,
            is_removed=self._is_removed,
            storage_full=lambda: self.driver is not None and self.driver.cannot_write,
            voters=lambda: self.configuration.voters,
        )

    def _is_removed(self) -> bool:
        """Whether the leader, this host's own log or a member says that it was removed."""
        group = self.group
        # A host that was added again has a leader while it replays its removal.
        if self.driver is None or (group.leader is not None and group.quorum_reachable):
            return False
        node = self.driver.node
        if node.journal.records_removal(self.host_id, node.commit_index):
            return True
        return node.removed or (not group.quorum_reachable and self.mesh.is_removed)

    def _report_removal(self) -> None:
        self.reporter.on_removed(self._is_removed() and not self.folder.journal.ticket)

    async def start(self) -> None:
        """Listen for peers and start all components.

        Raises `ConfigError` for an unusable address.
        """
        self.relay.start(self.group.requests.run_id)
        self.stores.on_starting()
        await self.mesh.start()
        settings = self.settings
        listening = self.mesh.address or settings.listen
        self.own_address.on_listening(listening)
        self.reporter.on_listening(listening)
        net = RaftNet(self.mesh)
        self.group.submitter.proposer.has_backlog = net.has_backlog
        self.driver = RaftDriver(
            host_id=self.host_id,
            journal=self.folder.journal,
            state=self.folder.state,
            net=net,
            clock=self.clock,
            scheduler=cast(Scheduler, self.loop),
            rng=self._rng,
            hooks=self,
            config=raft_config_of(settings),
        )
        self.group.bind(self.driver)
        self.group.reads.why_slow = self.group.submitter.proposer.why_slow = self.driver.why_slow
        lag = self.driver.lag
        self.group.submitter.proposer.window.sync_s = lambda: lag.sync_s
        lag.is_needed = lambda: not self.agents.parts.hosts.rows
        self.driver.start()
        self.bootstrap.start(self.driver, self.mesh, self.own_address.founders())
        self.folder_check.start(self.driver)
        for peer in filter(self.mesh.is_up, self.mesh.peers):
            self.driver.on_peer(peer, up=True)
        self._waker = self.dependencies.make_waking(self.loop, self._on_woke)
        self.digests.start()
        self.request_keeper.start()
        self.tasks.spawn(check_until_raised(self.group, self.mesh, self._on_fatal))
        if settings.command_version_max is not None:
            self.tasks.spawn(self.group.versions.store_postponement())
        self.driver.node.leadership.rtt_s = self.mesh.rtt
        self.reserve.start(self.driver)
        self.stores.start()
        self.partition.start()
        self.agents.start(settings.agents)
        self.stall_monitor.start()
        self._disruptions = DisruptionMonitor(self.group, self.driver, settings.agent_lease_s)
        self._leader_check = LeaderCheck(
            self.group, self.driver, self.mesh.traffic_bytes, self._disruptions.check_links
        )
        self._leader_check.start()
        if isinstance(self.clock, SystemClock):  # a simulation gets no timer that nobody asked for
            self.history.start()
            self.compactor.start()

    def tell(self, peer: str = "") -> PeerMetadata:
        """Return this host's handshake fields for a peer, or those that all peers get."""
        # A host that is leaving has its ticket already, but must not use it before its next start.
        ticket = "" if self.departure.is_stopping else self.bootstrap.ticket
        has_quorum = self.group.quorum_reachable and self.group.leader is not None
        return {
            **({TICKET: ticket} if ticket else {}),
            **self.bootstrap.about(peer, has_quorum=has_quorum),
            **self.own_address.about(),
            **about_membership(self.host_id, self.folder.journal),
            **self.group.versions.announcement(),
            **LISTENS,
            **self.relay.about(),
            **LANES,
        }

    def _on_about(self, peer: str, about: PeerMetadata) -> None:
        if TICKET in about and peer not in self.configuration:  # it has just left, and is a peer
            self.on_ticket(peer, about)
        self.peer_book.on_about(peer, about)
        self.bootstrap.on_peer(peer)

    # --- events from the components ---------------------------------------------------------------

    def on_applied(self, index: int, term: int, results: Results) -> None:
        self.group.on_applied(index, term, results)
        machine = self.group.machine
        if machine.log_version != self._log_version:
            self._log_version = machine.log_version
            self.reporter.on_switched(machine.log_version)
            self.group.versions.switched.notify()
        if self.group.is_paused:  # only a restore begins a pause
            self._check_pause()
        effects = machine.effects
        if changes := effects.lease_changes:
            self.lease_keeper.on_applied(changes)
            self.leases.on_gone([lease for lease, ttl_ms, _ in changes if ttl_ms == 0])
        if self.group.leads:
            self.time_keeper.on_applied()
        self.agents.on_applied()
        if changes or effects.agent_changes or TOPICS in effects.events[2::EVENT_FIELDS]:
            self.topics.on_applied()
        self.queues.on_applied(effects.job_changes)
        if term == self.group.last_led_term:  # only one host reports an entry, and not its replay
            for job in effects.failed_jobs:
                self.queues.writes.on_failed(*job)
        self.digests.on_applied(index)
        self.stores.on_applied()

    def _check_pause(self) -> None:
        was_paused, self.group.is_paused = self.group.is_paused, is_paused(self.group.machine)
        if was_paused and not self.group.is_paused:
            self.queues.on_stalled()
            self.topics.wake_groups()
            self.agents.parts.timers.on_woke()

    def has_waiters(self) -> bool:
        if self.group.subscriptions.waiting or self.queues.has_waiters or self.topics.logs.open:
            return True
        # Agents get their durable messages from the log, and a learner's batches would delay them.
        return self.host_id in self.configuration.learners and bool(self.agents.live)

    def on_leader(self, leader: str | None, term: int) -> None:
        self.reporter.on_leader(leader, term)
        self.folder_check.on_leader(leader)
        self.group.on_leader(leader, term)
        self._report_removal()
        self.time_keeper.on_leader()
        self.lease_keeper.on_leader()
        self.leases.on_leader()
        self.stores.on_leader(leader)
        self.agents.on_leader(leader)
        self.topics.on_leader()
        self.changes.notify()

    def on_configuration(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self.reporter.on_configuration(configuration)
        if configuration.members:
            self.peer_book.follow(configuration)
            self._catch_up.on_members()
        self.group.on_folders({member.folder for member in configuration.members})
        self._check_quorum()
        self.time_keeper.on_members()
        self.stores.on_configuration(configuration)
        self.changes.notify()

    def on_snapshot_installed(self, index: int) -> None:
        self.reporter.on_snapshot_installed(index)
        self.folder.guard_state()
        self.digests.on_snapshot_installed()
        self.group.on_snapshot_installed()
        self._check_pause()
        self.leases.on_snapshot_installed(self.group.machine)
        self.stores.on_applied(is_snapshot=True)
        self.agents.on_snapshot_installed()
        self.topics.on_snapshot_installed()
        self.queues.on_snapshot_installed()

    def on_notice(self, text: str) -> None:
        """Log a notice from the Raft group for the operator."""
        self.reporter.on_notice(text, storage_full=self.raft.node.storage_full)

    def on_stalled(self, why: str) -> None:
        """Give up this host's work because it cannot keep up, or take work again if `why` is ""."""
        self.group.stalled = why
        self.reporter.on_stalled(why)
        self.agents.on_stalled()
        self.queues.on_stalled()
        self.topics.wake_groups()

    def _may_renew(self, lease: int) -> bool:
        if self.driver is None or not self.driver.lag.is_behind:
            return True
        # A host that is behind cannot see what it is granted, and would block the others.
        return self.driver.lag.is_catching_up and self.claims.are_all_held(lease)

    def _on_session_survived(self, lease: int) -> None:
        """Report that the messages claimed under this lost session lease did not crash the host."""
        if self.topics.has_groups:
            self.agents.parts.activations.crashes.report_survival(lease)

    async def _start_topic_handler(self, kind: str, name: str) -> None:
        await self.agents.facade.start(kind, name, on_conflict="use_existing")

    def _emit_partition(self, event: PartitionEvent) -> None:
        payload = {"host": self.host_id, "peers": list(event.peers), "state": event.status.state}
        subject = "partition.healed" if event.kind == "healed" else "partition.began"
        self.topics.emit(subject, payload)

    def _on_woke(self) -> None:
        """Recheck leases after the process was suspended, so that holders learn what they lost.

        A leader does not expire leases immediately. Their holders may have been suspended on the
        same machine and be about to renew them.
        """
        if self.departure.phase is not CLOSED and self.driver is not None:
            if self._disruptions is not None:
                self._disruptions.on_woke()
            self.leases.on_woke()
            self.agents.on_woke()
            self.driver.wake()

    def _on_diverged(self, error: InvariantBroken) -> None:
        """Stop serving because the state has diverged, and record that for the next start."""
        try:
            diverged.remember(self.folder.path, str(error), outvoted=self.digests.watch.outvoted)
        except OSError as problem:
            log.error("the divergence could not be recorded in %s: %s", self.folder.path, problem)
        self._on_fatal(error)

    def on_fatal(self, error: BaseException) -> None:
        self._on_fatal(error)

    def on_malformed(self, peer: str, error: MalformedMessage) -> None:
        self._malformed = error

    def _on_message(self, peer: str, message: dict[str, Any]) -> None:
        if self.departure.phase is CLOSED or self.driver is None:
            return
        kind = message.get("type", "")
        if kind in ROUTED:
            if URGENT in message:  # renewals use the direct link, whatever the current route
                self.group.requests.on_message(peer, message)
            else:
                self.relay.on_message(peer, message)
            return
        if kind == STORE:
            self.stores.on_message(peer, message)
            return
        if kind in self._takers:
            if not self._takers[kind](peer, message):
                raise ProtocolError(f"host {peer!r} sent a malformed {kind!r} message")
            return
        self._malformed = None
        self.driver.on_message(peer, message)
        if self._malformed is not None:
            raise ProtocolError(f"host {peer!r}: {self._malformed}")

    def _on_routed(self, peer: str, message: dict[str, Any]) -> None:
        if message.get("type") in AGENT_MESSAGES:
            self.agents.on_message(peer, message)
        else:
            self.group.requests.on_message(peer, message)

    def _on_route(self, peer: str, up: bool) -> None:
        if not up:
            self.group.on_peer_down(peer)
        self.agents.on_peer(peer, up=up)
        self.changes.notify()

    def _on_peer(self, peer: str, *, up: bool) -> None:
        if self.driver is not None:
            self.driver.on_peer(peer, up=up)
        if up:
            self.reporter.on_peer_up(peer)
            self.bootstrap.on_peer(peer)
            self.time_keeper.on_members()
        self._check_quorum(has_link_failed=not up and peer in self.configuration.voters)
        self.stores.on_peer(peer, up=up)
        self.relay.on_link(peer, up=up)
        self.reserve.check()

    def _check_quorum(self, *, has_link_failed: bool = False) -> None:
        self.partition.on_links()
        reached = sum(map(self.is_linked, self.configuration.voters))
        has_majority = reached >= self.configuration.quorum
        self._leader_poll.cancel()
        if has_majority:
            self._majority_lost_at = math.inf
            self.group.on_quorum(True)
        else:
            self._majority_lost_at = min(self._majority_lost_at, self.clock.monotonic())
            self._poll_leader()
        # A new member learns of the voters before it has links to them, which is no disruption.
        if self._disruptions is not None and (has_majority or has_link_failed):
            self._disruptions.on_quorum(reachable=has_majority)

    def _poll_leader(self) -> None:
        """Count a working leader as a majority, while this host has no links to one."""
        leader = self.group.leader
        is_working = False
        if self.driver is not None and leader is not None and self.mesh.is_up(leader):
            heard_at = self.driver.node.elections.heard_at
            limit_s = self.settings.election_max_s
            # A leader that was cut off together with this host has stepped down by then.
            proven_at = self._majority_lost_at + limit_s + 2 * self.settings.heartbeat_s
            is_working = heard_at > max(proven_at, self.clock.monotonic() - limit_s)
        self.group.on_quorum(is_working)
        self._report_removal()
        if self.departure.phase is not CLOSED:
            self._leader_poll = self.loop.call_later(self.settings.heartbeat_s, self._poll_leader)

    def _arrived_peers(self) -> list[str]:
        """Return the other members, without those that the bootstrap skipped and are still absent.

        In a group with an ID, only such a voter has no data folder. It has no state to protect, and
        its connection is rejected if it arrives with an older release.
        """
        configuration = self.configuration
        return [
            member.id
            for member in configuration.members
            if member.id != self.host_id
            and not (
                configuration.group
                and member.role == "voter"
                and not member.folder
                and not self.mesh.about(member.id)
            )
        ]

    def _members_to_compare(self) -> tuple[list[str], tuple[str, ...]]:
        return self.other_members(), self.configuration.voters

    def is_linked(self, host_id: str) -> bool:
        """Return whether a host is this one, or this one has a direct link to it."""
        return host_id == self.host_id or self.mesh.is_up(host_id)

    def reaches(self, host_id: str) -> bool:
        """Like `is_linked`, but a route through another host also counts."""
        return host_id == self.host_id or self.relay.is_up(host_id)

    def other_members(self) -> list[str]:
        return sorted(self.configuration.ids - {self.host_id})

    # --- shutdown ---------------------------------------------------------------------------------

    def longest_stop_s(self, grace_s: float) -> float:
        """Return how long a stop may take if the jobs of other workers have `grace_s` to finish."""
        settings = self.settings
        work_s = max(settings.drain_timeout_s, self.queues.workers.grace_s, grace_s)
        return settings.client_grace_s + work_s + settings.stop_timeout_s

    def begin_stop(self, grace_s: float = 0.0) -> None:
        """Count as leaving, with the deadline of `longest_stop_s`. Safe to call twice."""
        self.departure.begin_stop(self.longest_stop_s(grace_s))
        if not self.departure.is_killed and self.departure.phase is not CLOSED:
            self.leases.keepers.cancel()  # first, so that services send this process no new work

    def _on_workers_drain(self) -> None:
        if not self.departure.expects_removal:  # as at a SIGTERM that the program does not handle
            self.begin_stop()
        self.departure.advance(Phase.FINISHING_WORK)

    async def announce_stop(self, timeout_s: float) -> None:
        """Tell the other hosts that this one stops on purpose, so that they do not warn of it."""
        peers = filter(self.relay.is_up, self.other_members())
        await answers_of(peers, lambda peer: self.group.requests.ask(peer, STOPPING, [], timeout_s))

    def _on_peer_stopping(self, peer: str, args: list[Any], reply: Reply) -> None:
        self.reporter.on_peer_stopping(peer)
        reply(True)

    async def drain_handlers(self) -> None:
        """Take no more jobs and messages, and let the running handlers finish."""
        workers = self.queues.workers
        await asyncio.gather(workers.drain(), self.topics.hand_back(workers.default_grace_s))

    def interrupt_handlers(self) -> None:
        """End the grace period of `drain_handlers` now."""
        self.queues.workers.interrupt()
        self.topics.interrupt()

    def hurry(self) -> None:
        """Make a graceful shutdown interrupt its steps and handlers instead of waiting for them."""
        self.departure.advance(Phase.FINISHING_WORK)
        self.interrupt_handlers()
        self.agents.hurry()

    def be_quiet(self, failure: QuorateError | None) -> None:
        """Stop all background activity.

        If `failure` is given, calls raise it. Safe to call twice.
        """
        self.departure.advance(CLOSED)
        self.reporter.on_end(failure)
        self.tasks.cancel()
        self.stall_monitor.stop()
        for monitor in filter(None, (self._leader_check, self._disruptions)):
            monitor.stop()
        self.history.stop()
        self.relay.stop()
        self._leader_poll.cancel()
        self._stop_work(failure)
        self.stores.be_quiet(failure)
        self.partition.stop()
        if failure is not None:
            self.group.break_off(failure)
        self.group.stop()
        keepers = (self.lease_keeper, self.request_keeper, self.time_keeper, self.reserve)
        for part in (self.digests, *keepers, self.peer_book, self.bootstrap, self.folder_check):
            part.stop()
        if self.driver is not None:
            self.driver.stop()
        self.changes.notify()

    def _stop_work(self, failure: QuorateError | None) -> None:
        self.agents.be_quiet(failure)
        self.queues.stop(failure)
        self._queue_maintenance.stop()
        self.topics.stop()

    async def end_work(self, *, hand_back: bool) -> None:
        """End all that may update the stores. With `hand_back`, others need not wait for leases."""
        await self.backups.close()
        if hand_back:
            await self.agents.hand_back()  # their last turns may still put jobs and publish
        self._stop_work(None)
        for part in (self.agents, self._queue_maintenance, self.topics):
            await part.wait_stopped()
        self.group.failures.flush()
        await self.caches.stop(give_up=hand_back)
        await self.guards.stop(give_up=hand_back)
        await self.leases.stop()

    async def close(self, *, flush: bool) -> None:
        """Close all that `end_work` has left. With `flush`, persist the state first."""
        await self.compactor.close()
        await self.stores.close(flush=flush)
        self.be_quiet(None)
        if self._waker is not None:
            self._waker.close()
        await self.mesh.close()
        self.folder.close(flush=flush)
        self.changes.stop()
        await self.leases.undoing.stop()  # calls that ended during the shutdown may have added some


def _agent_context(host: Runtime) -> AgentContext:
    """Return the components that agents use. They exist before the agent engine is built."""
    settings = host.settings
    return AgentContext(
        host_id=host.host_id,
        cluster=settings.cluster,
        group=host.group,
        loop=host.loop,
        departure=host.departure,
        send=host.relay.send,
        flush=host.mesh.uncork,
        queued_bytes=host.mesh.queued_bytes,
        is_up=host.relay.is_up,
        rtt_s=host.mesh.rtt,
        members=lambda: tuple(member.id for member in host.configuration.members),
        request_handler=lambda: host.stores.request_handler,
        cut_off=host.stores.cut_off,
        stays_cut_off=host.stores.stays_cut_off,
        on_problem=host.stores.on_problem,
        cache=host.caches.open,
        probe=host.dependencies.make_probe(),
        settings=agent_settings_of(settings),
    )
