"""The storage layout of agents: one record per name, and rows per incarnation (`life`) and lease.

An agent's rows are keyed by its incarnation, never its name, so a later agent with the same name
cannot see them. The incarnation's `#` row counts its `life, tag, rest` rows, except for reminders,
which the record counts. Each agent also has a row under the lease on which it is placed, which may
have ended, or under lease 0 if it is unplaced. Those rows are counted too, so no operation scans
all agents.
"""

from struct import Struct
from typing import Final

from quorate.core.machine.limits import AGENT_FENCES_KEPT, AGENT_ROWS_MAX
from quorate.core.machine.name_index import NameIndex
from quorate.core.machine.records import AgentRecord, Reminder
from quorate.core.machine.store import AGENT_ROWS, AGENTS
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

CHILD: Final = b"c"
"""An owned agent: name -> life."""
DOWN: Final = b"d"
"""A monitor's notification: seq -> [target, reason]."""
LINK: Final = b"l"
"""A linked agent, stored on both sides: name -> life."""
WATCHER: Final = b"m"
"""An agent that monitors this one: name -> life."""
REMINDER: Final = b"r"
"""id -> [due_ms, period_ms, data]"""
WATCHED: Final = b"w"
"""An agent that this one monitors: name -> life."""
_COUNT: Final = b"#"

_ROW_PREFIX: Final = Struct(">cQc")
_LEASE: Final = Struct(">cQ")
_WAITING: Final = Struct(">cQI")
_OF_INCARNATION: Final = b"k"
_PLACED: Final = b"p"
_PLACED_COUNT: Final = b"n"
_DYING: Final = b"q"
_PRESENT: Final = b"\x01"

STATUSES: Final = ("starting", "placed", "unplaced", "failed")
ORPHANS: Final = ("stop", "continue", "adopt")
_STATUS_AT: Final = {status: at for at, status in enumerate(STATUSES)}
_ORPHAN_AT: Final = {orphan: at << 2 for at, orphan in enumerate(ORPHANS)}
_BEGUN: Final = 1 << 4
HEADER: Final = Struct(">QQQQIB")
"""The start of a record, which is all that a commit needs: epoch, life, lease, revision, reminders,
flags.
"""


def encode(record: AgentRecord) -> bytes:
    flags = _STATUS_AT[record.status] | _ORPHAN_AT[record.orphan] | (_BEGUN if record.begun else 0)
    return HEADER.pack(
        record.epoch, record.life, record.lease, record.revision, record.reminders, flags
    ) + codec.dumps([record.host, record.kind, record.spec, record.meta, record.owners])


def decode(name: str, data: bytes) -> AgentRecord:
    epoch, life, lease, revision, reminders, flags = HEADER.unpack_from(data)
    host, kind, spec, meta, owners = codec.loads(data[HEADER.size :])
    return AgentRecord(
        *(name, epoch, life, host, lease, STATUSES[flags & 3], kind, spec, meta, tuple(owners)),
        *(ORPHANS[flags >> 2 & 3], reminders, revision, flags & _BEGUN > 0),
    )


Fence = tuple[int, int, int, int, int, int]
"""The fields of `HEADER`."""


def number(value: int) -> bytes:
    return value.to_bytes(8, "big")


class AgentRows:
    """Reads and writes agent records and rows, and caches the headers of agents that commit.

    `count` is the number of agents, `downs` the total of monitor notifications, and `dying` the
    number of agents waiting for a sweep.
    """

    __slots__ = ("_fences", "_fx", "_get", "count", "downs", "dying", "index")

    def __init__(self, fx: WriteBatch, count: int, downs: int, dying: int) -> None:
        self._fx = fx
        self._get = fx.get
        self._fences: dict[str, Fence] = {}
        self.index = NameIndex(fx, AGENTS)
        self.count = count
        self.downs = downs
        self.dying = dying

    # --- records ----------------------------------------------------------------------------------

    def get(self, name: str) -> AgentRecord | None:
        data = self._get(AGENTS, name.encode())
        return None if data is None else decode(name, data)

    def incarnation_of(self, name: str) -> int:
        """Return the name's current incarnation, or 0 if the agent does not exist."""
        fence = self._fences.get(name)
        if fence is not None:
            return fence[1]
        data = self._get(AGENTS, name.encode())
        return 0 if data is None else HEADER.unpack_from(data)[1]

    def fence(self, name: str) -> Fence | None:
        """Return and cache the record's (epoch, life, lease, revision, reminders, flags)."""
        fence = self._fences.get(name)
        if fence is not None:
            return fence
        data = self._get(AGENTS, name.encode())
        if data is None:
            return None
        if len(self._fences) >= AGENT_FENCES_KEPT:
            self._fences.clear()
        fence = self._fences[name] = HEADER.unpack_from(data)
        return fence

    def put(self, record: AgentRecord, why: str) -> None:
        """Write a new or changed record, and emit its event."""
        fx = self._fx
        self._fences.pop(record.name, None)
        fx.put(AGENTS, record.name.encode(), encode(record))
        fx.agent_changes.append((record.name, record, why))
        host = codec.dumps(record.host)
        fx.event(f"agent.{why}", record.name, host, record.epoch, record.lease)

    def create(self, record: AgentRecord) -> None:
        self.count += 1
        self.place(record.name.encode(), None, record.lease)
        self.put(record, "started")
        self.index.add(record.name)

    def erase(self, record: AgentRecord, reason: str) -> None:
        fx = self._fx
        key = record.name.encode()
        self.count -= 1
        self._fences.pop(record.name, None)
        self.place(key, record.lease, None)
        fx.delete(AGENTS, key)
        self.index.discard(record.name)
        fx.agent_changes.append((record.name, None, f"stopped {reason}"))
        fx.event("agent.stopped", record.name, None, record.epoch, record.lease, reason.encode())

    # --- placement --------------------------------------------------------------------------------

    def place(self, name: bytes, old_lease: int | None, lease: int | None) -> None:
        """Move the agent's row between leases. 0 means unplaced, and None means no row."""
        if old_lease == lease:
            return
        if old_lease is not None:
            self._fx.delete(AGENT_ROWS, _LEASE.pack(_PLACED, old_lease) + name)
            self._count(_LEASE.pack(_PLACED_COUNT, old_lease), -1)
        if lease is not None:
            self._fx.put(AGENT_ROWS, _LEASE.pack(_PLACED, lease) + name, _PRESENT)
            self._count(_LEASE.pack(_PLACED_COUNT, lease), 1)

    def placed(self, lease: int, after: str, limit: int) -> list[str]:
        """Return the names after `after` that are placed on the lease (0: unplaced), in order."""
        start = _LEASE.pack(_PLACED, lease)
        low = start + after.encode() + b"\0" if after else start
        rows = self._fx.scan(AGENT_ROWS, low, _LEASE.pack(_PLACED, lease + 1), limit=limit)
        return [key[len(start) :].decode() for key, _ in rows]

    def placed_counts(self) -> list[tuple[int, int]]:
        """Return (lease, number of agents) for each lease with agents."""
        start = _LEASE.pack(_PLACED_COUNT, 1)
        rows = self._fx.scan(AGENT_ROWS, start, bytes((_PLACED_COUNT[0] + 1,)))
        return [(int.from_bytes(key[1:], "big"), int.from_bytes(data, "big")) for key, data in rows]

    def placed_count(self, lease: int) -> int:
        data = self._get(AGENT_ROWS, _LEASE.pack(_PLACED_COUNT, lease))
        return 0 if data is None else int.from_bytes(data, "big")

    # --- rows of an incarnation -------------------------------------------------------------------

    def room(self, life: int) -> int:
        """Return how many more rows the incarnation can have."""
        data = self._get(AGENT_ROWS, _ROW_PREFIX.pack(_OF_INCARNATION, life, _COUNT))
        return AGENT_ROWS_MAX - (0 if data is None else int.from_bytes(data, "big"))

    def row(self, life: int, tag: bytes, rest: bytes) -> bytes | None:
        return self._get(AGENT_ROWS, _ROW_PREFIX.pack(_OF_INCARNATION, life, tag) + rest)

    def add(self, life: int, tag: bytes, rest: bytes, value: bytes) -> bool:
        """Add a row and return whether it is new. The caller must check `room` first."""
        key = _ROW_PREFIX.pack(_OF_INCARNATION, life, tag) + rest
        if self._get(AGENT_ROWS, key) is not None:
            return False
        self._fx.put(AGENT_ROWS, key, value)
        self._count(_ROW_PREFIX.pack(_OF_INCARNATION, life, _COUNT), 1)
        return True

    def remove(self, life: int, tag: bytes, rest: bytes) -> bool:
        """Remove a row and return whether it existed."""
        key = _ROW_PREFIX.pack(_OF_INCARNATION, life, tag) + rest
        if self._get(AGENT_ROWS, key) is None:
            return False
        self._fx.delete(AGENT_ROWS, key)
        self._count(_ROW_PREFIX.pack(_OF_INCARNATION, life, _COUNT), -1)
        return True

    def put_reminder(self, life: int, id_: str, value: bytes | None) -> None:
        """Write a reminder, or delete it given None. The caller updates the record's count."""
        key = _ROW_PREFIX.pack(_OF_INCARNATION, life, REMINDER) + id_.encode()
        if value is None:
            self._fx.delete(AGENT_ROWS, key)
        else:
            self._fx.put(AGENT_ROWS, key, value)

    def reminders(self, life: int) -> list[Reminder]:
        rows = self.rows(life, REMINDER, b"", None)
        return [Reminder(rest.decode(), *codec.loads(data)) for rest, data in rows]

    def rows(
        self, life: int, tag: bytes, after: bytes, limit: int | None
    ) -> list[tuple[bytes, bytes]]:
        """Return (rest, value) for the incarnation's rows with this tag after `after`, in order."""
        start = _ROW_PREFIX.pack(_OF_INCARNATION, life, tag)
        low = start + after + b"\0" if after else start
        stop = _ROW_PREFIX.pack(_OF_INCARNATION, life, bytes((tag[0] + 1,)))
        rows = self._fx.scan(AGENT_ROWS, low, stop, limit=limit)
        return [(key[len(start) :], data) for key, data in rows]

    def take_all(self, life: int, reminders: int) -> list[tuple[bytes, bytes, bytes]]:
        """Remove all rows of the incarnation, and return them in order as (tag, rest, value).

        Most agents have no rows and no `reminders`, and need no scan.
        """
        if not reminders and self.room(life) == AGENT_ROWS_MAX:
            return []
        start = _LEASE.pack(_OF_INCARNATION, life)
        rows = self._fx.scan(AGENT_ROWS, start, _LEASE.pack(_OF_INCARNATION, life + 1))
        for key, _ in rows:
            self._fx.delete(AGENT_ROWS, key)
        return [(key[9:10], key[10:], data) for key, data in rows]

    def _count(self, key: bytes, change: int) -> None:
        data = self._get(AGENT_ROWS, key)
        count = change if data is None else int.from_bytes(data, "big") + change
        if count:
            self._fx.put(AGENT_ROWS, key, number(count))
        else:
            self._fx.delete(AGENT_ROWS, key)

    # --- agents waiting for a sweep ---------------------------------------------------------------

    def put_dying(self, at: int, name: str, life: int, reason: str) -> None:
        """Queue an agent for a sweep. `at` is its position within the current revision."""
        self.dying += 1
        key = _WAITING.pack(_DYING, self._fx.revision, at)
        self._fx.put(AGENT_ROWS, key, codec.dumps([name, life, reason]))

    def take_dying(self, limit: int) -> list[tuple[str, int, str]]:
        """Dequeue up to `limit` agents, as (name, life, reason)."""
        rows = self._fx.scan(AGENT_ROWS, _DYING, bytes((_DYING[0] + 1,)), limit=limit)
        for key, _ in rows:
            self._fx.delete(AGENT_ROWS, key)
        self.dying -= len(rows)
        return [tuple(codec.loads(data)) for _, data in rows]
