"""The simulated network: one connection per ordered pair of hosts.

Each connection uses the product's own queues, framing and decoder, over a bounded socket buffer.
Its bytes arrive in order, and are lost only together with the connection. A blocked link holds its
bytes, as TCP retransmission would, until it is unblocked or closed. Bytes from an old connection
may arrive late, alongside those of a new one.
"""

import random
import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.chaos.virtual.transcript import Transcript
from quorate.core.wire.frames import FROM_DIALLER, Decoder, Kind, ProtocolError, number_of
from quorate.core.wire.limits import Lane, WireLimits
from quorate.core.wire.pacer import Pacer
from quorate.core.wire.send_queues import SendQueues

SIM_LIMITS = WireLimits(
    chunk_bytes=4 * 1024,
    frame_bytes_max=8 * 1024,
    urgent_queue_bytes_max=1024 * 1024,
    normal_queue_bytes_max=1024 * 1024,
    bulk_queue_bytes_max=1024 * 1024,
)
"""Small chunks and queues, so that situations that are rare on a real link are common."""

SOCKET_BYTES_MAX = 16 * 1024
"""The bytes that one connection can have in flight."""
RETRANSMIT_S = 0.01
REDIAL_S = (0.05, 0.4)
SILENCE_S = 1.0
"""The source closes a link whose target is silent for this long."""
IDLE_BYTES_S_MAX = 0.05
"""How long queued bytes may wait on a connection that has room for them."""


class Host(Protocol):
    """The interface of a host, as the network sees it."""

    @property
    def id(self) -> str: ...
    @property
    def incarnation(self) -> Incarnation | None: ...

    def receive(self, peer: str, payload: bytes) -> None: ...
    def on_link(self, peer: str, *, up: bool) -> None: ...


@dataclass(slots=True)
class LinkProfile:
    """The behaviour of links without faults. Times are in seconds."""

    delay_min_s: float = 0.0003
    delay_max_s: float = 0.003
    spike_probability: float = 0.005
    spike_s: float = 0.08
    bytes_per_s: float = 20e6
    ghost_probability: float = 0.3
    """The probability that the bytes of a closed connection still arrive."""
    ghost_delay_s: float = 2.0
    reset_notice_s: tuple[float, float] = (0.0005, 0.01)
    socket_bytes_max: int | None = None
    """The bytes that one connection can have in flight. If set, the product's pacer is used.

    The default is `SOCKET_BYTES_MAX`, which is less than the pacer would ever allow.
    """
    segment_bytes: int | None = None
    """About how many bytes arrive together. By default, all that the socket accepts at once."""
    limits: WireLimits | None = None
    """The sizes of chunks and queues. Defaults to `SIM_LIMITS`."""


class Connection:
    """One connection of a link."""

    def __init__(self, decoder: Decoder, lanes: SendQueues, generation: int) -> None:
        self.generation = generation
        self.decoder = decoder
        self.pacer = Pacer(lanes)
        self.in_flight_bytes = 0
        self.last_arrival = 0.0
        self.closed = False
        self.lost = False
        self.held: list[bytes] = []


@dataclass(slots=True)
class Fault:
    """The current fault state of a link."""

    blocked: bool = False
    blocked_at: float = 0.0
    ends_down: int = 0
    """How many of the link's two hosts keep it down, by flapping or by a slow lookup."""
    slow_s: float = 0.0
    jitter_s: float = 0.0
    """The most by which a delay differs from `slow_s`."""
    bytes_per_s: float | None = None
    """The bandwidth, at which bytes are sent one after another. None means unlimited."""


class Link:
    """The one-way link from `source` to `target`."""

    def __init__(self, network: Network, source: str, target: str) -> None:
        self.source, self.target = source, target
        self._network = network
        self.fault = Fault()
        self.connection: Connection | None = None
        self.lanes = network.make_lanes(network.limits)
        self.generation = 0
        """Nothing arrives from a connection of an earlier generation."""
        self.redialling = False
        self.idle_since: float | None = None
        self.busy_until = 0.0
        """When a link with limited bandwidth will have sent the bytes that it has accepted."""
        self.messages = 0
        self.bytes = self.arrived_bytes = 0

    @property
    def up(self) -> bool:
        return self.connection is not None

    def send(self, payload: bytes, lane: Lane) -> bool:
        if self.connection is None or not self.lanes.put(payload, lane):
            return False
        self.messages += 1
        self.bytes += len(payload)
        self.pump()
        return True

    def pump(self) -> None:
        """Write as many queued bytes as the socket accepts."""
        connection = self.connection
        if connection is None or not self.lanes.has_frames:
            return
        weather = self._network.weather
        window_bytes = weather.socket_bytes_max or SOCKET_BYTES_MAX
        while self.lanes.has_frames and connection.in_flight_bytes < window_bytes:
            bytes_max = window_bytes - connection.in_flight_bytes
            if weather.segment_bytes:
                bytes_max = min(bytes_max, weather.segment_bytes)
            if weather.socket_bytes_max is None:
                frames = self.lanes.take(bytes_max)
            elif not (frames := connection.pacer.take(bytes_max, self._network.queue.now)):
                return
            data = b"".join(frames)
            connection.in_flight_bytes += len(data)
            self._network.carry(self, connection, data)

    def on_room(self) -> None:
        """Continue writing, now that the socket has room."""
        self.pump()


@dataclass(slots=True)
class Network:
    """All links. `on_malformed(source, target, text)` is called when a stream cannot be decoded."""

    queue: EventQueue
    rng: random.Random
    transcript: Transcript
    weather: LinkProfile = field(default_factory=LinkProfile)
    # Looked up at each call, so that an injected bug can replace the class.
    make_lanes: Callable[[WireLimits], SendQueues] = lambda limits: SendQueues(limits)
    on_malformed: Callable[[str, str, str], object] = lambda source, target, text: None
    hosts: dict[str, Host] = field(default_factory=dict)
    links: dict[tuple[str, str], Link] = field(default_factory=dict)
    _paused_at: dict[str, float] = field(default_factory=dict, init=False)

    @property
    def limits(self) -> WireLimits:
        return self.weather.limits or SIM_LIMITS

    # --- hosts ------------------------------------------------------------------------------------

    def add(self, host: Host) -> None:
        for other in self.hosts:
            for pair in ((host.id, other), (other, host.id)):
                self.links[pair] = Link(self, *pair)
        self.hosts[host.id] = host

    def of(self, host_id: str) -> list[Link]:
        """Return all links from or to a host, in a fixed order."""
        return [link for pair, link in self.links.items() if host_id in pair]

    def on_started(self, host_id: str) -> None:
        for link in self.of(host_id):
            self._plan_redial(link, hurry=True)

    def on_killed(self, host_id: str) -> None:
        for link in self.of(host_id):
            self.cut(link, notice_s=self.rng.uniform(*self.weather.reset_notice_s))

    def drop_in_flight(self, host_id: str) -> None:
        """Drop all bytes on their way from or to a stopped host, as a long downtime would."""
        for link in self.of(host_id):
            link.generation += 1

    # --- sending --------------------------------------------------------------------------------

    def send(self, source: str, target: str, payload: bytes, *, bulk: bool = False) -> bool:
        """Queue `payload`. Return False if there is no connection or the queue is full."""
        link = self.links.get((source, target))
        if link is None:
            return False
        return link.send(payload, Lane.BULK if bulk else Lane.URGENT)

    def carry(self, link: Link, connection: Connection, data: bytes) -> None:
        """Schedule the arrival of bytes that leave the source."""
        weather, rng = self.weather, self.rng
        delay = rng.uniform(weather.delay_min_s, weather.delay_max_s)
        delay += len(data) / weather.bytes_per_s + link.fault.slow_s
        if link.fault.bytes_per_s is not None:
            sending_s = len(data) / link.fault.bytes_per_s
            link.busy_until = max(link.busy_until, self.queue.now) + sending_s
            delay += link.busy_until - self.queue.now
        if link.fault.jitter_s:
            delay += max(-link.fault.slow_s, rng.uniform(-1, 1) * link.fault.jitter_s)
        if rng.random() < weather.spike_probability:
            delay += rng.random() * weather.spike_s
        at = connection.last_arrival = max(connection.last_arrival, self.queue.now + delay)
        self.queue.after(at - self.queue.now, partial(self._arrive, link, connection, data))

    def _arrive(self, link: Link, connection: Connection, data: bytes) -> None:
        if connection.lost or connection.generation != link.generation:
            return
        if not connection.closed and (link.fault.blocked or connection.held):
            connection.held.append(data)
            return
        target = self.hosts[link.target]
        if target.incarnation is None:
            return
        target.incarnation.run(partial(self._read, link, connection, data, target))

    def _read(self, link: Link, connection: Connection, data: bytes, target: Host) -> None:
        """The target's process reads `data` from its socket."""
        connection.in_flight_bytes -= len(data)
        link.arrived_bytes += len(data)
        source = link.source
        try:
            events = connection.decoder.feed(data)
            for kind, payload in events:
                if kind == Kind.PING:
                    self._acknowledge(link, connection, number_of(payload))
                    continue
                crc = zlib.crc32(payload)
                self.transcript.trace(f"{source}>{target.id} {len(payload)} {crc:08x}")
                target.receive(source, bytes(payload))
        except ProtocolError as error:
            self.reset_unreadable(link, str(error))
        if link.connection is connection:
            link.on_room()

    def _acknowledge(self, link: Link, connection: Connection, number: int) -> None:
        """Return the ack for a mark on the mark's own connection."""

        def on_ack() -> None:
            connection.pacer.on_ack(number, self.queue.now)
            link.pump()

        incarnation = self.hosts[link.source].incarnation
        if incarnation is not None:
            delay = self.weather.delay_min_s + self.links[link.target, link.source].fault.slow_s
            self.queue.after(delay, lambda: incarnation.run(on_ack))

    def reset_unreadable(self, link: Link, text: str) -> None:
        """Close a connection whose stream the target cannot decode."""
        self.on_malformed(link.source, link.target, text)
        self.cut(link, notice_s=0.001)

    # --- connections ------------------------------------------------------------------------------

    def cut(self, link: Link, *, notice_s: float) -> None:
        """Close the link's connection. The source notices after `notice_s`."""
        connection, link.connection = link.connection, None
        link.lanes.clear()
        link.idle_since, link.busy_until = None, 0.0
        if connection is not None:
            self._bury(link, connection)
            source = self.hosts[link.source]
            incarnation = source.incarnation
            if incarnation is not None:
                self.queue.after(
                    notice_s, lambda: incarnation.run(lambda: source.on_link(link.target, up=False))
                )
        self._plan_redial(link, after_s=notice_s)

    def _bury(self, link: Link, connection: Connection) -> None:
        connection.closed = True
        alive = self.hosts[link.target].incarnation is not None
        if not alive or self.rng.random() >= self.weather.ghost_probability:
            connection.lost = True
            return
        held, connection.held = connection.held, []
        if held and connection.in_flight_bytes > sum(map(len, held)):
            connection.lost = True  # later bytes would overtake the held ones
            return
        if held:
            what = f"{len(held)} pieces of the old connection {link.source}>{link.target}"
            self.transcript.note(what, "are still on their way")
        delay = self.rng.random() * self.weather.ghost_delay_s
        connection.last_arrival = max(connection.last_arrival, self.queue.now + delay)
        for data in held:
            at = connection.last_arrival - self.queue.now
            self.queue.after(at, lambda data=data: self._arrive(link, connection, data))

    def _plan_redial(self, link: Link, *, hurry: bool = False, after_s: float = 0.0) -> None:
        if link.redialling:
            return
        link.redialling = True
        delay = after_s + self.rng.uniform(*REDIAL_S) * (0.2 if hurry else 1.0)
        self.queue.after(delay, lambda: self._dial(link))

    def _dial(self, link: Link) -> None:
        link.redialling = False
        source, target = self.hosts[link.source], self.hosts[link.target]
        if link.connection is not None or source.incarnation is None or target.incarnation is None:
            return
        if link.fault.blocked or source.incarnation.paused:
            self._plan_redial(link)
            return
        decoder = Decoder(self.limits)
        decoder.restrict(FROM_DIALLER, self.limits.frame_bytes_max)
        link.connection = Connection(decoder, link.lanes, link.generation)
        link.connection.last_arrival = self.queue.now
        incarnation = source.incarnation
        incarnation.run(lambda: source.on_link(link.target, up=True))

    # --- faults ---------------------------------------------------------------------------------

    def block(self, link: Link, notice_s: float) -> None:
        """Block the link. The source notices after `notice_s` and closes the connection."""
        if link.fault.blocked:
            return
        link.fault.blocked, link.fault.blocked_at = True, self.queue.now
        connection = link.connection

        def notice() -> None:
            if connection is not None and link.connection is connection and link.fault.blocked:
                self.cut(link, notice_s=0.0)

        self.queue.after(notice_s, notice)

    def unblock(self, link: Link) -> None:
        link.fault.blocked = False
        connection = link.connection
        if connection is not None and connection.held:
            connection.last_arrival = max(connection.last_arrival, self.queue.now + RETRANSMIT_S)
            self.queue.after(RETRANSMIT_S, lambda: self._deliver_held(link, connection))

    def block_all(self, links: Iterable[Link], notice_s: float) -> None:
        for link in links:
            self.block(link, notice_s)

    def unblock_all(self, links: Iterable[Link]) -> None:
        for link in links:
            self.unblock(link)

    def _deliver_held(self, link: Link, connection: Connection) -> None:
        """Deliver the held bytes. Until now, bytes that were still under way have joined them."""
        held, connection.held = connection.held, []
        for data in held:
            self._arrive(link, connection, data)

    def heal(self) -> None:
        """Restore all links."""
        for link in self.links.values():
            link.fault.slow_s = link.fault.jitter_s = 0.0
            link.fault.bytes_per_s = None
            self.unblock(link)

    def idle_too_long(self) -> Link | None:
        """Return a link that has queued bytes and room for them but is not sending, if any."""
        now = self.queue.now
        for link in self.links.values():
            connection = link.connection
            is_busy = not connection or connection.in_flight_bytes or connection.pacer.is_blocked
            if is_busy or not link.lanes.has_frames:
                link.idle_since = None
            elif link.idle_since is None:
                link.idle_since = now
            elif now - link.idle_since > IDLE_BYTES_S_MAX:
                return link
        return None


class MeshNetwork(Network):
    """A network with the guarantees of the product's mesh.

    Bytes of a closed connection never arrive once its successor exists. A handshake with a paused
    process fails.
    """

    def _arrive(self, link: Link, connection: Connection, data: bytes) -> None:
        if connection.closed and link.connection not in (None, connection):
            return
        super()._arrive(link, connection, data)

    def _dial(self, link: Link) -> None:
        target = self.hosts[link.target]
        if target.incarnation is not None and target.incarnation.paused:
            link.redialling = False
            self._plan_redial(link)
            return
        super()._dial(link)

    def on_paused(self, host_id: str) -> None:
        """Have the peers of a paused host close their links to it after a silence."""
        incarnation, paused_at = self.hosts[host_id].incarnation, self.queue.now
        self._paused_at[host_id] = paused_at

        def check_silence() -> None:
            is_same_pause = self._paused_at[host_id] == paused_at  # it answers between pauses
            if (
                incarnation is None
                or incarnation.over
                or not incarnation.paused
                or not is_same_pause
            ):
                return
            for link in self.of(host_id):
                if link.target == host_id and link.up:
                    self.cut(link, notice_s=self.rng.random() * 0.1)

        self.queue.after(SILENCE_S, check_silence)
