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

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.core.wire.limits import Lane
from quorate.core.wire.mesh_interface import Links

BEGIN_S: Final = 0.2
"""Heartbeats start when the loop has been stalled for this long."""
BEAT_S: Final = 0.05
NOTIFICATION_S: Final = 0.12
"""How long a report from the watchdog, which checks every 50 ms, stays valid."""
REST_S: Final = 10.0
"""How long connections are kept after a stall, because another stall often follows."""

log = logging.getLogger("quorate")


class HeartbeatThread:
    """The heartbeat thread of one host. It calls all three functions from its own thread.

    Args:
        open_links: Creates the thread's own mesh, without peers.
        listeners: Returns the addresses of the hosts that understand these heartbeats.
        message: Returns the heartbeat to send, or None if none is needed.
        standstill_max_s: The longest stall that the thread covers.
    """

    def __init__(
        self,
        open_links: Callable[[], Links],
        listeners: Callable[[], Mapping[str, str]],
        message: Callable[[], dict[str, Any] | None],
        standstill_max_s: float,
    ) -> None:
        self._open_links = open_links
        self._listeners = listeners
        self._message = message
        self._max_s = standstill_max_s
        self._thread: threading.Thread | None = None
        self._updated_at = float("-inf")
        self._stood_s = 0.0
        self._closed = False

    def on_standing(self, stood_s: float) -> None:
        """Record that the loop has been stalled for `stood_s`. Called in the watchdog's thread."""
        self._updated_at, self._stood_s = time.monotonic(), stood_s
        if self._closed or not BEGIN_S <= stood_s <= self._max_s:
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
        links = self._open_links()
        await links.start()
        try:
            while not self._closed and time.monotonic() - self._updated_at < REST_S:
                heard = self._stands() and self._tell(links)
                await asyncio.sleep(BEAT_S if heard or not self._stands() else BEAT_S / 5)
        finally:
            await links.close()

    def _stands(self) -> bool:
        is_new = time.monotonic() - self._updated_at < NOTIFICATION_S
        return is_new and BEGIN_S <= self._stood_s <= self._max_s

    def _tell(self, links: Links) -> bool:
        """Send one heartbeat, and return whether it was sent to every listener."""
        message, heard = self._message(), True
        for peer, address in self._listeners().items() if message is not None else ():
            links.add_peer(peer, address)
            heard &= message is not None and links.send(peer, message, Lane.URGENT)
        return heard
