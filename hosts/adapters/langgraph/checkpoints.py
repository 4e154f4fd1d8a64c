"""Stores serialized checkpoints in `kv`. `docs/internals/formats.md` lists the keys.

A channel value is split into chunks, and a checkpoint shares the chunks that its parent has. A list
that grows, such as a conversation, is therefore sent and stored about once.

Invariants:
- A checkpoint is one record, which is written with or after its chunks and deleted before them.
- A checkpoint refers only to its own chunks, and to those of a parent that exists when it is
  written and has a lower ID. A chunk that no checkpoint refers to is thus never used again.
"""

import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import batched, count
from typing import Any, Final, TypedDict

from langgraph.checkpoint.base import Checkpoint

from quorate import NotCommitted, Record, Unreadable, UsageError, delete, exists, put
from quorate.hosts.adapters.kv_helpers import after_writes
from quorate.hosts.adapters.langgraph.kv_port import KvPort, batches, digest, segment
from quorate.hosts.adapters.langgraph.pending_writes import PendingWrites

FORMAT: Final = 1
ID_BYTES_MAX: Final = 128
INLINE_BYTES_MAX: Final = 512
"""A value up to this size is part of the checkpoint's record, which saves a read."""
CHUNK_BYTES_MIN: Final = 8 * 1024
CHUNK_BYTES_MAX: Final = 256 * 1024
CHUNKS_PER_SIZE: Final = 16
CHUNKS_PER_READ: Final = 50
DIGEST_BYTES: Final = 16
CHUNK_NAME_BYTES: Final = DIGEST_BYTES + 6
PARENTS_CACHED_MAX: Final = 1024
FIRST_PAGE_RECORDS: Final = 4
PAGE_RECORDS: Final = 256
ATTEMPTS_MAX: Final = 8
"""How often an operation starts again because a concurrent one deleted what it was using."""
RECORD: Final = "~"
"""Ends a checkpoint's key. It sorts after the keys of the checkpoint's pending writes."""
GAP: Final = "gap"
"""Ends the key that marks where a series of trimmed checkpoints starts. Its value is an empty list,
so that it also reads as a record of no writes."""
FIRST_ID: Final = "!"
"""Sorts before every checkpoint ID."""

Serialized = tuple[str, bytes]
Value = tuple[Any, str, bytes, bytes]
"""A channel's version, serializer type, first bytes, and the names of the chunks that follow."""
Write = tuple[str, str, int, str, str, bytes]
"""A pending write's task path, task ID, index, channel, serializer type and data."""


class CheckpointRecord(TypedDict):
    """The record of a checkpoint."""

    format: int
    thread: str
    ns: str
    parent: str | None
    depth: int
    """The number of ancestors, including deleted ones."""
    root: str | None
    """In a subgraph, the checkpoint of the root graph from which it was called."""
    replays: list[str]
    """The delta channels whose values are rebuilt from the ancestors' writes."""
    hidden: bool
    """Whether the checkpoint was deleted, and remains only as such an ancestor."""
    checkpoint: Serialized
    metadata: Serialized
    values: dict[str, Value]


@dataclass
class CheckpointRows:
    """The records that belong to one checkpoint ID. Writes can arrive before their checkpoint."""

    prefix: str
    stored: CheckpointRecord | None = None
    rows: list[Record] = field(default_factory=list)

    @property
    def id(self) -> str:
        return self.prefix.split("/", 4)[4][:-1]

    @property
    def visible(self) -> CheckpointRecord | None:
        return None if self.stored is None or self.stored["hidden"] else self.stored

    @property
    def starts_gap(self) -> bool:
        return any(row.key == self.prefix + GAP for row in self.rows)

    def writes(self) -> list[Write]:
        """Return the pending writes in the order in which LangGraph applies them.

        A task's first write at an index counts. At a negative index, such as an interrupt's, its
        last write counts.
        """
        found: dict[tuple[str, int], Write] = {}
        for row in sorted(self.rows, key=lambda row: row.created_revision):
            for write in row.value:
                found.setdefault((write[1], write[2]), write)
        for row in sorted(self.rows, key=lambda row: row.revision):
            found.update({(write[1], write[2]): write for write in row.value if write[2] < 0})
        return sorted(found.values(), key=lambda write: write[:3])


def thread_prefix(thread: str) -> str:
    return f"t/{segment(thread)}/"


def ns_prefix(thread: str, ns: str) -> str:
    return f"{thread_prefix(thread)}c/{segment(ns)}/"


def group_prefix(thread: str, ns: str, checkpoint_id: str) -> str:
    """Return the prefix of a checkpoint's keys. These prefixes sort as the IDs do."""
    size = len(checkpoint_id.encode())
    if not 0 < size <= ID_BYTES_MAX or min(checkpoint_id) <= " ":
        raise UsageError(
            f"invalid checkpoint ID {checkpoint_id!r:.60}: use 1 to {ID_BYTES_MAX} bytes without "
            "spaces or control characters"
        )
    return f"{ns_prefix(thread, ns)}{checkpoint_id} "


def expiry_keys(prefix: str) -> tuple[str, str]:
    """Return the key that says that a thread has a TTL, and the key that expires after it."""
    return "x" + prefix[1:], prefix + "z"


def chunk_names(values: Iterable[Value]) -> list[bytes]:
    names = b"".join(value[3] for value in values)
    return [names[at : at + CHUNK_NAME_BYTES] for at in range(0, len(names), CHUNK_NAME_BYTES)]


def chunks_of(groups: Iterable[CheckpointRows]) -> set[bytes]:
    records = (group.stored for group in groups if group.stored)
    return {name for stored in records for name in chunk_names(stored["values"].values())}


def chunk_key(prefix: str, name: bytes) -> str:
    return f"{prefix}v/{name.hex()}"


def grouped(records: Iterable[Record]) -> list[CheckpointRows]:
    """Collect records by checkpoint, in the order of the records."""
    groups: dict[str, CheckpointRows] = {}
    for record in records:
        prefix, _, last = record.key.rpartition(" ")
        group = groups.get(prefix) or groups.setdefault(prefix, CheckpointRows(prefix + " "))
        if last != RECORD:
            group.rows.append(record)
        elif record.value["format"] == FORMAT:
            group.stored = record.value
        else:
            raise Unreadable(f"checkpoint {record.key!r} has a newer format: upgrade quorate")
    return list(groups.values())


async def read_groups(keys: KvPort, prefix: str) -> list[CheckpointRows]:
    return grouped([record async for record in keys.scan(prefix)])


def _split(data: bytes) -> Iterator[bytes]:
    """Yield a value's first bytes, then its chunks, which get larger towards the end."""
    if len(data) <= INLINE_BYTES_MAX:
        yield data
        return
    # A MessagePack list starts with its length, which is the only part that an append changes.
    at = {0xDC: 3, 0xDD: 5}.get(data[0], 1)
    yield data[:at]
    for number in count():
        if at >= len(data):
            return
        size = min(CHUNK_BYTES_MIN << number // CHUNKS_PER_SIZE, CHUNK_BYTES_MAX)
        yield data[at : at + size]
        at += size


class Checkpoints:
    """Reads and writes the checkpoints of all threads. `ttl` is in seconds."""

    def __init__(self, keys: KvPort, ttl: float | None) -> None:
        self.keys = keys
        self.ttl = ttl
        # The progress of the gradual sweep, which LangGraph's copies of a saver have to share.
        self.written = count()
        self.swept_to = ""
        self._parents: dict[str, CheckpointRecord] = {}
        self._lock = threading.Lock()
        self._pending = PendingWrites(keys)

    def remember(self, prefix: str, stored: CheckpointRecord) -> None:
        """Cache a checkpoint that is likely to become a parent."""
        with self._lock:
            self._parents[prefix] = stored
            if len(self._parents) > PARENTS_CACHED_MAX:
                del self._parents[next(iter(self._parents))]

    async def parent(self, thread: str, ns: str, checkpoint_id: str) -> CheckpointRecord | None:
        """Return a checkpoint's record. It may come from the cache, and have been deleted."""
        prefix = group_prefix(thread, ns, checkpoint_id)
        with self._lock:
            cached = self._parents.pop(prefix, None)
        return cached or await self.keys.call("get", prefix + RECORD)

    def renewal(self, prefix: str) -> list[Any]:
        """Return the operations that restart a thread's TTL, or remove it."""
        index, alive = expiry_keys(prefix)
        if self.ttl is None:
            return [delete(index)]
        return [put(index, None), put(alive, None, ttl=self.ttl)]

    async def put(
        self,
        checkpoint: Checkpoint,
        stored: CheckpointRecord,
        parent: CheckpointRecord | None,
        changed: Iterable[str],
        serialize: Callable[[Any], Serialized],
    ) -> None:
        """Write a checkpoint atomically, and add its channel values to `stored`."""
        thread = stored["thread"]
        ns = stored["ns"]
        parent_id = stored["parent"]
        home = thread_prefix(thread)
        prefix = group_prefix(thread, ns, checkpoint["id"])
        owner = digest(prefix.encode())[: CHUNK_NAME_BYTES - DIGEST_BYTES]
        for _ in range(ATTEMPTS_MAX):
            conditions: list[Any] = []
            inherited = parent["values"] if parent and str(parent_id) < checkpoint["id"] else {}
            known = {name[:DIGEST_BYTES]: name for name in chunk_names(inherited.values())}
            if known and parent_id is not None:
                conditions.append(exists(group_prefix(thread, ns, parent_id) + RECORD))
            chunks: dict[str, bytes] = {}
            for channel, value in checkpoint["channel_values"].items():
                old = inherited.get(channel)
                version = checkpoint["channel_versions"].get(channel)
                if old and version is not None and old[0] == version and channel not in changed:
                    stored["values"][channel] = old
                    continue
                kind, data = serialize(value)
                first, *rest = _split(data)
                names: list[bytes] = []
                for chunk in rest:
                    if (hashed := digest(chunk)) not in known:
                        known[hashed] = hashed + owner
                        chunks[chunk_key(home, known[hashed])] = chunk
                    names.append(known[hashed])
                stored["values"][channel] = (version, kind, first, b"".join(names))
            puts = [put(key, chunks[key]) for key in sorted(chunks)]
            *earlier, last = list(batches(puts)) or [[]]
            for batch in earlier:
                await self.keys.write(batch)
            if earlier:  # a concurrent deletion of the thread would take this chunk first
                conditions.append(exists(min(chunks)))
            last += [put(prefix + RECORD, stored), *self.renewal(home)]
            if await self._pending.write(home, last, *conditions):
                self.remember(prefix, stored)
                return
            parent = None
        raise NotCommitted(f"thread {thread!r:.60} was deleted again and again during a checkpoint")

    async def put_writes(self, home: str, prefix: str, writes: list[Write], may_wait: bool) -> None:
        """Store a task's writes atomically, under keys that make a repetition harmless.

        With `may_wait`, they share the transaction of a checkpoint that follows at once.
        """
        # A write at a negative index has its own key, where the task's next one replaces it.
        rows = {repr(write[1:3]): [write] for write in writes if write[2] < 0}
        # No checkpoint follows an interrupt or an error, and one with a delta channel waits for
        # that channel's writes.
        replays = stored["replays"] if (stored := self._parents.get(prefix)) else ()
        may_wait = may_wait and not rows and not any(write[3] in replays for write in writes)
        if results := [write for write in writes if write[2] >= 0]:
            rows[repr([(*write[:5], digest(write[5])) for write in results])] = results
        puts = [put(prefix + digest(name.encode()).hex(), row) for name, row in rows.items()]
        if not (may_wait and await self._pending.offer(home, puts[0])):
            await self.keys.write([*puts, *self.renewal(home)])

    async def group(self, prefix: str) -> CheckpointRows:
        """Read a checkpoint and its writes. The checkpoint is read last and deleted first."""
        return next(iter(await read_groups(self.keys, prefix)), CheckpointRows(prefix))

    async def newest_first(self, prefix: str, below: str = "") -> AsyncGenerator[CheckpointRows]:
        """Yield the groups of a namespace, starting below a key."""
        limit = FIRST_PAGE_RECORDS
        while True:
            page = await self.keys.page(prefix, after=below, limit=limit, reverse=True)
            groups = grouped(page)
            for group in groups[: None if page.after is None else -1]:
                yield group
            if page.after is None:
                return
            below = groups[-1].prefix
            limit = PAGE_RECORDS
            yield await self.group(below)  # the page may have ended within this group

    async def is_trimmed(self, thread: str, ns: str, checkpoint_id: str) -> bool:
        """Return whether a namespace has lost its newest checkpoint up to this ID."""
        prefix = ns_prefix(thread, ns)
        after = group_prefix(thread, ns, checkpoint_id) + RECORD * 2
        async for group in self.newest_first(prefix, after):
            if group.stored or group.starts_gap:
                return not group.visible
        return await starts_with_unmarked_gap(self.keys, prefix)

    async def threads(self) -> AsyncIterator[str]:
        """Yield the prefix of every thread."""
        after = ""
        while page := await self.keys.page("t/", after=after, limit=1):
            prefix = f"t/{page[0].key.split('/')[1]}/"
            yield prefix
            after = prefix + "~"

    async def chunks(self, prefix: str, names: Iterable[bytes]) -> dict[str, bytes]:
        """Read those of a thread's chunks that exist."""
        keys = [chunk_key(prefix, name) for name in dict.fromkeys(names)]
        found: dict[str, bytes] = {}
        for batch in batched(keys, CHUNKS_PER_READ, strict=False):
            found |= await self.keys.call("get_many", batch)
        return found

    async def values(
        self, group: CheckpointRows, stored: CheckpointRecord, channels: Iterable[str]
    ) -> dict[str, Serialized] | None:
        """Read channel values. Return None if the checkpoint has been deleted in the meantime."""
        home = thread_prefix(stored["thread"])
        values = {channel: stored["values"][channel] for channel in channels}
        chunks = await self.chunks(home, chunk_names(values.values()))
        found: dict[str, Serialized] = {}
        for channel, value in values.items():
            keys = [chunk_key(home, name) for name in chunk_names([value])]
            if not all(key in chunks for key in keys):
                if await self.keys.call("get", group.prefix + RECORD) is None:
                    return None
                raise Unreadable(f"checkpoint {group.id} has lost a part of channel {channel!r}")
            found[channel] = value[1], b"".join([value[2], *(chunks[key] for key in keys)])
        return found

    async def copy(self, source: str, target: str) -> None:
        """Copy a thread: its chunks first, then its checkpoints from the oldest to the newest."""
        old = thread_prefix(source)
        new = thread_prefix(target)
        for _ in range(ATTEMPTS_MAX):
            groups = await read_groups(self.keys, old + "c/")
            names = chunks_of(groups)
            chunks = await self.chunks(old, names)
            if len(chunks) == len(names):
                break
        else:
            raise NotCommitted(f"thread {source!r:.60} kept changing while it was copied")
        rows: dict[str, Any] = dict(chunks)
        rows |= {group.prefix + GAP: [] for group in groups if group.starts_gap}
        for group in groups:
            if group.stored:
                if writes := group.writes():
                    rows[group.prefix + "copied"] = writes
                rows[group.prefix + RECORD] = {**group.stored, "thread": target}
        puts = [put(new + key.removeprefix(old), value) for key, value in rows.items()]
        for at, batch in enumerate(batches(puts)):
            with after_writes(at):
                await self.keys.write([*batch, *self.renewal(new)])


# --------------------------------------------------------------------------------------------------
# Namespaces that 0.1.0 trimmed. It marked no gaps, but left an oldest checkpoint with ancestors.


async def starts_with_unmarked_gap(keys: KvPort, prefix: str) -> bool:
    """Return whether 0.1.0 has deleted the first checkpoints of a namespace."""
    async for row in keys.scan(prefix):
        if row.key.endswith((RECORD, GAP)):
            return row.key.endswith(RECORD) and row.value["depth"] > 0
    return False


def unmarked_gap_key(oldest: CheckpointRows) -> str | None:
    """Return the key for the mark of a gap that 0.1.0 began at an unknown ID, if there is one."""
    if oldest.stored and oldest.stored["depth"] and not oldest.starts_gap:
        return f"{oldest.prefix.removesuffix(oldest.id + ' ')}{FIRST_ID} {GAP}"
    return None
