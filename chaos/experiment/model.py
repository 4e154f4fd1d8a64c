"""The description of an experiment, as the loader produces it and the runners execute it.

All values have been validated. Times are seconds since the load began, unless stated otherwise.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal

OperationKind = Literal["write", "insert", "read", "call"]
ActionKind = Literal[
    "isolate",
    "partition",
    "cut",
    "latency",
    "bandwidth",
    "slow-disk",
    "stalled-disk",
    "heal",
    "kill",
    "stop",
    "start",
    "restart",
    "pause",
    "rolling-restart",
    "burst",
]
ExpectationKind = Literal[
    "no-lost-writes",
    "resumes",
    "never-stops",
    "linearizable",
    "converges",
    "latency",
    "function",
    "records",
    "one-holder",
    "singleton",
    "shards",
    "configuration",
]

MANAGED: Final = (
    *("cluster", "listen", "advertise", "peers", "founders", "join", "found", "restored", "dial"),
    *("secret", "tls", "admin", "admin_token", "admin_tokens", "admin_tls", "tune_interpreter"),
)
"""Settings that belong to the runner, which connects the hosts and owns their processes."""
ABOUT_RECORDS: Final = ("records", "one-holder", "singleton", "shards", "configuration")
HOLDER: Final = "holder of "
"""Begins a target: the process that has recorded the highest token under the name that follows."""
LINK_ACTIONS: Final = ("isolate", "partition", "cut", "latency", "bandwidth")
DISK_ACTIONS: Final = ("slow-disk", "stalled-disk")
WRITE_LEVELS: Final = ("strong", "session", "eventual", "crdt")
READ_LEVELS: Final = ("linearizable", "bounded", "session", "local")
ROLES: Final = ("leader", "follower", "followers", "others", "all")
"""Targets that are resolved when an action starts.

`follower` is the first running host, in the file's order, that is neither the leader nor already
named by the action; each further mention is another one. `followers` is every host but the leader,
and `others` is every host that the action does not otherwise name.
"""


@dataclass(frozen=True, slots=True)
class Operation:
    """One entry of the operation mix. Each of its hosts issues it at `rate`, independently.

    `write` overwrites one of a few shared keys, `read` reads one of those, `insert` writes a new
    key, and `call` calls a method of the user's agent.
    """

    kind: OperationKind
    level: str
    """One of `WRITE_LEVELS` or `READ_LEVELS`. For a call, the name under which it is reported."""
    hosts: tuple[str, ...]
    rate: float = 20.0
    """Operations per second on each host, shared among that host's `clients`."""
    clients: int = 2
    timeout_s: float = 2.0
    store: str = ""
    """The write level whose store is used. Each write level has its own store."""
    keys: int = 4
    """The number of shared keys in use at a time, or the number of agents that are called."""
    value_bytes: int = 0
    """The size to which written values are padded."""
    staleness_s: float | None = None
    """The bound of a `bounded` read."""
    agent: str = ""
    """The agent class, as `module:Class`."""
    method: str = ""
    args: tuple[Any, ...] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict[str, Any])
    line: int = 0
    replicas: int = 3
    """The number of hosts that keep each key of the store."""
    records_results: bool = False
    """Whether a call's arguments and whole result are recorded, for the user's function."""


def client_operations(mix: Sequence[Operation], host: str) -> list[Operation]:
    """Return the operation of each client of a host, indexed by the client's number."""
    return [entry for entry in mix if host in entry.hosts for _ in range(entry.clients)]


@dataclass(frozen=True, slots=True)
class Action:
    """One entry of the timeline. Targets are host names or `ROLES`."""

    kind: ActionKind
    at_s: float
    for_s: float | None = None
    """When to undo the action. Without it, the action lasts until `heal`, `start` or the end.

    For `restart`, how long the hosts stay down. For `rolling-restart`, the time over which the
    restarts are spread.
    """
    hosts: tuple[str, ...] = ()
    """The targets of `isolate`, and of the actions on processes and disks."""
    groups: tuple[tuple[str, ...], ...] = ()
    """The groups of a `partition`, the (from, to) of a `cut`, or the two ends of slow links."""
    delay_s: float = 0.0
    """The latency added in each direction of a link, or to each sync of a disk."""
    jitter_s: float = 0.0
    line: int = 0
    rate_kb_s: int = 0
    """The bandwidth of each direction of a link, in kilobytes per second."""
    count: int = 0
    """The number of calls in a `burst`, which its `operations` and their hosts share."""
    operations: tuple[Operation, ...] = ()


@dataclass(frozen=True, slots=True)
class Expectation:
    """A statement that must hold for the recorded history."""

    kind: ExpectationKind
    text: str
    """The statement in words, for the verdict."""
    level: str | None = None
    """The level of the operations that count, or None for all levels."""
    kinds: tuple[OperationKind, ...] = ()
    """The kinds of the operations that count, or empty for all kinds."""
    hosts: tuple[str, ...] = ()
    """The hosts that count, or empty to decide by level."""
    limit_s: float | None = None
    percentile: float = 99.0
    line: int = 0
    function: str = ""
    """The user's function that checks the calls or the records, as `module:function`."""
    name: str = ""
    """The name of the records that count."""
    count: int = 0
    """The number of shards."""


@dataclass(frozen=True, slots=True)
class Program:
    """The user's command for one host or client, and its further environment variables."""

    command: tuple[str, ...]
    env: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Experiment:
    """A cluster, a load, a timeline of faults, and what is expected of the outcome."""

    name: str
    path: Path
    """The absolute path of the file. Agent modules are imported from its folder."""
    hosts: Mapping[str, Mapping[str, Any]]
    """Each host's name and its keyword arguments for `Host`, including the shared ones."""
    duration_s: float
    operations: tuple[Operation, ...]
    timeline: tuple[Action, ...] = ()
    """The actions, ordered by `at_s`."""
    expectations: tuple[Expectation, ...] = ()
    agents: tuple[str, ...] = ()
    """The agent classes to register on every host, as `module:Class`."""
    seed: int = 1
    description: str = ""
    on_start: tuple[str, ...] = ()
    """The hooks to run on every host that starts, as `module:function`."""
    programs: Mapping[str, Program] = field(default_factory=dict[str, Program])
    """By the name of the host or the client."""

    @property
    def clients(self) -> tuple[str, ...]:
        """The names of the programs that are not hosts."""
        return tuple(name for name in self.programs if name not in self.hosts)
