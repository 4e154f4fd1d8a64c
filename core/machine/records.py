"""The records that the state machine's reads return. Values stay encoded."""

from typing import Final, NamedTuple

EXPIRED: Final = b"expired"
"""The `info` of the deletion of a key whose TTL or lease has expired."""


class KvRecord(NamedTuple):
    """A key and its encoded value."""

    key: str
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    """1 when created, +1 with every write; 0 is used for a key that does not exist."""
    lease: int
    """The ID of the key's lease, or 0."""


class LeaseRecord(NamedTuple):
    """A lease. Only the leader knows its remaining time (`lease_clock.py`)."""

    id: int
    ttl_ms: int
    generation: int
    """The revision of the grant, which guards against the expiry of an earlier grant."""
    attached: int
    """The number of attached items."""


class Claimant(NamedTuple):
    """A holder or waiter: its lease, its identity in that lease, and its election value."""

    lease: int
    owner: bytes
    value: bytes


class LockRecord(NamedTuple):
    """A held lock and its waiters, in order of arrival."""

    name: str
    token: int
    """The fencing token, which is the revision of the grant. It only grows."""
    lease: int
    owner: bytes
    waiters: tuple[Claimant, ...]


class ElectionRecord(NamedTuple):
    """An election that has a leader, and the other candidates in order."""

    name: str
    term: int
    """The revision at which this leader was elected."""
    value: bytes
    lease: int
    owner: bytes
    candidates: tuple[Claimant, ...]


class Registration(NamedTuple):
    """A registered name."""

    name: str
    epoch: int
    """The revision at which this registration was created. Later ones have higher epochs."""
    revision: int
    """The revision of its last change (metadata)."""
    value: bytes
    meta: bytes
    lease: int


class AgentRecord(NamedTuple):
    """The group's record of an agent. The agent exists exactly as long as this record does."""

    name: str
    epoch: int
    """The revision of the last placement. It grows across incarnations, and commits under any other
    epoch are rejected.
    """
    life: int
    """The agent's incarnation, which is the revision of its start."""
    host: str
    """The ID of the agent's host, or "" while it is unplaced."""
    lease: int
    """The host's lease, or 0 while the agent is unplaced. No host runs it once that ends."""
    status: str
    """`starting` (until `on_start` finishes), `placed`, `unplaced` or `failed`."""
    kind: str
    spec: bytes
    meta: bytes
    owners: tuple[str, ...]
    """The owners as `agent:<name>` or `lease:<id>`, in the order in which they were added."""
    orphan: str
    """What happens when the last owner ends: `stop`, `continue` or `adopt`.

    With `adopt`, that owner's owners take over, and the agent stops if there are none.
    """
    reminders: int
    """The number of reminders."""
    revision: int
    """The revision of the record's last change."""
    begun: bool = False
    """Whether `on_start` has finished in this incarnation. If not, it runs on the next host."""


class Reminder(NamedTuple):
    """A durable timer of an agent. It is deleted when the agent stops."""

    id: str
    due_ms: int
    """When the reminder is next due, in milliseconds since 1970."""
    period_ms: int
    """The period in milliseconds, or 0 for a one-shot reminder."""
    data: bytes


class AgentDown(NamedTuple):
    """A notification that a monitored agent has stopped or did not exist."""

    watcher: str
    seq: int
    target: str
    reason: str


class Event(NamedTuple):
    """One change in the event history. `value` is None for a removal."""

    revision: int
    kind: str
    """The kind of change:

    - kv.put, kv.delete
    - name.registered, name.updated, name.removed
    - lock.granted, lock.queued, lock.left, lock.released
    - election.granted, election.queued, election.left, election.released, election.proclaimed
    - lease.granted, lease.revoked, lease.expired
    - agent.started, agent.moved, agent.updated, agent.stopped
    - without a change of the record: agent.marked, agent.linked, agent.unlinked, agent.monitored,
      agent.unmonitored, agent.swept
    """
    ns: str
    key: str
    """The key or name, or a lease's ID in decimal."""
    value: bytes | None
    version: int
    """A key's version, a lock's token, an election's term, a lease's generation, or the epoch of a
    name or agent.
    """
    lease: int
    info: bytes
    """A claim's owner, a name's metadata, an agent's stop reason, or the other agent's name in a
    link or monitor. For a key, `EXPIRED` or nothing.
    """
