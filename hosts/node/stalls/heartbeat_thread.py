"""Sends heartbeats from a thread while the host's event loop is stalled.

A blocking method delays everything on the loop, including heartbeats and keepalives. Without this
thread the other hosts would consider the host dead. They would elect another leader, and its agents
would lose their in-memory state.

Invariants:
- The thread only postpones timeouts on other hosts. Followers wait longer for a stalled leader, and
  the leader extends the host's agent lease, exactly as after a normal keepalive.
- The stalled host learns nothing from the thread. It trusts its lease only by its own clock and by
  replies that its loop has read. When the loop resumes, the agents therefore wait until the leader
  has confirmed the lease.
- The thread stops sending after `standstill_max_s`, so a loop that never resumes is treated like a
  dead process.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from quorate.core.system.clock import SystemClock
from quorate.core.wire import heartbeat_threads
from quorate.core.wire.auth import auth_from
from quorate.core.wire.limits import Lane
from quorate.core.wire.mesh import Mesh
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata

BEGIN_S: Final = 0.2
"""Heartbeats start when the loop has been stalled for this long."""
BEAT_S: Final = 0.05
GAP_MAX_S: Final = 2 * BEGIN_S
"""Heartbeats at most this far apart count as one stall, even if the loop ran between them."""
NOTIFICATION_S: Final = 0.12
"""How long a report from the watchdog, which checks every 50 ms, stays valid."""
REST_S: Final = 10.0
"""How long connections are kept after a stall, because another stall often follows."""

log = logging.getLogger("quorate")


class Heartbeat(NamedTuple):
    """What a stalled host sends, to whom and how. All fields are plain values."""

    message: dict[str, Any]
    listeners: Mapping[str, str]
    """The addresses of the hosts that understand these heartbeats."""
    host_id: str
    cluster: str
    about: PeerMetadata
    dial: Mapping[str, str]
    secret: str | None
    tls_files: tuple[str, str, str] | None

    def __repr__(self) -> str:
        return f"<Heartbeat of host {self.host_id!r}>"  # the default would show the secret


class HeartbeatThread:
    """The heartbeat thread of one host. It calls both functions from its own thread.

    Args:
        heartbeat: Returns the current heartbeat.
        standstill_max_s: The longest stall that the thread covers.
        is_relieved: Returns whether another process sends the heartbeats. A peer keeps only one
            heartbeat connection for each host, so the two would disconnect each other.
    """

    def __init__(
        self,
        heartbeat: Callable[[], Heartbeat],
        standstill_max_s: float,
        is_relieved: Callable[[], bool] = lambda: False,
    ) -> None:
        self._heartbeat = heartbeat
        self._is_relieved = is_relieved
        self._max_s = standstill_max_s
        self._thread: threading.Thread | None = None
        self._updated_at = float("-inf")
        self._stood_s = 0.0
        self._closed = False

    def on_standing(self, stood_s: float) -> None:
        """Record that the loop has been stalled for `stood_s`. Called in the watchdog's thread."""
        self._updated_at = time.monotonic()
        self._stood_s = stood_s
        if self._closed or not BEGIN_S <= stood_s <= self._max_s or self._is_relieved():
            return
        if self._thread is None or not self._thread.is_alive():
            self._thread = threading.Thread(target=self._run, name="quorate heartbeat", daemon=True)
            self._thread.start()

    def close(self) -> None:
        """Stop sending heartbeats. Safe to call twice."""
        self._closed = True
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.join(1.0)

    # --- in the heartbeat thread ------------------------------------------------------------------

    def _run(self) -> None:
        try:
            asyncio.run(self._speak())
        except Exception as error:  # for example, no file descriptor is left
            log.warning("cannot send heartbeats while the event loop is stalled: %s", error)

    async def _speak(self) -> None:
        links = _open_links(self._heartbeat())
        await links.start()
        try:
            while not (self._closed or self._is_relieved()):
                if time.monotonic() - self._updated_at >= REST_S:
                    return
                heard = self._stands() and self._tell(links)
                await asyncio.sleep(BEAT_S if heard or not self._stands() else BEAT_S / 5)
        finally:
            await links.close()

    def _stands(self) -> bool:
        is_new = time.monotonic() - self._updated_at < NOTIFICATION_S
        return is_new and BEGIN_S <= self._stood_s <= self._max_s

    def _tell(self, links: Links) -> bool:
        """Send one heartbeat, and return whether it was sent to every listener."""
        (message, listeners, *_), heard = self._heartbeat(), True
        for peer, address in listeners.items():
            links.add_peer(peer, address)
            heard &= links.send(peer, message, Lane.URGENT)
        return heard


def _open_links(heartbeat: Heartbeat) -> Links:
    """Create the thread's own mesh, without peers."""
    return Mesh(
        host_id=heartbeat.host_id,
        cluster_id=heartbeat.cluster,
        listen=None,
        peers={},
        on_message=lambda peer, message: None,
        about=lambda peer: {**heartbeat.about, heartbeat_threads.KEY: heartbeat_threads.IS_ONE},
        clock=SystemClock(),
        auth=auth_from(heartbeat.secret, heartbeat.tls_files),
        dial_overrides=heartbeat.dial,
    )
