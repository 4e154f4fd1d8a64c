"""Maps a key to its hash point, bucket, partition and owners.

Placement is a pure function of the ring and the key, and must never change between versions or
machines. It therefore uses CRC-32 and BLAKE2b, and not Python's `hash`.

The owners are the first `replicas` hosts in the partition's rendezvous ranking (Thaler and
Ravishankar, 1998). When a host joins or leaves, only the partitions that it gains or loses move.
"""

from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Literal, NamedTuple
from zlib import crc32

from quorate.consistency.merkle.tree import PAGES
from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import is_dict, is_int, is_list_or_tuple

PARTITIONS = PAGES
TOGETHER = "quorate."
"""The name prefix of internal stores; see `point`."""
HOSTS_MAX_HOSTS = 64
HOST_ID_MAX_BYTES = 255
EPOCH_MAX_RINGS = 1 << 53
RINGS_KEPT = 64
"""The number of rings whose rankings are cached in a process."""
REPLICAS_UNKNOWN = HOSTS_MAX_HOSTS + 1
"""The replica count of a store whose definition has not arrived: every host may own its keys."""

Shard = tuple[int, int]
"""(replica count, partition): the keys that always have the same owners."""


def lives_together(store: str) -> bool:
    """Return whether this store's keys are placed by their part before the first slash."""
    return store.startswith(TOGETHER)


def point(store: str, key: bytes) -> int:
    """Return a key's 32-bit point: the CRC-32 of its bytes, seeded with that of the store's name.

    In internal stores, only the part before the first slash is hashed. All keys of one agent thus
    have the same bucket and owners, and the owners receive the writes of a turn in one batch.
    """
    if store.startswith(TOGETHER):
        key = key.partition(b"/")[0]
    return crc32(key, crc32(store.encode()))


def partition_of(at: int) -> int:
    """The partition (0..255) of a point: its first 8 bits."""
    return at >> 24


def bucket_of(at: int) -> int:
    """The bucket (0..65535) of a point: its first 16 bits. A partition is 256 buckets in a row."""
    return at >> 16


# --- the ring -------------------------------------------------------------------------------------


class Ring(NamedTuple):
    """The sorted hosts that own data. During a move, `before` lists the previous hosts."""

    epoch: int
    hosts: tuple[str, ...]
    before: tuple[str, ...] | None = None

    @property
    def is_moving(self) -> bool:
        return self.before is not None

    @property
    def holders(self) -> set[str]:
        """The hosts that own data, or owned it before the present move."""
        return {*self.hosts, *(self.before or ())}

    @classmethod
    def of(cls, epoch: int, hosts: Iterable[str], before: Iterable[str] | None = None) -> Ring:
        """A ring of these hosts in any order. Raises UsageError where `from_plain` would."""
        return cls.from_plain(
            {
                "epoch": epoch,
                "hosts": list(hosts),
                "before": None if before is None else list(before),
            }
        )

    def to_plain(self) -> dict[str, Any]:
        """The record as kept in the strong plane: {"epoch", "hosts", "before"}."""
        before = None if self.before is None else list(self.before)
        return {"epoch": self.epoch, "hosts": list(self.hosts), "before": before}

    @classmethod
    def from_plain(cls, plain: Any) -> Ring:
        """Parse and validate an untrusted record. Raises `UsageError`."""
        if not is_dict(plain):
            raise UsageError(f"a ring is a map, not {type(plain).__name__}")
        if set(plain) != {"epoch", "hosts", "before"}:
            raise UsageError("a ring has exactly the fields epoch, hosts and before")
        epoch = plain["epoch"]
        if not is_int(epoch, 0, EPOCH_MAX_RINGS):
            raise UsageError("a ring's epoch is an integer from 0 to 2**53")
        before = plain["before"]
        return cls(
            epoch,
            _hosts(plain["hosts"], "hosts"),
            None if before is None else _hosts(before, "before"),
        )


def _hosts(value: object, field: str) -> tuple[str, ...]:
    if not is_list_or_tuple(value):
        raise UsageError(f"a ring's {field} is a list of host ids")
    if len(value) > HOSTS_MAX_HOSTS:
        raise UsageError(f"a ring's {field} names {len(value)} hosts; {HOSTS_MAX_HOSTS} at most")
    if not all(map(_is_host_id, value)):
        raise UsageError(f"a ring's {field} holds something that is not a host id")
    if len(set(value)) != len(value):
        raise UsageError(f"a ring's {field} names a host twice")
    return tuple(sorted(value))


def _is_host_id(host: object) -> bool:
    try:
        return isinstance(host, str) and 0 < len(host.encode()) <= HOST_ID_MAX_BYTES
    except UnicodeEncodeError:
        return False


# --- the ranking ----------------------------------------------------------------------------------


@lru_cache(maxsize=4 * HOSTS_MAX_HOSTS)
def weights(host: str) -> tuple[int, ...]:
    """The weight of a host in each of the 256 partitions: 64 bits of BLAKE2b each."""
    name = host.encode()
    return tuple(
        int.from_bytes(blake2b(name + b"\0" + bytes((partition,)), digest_size=8).digest())
        for partition in range(PARTITIONS)
    )


def ranking(hosts: Iterable[str], partition: int) -> tuple[str, ...]:
    """Sort hosts by descending weight in the partition, and then by ID."""
    return tuple(sorted(hosts, key=lambda host: (-weights(host)[partition], host)))


# --- look-up tables -------------------------------------------------------------------------------


class _Table(NamedTuple):
    """The hosts of each partition, for one replica count."""

    owners: tuple[tuple[str, ...], ...]
    former: tuple[tuple[str, ...], ...]
    destinations: tuple[tuple[str, ...], ...]


@lru_cache(maxsize=RINGS_KEPT)
def _rankings(hosts: tuple[str, ...]) -> tuple[tuple[str, ...], ...]:
    """The ranking in every partition."""
    return tuple(ranking(hosts, partition) for partition in range(PARTITIONS))


@lru_cache(maxsize=RINGS_KEPT)
def _table(hosts: tuple[str, ...], before: tuple[str, ...] | None, replicas: int) -> _Table:
    now = tuple(ranked[:replicas] for ranked in _rankings(hosts))
    then = now if before is None else tuple(r[:replicas] for r in _rankings(before))
    both = tuple(tuple(dict.fromkeys(a + b)) for a, b in zip(now, then, strict=True))
    return _Table(now, then, both)


class Placement:
    """Cached ownership look-ups for one ring. Callers must not modify it."""

    def __init__(self, ring: Ring) -> None:
        self.ring = ring
        self._tables: dict[int, _Table] = {}
        self._sets: dict[tuple[str, str, int], frozenset[int]] = {}

    def owners(self, partition: int, replicas: int) -> tuple[str, ...]:
        """The owners under the present hosts."""
        return self._table(replicas).owners[partition]

    def former(self, partition: int, replicas: int) -> tuple[str, ...]:
        """The owners under `before`; the present ones on a stable ring."""
        return self._table(replicas).former[partition]

    def destinations(self, partition: int, replicas: int) -> tuple[str, ...]:
        """The owners, then those under `before` that are not among them."""
        return self._table(replicas).destinations[partition]

    def owned(self, host: str, replicas: int) -> frozenset[int]:
        """The partitions that `host` owns."""
        return self._partitions("owners", host, replicas)

    def held(self, host: str, replicas: int) -> frozenset[int]:
        """The partitions whose updates go to `host`: owned now, or under `before`."""
        return self._partitions("destinations", host, replicas)

    def gained(self, host: str, replicas: int) -> frozenset[int]:
        """The partitions that `host` owns and did not own under `before`."""
        return self.owned(host, replicas) - self._partitions("former", host, replicas)

    def shared(self, one: str, other: str, replicas: int) -> frozenset[int]:
        """The partitions whose updates go to both hosts."""
        return self.held(one, replicas) & self.held(other, replicas)

    def _partitions(
        self, column: Literal["owners", "former", "destinations"], host: str, replicas: int
    ) -> frozenset[int]:
        """Return the partitions for which that column of the table names `host`."""
        key = column, host, replicas
        if key not in self._sets:
            rows = enumerate(getattr(self._table(replicas), column))
            self._sets[key] = frozenset(partition for partition, hosts in rows if host in hosts)
        return self._sets[key]

    def _table(self, replicas: int) -> _Table:
        table = self._tables.get(replicas)
        if table is None:
            table = self._tables[replicas] = _table(self.ring.hosts, self.ring.before, replicas)
        return table
