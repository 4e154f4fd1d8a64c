"""Collects the effects of an entry: store writes, the revision and events.

Every write of a command must go through `put` or `delete` here, so that the digest covers it.
Bookkeeping that may differ between hosts, such as event retention, writes to the store directly.
Events are stored as a flat list with `EVENT_FIELDS` values each, which encodes twice as fast as
nested lists.
"""

from collections.abc import Sequence
from typing import Any, Final

from quorate.core.machine.records import AgentDown, AgentRecord
from quorate.core.machine.store import TABLES, Store

EVENT_FIELDS: Final = 8
AGENT_MESSAGES: Final = "quorate.told"
"""The namespace of durable messages to agents. The agent runtime is notified of writes to it."""
STOPPED_AGENTS: Final = "quorate.told.stopped"
"""The namespace of agents that stopped with stored messages. A row's revision is the stop's."""
OPEN_RUNS: Final = "quorate.runs.open"
"""The namespace of unfinished runs. The agent runtime is notified of writes to it."""
STEPS: Final = "quorate.steps"
"""The namespace of the journals of runs."""
TOPICS: Final = "quorate.topics"
"""The namespace of all topics. The key of a message is `m*topic*unique`."""
STORE_PREFIX: Final = "s:"
"""The namespace of a store's strong records is its name with this prefix."""
CLOSED: Final = -1

_PUT_TAGS: Final = {table: b"+" + table.encode() for table in TABLES}
_DELETE_TAGS: Final = {table: b"-" + table.encode() for table in TABLES}

LeaseChange = tuple[int, int, int]
"""(lease, ttl_ms, generation). A ttl_ms of 0 means that the lease has ended."""

AgentChange = tuple[str, AgentRecord | None, str]
"""(name, new record, reason). The reason is "started", "moved", "updated" or "stopped <reason>"."""


class WriteBatch:
    """The effects of the current entry's commands so far."""

    __slots__ = (
        "_delete",
        "_put",
        "_put_many",
        "agent_changes",
        "agent_downs",
        "agent_messages",
        "agent_runs",
        "agent_taken",
        "carried_bytes",
        "events",
        "failed_jobs",
        "get",
        "get_many",
        "held_fences",
        "index",
        "job_changes",
        "lease_changes",
        "parts",
        "revision",
        "scan",
        "session",
        "stamped",
        "term",
    )

    def __init__(self, store: Store, revision: int) -> None:
        self.get = store.get
        self.get_many = store.get_many
        self.scan = store.scan
        self._put_many = store.put_many
        self._put = store.put
        self._delete = store.delete
        self.revision = revision
        """Incremented by every command that changes something."""
        self.session = 0
        """The session whose command is being applied."""
        self.carried_bytes = 0
        """The size of the values in the current result, for the session's limit, or `CLOSED`."""
        self.held_fences: set[bytes] = set()
        """A cache of `ClaimChecks.holds`. It is cleared when a claim or a lease ends."""
        self.begin(0, 0)

    def begin(self, index: int, term: int) -> None:
        """Reset the effects for a new entry."""
        self.index = index
        self.term = term
        self.parts: list[bytes] = []
        """Tag, key, value of every write, for the digest."""
        self.events: list[Any] = []
        self.stamped: set[int] = set()
        """The revisions of the stamped records that the history omits."""
        self.lease_changes: list[LeaseChange] = []
        self.job_changes: dict[str, list[str]] = {}
        """The queues that were changed, each with the IDs of the jobs that ended."""
        self.failed_jobs: list[tuple[str, str, Any, Any]] = []
        """The dead-lettered jobs: queue, ID, and the `JobRow` before and after."""
        self.agent_changes: list[AgentChange] = []
        self.agent_downs: list[AgentDown] = []
        self.agent_messages: Sequence[str] = ()
        """Keys of messages to agents that were written: see `AGENT_MESSAGES`."""
        self.agent_runs: Sequence[str] = ()
        """Keys of runs that were written: see `OPEN_RUNS`."""
        self.agent_taken: Sequence[str] = ()
        """Agents that were taken over from a host whose lease had ended."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self._put(table, key, value)
        self.parts += (_PUT_TAGS[table], key, value)

    def put_many(self, table: str, keys: list[bytes], values: list[bytes]) -> None:
        """As `put` for each, in order."""
        self._put_many(table, dict(zip(keys, values, strict=True)))
        parts = [_PUT_TAGS[table]] * (3 * len(keys))
        parts[1::3], parts[2::3] = keys, values
        self.parts += parts

    def delete(self, table: str, key: bytes) -> None:
        self._delete(table, key)
        self.parts += (_DELETE_TAGS[table], key)

    def next_revision(self) -> int:
        self.revision += 1
        return self.revision

    def event(
        self,
        kind: str,
        key: str,
        value: bytes | None,
        version: int,
        lease: int,
        info: bytes = b"",
    ) -> None:
        """Emit an event at the current revision. For speed, `kv.py` appends its events directly."""
        self.events += (self.revision, kind, "", key, value, version, lease, info)
