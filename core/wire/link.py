"""Maintains the outbound connection to one peer, and reconnects with backoff.

All messages for the peer are sent here, and only handshake replies, acks and notices are read. When
the link goes down, its queued messages are dropped and counted, and their senders must retry. The
decisions are in `handshake.py`, `send_queues.py`, `pacer.py` and `liveness.py`.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from typing import Final

from quorate.core.calls.retry import backoff_s
from quorate.core.system.tasks import cancel_and_wait, shield, start_task
from quorate.core.wire import outbound
from quorate.core.wire.address import parse
from quorate.core.wire.dialler import Resolver
from quorate.core.wire.frames import Kind, ProtocolError, number_frame
from quorate.core.wire.handshake import NONCE_BYTES, AuthenticatedPeer, Code, Dialler, Refusal
from quorate.core.wire.limits import SOCKET_BYTES, Lane
from quorate.core.wire.liveness import PeerLiveness
from quorate.core.wire.mesh_state import MeshState, write_if_open
from quorate.core.wire.outbound import OutboundConnection
from quorate.core.wire.pacer import Pacer
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.core.wire.send_queues import SendQueues

log = logging.getLogger("quorate.wire")

STEADY_S: Final = 1.0
"""A link that stays up this long resets its backoff."""
TURN_BYTES_MAX: Final = 1024 * 1024
"""The most bytes written in one event loop iteration, so that bulk data does not block reads."""


def _nothing(*_: object) -> None:
    return None


@dataclass(eq=False, repr=False)
class Link:
    """The link from this host to `peer`. `send` never waits, and never raises network errors."""

    peer: str
    shared: MeshState
    _: KW_ONLY
    address: str
    """The address for the next connection attempt."""
    why_not: Callable[[str, PeerMetadata], str]
    on_about: Callable[[str, PeerMetadata], object]
    on_up: Callable[[str], object]
    on_down: Callable[[str], object]
    on_problem: Callable[[str, str], object]

    def __post_init__(self) -> None:
        self.liveness = PeerLiveness()
        self.problem = ""
        self.refusal = ""
        """The code with which the peer refused the last connection, or ""."""
        self.peer_boot = b""
        self.up = False
        self.up_since_s = 0.0
        self.connects = self.bytes_out = 0
        self._ticked_at_s = self._silent_since_s = self.shared.clock.monotonic()
        self.lanes = SendQueues(self.shared.limits)
        self._batch_bytes = self.shared.limits.chunk_bytes // 2
        self._pacer = Pacer(self.lanes)
        self._connection: OutboundConnection | None = None
        self._attempt = 0
        self._dialling: asyncio.Timeout | None = None
        self._flush_planned = False
        self._paused = False
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._resolver = Resolver()

    # --- sending ------------------------------------------------------------------------------

    def send(self, payload: bytes, lane: Lane) -> bool:
        """Queue one encoded message. False when the link is down or the lane is full."""
        if not self.up or not self.lanes.put(payload, lane):
            return False
        if not self._flush_planned and not self._paused:  # `_plan_flush`, without the call
            self._flush_planned = True
            self.shared.plan_flush(self._flush)
        return True

    def send_control(self, whole_frame: bytes) -> None:
        """Queue a ping or pong ahead of everything."""
        if self.up:
            self.lanes.put_control(whole_frame)
            self._plan_flush()

    def _plan_flush(self) -> None:
        if not self._flush_planned and not self._paused:
            self._flush_planned = True
            self.shared.plan_flush(self._flush)

    def _flush(self) -> None:
        """Write queued frames by priority until the transport's buffer or the window is full."""
        self._flush_planned = False
        connection = self._connection
        if connection is None or not self.up:
            return
        written = 0
        lanes, now_s = self.lanes, self.shared.clock.monotonic()
        while lanes.has_frames and not self._paused:
            if not (frames := self._pacer.take(self._batch_bytes, now_s)):
                break
            data = frames[0] if len(frames) == 1 else b"".join(frames)
            self.shared.counters.frames_out += len(frames)
            write_if_open(connection.transport, data)
            written += len(data)
            if written >= TURN_BYTES_MAX and lanes.has_frames and not self._paused:
                self._flush_planned = True
                self.shared.loop.call_soon(self._flush)
                break
        self.bytes_out += written
        self.shared.counters.bytes_out += written

    def on_pause(self) -> None:
        """Stop writing, because the transport's buffer is full."""
        self._paused = True

    def on_resume(self) -> None:
        """The transport has room again."""
        self._paused = False
        if not self._flush_planned:
            self._flush()

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Start connecting, and keep reconnecting until `close`."""
        self._task = start_task(self.shared.loop, self._run(), name=f"link to {self.peer}")

    async def close(self) -> None:
        """Close the connection. No callbacks run afterwards."""
        self.on_about = self.on_down = self.on_up = self.on_problem = _nothing
        if self.up and self._connection is not None and not self._paused:
            # The last replies and tells may be waiting only for the window.
            self._connection.write(b"".join(self.lanes.take(SOCKET_BYTES)))
        task, self._task = self._task, None
        if task is not None:
            await cancel_and_wait([task])
        await self._resolver.close()
        if self._connection is not None:
            self._connection.close(Refusal(Code.CLOSING, "the host is closing"))

    def redial(self, why: str) -> None:
        """Drop the current connection, if any, and reconnect immediately."""
        self._attempt = 0
        if self._connection is not None:
            self._connection.fail(why)
        if self._dialling is not None and not self._dialling.expired():
            self._dialling.reschedule(self.shared.loop.time())
        self._wake.set()

    def kick(self) -> None:
        """Ping, or reconnect without backoff, because the peer has just connected to this host."""
        if self.up:
            self._ping(self.shared.clock.monotonic())
        else:
            self._wake.set()

    def on_tick(self, now_s: float) -> None:
        """Send a ping, or reconnect if nothing has been acknowledged for too long."""
        late = now_s - self._ticked_at_s > 2.5 * self.shared.limits.ping_interval_s
        self._ticked_at_s = now_s
        if late:  # this host was stalled, so the peer's replies may be unread
            self._silent_since_s = now_s
            self.liveness.forget_pings()
        if not self.up:
            return
        silence = self.silent_s(now_s)
        if silence > self.shared.limits.link_silence_max_s:
            self.redial(f"nothing was acknowledged for {silence:.1f} s")
        else:
            self._ping(now_s)

    def silent_s(self, now_s: float) -> float:
        """Return how long nothing was acknowledged, not counting stalls of either host."""
        return self.liveness.silent_s(max(self.up_since_s, self._silent_since_s), now_s)

    def discount_stall(self, stall_s: float, now_s: float) -> None:
        """Subtract a stall from the silence and the delay."""
        self.liveness.discount_stall(stall_s, now_s)
        self._silent_since_s = now_s - max(0.0, self.silent_s(now_s) - stall_s)

    def _ping(self, now_s: float) -> None:
        number = self.liveness.ping(now_s)
        self.send_control(number_frame(Kind.PING, number))

    async def _run(self) -> None:
        limits = self.shared.limits
        while True:
            self._wake.clear()
            try:
                await self._once()
            except (OSError, ProtocolError, ValueError) as error:
                self._set_problem(str(error) or type(error).__name__)
                if isinstance(error.__cause__, ssl.SSLError):
                    self.on_error(str(error))
            if self.up_since_s and self.shared.clock.monotonic() - self.up_since_s > STEADY_S:
                self._attempt = 0
            self.up_since_s = 0.0
            self._attempt += 1
            jitter = 1 - self.shared.rng.random()
            delay_s = backoff_s(self._attempt, limits.backoff_min_s, limits.backoff_max_s, jitter)
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._wake.wait()

    async def _once(self) -> None:
        """Run one connection until it ends, and raise the cause."""
        shared, address = self.shared, self.address
        self.shared.sequence += 1
        me = Dialler(
            shared.me, to=self.peer, sequence=shared.sequence, nonce=shared.fresh_bytes(NONCE_BYTES)
        )
        self._connection = connection = OutboundConnection(self, me, shared)
        timer: asyncio.TimerHandle | None = None
        try:
            await self._dial(address, connection)
            self.connects += 1
            seconds = shared.limits.handshake_deadline_s
            timer = shared.loop.call_later(seconds, connection.on_deadline)
            await shield(connection.closed)
        finally:
            if timer is not None:
                timer.cancel()
            if not connection.closed.done():
                connection.close(Refusal(Code.CLOSING, "the host is closing"))
            self.refusal = connection.refusal
            self._go_down()

    async def _dial(self, address: str, connection: OutboundConnection) -> None:
        seconds = self.shared.limits.dial_deadline_s
        try:
            async with asyncio.timeout(seconds) as self._dialling:
                await outbound.connect(address, self._resolver, connection, self.shared)
        except TimeoutError:
            hint = self._resolver.timeout_hint(parse(address)[0])
            raise TimeoutError(f"no connection to {address} within {seconds} s{hint}") from None
        except OSError as error:
            raise OSError(f"cannot connect to {address}: {error}") from error
        finally:
            self._dialling = None

    def on_established(self, established: AuthenticatedPeer) -> None:
        """Mark the link as up after a successful handshake."""
        self.on_about(self.peer, established.about)
        if self._connection is None:
            return  # the peer's `about` led to a new address
        now_s = self.shared.clock.monotonic()
        self.up, self.up_since_s, self.problem = True, now_s, ""
        self._paused = self.shared.is_removed = False
        self.peer_boot = established.boot
        log.debug("link to %s is up (%s)", self.peer, self.address)
        self._ping(now_s)
        self.on_up(self.peer)

    def _go_down(self) -> None:
        self._connection = None
        was_up, self.up, self._paused = self.up, False, False
        self.lanes.clear()
        self._pacer = Pacer(self.lanes)
        self.liveness.forget_pings()
        if was_up:
            log.debug("link to %s is down", self.peer)
            self.on_down(self.peer)

    def on_ack(self, number: int) -> None:
        """Record that the peer received a ping or a mark."""
        now_s = self.shared.clock.monotonic()
        self.liveness.on_ack(number, now_s)
        self._pacer.on_ack(number, now_s)
        if self.lanes.has_frames:
            self._plan_flush()

    def on_lost(self) -> None:
        """Mark the link as down immediately, without waiting for its task to run."""
        self._go_down()

    def on_error(self, text: str) -> None:
        """Report a problem that needs an operator."""
        self.on_problem(self.peer, text)

    def _set_problem(self, text: str) -> None:
        if text and text != self.problem:
            self.problem = text
            log.log(
                self.shared.once(logging.INFO, self.peer, text), "link to %s: %s", self.peer, text
            )

    def statistics(self) -> dict[str, object]:
        """Queued bytes and dropped or refused messages per lane, connects, write buffer, the last
        round trip."""
        lanes, connection, last_s = self.lanes, self._connection, self.liveness.rtt_last_s
        return {
            "up": self.up,
            "connects": self.connects,
            "queued_bytes": list(lanes.queued_bytes),
            "dropped_messages": list(lanes.dropped_messages),
            "refused_messages": list(lanes.refused_messages),
            "transport_bytes": connection.buffered() if connection is not None else 0,
            "rtt_last_ms": None if last_s is None else round(last_s * 1000, 3),
        }
