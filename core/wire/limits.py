"""The limits of connections between hosts.

At a limit, quorate rejects, drops and counts, or closes the connection. No buffer grows unbounded.
"""

from dataclasses import dataclass, fields
from enum import IntEnum

from quorate.core.errors import ConfigError

KIB = 1024
MIB = 1024 * 1024
SOCKET_BYTES = 384 * KIB
"""About what the buffers of a full connection hold while no pacer limits them."""


class Lane(IntEnum):
    """A priority class on a link. Order is preserved only within a lane."""

    URGENT = 0
    NORMAL = 1
    BULK = 2
    CALLS = 3
    """The messages of agents."""
    UPDATES = 4
    """The updates that stores forward to their owners."""


@dataclass(frozen=True, slots=True)
class WireLimits:
    """The limits of one mesh. Raises ConfigError when they contradict each other."""

    chunk_bytes: int = 64 * KIB
    """Longer messages are sent in chunks of this size, in any lane."""
    frame_bytes_max: int = 128 * KIB
    handshake_frame_bytes_max: int = 4 * KIB
    message_bytes_max: int = 33 * MIB
    """Room for the largest call of an agent."""
    reassembly_bytes_max: int = 65 * MIB
    reassembly_messages_max: int = len(Lane)

    urgent_queue_bytes_max: int = 8 * MIB
    normal_queue_bytes_max: int = 32 * MIB
    bulk_queue_bytes_max: int = 32 * MIB
    transport_buffer_bytes_max: int = 128 * KIB
    """The limit of the transport's buffer, where urgent messages can no longer overtake others."""

    unauthenticated_connections_max: int = 64
    handshake_deadline_s: float = 5.0
    dial_deadline_s: float = 5.0
    ping_interval_s: float = 1.0
    link_silence_max_s: float = 5.0
    twin_silence_s: float = 2.5
    """A connection heard within this time is alive, so another process with its ID is refused."""
    backoff_min_s: float = 0.05
    backoff_max_s: float = 1.0
    accept_retry_s: float = 0.2

    def __post_init__(self) -> None:
        for field in fields(self):
            if getattr(self, field.name) <= 0:
                raise ConfigError(f"{field.name} must be above zero")
        if self.chunk_bytes + 64 > self.frame_bytes_max:
            raise ConfigError("frame_bytes_max must be at least chunk_bytes plus 64 header bytes")
        if self.message_bytes_max > self.reassembly_bytes_max:
            raise ConfigError("reassembly_bytes_max must be at least message_bytes_max")
        if self.transport_buffer_bytes_max < 2 * self.chunk_bytes:
            raise ConfigError("transport_buffer_bytes_max must be at least twice chunk_bytes")

    def queue_bytes_max(self, lane: Lane) -> int:
        """The limit of one lane of one link, in bytes."""
        return (
            self.urgent_queue_bytes_max,
            self.normal_queue_bytes_max,
            self.bulk_queue_bytes_max,
            self.normal_queue_bytes_max,
            self.normal_queue_bytes_max,
        )[lane]
