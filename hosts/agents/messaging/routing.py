"""Routes this host's messages to their agents, preserving their order (see `send_order.py`).

While an agent's location is unknown, its messages are held. One task finds the location, flushes
every route that a message used or returned by, and sends the held messages.

Invariants: returned messages are resent before new ones, in their original order. A message that
returns after an unanswered flush or a broken connection is not resent, because later messages have
overtaken it.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING, Final

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.calls.retry import backoff_s
from quorate.core.errors import (
    AgentNotFound,
    Cancelled,
    Fenced,
    Moved,
    NotCommitted,
    NotFound,
    Overloaded,
    Partitioned,
    QuorateError,
    Timeout,
    Unavailable,
)
from quorate.core.overload_errors import MailboxTimeout, OverloadTimeout
from quorate.core.structures.dicts import drop_oldest, totals
from quorate.hosts.agents.activation.mailbox import deadline_of
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.messaging.proxy_types import start_missing_agent
from quorate.hosts.agents.messaging.route_flushes import FLUSH_TIMEOUT_S, Flushes
from quorate.hosts.agents.messaging.send_order import HeldMessages, Route
from quorate.hosts.agents.messaging.streams import StreamAsk
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.failed_agents import (
    TRIAL_WAIT_S,
    check_pause_over,
    last_pause,
    still_failed,
)
from quorate.hosts.agents.model.message import TELL_KEPT_S, WAITING_BYTES_MAX, Message, Sender
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.messaging.kept_tells import KeptTells
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

AGAIN_S: Final = 0.003
"""The first backoff: about how long a follower takes to learn of a new binding."""
AGAIN_MAX_S: Final = 0.25
CHECK_AGAIN_S: Final = 0.25
ANSWERS_POLL_S: Final = 0.01
ROUTE_KEPT_S: Final = 30.0
IDLE_ROUTES_MAX: Final = 4096
OVERTAKEN_NAMES_MAX: Final = 4096


def _wanted_kind(message: Message) -> str:
    return message.known.kind if isinstance(message, OutgoingMessage) and message.known else ""


class MessageRouter(TaskOwner):
    """The message router of one host."""

    def __init__(
        self,
        context: AgentContext,
        parts: AgentParts,
        *,
        stand_in: Callable[[AgentRecord], str | None],
        kept: KeptTells,
    ) -> None:
        """`stand_in(record)` returns the host that answers for an agent without a majority."""
        super().__init__(context.group, "find an agent")
        self._context = context
        self._directory = parts.directory
        self._bindings = parts.bindings
        self._may_act = parts.lease.valid
        self._envelopes = parts.envelopes
        self._activation_for = parts.activations.activation_for
        self._on_dead = parts.dead_letters.add
        self._stand_in = stand_in
        self._kept = kept
        self._host_id = context.host_id
        self._program = Sender(context.host_id)
        self._first_id = self.last_id = context.group.rng.getrandbits(30) << wire.RUN_SHIFT
        self.process = self._host_id, self.last_id >> wire.RUN_SHIFT
        """This sender's key in `Activation.heard`. Local messages update it too, because an earlier
        message can still return from a paused host after its agent has moved here.
        """
        self.pending: dict[int, OutgoingMessage] = {}
        """Asks that were sent to other hosts, by number."""
        self.routes: dict[str, Route] = {}
        self.holds: dict[str, HeldMessages] = {}
        self._flushes = Flushes(context, parts.envelopes)
        self.on_flushed = self._flushes.on_flushed
        self._overtaken: dict[str, int] = {}
        """Name -> the message number up to which returned messages are not resent."""
        self._closing: dict[str, int] = {}
        """Host that is about to close its links -> the highest epoch that it may have had."""
        self._counts = dict.fromkeys(("local", "remote", "held", "flushes"), 0)

    def has_sent(self, id_: int) -> bool:
        """Return whether a message number is from this process, and not from before a restart."""
        return self._first_id < id_ <= self.last_id

    def dispatch(self, target: str, message: Message) -> None:
        """Send a message along its route, or hold it until its destination is known."""
        hold = self.holds.get(target)
        if hold is not None:
            self._put(hold, target, message)
            return
        home = home_of(target)
        if home is not None:
            self.send_to(target, home, 0, message)
            return
        record = self._directory.lookup(target)
        kind = _wanted_kind(message)
        # A hold confirms the mismatch, because this host's record may be outdated.
        is_other_class = kind and self._directory.class_error(target, kind)
        if (
            record
            and record.status != "failed"
            and self._directory.runs(record)
            and not is_other_class
        ):
            route = self.routes.get(target)
            if route is None or route.host == record.host or route.quiet:
                self.send_to(target, record.host, record.epoch, message)
                return
        self.hold(target).fresh.append(message)

    def send_to(self, target: str, host: str, epoch: int, message: Message) -> None:
        """Send a message to the host that is believed to run the agent."""
        self.last_id += 1
        message.id = self.last_id
        route = self.routes.get(target)
        if host == self._host_id:
            if route is not None and route.quiet:
                del self.routes[target]
            self._counts["local"] += 1
            if isinstance(message, StreamAsk):
                message.peer = host
                self.pending[message.id] = message
                sender = message.sender or self._program
                self._envelopes.to_self(wire.of_message(message, sender, target, 0, self._now()))
                return
            try:
                activation = self._activation_for(target, 0)
                activation.accept(message)
                activation.heard[self.process] = message.id
            except Moved, Fenced:
                self.came_back(target, message)
            except QuorateError as error:
                self.end_badly(target, message, error)
            return
        if self._closing and 0 < epoch <= self._closing.get(host, 0):
            self.came_back(target, message)  # this host has yet to learn of the next binding
            return
        if route is None or route.host != host:
            route = self.routes[target] = Route(host)
        self._remote(target, route, epoch, message)

    def _remote(self, target: str, route: Route, epoch: int, message: Message) -> None:
        """Add a message to the batch for the route's host."""
        try:
            sender = message.sender or self._program
            parts = wire.of_message(message, sender, target, epoch, self._now())
            if self._envelopes.congested:
                self._admit(route, message, parts)
        except QuorateError as error:
            if message.until and isinstance(error, Overloaded):
                self._on_unsent(target, route.host, message)
            else:
                self.end_badly(target, message, error)
            return
        route.used_at = self._now()
        if sender.name:
            route.last_agent_id = message.id
        if message.kind == "ask":
            route.asks += 1
            if isinstance(message, OutgoingMessage):
                message.peer = route.host
                message.route = route
                self.pending[message.id] = message
        else:
            route.has_tells = True
            if message.keeper is not None:
                assert isinstance(message, OutgoingMessage)
                self._kept.on_sent(message, route.host, route.used_at)
        self._counts["remote"] += 1
        self._envelopes.add(route.host, parts, lambda: self._on_unsent(target, route.host, message))

    def _admit(self, route: Route, message: Message, parts: wire.Envelope) -> None:
        """Raise `Overloaded` if the link is too slow for an ask's deadline."""
        link = self._envelopes.congested.get(route.host)
        deadline = deadline_of(message)
        if link is None or deadline == math.inf:
            return
        if refusal := link.admit(
            message.method, len(parts[wire.BODY_INDEX]), deadline, self._now()
        ):
            raise refusal
        # The agent's host counts from the arrival, and must not start a call that was given up.
        parts[wire.LEFT_MS_INDEX] = max(1, parts[wire.LEFT_MS_INDEX] - int(link.wait_s * 1000))

    def _on_unsent(self, target: str, host: str, message: Message) -> None:
        """Reroute a message that could not be sent."""
        self.forget(message)
        self.came_back(target, message)
        if not message.ended and self._envelopes.is_busy(host):
            self.holds[target].full_link = host
            self.holds[target].is_mailbox_full = False
            if message.kind == "tell":  # it has a route, and waits only for room
                message.deadline = self._now() + TELL_KEPT_S

    def full_link_error(self, target: str, message: Message) -> Overloaded | None:
        """Return the error for an expired message if it was waiting for room."""
        hold = self.holds.get(target)
        if hold is None or not hold.full_link or not self._context.is_up(hold.full_link):
            return None
        kind = MailboxTimeout if hold.is_mailbox_full else OverloadTimeout
        return kind(
            f"agent {target!r}, {message.method}: its mailbox or the link to host "
            f"{hold.full_link!r} was full until the deadline; the call was not started",
            retry_after=FULL_RETRY_AFTER_S,
        )

    def keep_waiting(self, message: Message) -> bool:
        """Extend the deadline of a background ask that waits for room, or return False."""
        left_s = message.until - self._now()
        if left_s <= 0 or message.ended or message.id in self.pending:
            return False
        assert isinstance(message, OutgoingMessage)
        if not self.full_link_error(message.target, message):
            return False
        message.allow(min(message.timeout_s, left_s))
        return True

    def came_back(
        self, target: str, message: Message, peer: str = "", hint: tuple[str, int] = ("", 0)
    ) -> None:
        """Queue a message that was not accepted, ahead of new messages.

        `peer` is the host that returned it, and `hint` is the location that this host reported.
        """
        if message.ended:
            return
        if isinstance(message, OutgoingMessage) and message.stopping:
            # Its cancellation found nothing to stop, and would not be sent again.
            message.fail(Cancelled(f"agent {target!r}, {message.method}: the call was not started"))
            return
        if peer and message.id <= self._overtaken.get(target, 0):
            text = (
                f"{message.method}: host {peer!r} returned the message after later ones had been "
                "sent"
            )
            self.end_badly(target, message, NotCommitted(text))
            return
        hold = self.hold(target)
        hold.returned.append(message)
        if peer:
            hold.returned_by[peer] = hold.closed[peer] = None
        else:  # returned locally, so already in order
            self.last_id += 1
            message.id = self.last_id
        _, hinted_epoch = hint
        _, latest_epoch = hold.hint
        if hinted_epoch == wire.MAILBOX_IS_FULL:
            hold.full_link = peer
            hold.is_mailbox_full = True
        if hinted_epoch > latest_epoch:
            hold.hint = hint
        message.times_back += 1

    def forget(self, message: Message) -> None:
        """Stop tracking a message."""
        if not isinstance(message, OutgoingMessage):
            return
        if message.keeper is not None:
            self._kept.take(message.id)
        self.pending.pop(message.id, None)
        route = message.route
        message.route = None
        if route is None:
            return
        if message.kind == "ask":
            route.asks -= 1
        if route.quiet and self.routes.get(message.target) is route:
            del self.routes[message.target]

    # --- holding ----------------------------------------------------------------------------------

    def _put(self, hold: HeldMessages, target: str, message: Message) -> None:
        if message.kind == "tell" and hold.size_bytes >= WAITING_BYTES_MAX:
            text = f"{hold.size_bytes} bytes of messages are already waiting for agent {target!r}"
            self.end_badly(target, message, Overloaded(text, retry_after=FULL_RETRY_AFTER_S))
            return
        hold.size_bytes += message.size_bytes()
        hold.fresh.append(message)

    def hold(self, target: str) -> HeldMessages:
        """Return the hold for a name. If it is new, start a task that locates the agent."""
        hold = self.holds.get(target)
        if hold is None:
            hold = self.holds[target] = HeldMessages()
            self._counts["held"] += 1
            if not self._stopped:
                hold.finder = self._tasks.spawn(self._find(target, hold))
        return hold

    async def _find(self, target: str, hold: HeldMessages) -> None:
        """Locate the agent, flush the old routes, and send the held messages."""
        await asyncio.sleep(0)  # collect the messages that return in this iteration
        had_tells = target in self.routes and self.routes[target].has_tells
        try:
            while until := self._until(target, hold):
                await self._back_off(target, hold, until)
                host, epoch = await self._place(target, hold, until)
                if not host or await self._flush(target, hold):
                    continue
                if await self._refuse_other_classes(target, hold, until):
                    continue
                if self.holds.get(target) is hold:
                    del self.holds[target]
                for closed in hold.closed and {**hold.closed, host: None}:
                    self._flushes.open(target, closed, self.last_id)
                self._send_held(target, hold, host, epoch)
                if had_tells and target in self.routes:  # they may still be in the mailbox
                    self.routes[target].has_tells = True
                return
        except QuorateError as error:
            for message in hold.take():
                self.end_badly(target, message, error)
        finally:
            if self.holds.get(target) is hold:
                del self.holds[target]

    def _send_held(self, target: str, hold: HeldMessages, host: str, epoch: int) -> None:
        """Send the messages of a hold. Background asks enter a full link one batch at a time."""
        sent_bytes = 0
        for message in hold.take():
            if message.until and hold.full_link and sent_bytes > wire.BATCH_BYTES_MAX:
                rest = self.hold(target)
                rest.full_link = hold.full_link
                rest.is_mailbox_full = hold.is_mailbox_full
            if target in self.holds:  # an earlier message waits again
                self.holds[target].fresh.append(message)
            else:
                sent_bytes += message.size_bytes()
                self.send_to(target, host, epoch, message)

    def _until(self, target: str, hold: HeldMessages) -> float:
        """Fail expired messages, and return the latest remaining deadline, or 0."""
        now = self._now()
        last = background_until = 0.0
        for message in hold.messages():
            background_until = max(background_until, message.until)
            if message.kind == "tell" and background_until > now:  # it only waits for those asks
                message.deadline = now + TELL_KEPT_S
            if message.deadline <= now and not self.keep_waiting(message):
                error = Timeout(f"{message.method}: {self._why_undelivered(target)}")
                self.end_badly(target, message, self.full_link_error(target, message) or error)
            elif not message.ended:
                last = max(last, message.deadline)
        hold.discard_ended()
        return last

    def _why_undelivered(self, target: str) -> str:
        record = self._directory.lookup(target)
        host = record.host if record is not None and self._directory.runs(record) else self._host_id
        if host != self._host_id and not self._context.is_up(host):
            return (
                f"agent {target!r} is on host {host!r}, but the link from {self._host_id!r} to "
                f"{host!r} is down and no other host can relay the call"
            )
        text = f"no host for agent {target!r} was found in time"
        why = self._directory.why_unplaced(target)
        return f"{text}: {why}" if why else text

    async def _back_off(self, target: str, hold: HeldMessages, until: float) -> None:
        """Back off exponentially if messages keep being returned."""
        times = max((message.times_back for message in hold.returned), default=0)
        if times > 1:
            wait_s = backoff_s(times - 1, AGAIN_S, AGAIN_MAX_S)
            await self._directory.wait(target, until, wait_s)

    async def _place(self, target: str, hold: HeldMessages, until: float) -> tuple[str, int]:
        """Return the agent's reachable (host, epoch), or ("", 0) if the lookup must be repeated.

        Raises `AgentNotFound`, or the error that prevents delivery.
        """
        directory = self._directory
        await self._context.stays_cut_off(until)  # a starting host neither refuses nor stands in
        record = directory.lookup(target)
        if record is None:
            if await start_missing_agent(hold.messages(), until):
                return "", 0
            left_s = min(self._left_s(until), self._group.timeout_s)
            await self._group.read_point("linearizable", left_s)
            record = directory.lookup(target)
            if record is None:
                # A message that can start the agent may have joined during the read.
                if await start_missing_agent(hold.messages(), until):
                    return "", 0
                raise AgentNotFound(f"agent {target!r} does not exist")
        is_failed = record.status == "failed"
        if is_failed or (not record.lease and last_pause(self._group, record)):
            # Half of the time is left, so that the caller gets `StartFailed` and not a timeout.
            now = self._now()
            wait_s = min(TRIAL_WAIT_S, max(AGAIN_S, (until - now) / 2))
            if is_failed:
                check_pause_over(self._group, record)
                with suppress(NotFound, Unavailable):  # the next lookup shows what has happened
                    await self._bindings.restart(record, wait_s)
            if directory.lookup(target) != record or await directory.wait(target, now + wait_s):
                return "", 0
            raise still_failed(target)
        if self._context.cut_off():
            instead = self._stand_in(record)
            if instead is not None:
                return instead, record.epoch
        hinted_host, hinted_epoch = hold.hint
        if hinted_epoch > record.epoch and hinted_host and self._context.is_up(hinted_host):
            return hinted_host, hinted_epoch  # the peer's information is newer
        host = record.host
        is_reachable = self._may_act() if host == self._host_id else self._context.is_up(host)
        if not (directory.runs(record) and is_reachable):
            if self._context.cut_off():
                raise Partitioned(
                    f"agent {target!r}: this host cannot reach a majority or the agent's host"
                )
            await directory.wait(target, until, CHECK_AGAIN_S)
            return "", 0
        return host, record.epoch

    async def _refuse_other_classes(self, target: str, hold: HeldMessages, until: float) -> bool:
        """Fail the messages for another class. Returns whether the lookup must be repeated."""
        kinds = dict.fromkeys(map(_wanted_kind, hold.messages()))
        suspects = [kind for kind in kinds if self._directory.class_error(target, kind)]
        for kind in suspects:
            try:
                await self._directory.check_class(target, kind, until)
            except QuorateError as error:
                for message in hold.messages():
                    if _wanted_kind(message) == kind:
                        self.end_badly(target, message, error)
        return bool(suspects)

    async def _flush(self, target: str, hold: HeldMessages) -> bool:
        """Wait until the messages on old routes have arrived or been returned.

        Returns whether that brought new information, so that the lookup must be repeated.
        """
        route = self.routes.get(target)
        old_routes = hold.returned_by
        hold.returned_by = {}
        if route is not None and not route.quiet:
            old_routes[route.host] = None
        if not old_routes:
            return False
        back = len(hold.returned)
        hint = hold.hint
        self._counts["flushes"] += len(old_routes)
        binding = self._directory.lookup(target)

        def may_overtake(host: str) -> bool:
            """If the old or the new host has failed, nothing is gained by waiting."""
            # A full mailbox may still return the asks that are ahead of the flush.
            may_return = hold.full_link and (host in hold.closed or self._envelopes.is_busy(host))
            if route is None or not (route.has_tells or may_return) or binding is None:
                return False
            is_healthy = self._context.is_up(host) and self._directory.has_lease(host)
            return is_healthy and self._directory.runs(binding)

        flushes = (self._flushes.ask(target, host, may_overtake) for host in old_routes)
        answered = await asyncio.gather(*flushes)
        if not all(answered):
            self._overtaken[target] = self.last_id
        if self.routes.get(target) is route and route is not None:
            del self.routes[target]
        return len(hold.returned) != back or hold.hint != hint

    async def confirm_arrival(self, target: str, *, has_moved: bool = False) -> None:
        """Wait until what this host's agents have sent to an agent is in its mailbox.

        Something that travels through the Raft group then cannot overtake it. Messages that do not
        arrive within `FLUSH_TIMEOUT_S` count as ones that cannot be routed. `has_moved` voids
        earlier confirmations, which were for the agent's former mailbox.
        """
        if has_moved and target in self.routes:
            self.routes[target].confirmed_id = 0
        until = self._now() + FLUSH_TIMEOUT_S
        while (left_s := until - self._now()) > 0 and self._can_route(target):
            route = self.routes.get(target)
            if (hold := self.holds.get(target)) is not None:
                assert hold.finder is not None
                await asyncio.wait([hold.finder], timeout=left_s)
            elif route is None or not route.is_unconfirmed:
                return
            else:  # the flush may return messages, which are then held
                last_id = route.last_agent_id
                await self._flushes.ask(target, route.host, lambda _: False)
                route.confirmed_id = max(route.confirmed_id, last_id)

    def unconfirmed_targets(self) -> list[str]:
        """Return the agents to which messages of this host's agents may still be in flight."""
        return [*self.holds, *(name for name, route in self.routes.items() if route.is_unconfirmed)]

    def _can_route(self, target: str) -> bool:
        """Return False if messages to an agent wait for a failover, or for room on a link."""
        record = self._directory.peek(target)
        if record is None or self._stopped:
            return not self._stopped  # a message may be starting the agent
        is_up = self._context.reaches(record.host)
        return is_up and self._directory.runs(record) and not self._envelopes.is_busy(record.host)

    async def stop_sending_to(self, peer: str, epoch: int) -> None:
        """Hold the messages for a stopping host, and wait for its answers to the earlier ones."""
        if self._context.is_up(peer):
            self._closing[peer] = epoch
        until = self._now() + 2 * FLUSH_TIMEOUT_S
        awaited = self.pending.values(), self._kept.sent.values()
        while self._now() < until and any(sent.peer == peer for sent in chain(*awaited)):  # noqa: ASYNC110
            await asyncio.sleep(ANSWERS_POLL_S)

    def on_peer_down(self, peer: str) -> None:
        """Drop the routes to a disconnected host. Messages that return later count as overtaken."""
        self._closing.pop(peer, None)
        for name, route in list(self.routes.items()):
            if route.host == peer and route.asks == 0:
                if not route.quiet:
                    self._overtaken[name] = self.last_id
                del self.routes[name]
        self.check_again()

    def check_again(self) -> None:
        """Make held messages look up their agents again, because the set of hosts changed."""
        if self.holds:
            self._directory.wake_all()

    def sweep(self) -> None:
        """Forget routes that were not used for a while."""
        before = self._now() - ROUTE_KEPT_S
        old = [n for n, route in self.routes.items() if route.used_at < before and not route.asks]
        for number, name in enumerate(reversed(old)):
            # Tells may still be in the mailbox. If the agent then moves, only a flush along their
            # route keeps new messages behind them.
            is_needed = self.routes[name].has_tells and self._directory.peek(name) is not None
            if not is_needed or number >= IDLE_ROUTES_MAX:
                del self.routes[name]
        drop_oldest(self._overtaken, OVERTAKEN_NAMES_MAX)

    def end_badly(self, target: str, message: Message, error: QuorateError) -> None:
        if message.ended:
            return
        if message.kind == "tell":
            self._on_dead(target, message, str(error))
            message.ended = True
        else:
            message.fail(error)

    # --- shutdown ---------------------------------------------------------------------------------

    def has_backlog(self) -> bool:
        """Return whether messages wait for room on a link, such as those of a forwarded mailbox."""
        is_held = any(hold.full_link for hold in self.holds.values())
        return is_held or any(map(self._envelopes.is_busy, self._envelopes.congested))

    def stop(self) -> None:
        """Fail all held messages. Safe to call twice."""
        self._stopped = True
        for target, hold in self.holds.items():
            for message in hold.take():
                error = NotCommitted(f"{message.method}: the host stopped before it was sent")
                self.end_badly(target, message, error)
        self._tasks.cancel()
        self._flushes.stop()

    def statistics(self) -> dict[str, object]:
        return {
            "pending": len(self.pending),
            "held": sum(map(len, self.holds.values())),
            "routes": len(self.routes),
            **totals(self._counts),
        }
