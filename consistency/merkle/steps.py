"""The interface and shared state of the steps of an exchange.

A step builds one bounded request and turns the response into further steps. Concurrent updates are
safe, because a later state always contains the state that existed at the start.

    RootsStep -> NodesStep -> ListStep (both have data) -> SendStep (what the peer lacks)
              -> PullStep (this host has none)          -> CollectedStep (what was collected here)
              -> SendStep (the peer has none)
    For a large state: FetchStep, then SendStep -> ContextStep -> UploadStep.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Protocol

from quorate.consistency.crdt.limits import COLLECTIONS
from quorate.consistency.merkle.ports import Message, Replica
from quorate.consistency.merkle.tree import BucketTree
from quorate.core.values import codec

STATES_BYTES_MAX = 224 << 10
"""The size of the states in one message, to keep it under 256 KiB. One state may be larger."""
STATES_MAX_KEYS = 256
"""States in one message. Each side handles a message in one turn of its event loop."""
SCANNED_BYTES_MAX = 2 << 20
"""One request or answer stops listing buckets when it has read this much from the disk."""
LISTING_BYTES_MAX = 64 << 10
LISTED_BUCKETS_MAX = 256
BUCKET_KEYS_MAX = 24_000
"""The digests listed for one bucket. Beyond this, the peer sends some redundant states."""
LOWER_LEVEL = 3
CRDT_WEIGHT = 24
"""A CRDT's bytes count this many times, because each side handles its elements one by one."""
_CRDT_KINDS = tuple(map(codec.dumps, COLLECTIONS))
_NOTHING = BucketTree()


@dataclass(slots=True)
class Round:
    """The data, scope and counters that all steps of one exchange share."""

    data: Replica
    partitions: tuple[int, ...]
    part_bytes: int
    """A larger state is transferred in parts of about this size."""
    actors: tuple[int, ...] = ()
    applied: dict[int, int] | None = None
    others: dict[str, int] = field(default_factory=dict)
    keys_sent: int = 0
    keys_received: int = 0
    keys_changed: int = 0
    buckets_differing: int = 0
    scanned_bytes: int = 0
    """Read by `bucket` so far."""

    def tree(self, store: str) -> BucketTree:
        return self.data.tree(store) if store in self.data.stores() else _NOTHING

    def bucket(self, store: str, bucket: int) -> list[tuple[str, int]]:
        """Return the keys of a bucket with their digests. An empty bucket costs no disk read."""
        if not self.tree(store).bucket(bucket):
            return []
        rows = self.data.bucket(store, bucket)
        self.scanned_bytes += rows.size_bytes
        return rows


Next = Callable[["list[Step]"], None]
Stop = Callable[[str], None]


class Step(Protocol):
    """One request and its answer."""

    what: str

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        """Return the request body (None to send nothing), and a step for any remaining work."""
        ...

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        """Process the response, then call `then(steps)` or `stop(why)`. Raises `Malformed`."""
        ...


def weight(key: str, data: bytes) -> int:
    """Return what an exported state counts towards `STATES_BYTES_MAX`."""
    return len(key) + len(data) * (CRDT_WEIGHT if data.startswith(_CRDT_KINDS, 1) else 1)


def exported(data: Replica, store: str, key: str) -> bytes | None:
    """The bytes of a key's state; None when there is no such key (any more)."""
    state = data.export(store, key)
    return None if state is None else codec.dumps(state)
