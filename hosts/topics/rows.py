"""The rows in which the Raft group stores topics.

A row holds one message, or a *pack* of messages that were published together. It is written without
reading any other. A message's position consists of the revision that created its row and its slot
in that command. Publishers therefore never contend, and a turn's commit can include messages. A key
is its kind and its names, separated by `*`.
"""

from collections.abc import AsyncIterator, Collection, Iterator
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from quorate.core.coordination.key_pages import key_pages
from quorate.core.errors import LimitExceeded
from quorate.core.group.group import Group
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.write_batch import TOPICS
from quorate.core.telemetry.tracing import Carried
from quorate.core.values import codec, typed
from quorate.core.values.stored_values import decode_as
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.topic_messages import Message, check_word
from quorate.hosts.workers.doubt_records import WorkId

NAMESPACE: Final = TOPICS
MESSAGE: Final = "m"
"""topic, a unique string -> a stamped `Row` or `Pack`"""
OPTION: Final = "o"
"""topic, option -> a number"""
FLOOR: Final = "f"
"""topic -> the last position that was dropped. An earlier message stays until it is finished."""
STRAND: Final = "s"
"""strand -> the number up to which its messages have their position"""
GROUP: Final = "g"
"""topic, id -> [name, pattern, the position up to which messages were handed out]"""
RESTART: Final = "a"
"""topic, id of a group that was deleted with its topic -> [name, the last deleted position]"""
CLAIM: Final = "c"
"""topic, id of the group, position -> `Claim`"""
IDLE: Final = "i"
"""topic, id of the group, lease -> 0, while that process waits in the group's line"""
GENERATION: Final = "v"
"""topic, id of the group, a client's lease -> its generation, until that lease ends"""
MISSED: Final = "x"
"""topic, id of the group -> the last position that was dropped before the group had it"""
PROTECTED: Final = "p"
"""Follows the key of a `MISSED` row if the default size limits still keep the group's messages."""
PATTERN: Final = "t"
"""topic, id of a group's name -> [name, pattern] of the newest group with that name"""
BACKLOG: Final = "b"
"""topic -> a `Backlog` that fills at least half of a limit"""
OLD: Final = "l"
"""topic -> [[cause, group]] of its backlogs that are older than the default `ttl`"""
NEWEST_GROUP: Final = "n"
"""topic -> a unique string, written whenever a consumer group is created"""
DEAD: Final = "d"
"""topic, id of the group, position -> `dead_letters.Entry`"""
COPY: Final = "k"
"""topic, id of the group, position -> the `Row` of a message that has failed, until it is done"""
HANDLER: Final = "h"
"""topic, id -> `Handler`"""
ROUTED: Final = "r"
"""topic -> [position, agent, method] of the last message that was routed to an agent"""
WANTED: Final = "w"
"""agent -> the kind that it is started with while messages wait for it"""
EVENTS: Final = "e"
"""part -> how far the cluster's own events were published"""

OWN_TOPIC: Final = "quorate"
SCAN_ROWS: Final = 100
SLOTS: Final = 128
PACK_FORMAT: Final = 2
VALUE_BYTES_MAX: Final = 1_000_000
KEPT: Final = {"ttl": 7 * 24 * 3600, "messages_max": 100_000, "bytes_max": 64 << 20}
KEPT_MOST: Final = {"ttl": 100 * 365 * 24 * 3600, "messages_max": 1_000_000, "bytes_max": 4 << 30}


class Row(NamedTuple):
    """A message."""

    topic: str
    subject: str
    value: bytes
    id: str
    at_ms: int
    """When it was published, by the wall clock."""
    host: str
    carried: Carried
    slot: int = 0
    strand: str = ""
    number: int = 0
    """Its number in its strand, if it was published without the group: see `unsequenced.py`."""
    cluster_ms: int = 0
    """When it was published, in cluster time. An old row has only `at_ms`."""
    group_revision: int = 0
    """Set for a member: when its consumer group was created. A new group repeats every call."""

    @property
    def subjects(self) -> list[str]:
        return [self.subject]

    @property
    def values(self) -> list[bytes]:
        return [self.value]

    @property
    def last_number(self) -> int:
        return self.number

    def row(self, at: int) -> Row:
        return self

    def encode(self) -> bytes:
        return codec.dumps(list(self))

    def message(self, kind: Any = object) -> Message[Any]:
        """Decode the row into a `Message`. Raises `Unreadable`, `WrongType`."""
        what = f"topic {self.topic!r}, message {self.subject!r}"
        value = decode_as(self.value, kind, what)
        correlation_id = (self.carried or {}).get("c", "")
        about = (self.topic, self.id, self.at_ms / 1000, self.host)
        return Message(self.subject, value, correlation_id, *about, self.carried)


class Pack(NamedTuple):
    """Up to `SLOTS` messages that one host published on one topic at the same moment.

    Their IDs, slots and numbers are consecutive. The other fields are those of `Row`. An empty
    subject marks a message that was dropped, from command version 13 on.
    """

    format: int
    topic: str
    subjects: list[str]
    values: list[bytes]
    carried: list[Carried]
    run: str
    first_id: int
    at_ms: int
    host: str
    cluster_ms: int
    slot: int = 0
    strand: str = ""
    number: int = 0

    @property
    def last_number(self) -> int:
        return self.number + len(self.subjects) - 1

    def row(self, at: int) -> Row:
        """Return one of the messages."""
        return Row(
            *(self.topic, self.subjects[at], self.values[at]),
            *(unique_of(self.run, self.first_id + at), self.at_ms, self.host, self.carried[at]),
            *(self.slot + at, self.strand, self.number and self.number + at, self.cluster_ms),
        )

    def with_only(self, slots: Collection[int]) -> Pack:
        """Return the messages in these slots, with their IDs, slots and numbers unchanged."""
        kept = {slot - self.slot for slot in slots}
        first = min(kept)
        span = range(first, max(kept) + 1)
        return self._replace(
            subjects=[self.subjects[at] if at in kept else "" for at in span],
            values=[self.values[at] if at in kept else b"" for at in span],
            carried=[self.carried[at] if at in kept else None for at in span],
            first_id=self.first_id + first,
            slot=self.slot + first,
            number=self.number and self.number + first,
        )

    def encode(self) -> bytes:
        return codec.dumps(list(self))


Stored = Row | Pack


def unique_of(run: str, number: int) -> str:
    return f"{run}{number:08x}"


def encode_value(topic: str, value: Any, kind: type[Any] | None) -> bytes:
    """Validate and encode a message's value. Raises `UsageError` or a subclass."""
    data = codec.encode_value(value, marks_enums=True)
    if len(data) > VALUE_BYTES_MAX:
        raise LimitExceeded(
            f"topic {topic!r}: the value has {len(data)} bytes; the limit is {VALUE_BYTES_MAX}"
        )
    if kind is not None and type(value) is not kind:
        typed.check(value, kind, f"topic {topic!r}: the value")
    return data


def decode_row(data: bytes) -> Row:
    return from_fields(Row, codec.loads(data))


def decode_stored(data: bytes) -> Stored:
    fields = codec.loads(data)
    kind = Pack if fields[0] == PACK_FORMAT else Row
    return from_fields(kind, fields)


def read_stored(record: bytes) -> Stored:
    return decode_stored(codec.loads(record)[1])


def behind(revision: int) -> int:
    """Return the last possible position of a revision."""
    return (revision + 1) * SLOTS - 1


def key_of(*parts: str) -> str:
    return "*".join(parts)


def id_of(*parts: str) -> str:
    """Hash names for use in a key, because they may be long or contain `*`."""
    return blake2b("\0".join(parts).encode(), digest_size=8).hexdigest()


def get(machine: Machine, key: str, default: Any = None) -> Any:
    record = machine.kv_get(key, NAMESPACE)
    return default if record is None else codec.loads(record.value)


def under(machine: Machine, *parts: str) -> dict[str, Any]:
    """key -> value of all rows that begin with these parts."""
    found = machine.kv_rows(key_of(*parts, ""), NAMESPACE)
    return {record.key: codec.loads(record.value) for record in found}


async def scan(group: Group, *parts: str) -> AsyncIterator[tuple[str, Any]]:
    """Like `under`, but yield to the event loop between pages, so rows may change meanwhile."""
    async for page in key_pages(group.machine, NAMESPACE, key_of(*parts, ""), SCAN_ROWS):
        for record in page:
            yield record.key, codec.loads(record.value)


def put(key: str, value: Any, lease: int | commands.Ttl = 0) -> Command:
    return commands.put(key, codec.dumps(value), lease, NAMESPACE)


def put_message(stored: Stored, unique: str) -> Command:
    """Return the command that writes a message or a pack, in the format of a turn's commit."""
    return put(key_of(MESSAGE, stored.topic, unique), [0, stored.encode()])


def delete(key: str) -> Command:
    return commands.delete(key, NAMESPACE)


def still(key: str, value: Any) -> Command:
    """Return a condition that the row has this value or, for None, does not exist."""
    data = None if value is None else codec.dumps(value)
    return commands.compare(key, "value", "=", data, NAMESPACE)


def options_of(machine: Machine, topic: str) -> dict[str, Any]:
    return {name: get(machine, key_of(OPTION, topic, name), usual) for name, usual in KEPT.items()}


def topics_of(machine: Machine, after: str = "") -> Iterator[str]:
    """Yield the topics that have messages or copies of messages, with two lookups for each."""
    after = after and check_word(after, "topic")
    while True:
        start = after and f"{after}+"  # `+` sorts directly after `*`
        following = [
            record.key[len(prefix) :]
            for prefix in (key_of(MESSAGE, ""), key_of(COPY, ""))
            for record in machine.kv_range(
                prefix=prefix, start=prefix + start, ns=NAMESPACE, limit=1
            )
        ]
        if not following:
            return
        yield (after := min(following).partition("*")[0])


def work_of(claim: str, row: Row) -> WorkId:
    """Identify the handling of a message by a consumer group. See `Consumers.claim_of`."""
    return WorkId(("message", claim), f"message\0{claim}", (row.id, row.group_revision))
