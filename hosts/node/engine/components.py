"""Builds the agent components of a host, in layer order.

A component that needs many earlier components receives `AgentComponents` itself. A dependency on a
later component is passed as a lambda, which looks that component up only when it is called.
"""

import asyncio
from collections.abc import Callable
from itertools import islice
from typing import Any

from quorate.core.group.agent_commands import Bindings
from quorate.core.machine.records import AgentRecord
from quorate.core.system.time_slicing import SLICE_ITEMS_MAX
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.activations import Activations
from quorate.hosts.agents.directory.directory import Directory
from quorate.hosts.agents.directory.host_lease import HostLease
from quorate.hosts.agents.directory.hosts import AgentHosts
from quorate.hosts.agents.health.latency_targets import LatencyTargets
from quorate.hosts.agents.health.monitor import HealthMonitor
from quorate.hosts.agents.health.restarts import Restarts
from quorate.hosts.agents.health.revival import Revival
from quorate.hosts.agents.health.state_copies import StateCopies
from quorate.hosts.agents.messaging.anonymous import AnonymousAgents
from quorate.hosts.agents.messaging.call_deadlines import CallDeadlines
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.dead_letters import DeadLetters, ListedLetter, oldest_first
from quorate.hosts.agents.messaging.deadlocks import DeadlockDetector
from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher
from quorate.hosts.agents.messaging.inbox import Inbox
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.messaging.streams import Streams
from quorate.hosts.agents.migration.code_search import CodeSearch
from quorate.hosts.agents.migration.drain import Drain
from quorate.hosts.agents.migration.source import MigrationSource
from quorate.hosts.agents.migration.target import MigrationTarget
from quorate.hosts.agents.model.classes import AgentBaseTypes, Classes
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.ownership.ownership import Ownership
from quorate.hosts.agents.partition.minority import Minority
from quorate.hosts.agents.placement.placement import Placement, nothing_measured
from quorate.hosts.agents.reminders.durable_messages import DurableMessages
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.reminders import Reminders
from quorate.hosts.agents.reminders.stored_dead_letters import StoredDeadLetters
from quorate.hosts.agents.reminders.timers import Timers
from quorate.hosts.agents.state.states import AgentStates
from quorate.hosts.api.agent import Agent, AgentServices
from quorate.hosts.api.agent_service import AgentService
from quorate.hosts.api.agents import Agents
from quorate.hosts.api.peer_requests import AgentRpc
from quorate.hosts.api.stored_starts import start_stored
from quorate.hosts.api.supervisor import Keeper
from quorate.hosts.node.engine.call_owners import is_unfinished
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.outbox import JobOutbox
from quorate.hosts.runs.concurrency_slots import Admissions
from quorate.hosts.runs.index import RunIndex
from quorate.hosts.runs.local_runs import LocalRuns
from quorate.hosts.runs.old_runs import IndexingRunCollector
from quorate.hosts.runs.retention import OrphanedRuns
from quorate.hosts.runs.run_purger import RunPurger
from quorate.hosts.runs.run_service import RunService
from quorate.hosts.runs.runs import Runs
from quorate.hosts.runs.schedules import Schedules
from quorate.hosts.topics.topic_service import TopicService
from quorate.hosts.topics.topics import Topics


class AgentComponents:
    """The agent components of one host.

    Args:
        context: The dependencies that the host provides.
        queues: The host's job service.
        topics: The host's topics.
        check_hosts: Reloads the host rows and notifies their listeners.
        statistics: Returns the counters of all components.
    """

    def __init__(
        self,
        context: AgentContext,
        queues: Jobs,
        topics: Topics,
        *,
        check_hosts: Callable[[], None],
        statistics: Callable[[], dict[str, Any]],
    ) -> None:
        self.classes = Classes(AgentBaseTypes(Agent, AgentProxy))
        # Registered before any listener, so that a built-in class does not start the host lease.
        self.classes.register(Keeper)
        self.bindings = Bindings(context.group)
        self.hosts = AgentHosts(context.group, context.is_up)
        self.directory = Directory(context.group, self.hosts, self.classes, context.loop)
        self.lease = HostLease(context, self.classes)
        self.states = AgentStates(context, self.bindings, is_unfinished)
        self.dead_letters = DeadLetters(
            context.settings.dead_letters_max,
            context.group,
            lambda listed, action: self.durable_messages.dead_letters.act(listed, action),
        )
        self._add_activations(context)
        self._add_messaging(context)
        self._add_background_work(context, queues, topics)
        self._add_placement(context, check_hosts)
        self.rpc = AgentRpc(
            context,
            self,
            health_monitor=self.health_monitor,
            latency_targets=self.latency_targets,
            is_moving=self.migration.is_moving,
            drainer=self.drain,
            check_hosts=check_hosts,
        )
        self.agent_service = AgentService(
            context,
            self,
            calls=self.calls,
            read_letters=lambda name: [
                *self.dead_letters.all(),
                *self.durable_messages.dead_letters.read(name),
            ],
            anonymous=self.anonymous,
            ownership=self.ownership,
            placement=self.placement,
            migration=self.migration,
            remote=self.rpc,
            topics=topics,
            reports=self._reports,
            statistics=statistics,
        )
        self.agents = Agents(context.group, self.agent_service, queues, TopicService(topics))
        self.activations.services = AgentServices(
            self.agents,
            self.reminders,
            self.timers,
            self.ownership,
            self.local_runs,
            self.runs,
            topics,
            self.job_outbox,
            self.calls.method_of,
            self.calls.common_name,
            self.directory.check_class,
            self.code_search.find,
        )

    def _add_activations(self, context: AgentContext) -> None:
        """Build the table of active agents, and route its events to the later components."""
        self.activations = Activations(
            context,
            self.classes,
            self.bindings,
            self.directory,
            self.lease,
            self.states,
            on_dead=self.dead_letters.add,
            reroute=lambda name, message: self.inbox.send_back(name, message),
            repair_of=lambda activation: self.restarts.repair_of(activation),
            on_started=lambda activation: self.restarts.on_started(activation),
            on_failed=lambda activation, error: self.restarts.on_failed(activation, error),
            on_corrupt=lambda activation, error: self.health_monitor.on_error(activation, error),
            on_rebound=self._on_rebound,
            on_asked=lambda activation, message: self.deadlines.agree(activation, message),
            parks=lambda activation, message: self.code_search.parks(activation, message),
            take_stored_tell=lambda agent, message: self.durable_messages.take_earlier(
                agent, message
            ),
            wait_for_arrival=lambda name, to: self.calls.guaranteed.wait_for_arrival(name, to),
            on_extended=lambda agent, ask, wait_s: self.deadlines.tell_terms(agent, ask, wait_s),
            stand_in=lambda record: self.minority.activation_for(record),
        )

    def _on_rebound(self, activation: Activation, record: AgentRecord) -> None:
        if not self.minority.outlasts(activation, record):
            self.migration.on_rebound(activation, record)

    def _add_messaging(self, context: AgentContext) -> None:
        """Build the components that send, receive and cancel calls."""
        self.envelopes = EnvelopeBatcher(context)
        self.calls = Calls(context, self, stand_in=lambda record: self.minority.stand_in(record))
        self.inbox: Inbox = Inbox(
            context,
            self,
            self.calls,
            is_moving=lambda name: self.migration.is_moving(name),
            on_cancel=lambda parts: self.deadlines.on_cancel(parts),
            on_read=lambda peer, id_, upto: self.streams.on_read(peer, id_, upto),
        )
        self.streams = Streams(context, self.envelopes)
        self.deadlines = CallDeadlines(context, self, self.streams, self.inbox.forwards)
        self.deadlocks = DeadlockDetector(context, self)
        self.anonymous = AnonymousAgents(self.classes, self.activations, self.calls)

    def _add_background_work(self, context: AgentContext, queues: Jobs, topics: Topics) -> None:
        """Build timers, reminders, runs, the job outbox, ownership and supervision."""
        this_host = DeliveryHost(
            lease=lambda: self.lease.lease,
            valid=lambda: self.lease.valid() and not context.group.is_paused,
            placed_here=self.lease.covers,
            activate=lambda name: self.activations.activation_for(name, 0),
            late_messages=lambda activation: self.migration_target.late_messages(activation),
        )
        self.timers = Timers(context)
        self.reminders = Reminders(context, this_host)
        self.durable_messages = DurableMessages(
            context,
            this_host,
            self.directory,
            lambda name, start: start_stored(self.agents, name, start),
            StoredDeadLetters(context, self.dead_letters, self.calls.tell_again),
        )
        self.local_runs = LocalRuns(context, this_host, self.bindings, self.calls.method_of)
        self.schedules = Schedules(context)
        self.run_index = RunIndex(context.group)
        run_parts = context, self.local_runs, self.schedules, self.directory, self.run_index
        self.runs = Runs(context.group, RunService(*run_parts))
        self.calls.runs = Runs(context.group, RunService(*run_parts, starts_children=True))
        self.job_outbox = JobOutbox(context, queues)
        self.admissions = Admissions(context)
        self.run_collector = IndexingRunCollector(context)
        self.orphaned_runs = OrphanedRuns(context)
        self.run_purger = RunPurger(context, self.runs)
        self.ownership = Ownership(context, self.bindings, this_host)
        self.restarts = Restarts(
            context,
            self.bindings,
            this_host,
            deactivate=self.activations.lose,
            on_left=self.calls.on_left,
        )
        self.revival = Revival(
            context,
            self,
            self.reminders,
            self.durable_messages,
            self.local_runs,
            self.ownership.downs,
        )
        self.copies = StateCopies(context)
        self.latency_targets = LatencyTargets(context, self.classes, topics.events.emit)
        self.health_monitor = HealthMonitor(
            context, self.activations.live, self.restarts, self.copies
        )
        self.activations.gates.append(self.restarts.check)
        self.activations.needed_by += [self.timers.has, self.local_runs.has]
        self.activations.when_gone += [
            *(self.timers.on_gone, self.health_monitor.on_gone, self.local_runs.on_gone)
        ]

    def _add_placement(self, context: AgentContext, check_hosts: Callable[[], None]) -> None:
        """Build placement, migration and partition handling."""
        self.placement = Placement(
            context,
            self.bindings,
            self.hosts,
            self.activations,
            move=lambda name, to: self.migration.move(name, to, interrupts=False),
            probe=context.probe or nothing_measured,
        )
        self.migration = MigrationSource(
            context,
            self,
            inbox=self.inbox,
            runs=self.local_runs,
            check_hosts=check_hosts,
            on_left=self.calls.on_left,
            before_move=self.calls.before_move,
            carry=self.streams.carry,
        )
        self.activations.gates.append(self.migration.check)
        self.migration_target = MigrationTarget(context, self, self.calls.router)
        self.drain = Drain(
            context,
            self,
            candidates=self.placement.candidates,
            move=self.migration.move,
            running_steps=self.local_runs.gate.running,
            kept_streams=self.streams.kept,
        )
        self.activations.gates.append(self.drain.check)
        self.code_search = CodeSearch(context, self, self.placement, self.migration)
        self.minority = Minority(context, self)

    async def read_dead_letters(self, name: str | None) -> list[ListedLetter]:
        """As `Agents.dead_letters`, but in slices, between which the host keeps serving."""
        letters: list[ListedLetter | None] = [*self.dead_letters.all()]
        stored = self.durable_messages.dead_letters.read(name)
        while batch := list(islice(stored, SLICE_ITEMS_MAX)):
            letters += batch
            await asyncio.sleep(0)
        return oldest_first(letters, name)

    async def dead_letter_candidates(self, id_: str) -> list[ListedLetter]:
        """Return dead letters that include the one with this ID, if it exists."""
        known = self.dead_letters.with_id(id_) or self.durable_messages.dead_letters.with_id(id_)
        return known or await self.read_dead_letters(None)

    def _reports(self) -> list[Any]:
        """Collect the reports of failovers, partitions and restores."""
        return [*self.states.reports(), *self.minority.kept, *self.copies.reports]
