"""Routes messages through a third host while the direct link to their target is broken or slow.

A route is checked from end to end by probes, so it leads only through and to hosts that support
relaying. It has one intermediate host at most.

Invariants:

- A message is sent on one route only, and is never resent, so it is delivered at most once.
- A sender numbers its routes to each target. The target drops a message from an earlier route once
  it has received one from a later route, so a change of route does not reorder messages.
- A change of route that may have lost messages is reported like a reconnect: down, then up.
- This host's stalls, and those that a peer's heartbeats report, do not count as silence.
- A route is full, like a lane of a link, while its target has not confirmed a window of bytes. The
  intermediate host can therefore keep the messages for which its own link has no room.
"""

import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Final, cast

from quorate.core.errors import LimitExceeded
from quorate.core.structures.dicts import drop_oldest
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler
from quorate.core.values import codec
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.limits import Lane
from quorate.core.wire.mesh_interface import Links

RELAY: Final = "relay"
"""The type of relayed messages, and the handshake field that holds the host's incarnation."""
CHECK_INTERVAL_S: Final = 0.25
SILENCE_MAX_S: Final = 1.5
"""A link or a route is avoided after this long without an acknowledgement."""
SLOWER_RATIO: Final = 8
"""A slow link is avoided once its delay is this many times that of a trial through another host."""
RETURN_RATIO, RETURN_MARGIN_S = 2, 0.25
"""Traffic returns to a link whose trial takes at most this multiple of the route's, plus this."""
TRIAL_BYTES: Final = 48 * 1024
"""The padding of a trial. `SLOWER_RATIO` times this exceeds the buffers in which a ping waits, so
an idle link does not look much faster than a busy one of the same bandwidth.
"""
TRIAL_GAP_MIN_S, TRIAL_GAP_MAX_S = 1.0, 30.0
PROBED_HOSTS_MAX: Final = 3
"""How many hosts are tried as the relay for one target in each check."""
HELD_BYTES_MAX: Final = 8 * 1024 * 1024
"""The size of the messages to one target that may wait for the return to the direct link."""
WINDOW_BYTES: Final = 8 * 1024 * 1024
"""A route refuses the messages of a lane while this much of that lane is unconfirmed."""
BACKLOG_BYTES_MAX: Final = 128 * 1024 * 1024
"""The size of the messages to one target that may wait on the intermediate host."""
SENDERS_REMEMBERED_MAX: Final = 1024

Message = dict[str, Any]


@dataclass(slots=True)
class _RelayedRoute:
    """A route through the host `via`."""

    via: str
    opened_at: float
    confirmed_at: float
    sent_bytes: list[int] = field(default_factory=lambda: [0] * len(Lane))
    """The total for each lane. A probe behind the messages carries it to the target and back."""
    arrived_bytes: list[int] = field(default_factory=lambda: [0] * len(Lane))
    is_draining: bool = False
    """Whether the route is being left. New messages are held until the others have arrived."""
    held: list[tuple[bytes, Lane]] = field(default_factory=list[tuple[bytes, Lane]])
    held_bytes: int = 0

    def discount_stall(self, stall_s: float, now: float) -> None:
        self.confirmed_at = min(now, self.confirmed_at + stall_s)


@dataclass(slots=True)
class _RouteTrials:
    """The padded probes that compare the direct link to one target with a relayed route."""

    count: int = 0
    gap_s: float = TRIAL_GAP_MIN_S
    due_at: float = -math.inf
    via: str = ""
    relayed_s: float = math.inf
    """The best round trip, which was through `via`."""


@dataclass(slots=True)
class _Backlog:
    """The messages of other hosts that wait for room on the link to one target."""

    messages: deque[tuple[Message, int]] = field(default_factory=deque[tuple[Message, int]])
    size_bytes: int = 0


@dataclass(eq=False, repr=False)
class Relay:
    """Chooses the route to each peer, and forwards messages between other hosts.

    Args:
        host_id: This host.
        links: The direct connections.
        clock: Measures the age of probes.
        scheduler: Runs the periodic check.
        deliver: Called with (sender, message) for each message to this host.
        on_route: Called with (peer, up) when a route to the peer appears or may have lost messages.
    """

    host_id: str
    links: Links
    clock: Clock
    scheduler: Scheduler
    _: KW_ONLY
    deliver: Callable[[str, Message], object]
    on_route: Callable[[str, bool], object]

    def __post_init__(self) -> None:
        self._incarnation = 0
        self._routes: dict[str, _RelayedRoute] = {}
        """By target. A target without a relayed route is reached by its direct link."""
        self._offers: dict[str, str] = {}
        """By target, a host through which a probe has returned since the last check."""
        self._linked: dict[str, object] = {}
        """By peer, the incarnation with which this host last had a direct link."""
        self._trials: dict[str, _RouteTrials] = {}
        self._route_numbers: dict[str, int] = {}
        self._newest_routes: dict[tuple[str, object], int] = {}
        """The highest route number received, by (sender, incarnation)."""
        self._forwarded: dict[str, dict[str, None]] = {}
        """By target, the senders whose messages this host has forwarded."""
        self._backlogs: dict[str, _Backlog] = {}
        self._losses: dict[str, dict[str, None]] = {}
        """By sender, the targets of reported losses. A reconnect may have lost the report too."""
        self._checks = 0
        self._checked_at = self.clock.monotonic()
        self._timer = NO_TIMER

    def start(self, incarnation: int) -> None:
        """Begin to check the routes. `incarnation` must differ for each start of this host."""
        self._incarnation = incarnation
        self._timer = self.scheduler.call_later(CHECK_INTERVAL_S, self._check_routes)

    def stop(self) -> None:
        """Stop checking the routes. Safe to call twice."""
        self._timer.cancel()

    def about(self) -> dict[str, int]:
        """Return the handshake field that announces support for relaying."""
        return {RELAY: self._incarnation}

    # --- sending ----------------------------------------------------------------------------------

    def is_up(self, peer: str) -> bool:
        """Return whether this host can send to `peer`, directly or through another host."""
        return peer in self._routes or self.links.is_up(peer)

    def send(self, peer: str, message: Message, lane: Lane = Lane.NORMAL) -> bool:
        """Queue a message on the current route. The result and errors are those of `Mesh.send`."""
        number = self._route_numbers.get(peer)
        if number is None:
            return self.links.send(peer, message, lane)
        message = {**message, "route": [self._incarnation, number]}
        route = self._routes.get(peer)
        if route is None:
            return self.links.send(peer, message, lane)
        if route.sent_bytes[lane] - route.arrived_bytes[lane] >= WINDOW_BYTES:
            return False
        body = codec.dumps(message)
        if not route.is_draining:
            # One lane for all, because the sender cannot see the queues of the second link.
            sent = self._post(route.via, peer, {"body": body}, Lane.NORMAL)
            if sent:
                route.sent_bytes[lane] += len(body)
            return sent
        if route.held_bytes + len(body) > HELD_BYTES_MAX:
            return False
        # Agents use two lanes, and what they send later must not overtake this in either.
        route.held.append((body, Lane.CALLS if lane is Lane.BULK else lane))
        route.held_bytes += len(body)
        return True

    def _post(self, via: str, target: str, fields: Message, lane: Lane = Lane.URGENT) -> bool:
        envelope = {"type": RELAY, "from": self.host_id, "to": target, "lane": int(lane)}
        return self.links.send(via, {**envelope, **fields}, lane)

    # --- choosing routes --------------------------------------------------------------------------

    def _works(self, peer: str) -> bool:
        return self.links.is_up(peer) and self.links.silent_s(peer) <= SILENCE_MAX_S

    def _is_fast(self, peer: str) -> bool:
        return self._works(peer) and self.links.delay_s(peer) <= SILENCE_MAX_S

    def _relays(self, is_usable: Callable[[str], bool]) -> list[str]:
        links = self.links
        return [via for via in links.peers if RELAY in links.about(via) and is_usable(via)]

    def discount_stall(self, host: str, stall_s: float) -> None:
        """Extend the timeouts of the links and routes that waited for the event loop of `host`."""
        for peer in self.links.peers if host == self.host_id else [host]:
            self.links.discount_stall(peer, stall_s)
        for route in self._routes.values():
            if host in (self.host_id, route.via):
                route.discount_stall(stall_s, self.clock.monotonic())
        for sender in self._forwarded.get(host, ()):  # the heartbeats may not reach it
            self._post(sender, sender, {"from": host, "stall_s": stall_s})

    def _check_routes(self) -> None:
        self._timer = self.scheduler.call_later(CHECK_INTERVAL_S, self._check_routes)
        self._checks += 1
        now = self.clock.monotonic()
        # Offers wait for this check, by which time a peer that was only stalled has acknowledged.
        offers, self._offers = self._offers, {}
        self.discount_stall(self.host_id, max(0.0, now - self._checked_at - CHECK_INTERVAL_S))
        self._checked_at = now
        for peer, route in list(self._routes.items()):
            if now - route.confirmed_at > SILENCE_MAX_S:
                self._reset_route(peer, None)
                continue
            self._post(route.via, peer, {"probe": now})
            if not route.is_draining and self._is_fast(peer):
                self._send_trial(peer, [route.via, peer], now)
            if route.is_draining or route.sent_bytes != route.arrived_bytes:
                self._confirm(peer, route)
        for target in list(self._backlogs):
            self._send_backlog(target)
        for peer in self.links.peers:
            if peer in self._routes:
                continue
            if self._works(peer):
                self._avoid_if_slow(peer, now)
                continue
            if peer in offers and self._works(offers[peer]):
                self._reset_route(peer, _RelayedRoute(offers[peer], now, now))
                continue
            relays = self._relays(self._works)
            for step in range(min(PROBED_HOSTS_MAX, len(relays))):
                via = relays[(self._checks * PROBED_HOSTS_MAX + step) % len(relays)]
                self._post(via, peer, {"probe": now})

    def _confirm(self, peer: str, route: _RelayedRoute) -> None:
        """Send a probe whose echo shows that the messages ahead of it have arrived."""
        self._post(route.via, peer, {"probe": [route.opened_at, *route.sent_bytes]}, Lane.NORMAL)

    def _avoid_if_slow(self, peer: str, now: float) -> None:
        """Replace a working link by a relayed route that is much faster."""
        trials = self._trials.get(peer)
        if self._is_fast(peer):
            if trials is not None:
                trials.relayed_s = math.inf
                if now >= trials.due_at:
                    del self._trials[peer]
        elif trials is not None and self.links.delay_s(peer) > SLOWER_RATIO * trials.relayed_s:
            self._reset_route(peer, _RelayedRoute(trials.via, now, now))
        elif relays := self._relays(self._is_fast):
            self._send_trial(peer, [relays[(trials.count if trials else 0) % len(relays)]], now)

    def _send_trial(self, peer: str, first_hops: list[str], now: float) -> None:
        """Send a padded probe through each host, with backoff because it loads the links."""
        trials = self._trials.setdefault(peer, _RouteTrials())
        if now >= trials.due_at:
            trials.count += 1
            trials.due_at, trials.gap_s = now + trials.gap_s, min(2 * trials.gap_s, TRIAL_GAP_MAX_S)
            probe = {"probe": ["trial", now], "padding": bytes(TRIAL_BYTES)}
            for via in first_hops:
                self._post(via, peer, probe, Lane.NORMAL)

    def _on_trial(self, via: str, peer: str, trip_s: float) -> None:
        trials, route = self._trials.get(peer), self._routes.get(peer)
        if trials is None:
            return
        if via == peer:
            if route is not None and trip_s <= RETURN_RATIO * trials.relayed_s + RETURN_MARGIN_S:
                route.is_draining = True
        elif trip_s < min(trials.relayed_s, SILENCE_MAX_S):  # a slower route would not last
            trials.relayed_s, trials.via = trip_s, via

    def _reset_route(self, peer: str, route: _RelayedRoute | None) -> None:
        """Replace a route that may have lost messages. None selects the direct link."""
        was_up = self.is_up(peer)
        self._route_numbers[peer] = self._route_numbers.get(peer, 0) + 1
        if route is None:
            del self._routes[peer]
            self._trials.pop(peer, None)
        else:
            self._routes[peer] = route
        if was_up:
            self.on_route(peer, False)
        if self.is_up(peer):
            self.on_route(peer, True)

    def _on_echo(self, via: str, peer: str, probe: object) -> None:
        route, now = self._routes.get(peer), self.clock.monotonic()
        if route is not None and route.via == via:
            route.confirmed_at = now
        match probe:
            case ["trial", float(sent_at)]:
                self._on_trial(via, peer, now - sent_at)
            case _ if route is None:
                self._offers.setdefault(peer, via)
            case [
                route.opened_at,
                int(urgent),
                int(normal),
                int(bulk),
                int(calls),
                int(updates),
            ] if route.via == via:
                route.arrived_bytes = [urgent, normal, bulk, calls, updates]
                if route.is_draining and route.arrived_bytes == route.sent_bytes:
                    self._return_to_link(peer, route)
            case _:
                pass

    def _return_to_link(self, peer: str, route: _RelayedRoute) -> None:
        """Leave a route whose messages have all arrived, without failing the calls under way."""
        sent = all(self.links.send(peer, codec.loads(body), lane) for body, lane in route.held)
        if sent and self.links.is_up(peer):
            del self._routes[peer]
            self._trials.pop(peer, None)
        else:
            self._reset_route(peer, None)

    def on_link(self, peer: str, *, up: bool) -> None:
        """Handle the direct link to `peer` going up or down."""
        if peer not in self._routes:
            self.on_route(peer, up)
        if up:
            incarnation, route = self.links.about(peer).get(RELAY), self._routes.get(peer)
            if route is not None and self._linked.get(peer) != incarnation:
                # The link never failed: one of the hosts has just started. Waiting for a trial
                # would leave calls on the route until a deploy stops its intermediate host.
                route.is_draining = True
                self._confirm(peer, route)
            self._linked[peer] = incarnation
            for target in self._losses.pop(peer, ()):
                self._post(peer, peer, {"from": target, "lost": True})
            return
        for target, route in list(self._routes.items()):
            if route.via == peer:
                self._reset_route(target, None)
        self._backlogs.pop(peer, None)
        for sender in self._forwarded.pop(peer, ()):
            self._report_loss(sender, peer)

    # --- receiving --------------------------------------------------------------------------------

    def on_message(self, peer: str, message: Message) -> None:
        """Handle what `peer` sent through its relay. Raises `ProtocolError` if it is malformed."""
        if message.get("type") != RELAY:
            self._accept(peer, message)
            return
        sender, target, lane = message.get("from"), message.get("to"), message.get("lane")
        if type(sender) is not str or type(target) is not str or lane not in (0, 1):
            raise ProtocolError(f"host {peer!r} sent a malformed {RELAY!r} message")
        if target != self.host_id:
            if sender == peer:
                self._forward(sender, target, message, Lane(lane))
        elif sender not in self.links.peers:
            return
        elif "body" in message:
            self._accept(sender, _decoded(peer, message["body"]))
        elif "probe" in message:
            self._post(peer, sender, {"echo": message["probe"]})
        elif "echo" in message:
            self._on_echo(peer, sender, message["echo"])
        elif (route := self._routes.get(sender)) is not None and route.via == peer:
            if "lost" in message:
                self._reset_route(sender, None)
            elif isinstance(stall_s := message.get("stall_s"), float):
                route.discount_stall(stall_s, self.clock.monotonic())

    def _accept(self, sender: str, message: Message) -> None:
        """Deliver a message, unless one from a later route has overtaken it."""
        if "route" not in message and not self._newest_routes:
            self.deliver(sender, message)
            return
        connected = self.links.about(sender).get(RELAY, 0)
        match message.pop("route", [connected, 0]):
            case [int(incarnation), int(number)]:
                key = sender, incarnation
            case _:
                raise ProtocolError(f"host {sender!r} sent a message with a malformed route")
        newest = self._newest_routes.get(key, 0)
        if number < newest:
            return
        if number > newest:
            self._newest_routes[key] = number
            drop_oldest(self._newest_routes, SENDERS_REMEMBERED_MAX)
        self.deliver(sender, message)

    def _forward(self, sender: str, target: str, message: Message, lane: Lane) -> None:
        sent = False
        if RELAY in self.links.about(target):
            with suppress(LimitExceeded):
                if lane is Lane.URGENT or target not in self._backlogs:
                    sent = self.links.send(target, message, lane)
                if not sent and lane is Lane.NORMAL and self.links.is_up(target):
                    sent = self._add_to_backlog(target, message)
        if "body" in message and sent:
            self._forwarded.setdefault(target, {})[sender] = None
        elif "body" in message:
            self._report_loss(sender, target)

    def _add_to_backlog(self, target: str, message: Message) -> bool:
        backlog = self._backlogs.setdefault(target, _Backlog())
        size_bytes = len(codec.dumps(message))
        if backlog.size_bytes + size_bytes > BACKLOG_BYTES_MAX:
            return False
        backlog.messages.append((message, size_bytes))
        backlog.size_bytes += size_bytes
        return True

    def _send_backlog(self, target: str) -> None:
        backlog = self._backlogs[target]
        while backlog.messages:
            message, size_bytes = backlog.messages[0]
            try:
                if not self.links.send(target, message):
                    break
            except LimitExceeded:
                self._report_loss(message["from"], target)
            backlog.messages.popleft()
            backlog.size_bytes -= size_bytes
        if not backlog.messages or not self.links.is_up(target):
            del self._backlogs[target]

    def _report_loss(self, sender: str, target: str) -> None:
        if target in self.links.peers:
            self._losses.setdefault(sender, {})[target] = None
        self._post(sender, sender, {"from": target, "lost": True})


def _decoded(peer: str, body: object) -> Message:
    with suppress(codec.Malformed):
        message: object = codec.loads(body) if isinstance(body, bytes) else None
        if isinstance(message, dict):
            return cast("Message", message)
    raise ProtocolError(f"host {peer!r} relayed a message that is not a map")
