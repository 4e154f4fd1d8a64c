"""Admits inbound connections and delivers their messages.

An unauthenticated connection never reaches a hook. Each peer has one current inbound connection,
and a replaced one delivers no messages. Each problem is reported once.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.core.errors import InvariantBroken
from quorate.core.values import codec
from quorate.core.wire import duplicate_ids
from quorate.core.wire.accept import Inbound
from quorate.core.wire.frames import Kind, ProtocolError, number_frame
from quorate.core.wire.handshake import AuthenticatedPeer, Code, Refusal
from quorate.core.wire.heartbeat_threads import is_heartbeat_thread
from quorate.core.wire.link import Link
from quorate.core.wire.mesh_state import MeshState
from quorate.core.wire.peer_metadata import PeerMetadata

log = logging.getLogger("quorate.wire")


@dataclass(frozen=True, slots=True)
class Hooks:
    """What the mesh calls; see `Mesh`."""

    on_message: Callable[[str, dict[str, Any]], object]
    on_peer_about: Callable[[str, PeerMetadata], object]
    why_not: Callable[[str, PeerMetadata], str]
    on_stranger: Callable[[str, PeerMetadata], object] | None
    on_peer_up: Callable[[str], object]
    on_peer_down: Callable[[str], object]
    on_peer_problem: Callable[[str, str], object]
    on_fatal: Callable[[Exception], object] | None


class Peer:
    """One peer's state: the outbound link and the inbound connection."""

    def __init__(self, address: str, link: Link) -> None:
        self.address = address
        self.link = link
        self.inbound: Inbound | None = None
        self.about: PeerMetadata = {}
        """The peer's latest `about` map, from either connection."""
        self.problem = ""
        self.split_ticks = 0
        self._bytes_before = self._reads_before = self._connections_before = 0

    def heard_at_s(self) -> float | None:
        """When the last byte of the peer came, in monotonic seconds."""
        return self.link.liveness.heard_at_s if self.inbound is None else self.inbound.heard_at_s

    def retire(self, inbound: Inbound) -> None:
        """Add the counters of a closed or replaced connection to the totals."""
        self._bytes_before += inbound.bytes_in
        self._reads_before += inbound.reads_in
        self._connections_before += 1

    def heard(self) -> dict[str, int]:
        """Return the total bytes, reads and connections received from the peer."""
        now = self.inbound
        return {
            "bytes": self._bytes_before + (now.bytes_in if now is not None else 0),
            "reads": self._reads_before + (now.reads_in if now is not None else 0),
            "connections": self._connections_before + (now is not None),
        }

    def on_tick(self, now_s: float) -> bool:
        """Tick the link. Return True once the two directions reach different processes for too
        long.
        """
        self.link.on_tick(now_s)
        inbound = self.inbound
        split = self.link.up and inbound is not None and inbound.boot != self.link.peer_boot
        self.split_ticks = self.split_ticks + 1 if split else 0
        return self.split_ticks == duplicate_ids.SPLIT_TICKS


class InboundConnections:
    """Manages the inbound connections of a mesh."""

    def __init__(self, shared: MeshState, hooks: Hooks, peers: dict[str, Peer]) -> None:
        self._shared = shared
        self._hooks = hooks
        self._peers = peers
        self.closed = False
        self.strangers: dict[Inbound, None] = {}
        """Unauthenticated connections, oldest first."""
        self.heartbeat_threads: dict[str, Inbound] = {}
        """The connection from each peer's heartbeat thread."""

    def make_inbound(self) -> Inbound:
        """Create the protocol for a newly accepted connection."""
        shared = self._shared
        if len(self.strangers) >= shared.limits.unauthenticated_connections_max:
            # Evict the oldest, because a normal handshake takes only milliseconds.
            shared.counters.evicted += 1
            next(iter(self.strangers)).close(Refusal(Code.CROWDED, "too many handshakes at once"))
        inbound = Inbound(self, shared)
        self.strangers[inbound] = None
        return inbound

    def knows(self, peer: str) -> bool:
        """Return whether `peer` may attempt to authenticate."""
        return peer in self._peers or self._hooks.on_stranger is not None

    def admit(self, established: AuthenticatedPeer) -> Refusal | None:
        """Refuse an authenticated host that is unwanted or already connected, or return None."""
        why_not = self._hooks.why_not(established.host_id, established.about)
        if why_not:
            return Refusal(Code.CLUSTER, why_not)
        peer, on_stranger = established.host_id, self._hooks.on_stranger
        if peer not in self._peers and on_stranger:
            refusal = on_stranger(peer, established.about)
            if isinstance(refusal, Refusal):
                return refusal
        state = self._peers.get(peer)
        if state is None:
            return Refusal(Code.UNKNOWN, f"host {peer!r} is not a known peer here")
        old = state.inbound
        if old is None or is_heartbeat_thread(established.about):
            return None
        refusal = duplicate_ids.decide(
            boot=old.boot,
            sequence=old.sequence,
            heard_s_ago=self._shared.clock.monotonic() - old.heard_at_s,
            twin_boot=old.twin_boot,
            newcomer=established,
            twin_silence_s=self._shared.limits.twin_silence_s,
        )
        if refusal is not None and refusal.code is Code.BUSY:
            old.contest(established.boot)
        return refusal

    def on_inbound(self, inbound: Inbound) -> None:
        """Make an authenticated connection the peer's current one."""
        self.strangers.pop(inbound, None)
        if is_heartbeat_thread(inbound.about):
            before = self.heartbeat_threads.get(inbound.peer)
            self.heartbeat_threads[inbound.peer] = inbound
            if before is not None:
                before.abort()
            return
        state = self._peers[inbound.peer]
        old, state.inbound = state.inbound, inbound
        if old is not None:
            state.retire(old)
            old.abort()
        log.debug("%s connected to us", inbound.peer)
        self.on_about(inbound.peer, inbound.about)
        state.link.kick()

    def on_about(self, peer: str, about: PeerMetadata) -> None:
        """Record the peer's `about` map after a handshake in either direction."""
        state = self._peers.get(peer)
        if state is None or self.closed:
            return
        state.about = about
        try:
            self._hooks.on_peer_about(peer, about)
        except Exception as error:
            self.on_broken(f"handling the metadata of {peer}", error)

    def on_inbound_over(self, inbound: Inbound) -> None:
        """A connection to us ended."""
        self.strangers.pop(inbound, None)
        if self.heartbeat_threads.get(inbound.peer) is inbound:
            del self.heartbeat_threads[inbound.peer]
        state = self._peers.get(inbound.peer)
        if state is not None and state.inbound is inbound:
            state.link.liveness.heard_at_s = inbound.heard_at_s
            state.retire(inbound)
            state.inbound = None

    def on_ping(self, peer: str, number: int) -> None:
        """Send the pong on the outbound link, so that a round trip proves both directions."""
        state = self._peers.get(peer)
        if state is not None:
            state.link.send_control(number_frame(Kind.PONG, number))

    def on_pong(self, peer: str, number: int) -> None:
        """A round trip is complete."""
        state = self._peers.get(peer)
        if state is not None:
            state.link.liveness.on_pong(number, self._shared.clock.monotonic())

    def deliver(self, peer: str, payload: bytes) -> None:
        """Decode a message and pass it to `on_message`, or raise `ProtocolError`."""
        try:
            message: Any = codec.loads(payload)
        except codec.Malformed as error:
            raise ProtocolError(f"a message from {peer} is {error}") from error
        if type(message) is not dict:
            raise ProtocolError(f"a message from {peer} is not a map")
        self._shared.counters.messages_in += 1
        if self.closed:
            return
        try:
            self._hooks.on_message(peer, message)  # pyright: ignore[reportUnknownArgumentType]
        except ProtocolError:
            raise
        except Exception as error:
            self.on_broken(f"handling a message from {peer}", error)

    def on_broken(self, doing: str, error: Exception) -> None:
        """Report an exception from a hook as a fatal bug."""
        log.critical("%s failed", doing, exc_info=error)
        broken = error
        if not isinstance(error, InvariantBroken):
            broken = InvariantBroken(f"{doing} raised {error!r}")
            broken.__cause__ = error
        if self._hooks.on_fatal is not None:
            self._hooks.on_fatal(broken)
        else:
            loop = asyncio.get_running_loop()
            loop.call_exception_handler({"message": str(broken), "exception": broken})

    def on_problem(self, peer: str, text: str) -> None:
        """Report a problem to the operator, unless it is the same as the last one."""
        state = self._peers.get(peer)
        if state is not None and state.problem != text and not self.closed:
            state.problem = text
            # The host reports its own removal, and knows whether it was planned.
            level = logging.INFO if self._shared.is_removed else logging.WARNING
            log.log(level, "peer %s: %s", peer, text)
            self._hooks.on_peer_problem(peer, text)

    def on_link_up(self, peer: str) -> None:
        """Clear the peer's problem, and report that its link is up."""
        state = self._peers.get(peer)
        if state is not None and not self.closed:
            state.problem = ""
            self._hooks.on_peer_up(peer)

    def on_link_down(self, peer: str) -> None:
        """We can no longer send to the peer."""
        if not self.closed:
            self._hooks.on_peer_down(peer)
