"""Tracks which hosts refuse a client's token, or have a certificate or release that it refuses."""

import logging
from typing import Final

log = logging.getLogger("quorate.client")

REFUSED_MAX_S: Final = 10.0
"""When refusals have kept a client from connecting for this long, its calls raise `ConfigError`."""


class RejectedHosts:
    """The refusals that one client has seen."""

    def __init__(self) -> None:
        self._warned: dict[str, str] = {}
        self._since: float | None = None

    def on_refused(self, address: str, reason: str) -> None:
        """Log a warning, once for each address and reason."""
        if self._warned.get(address) != reason:
            self._warned[address] = reason
            log.warning("this client cannot use the host at %s: %s", address, reason)

    def on_connected(self, address: str) -> None:
        self._warned.pop(address, None)
        self._since = None

    def on_no_host(self, now: float, *, refused: bool) -> None:
        """Record a search that found no host, and whether any host refused in it."""
        if not refused:
            self._since = None
        elif self._since is None:
            self._since = now

    def have_lasted(self, now: float) -> bool:
        """Whether every search of the last `REFUSED_MAX_S` seconds was refused."""
        return self._since is not None and now - self._since >= REFUSED_MAX_S
