"""The Merkle tree of one store, with 65,536 buckets.

A bucket's digest is the XOR of its keys' digests, so keys can be added and removed in any order. A
node's digest is a hash of its 16 children, or 0 if they are all empty. Equal digests mean equal
contents, except with probability 2**-64 per comparison.

    level 0: 1 root | 1: 16 | 2: 256 partitions | 3: 4,096 | 4: 65,536 buckets

A partition is a node of level 2, and is stored as one page of 256 bucket digests. The nodes above
the buckets are recomputed lazily, for changed pages only. The design is that of Dynamo's Merkle
trees (DeCandia et al., 2007), with a fixed shape.
"""

import itertools
import sys
from array import array
from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from quorate.core.errors import UsageError
from quorate.core.values.codec import Malformed

BUCKETS: Final = 65_536
PAGES: Final = 256
PAGE_BUCKETS: Final = BUCKETS // PAGES
PAGE_BYTES: Final = PAGE_BUCKETS * 8
FAN_OUT: Final = 16
BUCKET_LEVEL: Final = 4
PARTITION_LEVEL: Final = 2
WIDTH: Final = (1, 16, 256, 4_096, BUCKETS)
"""How many nodes each level has."""

ROOTS_KEPT: Final = 64

_SWAP: Final = sys.byteorder == "big"


def key_digest(key: bytes, state: bytes) -> int:
    """The 64-bit digest of one key: BLAKE2b over its length, the key and its canonical state."""
    hasher = blake2b(len(key).to_bytes(4, "little"), digest_size=8)
    hasher.update(key)
    hasher.update(state)
    return int.from_bytes(hasher.digest(), "little")


def pack(numbers: Iterable[int], kind: str = "Q") -> bytes:
    """Encode digests, or numbers of another `array` type, as little-endian bytes."""
    return _bytes_of(array(kind, numbers))


def unpack(data: bytes, kind: str = "Q") -> array[int]:
    """Reverse `pack`. Raises `Malformed` if the last number is cut off."""
    numbers: array[int] = array(kind)
    if len(data) % numbers.itemsize:
        raise Malformed(f"{len(data)} bytes are not a row of {8 * numbers.itemsize}-bit numbers")
    numbers.frombytes(data)
    if _SWAP:
        numbers.byteswap()
    return numbers


def children(level: array[int], node: int) -> array[int]:
    """Return the digests in `level` of the children of a node one level above it."""
    return level[node * FAN_OUT : (node + 1) * FAN_OUT]


class BucketTree:
    """The digests of one store. Only `toggle` and `load_page` change them."""

    def __init__(self) -> None:
        self._levels = [array("Q", bytes(8 * width)) for width in WIDTH]
        self._stale = bytearray(PAGES)  # pages whose nodes above the buckets are out of date
        self._unsaved = bytearray(PAGES)  # pages changed since the last `take_unsaved`
        self._roots: dict[frozenset[int], int] = {}
        """A cache of `root_of` results."""

    # --- updates ----------------------------------------------------------------------------------

    def toggle(self, bucket: int, digest: int) -> None:
        """Add a key's digest to a bucket (0 to 65535), or remove it if it is already included."""
        self._levels[4][bucket] ^= digest
        page = bucket >> 8
        self._stale[page] = self._unsaved[page] = 1

    # --- queries ----------------------------------------------------------------------------------

    def root_of(self, partitions: Iterable[int]) -> int:
        """One digest of these partitions alone, in any order; 0 when there is nothing in them."""
        self._freshen()
        wanted = frozenset(partitions)
        root = self._roots.get(wanted)
        if root is None:
            nodes = self._levels[PARTITION_LEVEL]
            root = _node(array("Q", map(nodes.__getitem__, sorted(wanted))))
            if len(self._roots) >= ROOTS_KEPT:
                self._roots.clear()  # a peer may ask for any set
            self._roots[wanted] = root
        return root

    def level(self, number: int, first: int = 0, count: int | None = None) -> array[int]:
        """The digests of `count` nodes of a level from `first` on: a copy.

        Raises UsageError outside the level.
        """
        if not 0 <= number < len(WIDTH):
            raise UsageError(f"a tree has the levels 0 to {BUCKET_LEVEL}, not {number}")
        end = WIDTH[number] if count is None else first + count
        if not 0 <= first <= end <= WIDTH[number]:
            raise UsageError(f"level {number} has {WIDTH[number]} nodes, not {first} to {end}")
        if number != BUCKET_LEVEL:
            self._freshen()
        return self._levels[number][first:end]

    def bucket(self, bucket: int) -> int:
        """The digest of one bucket; 0 when it holds nothing."""
        return self._levels[BUCKET_LEVEL][bucket]

    def used_buckets(self, partition: int) -> list[int]:
        """Return the buckets of a partition that hold a key, in order."""
        return list(
            itertools.compress(itertools.count(partition * PAGE_BUCKETS), self._digests(partition))
        )

    def rehash(self) -> int:
        """Bring the nodes up to date now, and return how many pages were hashed for that."""
        pages = self._stale.count(1)
        self._freshen()
        return pages

    # --- persistence ------------------------------------------------------------------------------

    def page(self, page: int) -> bytes:
        """Return the 256 bucket digests of a partition as 2,048 bytes."""
        return _bytes_of(self._digests(page))

    def load_page(self, page: int, data: bytes) -> None:
        """Load a saved result of `page`. Raises `UsageError` if it is invalid."""
        if not 0 <= page < PAGES or len(data) != PAGE_BYTES:
            raise UsageError(f"page {page} of {len(data)} bytes is not a page of bucket digests")
        first = page * PAGE_BUCKETS
        self._levels[BUCKET_LEVEL][first : first + PAGE_BUCKETS] = unpack(data)
        self._stale[page] = 1
        self._unsaved[page] = 0

    def take_unsaved(self) -> list[int]:
        """Return the pages changed since the last call."""
        pages = [page for page in range(PAGES) if self._unsaved[page]]
        self._unsaved = bytearray(PAGES)
        return pages

    # --- internals --------------------------------------------------------------------------------

    def _digests(self, page: int) -> array[int]:
        first = page * PAGE_BUCKETS
        return self._levels[BUCKET_LEVEL][first : first + PAGE_BUCKETS]

    def _freshen(self) -> None:
        """Recompute the nodes above changed pages: at most 4,369 hashes, or about 5 ms."""
        at = self._stale.find(1)
        if at < 0:
            return
        _, upper, partitions, lower, buckets = self._levels
        touched: set[int] = set()
        while at >= 0:
            for node in range(at * FAN_OUT, (at + 1) * FAN_OUT):
                lower[node] = _node(buckets[node * FAN_OUT : (node + 1) * FAN_OUT])
            partitions[at] = _node(children(lower, at))
            touched.add(at // FAN_OUT)
            at = self._stale.find(1, at + 1)
        for node in touched:
            upper[node] = _node(children(partitions, node))
        self._levels[0][0] = _node(upper)
        self._stale = bytearray(PAGES)
        self._roots.clear()


def _node(digests: array[int]) -> int:
    """Hash a node's children, or return 0 if they are all empty."""
    packed = _bytes_of(digests)
    if packed.count(0) == len(packed):
        return 0
    return int.from_bytes(blake2b(packed, digest_size=8).digest(), "little")


def _bytes_of(digests: array[int]) -> bytes:
    if _SWAP:
        digests = digests[:]
        digests.byteswap()
    return digests.tobytes()
