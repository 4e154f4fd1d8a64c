"""The steps that transfer differing states in both directions.

This host first merges and syncs the peer's states, and only then sends what the peer still lacks.
It therefore never sends a state that the peer's has superseded.
"""

from array import array
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any

from quorate.consistency.merkle import messages
from quorate.consistency.merkle.chunks import ContextStep, FetchStep, absorb, pushed
from quorate.consistency.merkle.ports import Message
from quorate.consistency.merkle.steps import (
    BUCKET_KEYS_MAX,
    LISTED_BUCKETS_MAX,
    LISTING_BYTES_MAX,
    SCANNED_BYTES_MAX,
    STATES_BYTES_MAX,
    STATES_MAX_KEYS,
    Next,
    Round,
    Step,
    Stop,
    exported,
    weight,
)
from quorate.consistency.merkle.tree import BUCKETS, pack
from quorate.core.values.codec import Malformed


class ListStep:
    """Fetches the states that this host lacks in some buckets, and learns which the peer lacks."""

    what = "list"

    def __init__(self, store: str, buckets: Sequence[int], *, after: str | None = None) -> None:
        self._store = store
        self._buckets = buckets
        self._after = after
        self._taken: list[int] = []
        self._keys: dict[int, str] = {}

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        counts: list[int] = []
        own = array("Q")
        scanned_max = whole.scanned_bytes + SCANNED_BYTES_MAX
        for bucket in self._buckets[:LISTED_BUCKETS_MAX]:
            if 8 * len(own) > LISTING_BYTES_MAX or whole.scanned_bytes >= scanned_max:
                break
            rows = whole.bucket(self._store, bucket)[:BUCKET_KEYS_MAX]
            own.extend(digest for _, digest in rows)
            self._keys.update((digest, key) for key, digest in rows)
            counts.append(len(rows))
            self._taken.append(bucket)
        beyond = self._buckets[len(self._taken) :]
        rest = ListStep(self._store, beyond) if beyond else None
        body = {
            "store": self._store,
            "at": pack(self._taken, "H"),
            "counts": pack(counts, "I"),
            "own": pack(own),
            "after": self._after,
        }
        return body, rest

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        entries = messages.entries_of(answer, self._store)
        upto = messages.number_of(answer, "upto", len(self._taken))
        after = messages.key_of(answer, "after")
        want = messages.digests_of(answer, "want")
        wanted = [self._keys[digest] for digest in want if digest in self._keys]
        long = messages.strings_of(answer, "long")
        if len(wanted) != len(want) or (not upto and after is None and not (entries or long)):
            raise Malformed("an exchange response requests unlisted keys or makes no progress")
        steps: list[Step] = []
        for key in long:
            back: list[Step] = [SendStep(self._store, keys=[key])] if key in wanted else []
            steps.append(FetchStep(self._store, key, back))
        if upto < len(self._taken):
            steps.append(ListStep(self._store, self._taken[upto:], after=after))

        def absorbed(steps: list[Step]) -> None:
            same = {e[1] for e in entries if whole.data.export(self._store, e[1]) == e[2]}
            same.update(long)  # sent back after they have been fetched
            if lacking := [key for key in wanted if key not in same]:
                steps.append(SendStep(self._store, keys=lacking))
            then(steps)

        absorb(whole, self._store, entries, steps, absorbed, stop)


class PullStep:
    """Fetches everything in partitions that are empty on this host."""

    what = "pull"

    def __init__(
        self, store: str, partitions: Sequence[int], first: int = 0, after: str | None = None
    ) -> None:
        self._store = store
        self._partitions = partitions[: messages.PARTITIONS_PER_PULL]
        self._rest = partitions[messages.PARTITIONS_PER_PULL :]
        self._first = first
        self._after = after

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        body = {
            "store": self._store,
            "parts": messages.bitmap(self._partitions),
            "first": self._first,
            "after": self._after,
        }
        return body, PullStep(self._store, self._rest) if self._rest else None

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        entries = messages.entries_of(answer, self._store)
        next_one = messages.number_of(answer, "next", BUCKETS)
        after = messages.key_of(answer, "after")
        long = messages.strings_of(answer, "long")
        if next_one < self._first or (next_one < BUCKETS and not (entries or long)):
            raise Malformed("an exchange response makes no progress")
        steps: list[Step] = [FetchStep(self._store, key, []) for key in long]
        if next_one < BUCKETS:
            steps.append(PullStep(self._store, self._partitions, next_one, after))
        absorb(whole, self._store, entries, steps, then, stop)


class SendStep:
    """Sends the given keys, or everything in the given buckets and partitions."""

    what = "push"

    def __init__(
        self,
        store: str,
        *,
        keys: Iterable[str] = (),
        buckets: Iterable[int] = (),
        partitions: Iterable[int] = (),
    ) -> None:
        self._store = store
        self._keys = deque(keys)
        self._buckets = deque(buckets)
        self._partitions = deque(partitions)
        self._count = 0

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        states: list[list[Any]] = []
        size = 0
        while size < STATES_BYTES_MAX and len(states) < STATES_MAX_KEYS and self._has_key(whole):
            key = self._keys[0]
            if whole.data.is_long(self._store, key, whole.part_bytes):
                if not states:
                    self._keys.popleft()
                    return None, ContextStep(self._store, key, self._rest())
                break
            if (data := exported(whole.data, self._store, key)) is not None:
                size += weight(key, data)
                if states and size > STATES_BYTES_MAX:
                    break
                states.append([key, data])
            self._keys.popleft()
        self._count = len(states)
        if not states:
            return None, self._rest()
        return {"store": self._store, "states": states, "gone": [], "cut": {}}, self._rest()

    def _has_key(self, whole: Round) -> bool:
        """Open the next buckets until a key is waiting; False when all are sent."""
        while not self._keys:
            if self._buckets:
                self._keys.extend(k for k, _ in whole.bucket(self._store, self._buckets.popleft()))
            elif self._partitions:
                self._buckets += whole.tree(self._store).used_buckets(self._partitions.popleft())
            else:
                return False
        return True

    def _rest(self) -> SendStep | None:
        if not (self._keys or self._buckets or self._partitions):
            return None
        rest = SendStep(self._store)  # takes the queues over: copying them each time is quadratic
        rest._keys, rest._buckets, rest._partitions = self._keys, self._buckets, self._partitions
        return rest

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        pushed(whole, self._store, self._count, answer, [], then, stop)


class SyncStep:
    """The last step: both hosts sync, so neither drops what the other has only in memory."""

    what = "sync"

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        return {}, None

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        whole.data.barrier(lambda: then([]))
