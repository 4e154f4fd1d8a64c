"""Handles event loop stalls, both on this host and on its peers.

It runs the heartbeat thread (`heartbeat_thread.py`), in a child process if possible
(`heartbeat_process.py`), and extends timeouts when a peer's heartbeat thread reports a stall. In
virtual time there is no heartbeat thread. The message is:

    {"type": "stands", "term": the term in which the host leads, or 0,
     "lease": the lease under which it runs agents, or 0}
"""

import asyncio
from typing import Any, Final, Protocol
from weakref import WeakValueDictionary

from quorate.core.coordination.lease_keeper import LeaseKeeper
from quorate.core.raft.driver import RaftDriver
from quorate.core.system.clock import NO_TIMER, Clock, SystemClock
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.core.wire.relay import Relay
from quorate.hosts.agents.health.watchdog import Watchdog
from quorate.hosts.node.engine.engine import AgentEngine
from quorate.hosts.node.stalls.heartbeat_process import PULSE_S, HeartbeatProcess
from quorate.hosts.node.stalls.heartbeat_thread import (
    BEGIN_S,
    GAP_MAX_S,
    Heartbeat,
    HeartbeatThread,
)
from quorate.hosts.settings.config import Settings, tls_files_of

STANDS: Final = "stands"

_local: WeakValueDictionary[object, StallMonitor] = WeakValueDictionary()
"""The monitors of the hosts in this process, by the ID of their data folder."""


class MonitoredHost(Protocol):
    """The parts of a `Runtime` that the monitor uses."""

    host_id: str
    settings: Settings
    loop: asyncio.AbstractEventLoop
    clock: Clock
    mesh: Links
    relay: Relay
    lease_keeper: LeaseKeeper
    driver: RaftDriver | None
    agents: AgentEngine

    def tell(self) -> PeerMetadata:
        """Return this host's handshake fields."""
        ...


class StallMonitor:
    """The stall handling of one host."""

    def __init__(self, host: MonitoredHost) -> None:
        self._host = host
        self._heartbeat_thread: HeartbeatThread | None = None
        self._heartbeat_process = HeartbeatProcess()
        self._pulse_timer = NO_TIMER
        self._watchdog: Watchdog | None = None
        self._heard_at: dict[str, float] = {}

    def start(self) -> None:
        """Register the heartbeat thread with the watchdog, which is already running."""
        host = self._host
        limit_s = host.settings.standstill_max_s
        if isinstance(host.clock, SystemClock) and limit_s:
            self._heartbeat_thread = HeartbeatThread(
                self._heartbeat, limit_s, self._heartbeat_process.is_ready
            )
            self._watchdog = Watchdog.of(host.loop, host.clock.monotonic)
            self._watchdog.while_standing[self._heartbeat_thread.on_standing] = None
            _local[host.tell()["folder"]] = self
            self._pulse()

    def stop(self) -> None:
        """Stop the heartbeat thread and process. Safe to call twice."""
        self._pulse_timer.cancel()
        self._heartbeat_process.close()
        heartbeat_thread, self._heartbeat_thread = self._heartbeat_thread, None
        if heartbeat_thread is not None and self._watchdog is not None:
            self._watchdog.while_standing.pop(heartbeat_thread.on_standing, None)
            heartbeat_thread.close()

    def _pulse(self) -> None:
        """Tell the heartbeat process that the loop runs, and start that process if it is needed.

        It is needed if this host has a lease for agents, and a peer would not stall along with it.
        """
        host = self._host
        process = self._heartbeat_process
        self._pulse_timer = host.loop.call_later(PULSE_S, self._pulse)
        if process.is_start_due() and host.agents.host_lease.lease:
            connected = filter(host.mesh.is_up, self._listeners())
            if any(host.mesh.about(peer).get("folder") not in _local for peer in connected):
                process.start(host.settings.standstill_max_s)
        if process.is_ready():
            process.pulse(self._heartbeat())

    # --- also called from the heartbeat thread during a stall -------------------------------------

    def _heartbeat(self) -> Heartbeat:
        host = self._host
        settings = self._host.settings
        return Heartbeat(
            self._message(),
            self._listeners(),
            host.host_id,
            settings.cluster,
            host.tell(),
            dict(settings.dial),
            settings.secret,
            tls_files_of(settings),
        )

    def _listeners(self) -> dict[str, str]:
        mesh = self._host.mesh
        return {peer: at for peer, at in mesh.peers.items() if mesh.about(peer)}

    def _message(self) -> dict[str, Any]:
        driver = self._host.driver
        lease = self._host.agents.host_lease.lease
        term = driver.node.term if driver is not None and driver.node.is_leader else 0
        return {"type": STANDS, "term": term, "lease": lease}

    # --- heartbeats from stalled peers ------------------------------------------------------------

    def has_heard(self, peer: str, within_s: float) -> bool:
        """Return whether anything has recently arrived from `peer` or its heartbeat thread."""
        silent_s = self._host.mesh.reachability().get(peer, {}).get("last_heard_s")
        if isinstance(silent_s, float) and silent_s < within_s:
            return True
        return self._host.clock.monotonic() - self._heard_at.get(peer, float("-inf")) < within_s

    def on_message(self, peer: str, message: dict[str, Any]) -> bool:
        """Extend the timeouts for a stalled peer. Return False if the message is malformed."""
        term = message.get("term")
        lease = message.get("lease")
        if type(term) is not int or type(lease) is not int:
            return False
        host = self._host
        now = self._host.clock.monotonic()
        gap_s = now - self._heard_at.get(peer, float("-inf"))
        self._heard_at[peer] = now
        # A heartbeat proves only that the peer was stalled for the last `BEGIN_S`.
        host.relay.discount_stall(peer, min(gap_s, BEGIN_S))
        if term and host.driver is not None and host.driver.node.leader == peer:
            host.driver.node.elections.on_leader_stalled(peer, term)
            # Lateness adds up over many stalls, so the time to detect each must not count either.
            host.agents.host_lease.discount_stall(min(gap_s, GAP_MAX_S))
        if lease:
            host.lease_keeper.on_keepalive(peer, [[lease]], lambda _: None)
        return True
