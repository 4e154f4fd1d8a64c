"""`AgentContext`: the dependencies that a host or the simulator gives to the agent components.

The components take the clock, the random generator, the connections and the Raft group only from
this object.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from quorate.consistency.cache.cache import Cache
from quorate.consistency.store.stores import HostStores
from quorate.core.group.group import Group
from quorate.core.telemetry.error_logging import PersistentErrors
from quorate.core.wire.limits import Lane
from quorate.hosts.workers.crash_gate import CrashGate
from quorate.hosts.workers.departure import Departure


class Send(Protocol):
    """Sends a message to a peer. Returns False if it certainly was not sent."""

    def __call__(self, peer: str, message: dict[str, Any], lane: Lane, /) -> bool: ...


class LoadSample(NamedTuple):
    """One measurement of the machine's load."""

    cpu_machine: float
    """0 to 1, of all cores."""
    cpu_process: float
    """0 to 1, of one core, because a host does its work on one thread."""
    memory: float
    """0 to 1, of the machine's memory or the control group's limit, whichever is fuller."""
    memory_mb: float
    """The total memory available."""
    process_mb: float
    """The memory that this process uses."""
    cores: int


Probe = Callable[[], LoadSample]


@dataclass(frozen=True, slots=True)
class AgentSettings:
    """The host settings that concern agents. Times are in seconds."""

    lease_s: float = 1.5
    """The TTL of the host's lease. Other hosts can take over this long after a crash."""
    timeout_s: float = 5.0
    """The default timeout of calls."""
    labels: dict[str, str] = field(default_factory=dict)
    capacity: dict[str, float] = field(default_factory=dict)
    """The resources that agents can reserve, by name. `memory_mb` and `cpu` are measured if
    omitted.
    """
    calls_pending_max: int = 1_000_000
    """The maximum number of unanswered asks from this host."""
    dead_letters_max: int = 1000
    """How many lost `at_most_once` tells a host lists. They cannot be retried."""
    drain_timeout_s: float = 30.0
    standstill_max_s: float = 5.0


@dataclass(frozen=True, slots=True)
class AgentContext:
    """The environment of the agent components. Time is `group.clock`, and randomness
    `group.rng`.
    """

    host_id: str
    cluster: str
    group: Group
    loop: asyncio.AbstractEventLoop
    departure: Departure
    send: Send
    flush: Callable[[], None]
    """Writes queued messages immediately, instead of in the next event loop iteration."""
    queued_bytes: Callable[[str, Lane], int]
    """The bytes that wait in one lane of the connection to a peer."""
    is_up: Callable[[str], bool]
    """Whether a peer is connected."""
    rtt_s: Callable[[str], float | None]
    members: Callable[[], tuple[str, ...]]
    """The ids of all members, this host included."""
    request_handler: Callable[[], HostStores]
    """Returns this host's stores, opening them if necessary."""
    cut_off: Callable[[], bool]
    """Whether this host cannot reach a majority."""
    stays_cut_off: Callable[[float], Awaitable[bool]]
    """The same, after a host that is starting has had time to connect. Takes a call's deadline."""
    on_problem: Callable[[str], None]
    cache: Callable[[str], Cache] | None = None
    """Returns a cache of the cluster by name. None if there are no caches."""
    probe: Probe | None = None
    """Measures this machine's load. None in the simulator."""
    settings: AgentSettings = AgentSettings()
    crash_gate: CrashGate = field(default_factory=CrashGate)
    """Shared with the host's queues and consumer groups."""

    @property
    def error_log(self) -> PersistentErrors:
        """Where background loops report the errors that they retry."""
        return self.group.error_log

    def reaches(self, host: str) -> bool:
        """Return whether `host` is this host or a connected peer."""
        return host == self.host_id or self.is_up(host)
