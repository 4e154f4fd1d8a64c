"""The state shared by all connections of a mesh: event loop, limits, identity and counters."""

import asyncio
import logging
import random
import ssl
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, fields

from quorate.core.system.clock import Clock
from quorate.core.telemetry.error_logging import RepeatFilter
from quorate.core.wire.certificates import Certificates
from quorate.core.wire.handshake import LocalIdentity
from quorate.core.wire.limits import WireLimits


def write_if_open(transport: asyncio.WriteTransport | None, data: bytes) -> None:
    """Write to a connection, unless it has ended."""
    if transport is not None and not transport.is_closing():
        # When dialling is cancelled, uvloop closes the transport without marking it as closing.
        try:  # noqa: SIM105 - `suppress` costs three calls for each write
            transport.write(data)
        except RuntimeError:
            pass


@dataclass(slots=True)
class Counters:
    """Counts since the start; read by `Mesh.statistics`."""

    bytes_in: int = 0
    bytes_out: int = 0
    frames_in: int = 0
    frames_out: int = 0
    messages_in: int = 0
    unsent_messages: int = 0
    """Sends refused because the peer is unknown, its link down or its lane full."""
    malformed: int = 0
    accept_errors: int = 0
    evicted: int = 0
    refused: Counter[str] = field(default_factory=Counter[str])

    def statistics(self) -> dict[str, object]:
        """All counts by name."""
        counts: dict[str, object] = {name.name: getattr(self, name.name) for name in fields(self)}
        return {**counts, "refused": dict(self.refused)}

    def refuse(self, code: str) -> None:
        """Count a connection that was refused with this code."""
        self.refused[str(code)] += 1


@dataclass(eq=False, repr=False, kw_only=True)
class MeshState:
    """Handed to every link and connection of a mesh."""

    loop: asyncio.AbstractEventLoop
    limits: WireLimits
    clock: Clock
    rng: random.Random
    me: LocalIdentity
    fresh_bytes: Callable[[int], bytes]
    certificates: Certificates | None
    """None without TLS."""

    def __post_init__(self) -> None:
        self.counters = Counters()
        self.is_removed = False
        """Whether a peer has refused this host as removed since a link last came up."""
        self.sequence = 0
        """Incremented for every connection that this process dials, to identify stale ones."""
        self._repeat_filter = RepeatFilter()
        self.is_corked = False
        """Whether a read or a Raft turn is under way, which flushes at its end."""
        self._planned = False
        self._flushes: list[Callable[[], None]] = []

    def once(self, level: int, *what: object) -> int:
        """Return `level` for the first occurrence of a log line, and DEBUG for its repeats."""
        return level if self._repeat_filter.begins(what, self.clock.monotonic()) else logging.DEBUG

    @property
    def client_tls(self) -> ssl.SSLContext | None:
        """The context for a new outbound connection, or None without TLS."""
        return None if self.certificates is None else self.certificates.client

    @property
    def server_tls(self) -> ssl.SSLContext | None:
        """The context for a new inbound connection, or None without TLS."""
        return None if self.certificates is None else self.certificates.server

    def plan_flush(self, flush: Callable[[], None]) -> None:
        """Run `flush` at `uncork` or in the next loop iteration, to batch the writes."""
        self._flushes.append(flush)
        if not self.is_corked and not self._planned:
            self._planned = True
            self.loop.call_soon(self._on_turn)

    def _on_turn(self) -> None:
        self._planned = False
        self.uncork()

    def uncork(self) -> None:
        """Run the scheduled flushes now."""
        self.is_corked = False
        if self._flushes:
            flushes, self._flushes = self._flushes, []
            for flush in flushes:
                flush()
