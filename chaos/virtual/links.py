"""The simulated counterpart of the product's connection mesh.

It keeps the contract of `core.wire.links`, including the handshake. Both sides describe themselves,
either may refuse the other, and no message is delivered before the handshake.
"""

from collections.abc import Callable, Mapping
from typing import Any, cast

from quorate.chaos.virtual.network import MeshNetwork
from quorate.chaos.virtual.time import Process
from quorate.core.errors import InvariantBroken
from quorate.core.values import codec
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.handshake import PASSING, Code, Refusal
from quorate.core.wire.limits import Lane
from quorate.core.wire.peer_metadata import PeerMetadata

RTT_S = 0.002


class EntryPoint:
    """The open links of every host, by host ID. The two sides of a handshake find each other
    here.
    """

    def __init__(self, network: MeshNetwork) -> None:
        self.network = network
        self.open: dict[str, VirtualLinks] = {}


class VirtualLinks:
    """One host's links. Takes the same arguments as `quorate.core.wire.mesh.Mesh`."""

    def __init__(
        self,
        entry_point: EntryPoint,
        incarnation: Process,
        *,
        host_id: str,
        peers: Mapping[str, str],
        on_message: Callable[[str, dict[str, Any]], object],
        about: Callable[[str], PeerMetadata],
        on_peer_about: Callable[[str, PeerMetadata], object],
        why_not: Callable[[str, PeerMetadata], str],
        on_stranger: Callable[[str, PeerMetadata], object] | None,
        on_peer_up: Callable[[str], object],
        on_peer_down: Callable[[str], object],
        on_fatal: Callable[[Exception], object],
        **_: object,
    ) -> None:
        self.host_id = host_id
        self.address: str | None = None
        self._entry_point, self._network, self._incarnation = (
            entry_point,
            entry_point.network,
            incarnation,
        )
        self._peers = {peer: at for peer, at in peers.items() if peer != host_id}
        self._on_message, self._tell, self._why_not = on_message, about, why_not
        self._on_about, self._on_stranger = on_peer_about, on_stranger
        self._on_up, self._on_down, self._on_fatal = on_peer_up, on_peer_down, on_fatal
        self._abouts: dict[str, PeerMetadata] = {}
        self._up: dict[str, None] = {}
        self._problems: dict[str, str] = {}
        self._refusals: dict[str, str] = {}
        self._overrides: dict[str, str] = {}
        self._unsent = 0
        self.is_removed = False

    # --- lifecycle --------------------------------------------------------------------------------

    async def start(self) -> None:
        self.address = f"{self.host_id}:1"
        self._entry_point.open[self.host_id] = self
        self._network.on_started(self.host_id)

    async def close(self) -> None:
        if self._entry_point.open.get(self.host_id) is self:
            del self._entry_point.open[self.host_id]
            for link in self._network.of(self.host_id):
                self._network.cut(link, notice_s=0.001)

    @property
    def _is_open(self) -> bool:
        return self._entry_point.open.get(self.host_id) is self

    # --- peers ------------------------------------------------------------------------------------

    @property
    def peers(self) -> dict[str, str]:
        return dict(self._peers)

    def add_peer(self, peer: str, address: str) -> None:
        if peer == self.host_id:
            return
        known = peer in self._peers
        self._peers[peer] = address
        if not known and self._is_open:
            self._incarnation.call_soon(lambda: self.on_dialled(peer))

    def drop_peer(self, peer: str) -> None:
        if self._peers.pop(peer, None) is not None and peer in self._up:
            del self._up[peer]
            self._on_down(peer)

    async def who_is_at(self, address: str) -> str:
        for links in self._entry_point.open.values():
            if links.address == address:
                return links.host_id
        raise OSError("nobody listens there; in virtual time, the address of host a is a:1")

    def set_override(self, peer: str, address: str | None) -> None:
        """Override a peer's address. No other address exists here, so this disconnects the peer."""
        if address is None:
            self._overrides.pop(peer, None)
        else:
            self._overrides[peer] = address
            self._network.cut(self._network.links[self.host_id, peer], notice_s=0.001)

    # --- handshake --------------------------------------------------------------------------------

    def on_dialled(self, peer: str) -> None:
        """Perform the handshake on a new connection to `peer`."""
        link = self._network.links.get((self.host_id, peer))
        if link is None or not link.up or not self._is_open or peer not in self._peers:
            return
        other = None if peer in self._overrides else self._entry_point.open.get(peer)
        mine = self._tell(peer)
        refusal = None if other is None else other.admit(self.host_id, mine)
        theirs: PeerMetadata = {} if other is None else other.tell(self.host_id)
        self._refusals.pop(peer, None)
        if refusal is not None:
            self._refusals[peer] = "" if refusal.code in PASSING else refusal.code
            self.is_removed |= refusal.code is Code.REMOVED
            problem = refusal.text
        else:
            problem = "nobody listens there" if other is None else self._why_not(peer, theirs)
        if problem:
            self._problems[peer] = problem
            self._network.cut(link, notice_s=0.001)
            return
        self._problems.pop(peer, None)
        self.meet(peer, theirs)
        if peer in self._peers and peer not in self._up:
            self._up[peer], self.is_removed = None, False
            self._on_up(peer)

    def tell(self, peer: str) -> PeerMetadata:
        """Return this host's description for the handshake."""
        return self._tell(peer)

    def admit(self, peer: str, about: PeerMetadata) -> Refusal | None:
        """Accept a connection from `peer`, or return the refusal."""
        if why_not := self._why_not(peer, about):
            return Refusal(Code.CLUSTER, why_not)
        if peer not in self._peers and self._on_stranger:
            refusal = self._on_stranger(peer, about)
            if isinstance(refusal, Refusal):
                return refusal
        if peer not in self._peers:
            return Refusal(Code.UNKNOWN, f"host {peer!r} is not a known peer here")
        self._incarnation.call_soon(lambda: self.meet(peer, about))
        return None

    def meet(self, peer: str, about: PeerMetadata) -> None:
        """Record a completed handshake."""
        if self._is_open:
            self._abouts[peer] = about
            self._on_about(peer, about)

    def on_lost(self, peer: str) -> None:
        """Handle a lost connection to `peer`."""
        if peer in self._up:
            del self._up[peer]
            if self._is_open:
                self._on_down(peer)

    # --- messages ---------------------------------------------------------------------------------

    def cork(self) -> None:
        """Do nothing, because messages are not buffered here."""

    uncork = cork

    def send(self, peer: str, message: dict[str, Any], lane: Lane = Lane.NORMAL) -> bool:
        return self.send_encoded(peer, codec.dumps(message), lane)

    def send_encoded(self, peer: str, message: bytes, lane: Lane = Lane.NORMAL) -> bool:
        if peer in self._up and self._is_open:
            link = self._network.links[self.host_id, peer]
            if link.up and link.send(message, lane):
                return True
        self._unsent += 1
        return False

    def queued_bytes(self, peer: str, lane: Lane) -> int:
        link = self._network.links.get((self.host_id, peer))
        return 0 if link is None else link.lanes.queued_bytes[lane]

    def traffic_bytes(self, peer: str) -> int:
        pairs = (self.host_id, peer), (peer, self.host_id)
        return sum(link.arrived_bytes for link in map(self._network.links.get, pairs) if link)

    def on_bytes(self, peer: str, payload: bytes) -> None:
        """Decode and deliver one message."""
        if not self._is_open or peer not in self._peers:
            return
        try:
            message: Any = codec.loads(payload)
            if not isinstance(message, dict):
                raise ProtocolError(f"a message from {peer} is not a map")
            self._on_message(peer, cast("dict[str, Any]", message))
        except (codec.Malformed, ProtocolError) as error:
            self._network.reset_unreadable(self._network.links[peer, self.host_id], str(error))
        except Exception as error:
            broken = InvariantBroken(f"handling a message from {peer} raised {error!r}")
            broken.__cause__ = error
            self._on_fatal(broken)

    # --- peer state -------------------------------------------------------------------------------

    def about(self, peer: str) -> PeerMetadata:
        return self._abouts.get(peer, {}) if peer in self._peers else {}

    def refusal(self, peer: str) -> str:
        return self._refusals.get(peer, "") if peer in self._entry_point.open else ""

    def is_up(self, peer: str) -> bool:
        return peer in self._up

    def discount_stall(self, peer: str, stall_s: float) -> None:
        """Do nothing, because only a blocked link counts as silent."""

    def silent_s(self, peer: str) -> float:
        """Return how long the link has been blocked, as if a ping was acknowledged just before."""
        fault = self._network.links[self.host_id, peer].fault
        return self._network.queue.now - fault.blocked_at if fault.blocked else 0.0

    def delay_s(self, peer: str) -> float:
        """Return how long a ping would wait for its ack, behind the bytes that are in flight."""
        links, now = self._network.links, self._network.queue.now
        fault, busy_until = links[self.host_id, peer].fault, links[self.host_id, peer].busy_until
        return max(0.0, busy_until - now) + fault.slow_s + links[peer, self.host_id].fault.slow_s

    def rtt(self, peer: str) -> float | None:
        weather = self._network.weather
        return min(RTT_S, weather.delay_min_s + weather.delay_max_s) if peer in self._up else None

    def reachability(self) -> dict[str, dict[str, object]]:
        result: dict[str, dict[str, object]] = {}
        for peer, address in self._peers.items():
            inbound = self._network.links.get((peer, self.host_id))
            result[peer] = {
                "connected": peer in self._up,
                "inbound": inbound is not None and inbound.up,
                "rtt_ms": RTT_S * 1000,
                "rtt_age_s": 0.0,
                "acknowledged_s": 0.0,
                "last_heard_s": 0.0,
                "address": address,
                "problem": self._problems.get(peer, ""),
            }
        return result

    def statistics(self) -> dict[str, object]:
        return {"unsent_messages": self._unsent}

    def certificates(self) -> dict[str, Any] | None:
        return None
