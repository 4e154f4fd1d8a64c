"""Injected bugs in agents: activation, leases, names, messages, moves and streams."""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    TELLERS,
    LiveTest,
    do_nothing,
    live_only,
    mutant,
)
from quorate.core.coordination import lease_keeper
from quorate.core.errors import QuorateError
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine import commands, lease_clock, machine
from quorate.core.machine.agents.commit import AgentCommit
from quorate.core.machine.lease_clock import LeaseClock
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.results import Result
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.agents.activation import shared_commit
from quorate.hosts.agents.directory import host_lease
from quorate.hosts.agents.directory.directory import Change, Directory
from quorate.hosts.agents.directory.host_lease import HostLease
from quorate.hosts.agents.directory.hosts import HostRow
from quorate.hosts.agents.messaging import calls
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher, Unsent
from quorate.hosts.agents.messaging.inbox import Inbox
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.messaging.send_order import HeldMessages
from quorate.hosts.agents.migration.source import MigrationSource
from quorate.hosts.agents.migration.target import MigrationTarget
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.lifecycle import NO_MOVE
from quorate.hosts.agents.model.message import Message
from quorate.hosts.agents.placement import placement
from quorate.hosts.agents.placement.failover import FailoverPlacer
from quorate.hosts.agents.reminders.due_queue import Delivery
from quorate.hosts.agents.reminders.reminders import Reminders
from quorate.hosts.agents.reminders.timers import Timer, Timers
from quorate.hosts.node.engine import components

OVERTAKEN_OF = 7
WAITS_S = 0.02


# --- single activation ----------------------------------------------------------------------------


class NonExpiringHostLease(HostLease):
    """A host keeps running agents until it is told that its lease has expired."""

    def valid(self) -> bool:
        return self.lease != 0


class HastyPlacer(FailoverPlacer):
    """The leader takes an agent that looks dormant from an unreachable host, despite its lease."""

    def on_peer(self, peer: str, *, up: bool) -> None:
        super().on_peer(peer, up=up)
        rows = self.candidates.agent_hosts.rows
        own = rows.get(self._group.host_id)
        if not up and own and peer in rows and self._group.leads:
            for record in filter(self._is_dormant, self._group.machine.agents_on(rows[peer].lease)):
                self._tasks.spawn(self._take(record, own))

    async def _take(self, record: AgentRecord, own: HostRow) -> None:
        with suppress(QuorateError):
            await self.bindings.bind(record.name, record.epoch, own.id, own.lease, "move")


class UnfencedCommit(AgentCommit):
    """A commit is accepted from any epoch."""

    __slots__ = ()

    def commit(self, command: list[Any]) -> Result:
        fence = self._rows.fence(command[2])
        if fence is None or not fence[2]:
            return super().commit(command)
        return super().commit([*command[:3], fence[0], *command[4:]])


class UnfencedTimers(Timers):
    """A timer fires even if the host's lease has expired."""

    def _fire(self, timer: Timer) -> None:
        timer.planned = None
        if not timer.over:
            work: Any = timer.work()
            self._context.loop.create_task(work)
            self.end(timer)


class UnsettledReminders(Reminders):
    """A reminder's turn does not mark the reminder as done."""

    async def _run(self, delivery: Delivery, agent: Any) -> None:
        reminder = self._group.machine.reminder(delivery.name, str(delivery.key))
        if reminder is not None:
            await agent.on_reminder(reminder.id, int(reminder.id[1:]))


class EarlyReply(shared_commit.SharedCommit):
    """A turn's reply is sent before its shared commit."""

    def hold(self, turn: Any, ok: bool, value: object) -> None:
        super().hold(turn, ok, value)
        turn.message.end(ok, value)


# --- leases ---------------------------------------------------------------------------------------


def no_margin(ttl_s: float) -> float:
    """The holder trusts its lease to the very end, with no margin for clock drift."""
    return 0.0


class ReplyTimedLease(HostLease):
    """The holder times its lease from the reply instead of from the request."""

    def _confirm(self, sent_at: float) -> None:
        super()._confirm(self._now())


class EagerClock(LeaseClock):
    """A new leader gives each lease only half of its TTL."""

    def _start(self, lease: int, ttl_ms: int, generation: int, now: float) -> Any:
        return super()._start(lease, ttl_ms // 2, generation, now)


def expire_in_any_term(lease: int, generation: int, term: int) -> Any:
    """A former leader's late expiry command ends a lease that the new leader has extended."""
    return commands.lease_expire(lease, generation, 0)


def expire_without_a_majority(self: Any) -> None:
    """A leader that is cut off proposes expiries, which makes late ones common."""
    self._timer = NO_TIMER
    if self._active_term and not self._stopped:
        self._expire(self._active_term, self._timer_at, True)


# --- names ----------------------------------------------------------------------------------------


class StaleDirectory(Directory):
    """Cached lookups are never invalidated."""

    def on_changes(self, changes: Iterable[Change]) -> None:
        kept = dict(self._cache)
        super().on_changes(changes)
        self._cache.update(kept)


class UnfencedBindings(Bindings):
    """Cleaning up a failed start stops the agent, even if it is a newer incarnation."""

    async def stop(self, name: str, *, epoch: int = 0, life: int = 0, **more: Any) -> int:
        return await super().stop(name, **more)


# --- messages -------------------------------------------------------------------------------------


class UnfencedInbox(Inbox):
    """Messages from a superseded activation are accepted."""

    def _is_over(self, name: str, epoch: int) -> bool:
        return False


class GapIgnoringInbox(Inbox):
    """Messages that follow a returned message are still accepted."""

    def _give_back(self, origin: str, envelope: wire.MessageEnvelope, error: Any) -> None:
        super()._give_back(origin, envelope, error)
        self._given_back.clear()


class UnflushedRouter(MessageRouter):
    """Messages take the new route before the old one is flushed."""

    async def _flush(self, target: str, hold: HeldMessages) -> bool:
        self.routes.pop(target, None)
        hold.returned_by = {}
        return False


class ResendingCalls(Calls):
    """Messages that may have been handled are resent when the link breaks."""

    def on_peer_down(self, peer: str) -> None:
        for message in [m for m in self._pending.values() if m.peer == peer]:
            self.forget(message)
            self.router.came_back(message.target, message)
        super().on_peer_down(peer)


class NonDeduplicatingInbox(Inbox):
    """Does not deduplicate received messages."""

    def _take(self, origin: str, envelope: wire.MessageEnvelope, hops: int) -> None:
        activation = self._live.get(envelope.target)
        if activation is not None:
            activation.heard.clear()
        super()._take(origin, envelope, hops)


def _nothing() -> None:
    return None


class DuplicatingBatcher(EnvelopeBatcher):
    """Sometimes sends an agent message twice."""

    def add(self, peer: str, envelope: wire.Envelope, unsent: Unsent = _nothing) -> None:
        super().add(peer, envelope, unsent)
        if envelope[0] <= wire.TELL and self.batches % 8 == 0:
            super().add(peer, list(envelope), unsent)


class ReorderingBatcher(EnvelopeBatcher):
    """Sometimes delays an agent message so that later ones overtake it."""

    def __init__(self, world: AgentContext) -> None:
        super().__init__(world)
        self._later = world.loop.call_later
        self._count = 0

    def add(self, peer: str, envelope: wire.Envelope, unsent: Unsent = _nothing) -> None:
        self._count += envelope[0] <= wire.TELL
        if envelope[0] <= wire.TELL and self._count % OVERTAKEN_OF == 0:
            self._later(WAITS_S, super().add, peer, envelope, unsent)
        else:
            super().add(peer, envelope, unsent)


# --- moves ----------------------------------------------------------------------------------------


class DoubleForwardingInbox(Inbox):
    """Pending messages are forwarded to the new host twice."""

    def hand_on(self, former: AgentRecord, record: AgentRecord, messages: list[Message]) -> None:
        super().hand_on(former, record, [*messages, *messages])


class DroppingInbox(Inbox):
    """Pending messages are dropped."""

    def hand_on(self, former: AgentRecord, record: AgentRecord, messages: list[Message]) -> None:
        super().hand_on(former, record, [])


class PrematureTarget(MigrationTarget):
    """The target activates the agent on receiving its checkpoint, before the move is committed."""

    async def _prepare(self, name: str, life: int, kind: str, checkpoint: list[Any]) -> bool:
        done = await super()._prepare(name, life, kind, checkpoint)
        record = self.context.group.machine.agent(name)
        if record is not None and name not in self.parts.activations.live:
            self.parts.activations.activate(
                record._replace(host=self.context.host_id, lease=self.parts.lease.lease)
            )
        return done


class ResumingSource(MigrationSource):
    """The source resumes the agent once the target has the checkpoint."""

    async def _bind(self, record: AgentRecord, row: HostRow, until: float) -> AgentRecord:
        activation = self.parts.activations.live.get(record.name)
        if activation is not None:
            activation.move = NO_MOVE
            activation.nudge()
        return await super()._bind(record, row, until)


PAUSES: dict[str, Any] = {
    "kinds": ("pause", "pause_leader", "isolate", "one_way"),
    "per_s": 1.5,
    "lease_s": 0.6,
}


FEW: dict[str, Any] = {"calls_per_s": 6.0, "names": 2, "lease_s": 0.8}
DRIFTING: dict[str, Any] = {**FEW, "drift": 0.024, "kinds": ("pause", "isolate", "kill_leader")}


SHARING: dict[str, Any] = {**PAUSES, "share_commits": True, "calls_per_s": 60.0}
MANY: dict[str, Any] = {"moves_weight": 20}


_mutant = partial(mutant, "agents")

MUTANTS = (
    _mutant(
        "lease-ignored",
        (components, "HostLease", NonExpiringHostLease),
        world=PAUSES,
        live=LiveTest(
            "a host keeps running its agents after its lease has expired",
            TELLERS,
            "pause",
            ("lost-turn", "stale-turn"),
            name="agents-lease-ignored",
        ),
    ),
    _mutant(
        "dormant-taken-early",
        (placement, "FailoverPlacer", HastyPlacer),
        world={"dormant": True, "eager": False, "lease_s": 1.5},
    ),
    _mutant("commit-unfenced", (machine, "AgentCommit", UnfencedCommit), world=PAUSES),
    _mutant(
        "timer-unfenced",
        (components, "Timers", UnfencedTimers),
        world={**PAUSES, "lasting": 0.6, "eager": True},
    ),
    _mutant(
        "reminder-not-settled",
        (components, "Reminders", UnsettledReminders),
        world={"lasting": 0.1},
    ),
    _mutant("reply-before-commit", (shared_commit, "SharedCommit", EarlyReply), world=SHARING),
    # A turn's messages are sent before the earlier turns are committed.
    _mutant("tell-escapes-lost-turn", (Calls, "_hold", do_nothing), world=SHARING),
    _mutant("old-cache-served", (components, "Directory", StaleDirectory)),
    _mutant(
        "loser-erases-winner",
        (components, "Bindings", UnfencedBindings),
        world={
            **PAUSES,
            "kinds": ("pause",),
            "lives_weight": 16,
            "start_s": 0.5,
            "start_fails": 1.0,
        },
    ),
    _mutant("message-unfenced", (components, "Inbox", UnfencedInbox), world=PAUSES),
    _mutant("order-not-kept-behind", (components, "Inbox", GapIgnoringInbox)),
    _mutant(
        "flush-left-out",
        (calls, "MessageRouter", UnflushedRouter),
        live=LiveTest(
            "messages go to an agent's new host before the old route is flushed",
            "queue",
            "agent-moves",
            ("out-of-order",),
            name="move-does-not-flush",
        ),
    ),
    _mutant(
        "sent-again",
        (components, "Calls", ResendingCalls),
        live=LiveTest(
            "messages that may have been handled are resent when a link breaks",
            "queue",
            "reset",
            ("handled-twice", "phantom-message"),
            name="agent-messages-sent-again",
        ),
    ),
    _mutant("lease-without-margin", (host_lease, "margin_s", no_margin), world=DRIFTING),
    _mutant(
        "lease-counted-from-the-answer",
        (components, "HostLease", ReplyTimedLease),
        world={**DRIFTING, "kinds": ("slow", "pause"), "per_s": 2.0},
    ),
    _mutant(
        "lease-not-begun-anew",
        (lease_keeper, "LeaseClock", EagerClock),
        world={**DRIFTING, "kinds": ("kill_leader", "isolate", "halves"), "per_s": 2.0},
    ),
    _mutant(
        "old-expiry-counts",
        (lease_clock, "lease_expire", expire_in_any_term),
        (lease_keeper.LeaseKeeper, "_on_timer", expire_without_a_majority),
        world={**FEW, "kinds": ("isolate", "isolate_leader", "pause", "kill_leader"), "per_s": 3.0},
    ),
    _mutant(
        "mailbox-handed-on-twice",
        (components, "Inbox", DoubleForwardingInbox),
        world=MANY,
        live=LiveTest(
            "pending messages are forwarded twice to an agent's new host",
            "queue",
            "agent-moves",
            ("handled-twice",),
        ),
    ),
    _mutant("mailbox-dropped", (components, "Inbox", DroppingInbox), world=MANY),
    _mutant(
        "activated-before-the-bind", (components, "MigrationTarget", PrematureTarget), world=MANY
    ),
    _mutant("source-goes-on", (components, "MigrationSource", ResumingSource), world=MANY),
    live_only(
        "agent-epoch-not-checked",
        (components, "HostLease", NonExpiringHostLease),
        (machine, "AgentCommit", UnfencedCommit),
        bug="a host ignores its lease, and the group does not check the epoch of its commits",
        workload=TELLERS,
        nemesis="pause",
        finds=("lost-turn", "stale-turn"),
    ),
    live_only(
        "agent-messages-heard-twice",
        (components, "EnvelopeBatcher", DuplicatingBatcher),
        (components, "Inbox", NonDeduplicatingInbox),
        bug="messages are sometimes sent twice, and are not deduplicated",
        workload="queue",
        finds=("handled-twice",),
    ),
    live_only(
        "agent-order-not-kept",
        (components, "EnvelopeBatcher", ReorderingBatcher),
        (components, "Inbox", NonDeduplicatingInbox),
        bug="a message is sometimes overtaken by later ones, and is still accepted",
        workload="queue",
        finds=("out-of-order",),
    ),
)
