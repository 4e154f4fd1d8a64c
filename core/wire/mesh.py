"""`Mesh`: a host's list of peers, and its connections to and from them. Messages are opaque
dicts.
"""

import asyncio
import os
import random
from collections.abc import Callable, Mapping
from typing import Any

from quorate.core.errors import ConfigError, UsageError
from quorate.core.system.clock import NO_TIMER, Clock, SystemClock, fresh_random
from quorate.core.system.tasks import start_task
from quorate.core.values import codec
from quorate.core.wire import address as addresses
from quorate.core.wire import report
from quorate.core.wire.accept import Listener, bind
from quorate.core.wire.auth import Auth, MutualTls, NoAuth
from quorate.core.wire.certificates import Certificates
from quorate.core.wire.handshake import BOOT_BYTES, ID_CHARS_MAX, Code, LocalIdentity, Refusal
from quorate.core.wire.inbound import Hooks, InboundConnections, Peer
from quorate.core.wire.limits import Lane, WireLimits
from quorate.core.wire.link import Link
from quorate.core.wire.mesh_state import MeshState
from quorate.core.wire.outbound import who_is_at
from quorate.core.wire.peer_metadata import PeerMetadata, checked


def _nothing(*_: object) -> None:
    return None


def _welcome(*_: object) -> str:
    return ""


class Mesh:
    """The connections to and from all peers of one host.

    Hooks run on the event loop's thread, and never after `close` has begun:

    - `on_message(peer, message)` handles a message. It raises `ProtocolError` for a malformed one,
      which closes the connection.
    - `on_peer_about(peer, about)` runs after a handshake, before any other event of that
      connection.
    - `why_not(peer, about)` returns why an authenticated host is refused, or "" to accept it.
    - `on_stranger(peer, about)` runs for an authenticated host that is not a peer. The host is
      refused unless the hook calls `add_peer`. The hook may return the `Refusal` to send.
    - `on_peer_up(peer)` and `on_peer_down(peer)` report whether this host can send to the peer.
    - `on_peer_problem(peer, text)` reports a problem for the operator.
    - `on_fatal(error)` receives any other exception from `on_message`, which is a bug.
    - `about(peer)` returns this host's metadata for each handshake, within the limits of
      `peer_metadata.py`.
    """

    def __init__(
        self,
        *,
        host_id: str,
        cluster_id: str,
        listen: str | None,
        peers: Mapping[str, str],
        on_message: Callable[[str, dict[str, Any]], object],
        about: Callable[[str], PeerMetadata] = lambda peer: {},
        on_peer_about: Callable[[str, PeerMetadata], object] = _nothing,
        why_not: Callable[[str, PeerMetadata], str] = _welcome,
        on_stranger: Callable[[str, PeerMetadata], object] | None = None,
        on_peer_up: Callable[[str], object] = _nothing,
        on_peer_down: Callable[[str], object] = _nothing,
        on_peer_problem: Callable[[str, str], object] = _nothing,
        on_fatal: Callable[[Exception], object] | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
        auth: Auth | None = None,
        dial_overrides: Mapping[str, str] | None = None,
        limits: WireLimits | None = None,
        fresh_bytes: Callable[[int], bytes] = os.urandom,
    ) -> None:
        self.host_id = _checked_id(host_id, "host_id")
        self.cluster_id = _checked_id(cluster_id, "cluster_id")
        self._listen = listen
        if listen is not None:
            addresses.parse(listen)
        self._pending_peers = {peer: _checked_address(peer, at) for peer, at in peers.items()}
        self._pending_peers.pop(host_id, None)
        self._overrides = {
            peer: _checked_address(peer, at) for peer, at in (dial_overrides or {}).items()
        }
        self._about = about
        self._hooks = Hooks(
            on_message,
            on_peer_about,
            why_not,
            on_stranger,
            on_peer_up,
            on_peer_down,
            on_peer_problem,
            on_fatal,
        )
        self._clock = clock or SystemClock()
        self._rng = rng or fresh_random()
        self._auth = auth or NoAuth()
        self._limits = limits or WireLimits()
        self._fresh_bytes = fresh_bytes
        self._peers: dict[str, Peer] = {}
        self._links: dict[str, Link] = {}
        self._listener: Listener | None = None
        self._address: str | None = None
        self._ticker = NO_TIMER
        self._closing: set[asyncio.Task[None]] = set()
        self._shared: MeshState | None = None
        self._inbound: InboundConnections | None = None
        self._closed = False

    # --- lifecycle --------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start listening and dialling every peer. This returns before the peers are connected.

        Raises `ConfigError` for unusable TLS files, an address that cannot be bound, or a
        non-loopback address without TLS.
        """
        if self._shared is not None or self._closed:
            raise UsageError("a mesh can be started only once")
        tls = self._auth if isinstance(self._auth, MutualTls) else None
        loop = asyncio.get_running_loop()
        boot = self._fresh_bytes(BOOT_BYTES)
        shared = MeshState(
            loop=loop,
            limits=self._limits,
            clock=self._clock,
            rng=self._rng,
            me=LocalIdentity(self.host_id, self.cluster_id, boot, self._auth, self._tell),
            fresh_bytes=self._fresh_bytes,
            certificates=Certificates(tls, host_id=self.host_id, clock=self._clock)
            if tls
            else None,
        )
        inbound = InboundConnections(shared, self._hooks, self._peers)
        if self._listen is not None:
            sock = await bind(loop, self._listen, tls=tls is not None)
            name = sock.getsockname()
            self._address = addresses.join(name[0], name[1])
            self._listener = Listener(sock, shared, inbound.make_inbound)
        self._shared, self._inbound = shared, inbound
        peers, self._pending_peers = self._pending_peers, {}
        for peer, at in peers.items():
            self.add_peer(peer, at)
        self._ticker = loop.call_later(self._limits.ping_interval_s, self._on_tick)

    async def close(self) -> None:
        """Close everything; no hook is called from here on. Safe to call twice."""
        self._closed = True
        self._ticker.cancel()
        listener, self._listener = self._listener, None
        if listener is not None:
            await listener.close()
        peers = list(self._peers.values())
        if self._inbound is not None:
            self._inbound.closed = True
            for other in (*self._inbound.strangers, *self._inbound.heartbeat_threads.values()):
                other.abort()
        self._peers.clear()
        self._links.clear()
        for peer in peers:
            if peer.inbound is not None:
                peer.inbound.close(Refusal(Code.CLOSING, "the host is closing"))
        await asyncio.gather(*(peer.link.close() for peer in peers))
        await asyncio.gather(*self._closing, return_exceptions=True)
        await asyncio.sleep(0)  # let the transports report that they are closed

    @property
    def address(self) -> str | None:
        """The "host:port" on which this host listens, with the actual port, or None."""
        return self._address

    # --- peers --------------------------------------------------------------------------------

    @property
    def peers(self) -> dict[str, str]:
        """Known peers and their addresses, without overrides."""
        known = {peer: state.address for peer, state in self._peers.items()}
        return {**self._pending_peers, **known}

    def add_peer(self, peer: str, address: str) -> None:
        """Add a peer, dial it and accept its connections. For a known peer, update the address."""
        _checked_address(peer, address)
        if peer == self.host_id or self._closed:
            return
        if self._shared is None or self._inbound is None:
            self._pending_peers[peer] = address
            return
        state = self._peers.get(peer)
        if state is not None:
            if state.address != address:
                state.address = address
                self._point(peer, state, "the peer has a new address")
            return
        link = Link(
            peer,
            self._shared,
            address=self._overrides.get(peer, address),
            why_not=self._hooks.why_not,
            on_about=self._inbound.on_about,
            on_up=self._inbound.on_link_up,
            on_down=self._inbound.on_link_down,
            on_problem=self._inbound.on_problem,
        )
        self._peers[peer] = Peer(address, link)
        self._links[peer] = link
        link.start()

    def drop_peer(self, peer: str) -> None:
        """Remove a peer if it is known, close both directions and refuse it from now on."""
        self._pending_peers.pop(peer, None)
        state = self._peers.pop(peer, None)
        self._links.pop(peer, None)
        if state is None or self._shared is None:
            return
        if state.inbound is not None:
            state.inbound.close(Refusal(Code.REMOVED, "this host is no longer a peer here"))
        if self._inbound is not None and peer in self._inbound.heartbeat_threads:
            self._inbound.heartbeat_threads[peer].abort()
        was_up = state.link.up
        task = start_task(self._shared.loop, state.link.close())
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)
        if was_up:
            self._hooks.on_peer_down(peer)

    async def who_is_at(self, address: str) -> str:
        """Return the unauthenticated ID of the host at a numeric address. Raises `OSError`."""
        assert self._shared is not None
        return await who_is_at(address, self._shared)

    def set_override(self, peer: str, address: str | None) -> None:
        """Redial `peer` at another address, such as a proxy's. None removes the override."""
        if address is None:
            self._overrides.pop(peer, None)
        else:
            self._overrides[peer] = _checked_address(peer, address)
        state = self._peers.get(peer)
        if state is not None:
            self._point(peer, state, "the peer is dialled at another address")

    def _point(self, peer: str, state: Peer, why: str) -> None:
        address = self._overrides.get(peer, state.address)
        if address != state.link.address:
            state.link.address = address
            state.link.redial(why)

    # --- sending ------------------------------------------------------------------------------

    def send(self, peer: str, message: dict[str, Any], lane: Lane = Lane.NORMAL) -> bool:
        """Queue a message. It can still be lost if the link goes down.

        Returns False, without sending, if the peer is unknown, its link is down or the lane is
        full. Raises `LimitExceeded` above `message_bytes_max`, or `UsageError` if CBOR cannot
        encode the message.
        """
        link = self._links.get(peer)
        if link is not None and link.up and link.send(codec.dumps(message), lane):
            return True
        self._count_unsent()
        return False

    def send_encoded(self, peer: str, message: bytes, lane: Lane = Lane.NORMAL) -> bool:
        """Like `send`, for a dict encoded by `codec.dumps`. Anything else closes the link."""
        link = self._links.get(peer)
        if link is not None and link.send(message, lane):
            return True
        self._count_unsent()
        return False

    def cork(self) -> None:
        """Schedule no write for the next messages, because `uncork` follows in this callback."""
        if self._shared is not None:
            self._shared.is_corked = True

    def uncork(self) -> None:
        """Write the queued messages now, instead of in the next event loop iteration."""
        if self._shared is not None:
            self._shared.uncork()

    def _count_unsent(self) -> None:
        if self._shared is not None:
            self._shared.counters.unsent_messages += 1

    # --- what is known of the peers -------------------------------------------------------------

    def about(self, peer: str) -> PeerMetadata:
        """Return the peer's latest `about` map from either connection, or {} if there is none."""
        state = self._peers.get(peer)
        return state.about if state is not None else {}

    def _tell(self, peer: str) -> PeerMetadata:
        try:
            return checked(self._about(peer))
        except Exception as error:
            if self._inbound is not None:
                self._inbound.on_broken("reading this host's metadata", error)
            return {}

    def queued_bytes(self, peer: str, lane: Lane) -> int:
        """The bytes in `lane` that have not yet been written to the connection to `peer`."""
        link = self._links.get(peer)
        return 0 if link is None else link.lanes.queued_bytes[lane]

    def traffic_bytes(self, peer: str) -> int:
        """The bytes that were written to `peer` and read from it so far."""
        state = self._peers.get(peer)
        return 0 if state is None else state.link.bytes_out + state.heard()["bytes"]

    @property
    def is_removed(self) -> bool:
        """Whether a peer has refused this host as removed since a link last came up."""
        return self._shared is not None and self._shared.is_removed

    def refusal(self, peer: str) -> str:
        """Return the `Code` with which `peer` refuses this host's connections, or ""."""
        link = self._links.get(peer)
        return "" if link is None or link.up else link.refusal

    def is_up(self, peer: str) -> bool:
        """Whether this host can send to `peer`."""
        link = self._links.get(peer)
        return link is not None and link.up

    def discount_stall(self, peer: str, stall_s: float) -> None:
        """Subtract a stall of either host's event loop from `silent_s` and `delay_s`."""
        if peer in self._links:
            self._links[peer].discount_stall(stall_s, self._clock.monotonic())

    def silent_s(self, peer: str) -> float:
        """The seconds since `peer` acknowledged a ping, or 0 if its link is not up."""
        link = self._links.get(peer)
        return link.silent_s(self._clock.monotonic()) if link is not None and link.up else 0.0

    def delay_s(self, peer: str) -> float:
        """The age of the oldest ping that `peer` has not acknowledged, or 0 if there is none."""
        link = self._links.get(peer)
        return link.liveness.delay_s(self._clock.monotonic()) if link is not None else 0.0

    def rtt(self, peer: str) -> float | None:
        """The smoothed round-trip time in seconds; None when unknown."""
        link = self._links.get(peer)
        return link.liveness.rtt_s if link is not None else None

    def reachability(self) -> dict[str, dict[str, object]]:
        """Return the connection state of each peer. An age is None if the event never happened.

        - `connected`: this host can send to the peer.
        - `inbound`: the peer can send to this host.
        - `rtt_ms`, `rtt_age_s`: the round-trip time, and the age of the last trip over both links.
        - `acknowledged_s`: the age of the last acknowledgement on the outbound link.
        - `last_heard_s`: the age of the last bytes on the inbound link.
        - `address`: the address that is dialled.
        - `problem`: the current problem, or "".
        """
        return report.reachability(self._peers, self._clock.monotonic())

    def statistics(self) -> dict[str, object]:
        """Return the counters, the unauthenticated connection count and per-peer statistics."""
        if self._inbound is None or self._shared is None:
            return {}
        return report.statistics(self._peers, self._shared.counters, self._inbound.strangers)

    def certificates(self) -> dict[str, Any] | None:
        """Return `Certificates.status` for this host's TLS files, or None without TLS."""
        certificates = None if self._shared is None else self._shared.certificates
        return None if certificates is None else certificates.status()

    def _on_tick(self) -> None:
        if self._shared is None or self._inbound is None or self._closed:
            return
        if self._shared.certificates is not None:
            self._shared.certificates.on_tick()
        now_s = self._clock.monotonic()
        for peer, state in list(self._peers.items()):
            if state.on_tick(now_s):
                text = f"the outgoing and incoming connections of {peer!r} lead to different hosts"
                self._inbound.on_problem(peer, text)
        self._ticker = self._shared.loop.call_later(self._limits.ping_interval_s, self._on_tick)


def _checked_id(value: str, name: str) -> str:
    if not 0 < len(value) <= ID_CHARS_MAX or not value.isprintable():
        raise ConfigError(f"{name}={value!r:.60} must be 1 to {ID_CHARS_MAX} printable characters")
    return value


def _checked_address(peer: str, address: str) -> str:
    _checked_id(peer, "peer")
    try:
        _host, port = addresses.parse(address)
    except ConfigError as error:
        raise ConfigError(f"the address of peer {peer!r}: {error}") from error
    if port == 0:
        raise ConfigError(f"the address of peer {peer!r} has port 0, which cannot be dialled")
    return address
