"""The key states of all stores on one host, cached in memory, with their Merkle trees.

Memory is authoritative, and flushes write whole states to disk. A log record is trimmed only after
a flush has written its updates. A flush is atomic and merging is idempotent, so replaying the log
after a crash is safe.

A row's key is the store number (2 bytes), the bucket (2 bytes) and the key's UTF-8. Its value is
the 8-byte digest and the state's canonical CBOR. To *settle* a state is to write it to the disk's
overlay and update the tree.
"""

from collections import OrderedDict
from collections.abc import Container, Iterator
from contextlib import suppress
from itertools import islice
from math import inf

from quorate.consistency.merkle.ports import BucketRows
from quorate.consistency.merkle.tree import BucketTree, key_digest
from quorate.consistency.replica.definitions import StoreDef, check_key, check_store_name
from quorate.consistency.replica.key_order import KEYS, KeyOrder
from quorate.consistency.replica.redo_log import RedoLog
from quorate.consistency.replica.states import CrdtState, KeyState, RegisterState, state_on_disk
from quorate.consistency.ring.placement import REPLICAS_UNKNOWN, bucket_of, point
from quorate.core.errors import CorruptStorage, LimitExceeded, UsageError
from quorate.core.storage.state_store import StateStore
from quorate.core.values import codec

META, CONFLICTS, MERKLE, DEAD = "meta", "conflicts", "merkle", "dead"
STATE_TABLES = (KEYS, META, CONFLICTS, MERKLE, DEAD)
STORES_MAX = 65_000
REMOVED_MAX_KEYS = 512
"""Keys of a partition that are dropped in one turn of the loop."""
POINTS_MAX = 32_768
STATE_HEAP_BYTES = 750
"""The memory of a cached key apart from its bytes and its CRDT, as measured on CPython."""
SLICE_HEAP_BYTES = 3 << 20
"""A slice ends once it has settled states of this size, which takes about 10 ms. Size stands in
for time, so that a simulation is repeatable."""


class StateCache:
    """Limits the memory of the settled states of all stores. The oldest are evicted first."""

    def __init__(self, bytes_max: int, keys_max: int, log: RedoLog | None = None) -> None:
        self._bytes_max = bytes_max
        self._keys_max = keys_max
        self._log = log
        self._sizes: OrderedDict[tuple[StoreStates, str], int] = OrderedDict()
        self.size_bytes = 0

    def charge(self, held: StoreStates, key: str, state: KeyState, row_bytes: int) -> int:
        """Count a state that was just loaded or settled, and return its estimated memory."""
        size_bytes = STATE_HEAP_BYTES + len(key) + row_bytes
        if type(state) is CrdtState:
            size_bytes += state.crdt.heap_bytes()
        self.size_bytes += size_bytes - self._sizes.pop((held, key), 0)
        self._sizes[held, key] = size_bytes
        return size_bytes

    def evict(self, held: StoreStates, key: str) -> None:
        """Stop counting a state, and drop it. A changed state stays, and counts once settled."""
        self.size_bytes -= self._sizes.pop((held, key), 0)
        if key not in held.dirty and key not in held.flushing:
            held.states.pop(key, None)
            held.points.pop(key, None)

    def trim(self) -> None:
        """Evict states until the limits hold. The newest stays, because it is about to be used."""
        sizes = self._sizes
        while len(sizes) > 1 and (self.size_bytes > self._bytes_max or len(sizes) > self._keys_max):
            held, key = next(iter(sizes))
            is_changed = key in held.dirty or key in held.flushing
            if self._log and not is_changed and held.states[key].lsn > self._log.synced:
                return  # a reloaded state would claim to be synced
            self.evict(held, key)


class StoreStates:
    """One store's states on one host."""

    def __init__(
        self, number: int, definition: StoreDef, disk: StateStore, cache: StateCache
    ) -> None:
        self.number = number
        self.definition = definition
        self.defined = False
        self.replicas = REPLICAS_UNKNOWN
        """The replica count that the group has agreed on. Only this one may decide ownership."""
        self.disk = disk
        self.cache = cache
        self.prefix = number.to_bytes(2)
        self.states: dict[str, KeyState] = {}
        self.dirty: dict[str, None] = {}
        self.flushing: dict[str, None] = {}
        """The keys that the running flush has yet to settle."""
        self.tree = BucketTree()
        self.candidates: dict[str, None] = {}
        """Keys with tombstones that may become collectable, oldest first."""
        self.marked = 0
        """The total number of keys ever added to `candidates`."""
        self.retained: dict[int, float] = {}
        """By partition, the monotonic time until which it must not be dropped."""
        self._pinned: dict[int, set[str]] = {}
        """By partition, the keys passed to `pin`."""
        self.order = KeyOrder(definition.name, self)
        self.points: dict[str, int] = {}
        self.has_had_keys = False
        """Whether the store has had a key on this host since it started."""
        for row_key, page in disk.scan(MERKLE, self.prefix, self.end()):
            self.tree.load_page(row_key[2], page)
            self.has_had_keys = True
        for key, _ in disk.scan(DEAD, self.prefix, self.end()):
            self.candidates[key[4:].decode()] = None

    def define(self, definition: StoreDef) -> None:
        """Set the definition, and resolve cached siblings. Others are resolved when loaded."""
        self.definition = definition
        self.defined = True
        for key, state in self.states.items():
            self._resolve(key, state)

    def _resolve(self, key: str, state: KeyState) -> None:
        if (
            self.defined
            and self.definition.resolver == "lww"
            and isinstance(state, RegisterState)
            and len(state.entries) > 1
        ):
            state.reduce()
            self.dirty[key] = None

    def pin(self, key: str) -> None:
        """Keep the partition of `key` on this host, even as a non-owner, until `unpin`."""
        self._pinned.setdefault(self.point(key) >> 24, set()).add(key)

    def unpin(self, key: str) -> None:
        """Undo `pin`. Idempotent."""
        self._pinned.get(self.point(key) >> 24, set()).discard(key)

    def in_use(self, partition: int, now: float) -> bool:
        """Return whether the partition is pinned, or retained at the monotonic time `now`."""
        return bool(self._pinned.get(partition)) or now < self.retained.get(partition, 0.0)

    def end(self) -> bytes:
        return prefix_end(self.prefix)

    def point(self, key: str) -> int:
        """Return the key's 32-bit hash point, from a cache if possible."""
        found = self.points.get(key)
        if found is None:
            if len(self.points) >= POINTS_MAX:
                self.points.clear()
            found = self.points[key] = point(self.definition.name, check_key(key).encode())
        return found

    def row_key(self, key: str) -> bytes:
        return self.prefix + bucket_of(self.point(key)).to_bytes(2) + key.encode()

    def load(self, key: str) -> KeyState | None:
        """The newest state of a key, or None. Raises `CorruptStorage`."""
        state = self.states.get(key)
        if state is None:
            if not self.tree.bucket(bucket_of(self.point(key))):
                return None  # an empty bucket needs no disk look-up
            if (value := self.disk.get(KEYS, self.row_key(key))) is None:
                return None
            state = self.states[key] = self._decode(key, value)
            self._resolve(key, state)
            self.cache.charge(self, key, state, len(value))
            self.cache.trim()
        return state

    def preload(self, key: str) -> int:
        """Hold a CRDT in memory for an update, and return the size of what had to be decoded."""
        is_cached = key in self.states
        with suppress(UsageError):  # the update is quarantined when it is merged
            if type(state := self.load(key)) is CrdtState:
                self.dirty[key] = None  # or the next load might evict it
                return 0 if is_cached else state.crdt.heap_bytes()
        return 0

    def _decode(self, key: str, value: bytes) -> KeyState:
        try:
            state = state_on_disk(codec.loads(memoryview(value)[8:], depth_max=40))
        except (codec.Malformed, TypeError, ValueError) as error:
            raise CorruptStorage(
                f"store {self.definition.name!r}, key {key!r}: the state on disk cannot be read: "
                f"{error}"
            ) from error
        state.digest = int.from_bytes(value[:8])
        return state

    def add(self, key: str, state: KeyState) -> None:
        """Add the state of a new key."""
        self.has_had_keys = True
        self.states[key] = state
        self.dirty[key] = None

    def settle(self, keys: list[str], left_bytes: float = inf) -> float:
        """Write these states to the disk's overlay, and update their digests and the tree.

        It stops once their memory has used up `left_bytes`, and returns the remainder.
        """
        disk = self.disk
        tree = self.tree
        for key in keys:
            if left_bytes <= 0:
                break
            self.flushing.pop(key, None)
            if (state := self.states.get(key)) is None:
                continue
            row_key = self.row_key(key)
            essence, body = state.encode()
            digest = key_digest(row_key[4:], essence)
            if digest != state.digest:
                bucket = int.from_bytes(row_key[2:4])
                if state.digest is not None:
                    tree.toggle(bucket, state.digest)
                else:
                    self.order.on_settled(key)
                tree.toggle(bucket, digest)
                state.digest = digest
            disk.put(KEYS, row_key, digest.to_bytes(8) + body)
            if is_collectable(state) != (key in self.candidates):
                self._mark(key, row_key)
            left_bytes -= self.cache.charge(self, key, state, len(body))
        return left_bytes

    def _mark(self, key: str, row_key: bytes) -> None:
        """Add or remove a candidate."""
        if key in self.candidates:
            del self.candidates[key]
            self.disk.delete(DEAD, row_key)
        else:
            self.candidates[key] = None
            self.marked += 1
            self.disk.put(DEAD, row_key, b"\1")

    def not_collectable(self, key: str) -> None:
        """Remove a key from the candidates for collection."""
        if key in self.candidates:
            self._mark(key, self.row_key(key))

    def begin_flush(self) -> None:
        """Hand the currently dirty keys to a new flush."""
        self.flushing.update(self.dirty)
        self.dirty.clear()

    def settle_all(self) -> None:
        """Settle all changed keys, so that the tree is up to date."""
        self.begin_flush()
        self.settle(list(self.flushing))

    def settle_partitions(self, partitions: Container[int]) -> None:
        """Settle the changed keys of some partitions. The others wait for a flush in slices."""
        keys = [key for key in self.flushing | self.dirty if self.point(key) >> 24 in partitions]
        for key in keys:
            self.dirty.pop(key, None)
        self.settle(keys)

    def remove(self, key: str) -> None:
        """Remove a key that was collected or moved away."""
        state = self.load(key)
        row_key = self.row_key(key)
        if state and state.digest is not None:
            self.tree.toggle(int.from_bytes(row_key[2:4]), state.digest)
            self.disk.delete(KEYS, row_key)
        self.dirty.pop(key, None)
        self.flushing.pop(key, None)
        self.cache.evict(self, key)
        self.order.on_removed(key)
        if key in self.candidates:
            self._mark(key, row_key)

    def remove_some(self, partition: int) -> None:
        """Remove the first `REMOVED_MAX_KEYS` keys of a partition."""
        for key in list(islice(self.keys(partition), REMOVED_MAX_KEYS)):
            self.remove(key)

    def save_pages(self) -> None:
        """Hand the changed pages of the tree to the disk's overlay."""
        for page in self.tree.take_unsaved():
            row_key = self.prefix + bytes((page,))
            digests = self.tree.page(page)
            if digests.strip(b"\0"):
                self.disk.put(MERKLE, row_key, digests)
            else:
                self.disk.delete(MERKLE, row_key)

    def bucket(self, bucket: int) -> BucketRows:
        """Return the settled keys of a bucket with their digests, sorted by key."""
        start = self.prefix + bucket.to_bytes(2)
        rows = BucketRows()
        for row_key, value in self.disk.scan(KEYS, start, prefix_end(start)):
            rows.append((row_key[4:].decode(), int.from_bytes(value[:8])))
            rows.size_bytes += len(value)
        return rows

    def keys(self, partition: int | None = None) -> Iterator[str]:
        """Every key, in the order of buckets; with `partition`, only its keys. Settles first."""
        start = self.prefix
        stop = self.end()
        if partition is None:
            self.settle_all()
        else:
            self.settle_partitions((partition,))
            start = self.prefix + bytes((partition,))
            stop = prefix_end(start)
        while rows := self.disk.scan(KEYS, start, stop, limit=512):
            for row_key, _ in rows:
                yield row_key[4:].decode()
            start = rows[-1][0] + b"\0"


def is_collectable(state: KeyState) -> bool:
    """Return whether the state has a tombstone or is an empty CRDT."""
    if isinstance(state, RegisterState):
        return any(entry.value is None for entry in state.entries) or not state.entries
    return state.is_dead


def prefix_end(prefix: bytes) -> bytes:
    """Return the bound above all row keys that start with `prefix`."""
    return (int.from_bytes(prefix) + 1).to_bytes(len(prefix))


class KeyStates:
    """All stores of one host."""

    def __init__(self, disk: StateStore, cache: StateCache) -> None:
        self.disk = disk
        self.cache = cache
        self.stores: dict[str, StoreStates] = {}
        for key, value in disk.scan(META, b"store/", b"store0"):
            self._open(key[6:].decode(), codec.loads(value))

    def _open(self, name: str, number: int) -> StoreStates:
        definition = StoreDef(name, "siblings")  # keeps siblings until the definition is known
        held = self.stores[name] = StoreStates(number, definition, self.disk, self.cache)
        return held

    def store(self, name: str) -> StoreStates:
        """Return the states of a store, creating the store if it is new."""
        held = self.stores.get(name)
        if held is None:
            check_store_name(name)
            if len(self.stores) >= STORES_MAX:
                raise LimitExceeded(f"this host has reached the limit of {STORES_MAX} stores")
            number = 1 + max((s.number for s in self.stores.values()), default=0)
            self.disk.put(META, b"store/" + name.encode(), codec.dumps(number))
            held = self._open(name, number)
        return held

    def begin_flush(self) -> None:
        """Hand the currently dirty keys of all stores to `settle_some`."""
        for held in self.stores.values():
            held.begin_flush()

    def settle_some(self, keys_max: int) -> bool:
        """Settle one slice of the keys from `begin_flush`; return False if some are left."""
        left_bytes = SLICE_HEAP_BYTES
        for held in self.stores.values():
            if held.flushing:
                keys = list(islice(held.flushing, keys_max))
                keys_max -= len(keys)
                left_bytes = held.settle(keys, left_bytes)
                if held.flushing:
                    return False
        return True

    def settle_all(self) -> None:
        for held in self.stores.values():
            held.settle_all()

    @property
    def dirty_keys(self) -> int:
        return sum(len(held.dirty) for held in self.stores.values())

    @property
    def unsettled_keys(self) -> int:
        """The dirty keys, and those that the running flush has yet to settle."""
        return sum(len(held.dirty) + len(held.flushing) for held in self.stores.values())
