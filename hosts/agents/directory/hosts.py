"""The hosts that run agents, read from this host's copy of the Raft group.

Each host publishes a row that is attached to its lease, and that disappears when the lease ends.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.group.group import Group
from quorate.core.group.signals import Signal
from quorate.core.machine.records import AgentRecord
from quorate.core.values import codec
from quorate.hosts.agents.model.classes import CodeNeed
from quorate.hosts.agents.model.start_spec import spec_of

NAMESPACE: Final = "quorate"
PREFIX: Final = "host/"
HOSTS_MAX: Final = 1000


class HostRow(NamedTuple):
    """A host that runs agents.

    The fields with defaults can be missing from a row that was stored before the cluster stopped.
    """

    id: str
    lease: int
    run: int
    """A number that changes each time the host's process starts."""
    labels: dict[str, str]
    capacity: dict[str, float]
    classes: dict[str, int]
    """Kind -> version, for each class that it can run."""
    draining: bool
    methods: dict[str, str] | None = None
    """Kind -> the method names that it accepts, separated by spaces."""
    lineages: dict[str, list[str]] | None = None
    """Kind -> `AgentClass.lineage`."""

    def offers(self, kind: str, need: CodeNeed) -> bool:
        """Return whether the host has the method and the version."""
        names = (self.methods or {}).get(kind, "").split()
        return need.method in names and self.classes[kind] >= need.version


def row_value(row: HostRow) -> bytes:
    """Encode a row for the Raft group."""
    return codec.encode_value(row._asdict())


def read_row(data: bytes) -> HostRow | None:
    """Decode a row. Returns None if it is unreadable, for example because it is from a newer
    release.
    """
    with suppress(UsageError, TypeError):  # undecodable, or a field without a default is missing
        plain: Any = codec.decode_value(data)
        if isinstance(plain, dict):
            return HostRow(**{name: plain[name] for name in HostRow._fields if name in plain})
    return None


def missing_class(rows: Iterable[HostRow], record: AgentRecord) -> str:
    """Return the cause and the remedy if no host has the agent's class; otherwise ""."""
    kind = record.kind
    newest = max((row.classes.get(kind, 0) for row in rows), default=0)
    if not newest:
        return (
            f"no host has the class {kind!r}. Register it on a host. If it was renamed or moved, "
            f"add former_kinds = ({kind!r},) to the new class"
        )
    if newest < (needed := needed_version(record)):
        return (
            f"no host has version {needed} of the class {kind!r}; the newest is {newest}. "
            f"Register the class with version = {needed} or higher on a host"
        )
    return ""


def needed_version(record: AgentRecord) -> int:
    """Return the lowest version of its class that can run the agent."""
    try:
        return spec_of(record.spec).version
    except UsageError:
        return 1


class AgentHosts:
    """A cache of the host rows, which `refresh` refreshes."""

    def __init__(self, group: Group, is_up: Callable[[str], bool]) -> None:
        self._group = group
        self._is_up = is_up
        self.rows: dict[str, HostRow] = {}
        """Every host that runs agents, by id."""
        self._alive: dict[int, str] = {}
        self._former: dict[str, HostRow] = {}
        """The last rows of the hosts that have lost their leases and are still connected."""
        self._checked_at: int = -1
        self.changes = 0
        """How often the rows have changed."""
        self.changed = Signal(group.own_loop.create_future, group.deadlines)
        """Notified when the rows change, or a host becomes reachable."""

    def refresh(self) -> bool:
        """Reload the rows, and return whether they changed."""
        machine = self._group.machine
        if machine.revision == self._checked_at:
            return False
        self._checked_at = machine.revision
        records = machine.kv_range(prefix=PREFIX, ns=NAMESPACE, limit=HOSTS_MAX)
        rows = {row.id: row for record in records if (row := read_row(record.value))}
        if rows == self.rows:
            return False
        for row in self.rows.values():
            self._remember(row)
        self._former = {host: row for host, row in self._former.items() if host not in rows}
        self.rows = rows
        self._alive = {row.lease: row.id for row in rows.values()}
        self.changes += 1
        self.changed.notify()
        return True

    def on_leases_gone(self, leases: list[int]) -> None:
        """Remove the hosts whose leases have ended."""
        for lease in leases:
            host = self._alive.pop(lease, None)
            if host is not None:
                self._remember(self.rows.pop(host))
                self.changes += 1
                self.changed.notify()

    def _remember(self, row: HostRow) -> None:
        if row.id == self._group.host_id or self._is_up(row.id):
            self._former[row.id] = row

    def on_peer_down(self, host: str) -> None:
        """Forget the classes of a host that may restart with others."""
        self._former.pop(host, None)

    def unavailable_for(self, record: AgentRecord) -> list[str]:
        """Return the connected hosts that have an agent's class but hold no lease."""
        return sorted(row.id for row in self._former.values() if not missing_class([row], record))

    def missing_class(self, record: AgentRecord) -> str:
        """Return the cause and the remedy if no host has the agent's class; otherwise ""."""
        return "" if self.unavailable_for(record) else missing_class(self.rows.values(), record)

    def is_alive(self, lease: int) -> bool:
        """Whether a host runs agents under this lease, as far as is known here."""
        return lease in self._alive

    def last_rows(self) -> Iterable[HostRow]:
        """Return all rows, and the last ones of the connected hosts that have lost their leases."""
        return (self._former | self.rows).values()

    def get(self, host: str) -> HostRow | None:
        return self.rows.get(host)
