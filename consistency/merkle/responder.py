"""The responding side of an exchange.

Each request is answered from the current data with one bounded message, so the responder keeps no
session and an exchange can be restarted at any point. A push is answered once it is durable, and
the number of waiting pushes per peer is limited. A malformed request raises and changes nothing.
"""

from array import array
from collections import Counter
from collections.abc import Callable
from itertools import chain
from typing import Any

from quorate.consistency.crdt.delta_chunks import START
from quorate.consistency.merkle import messages
from quorate.consistency.merkle.chunks import seen_here
from quorate.consistency.merkle.hashing import TreeHasher
from quorate.consistency.merkle.initiator import ExchangeConfig
from quorate.consistency.merkle.ports import AbsorbResult, Message, Replica
from quorate.consistency.merkle.steps import (
    LISTED_BUCKETS_MAX,
    LOWER_LEVEL,
    SCANNED_BYTES_MAX,
    STATES_BYTES_MAX,
    STATES_MAX_KEYS,
    Round,
    exported,
    weight,
)
from quorate.consistency.merkle.tree import (
    BUCKET_LEVEL,
    BUCKETS,
    FAN_OUT,
    PAGES,
    PARTITION_LEVEL,
    children,
    pack,
)
from quorate.core.values import codec
from quorate.core.values.codec import Malformed

LONG_KEYS_MAX = 100
"""The maximum number of large keys listed in one response."""
Reply = Callable[[dict[str, Any]], None]


class ExchangeResponder:
    """Answers the exchange requests of all peers."""

    def __init__(self, data: Replica, settings: ExchangeConfig, hashing: TreeHasher) -> None:
        self._data = data
        self._hashing = hashing
        self._view = Round(data, (), part_bytes=settings.part_bytes)
        self._pushes_max = settings.pushes_per_peer_max
        self._waiting: Counter[str] = Counter()
        self.answered = self.busy = self.keys_sent = self.keys_received = self.parts_sent = 0

    def on_request(self, peer: str, request: Message, reply: Reply) -> None:
        """Answer with `reply(body)`, now or after a sync. Raises `UsageError` if malformed."""
        match request.get("o"):
            case "roots":
                partitions = messages.partitions_of(request, "parts")
                roots = messages.map_of(request, "roots", int)
                self._hashing.then(
                    roots, lambda applied: reply(self._roots(partitions, roots, applied))
                )
            case "nodes":
                reply(self._nodes(request))
            case "list":
                self._reply_states(self._list(request), reply)
            case "pull":
                self._reply_states(self._pull(request), reply)
            case "seen":
                store = messages.text_of(request, "store")
                key = messages.text_of(request, "key")
                reply({"seen": seen_here(self._view, store, key)})
            case "part":
                self._part(request, reply)
            case "sync":
                self._data.barrier(lambda: reply({}))
            case "push":
                self._push(peer, request, reply)
            case what:
                raise Malformed(f"an exchange message has the unknown operation {str(what)[:40]!r}")
        self.answered += 1

    def _reply_states(self, body: dict[str, Any], reply: Reply) -> None:
        """Reply once the states are on disk, so that no crash lets their dots be reused."""
        self.keys_sent += len(body["states"])
        if body["states"]:
            self._data.barrier(lambda: reply(body))
        else:
            reply(body)

    def _roots(
        self, partitions: list[int], roots: dict[str, int], applied: dict[int, int]
    ) -> dict[str, Any]:
        nodes: dict[str, bytes] = {}
        for store, theirs in roots.items():
            tree = self._view.tree(store)
            if tree.root_of(partitions) != theirs:
                level = tree.level(PARTITION_LEVEL)
                nodes[store] = pack(level[partition] for partition in partitions)
        others = {name: n for name, n in self._data.stores().items() if name not in roots}
        return {
            "actors": list(self._data.own_actors),
            "applied": applied,
            "nodes": nodes,
            "others": others,
        }

    def _nodes(self, request: Message) -> dict[str, Any]:
        store = messages.text_of(request, "store")
        partitions = messages.shorts_of(request, "at", PAGES)
        if len(partitions) > messages.PARTITIONS_PER_STEP:
            raise Malformed("an exchange message asks for too many partitions at once")
        theirs = messages.digests_of(request, "own", len(partitions) * FAN_OUT)
        tree = self._view.tree(store)
        lower = tree.level(LOWER_LEVEL)
        at: list[int] = []
        own = array("Q")
        for place, partition in enumerate(partitions):
            for node, their in enumerate(children(theirs, place), partition * FAN_OUT):
                if lower[node] != their:
                    at.append(node)
                    own += tree.level(BUCKET_LEVEL, node * FAN_OUT, FAN_OUT)
        return {"at": pack(at, "H"), "own": pack(own)}

    def _list(self, request: Message) -> dict[str, Any]:
        store = messages.text_of(request, "store")
        buckets = messages.shorts_of(request, "at", BUCKETS)
        if len(buckets) > LISTED_BUCKETS_MAX:
            raise Malformed("an exchange message lists too many buckets at once")
        counts = messages.counts_of(request, "counts", len(buckets))
        theirs = messages.digests_of(request, "own", sum(counts))
        after = messages.key_of(request, "after")
        answer = _Answer(self._view, store)
        place = upto = 0
        for bucket, count in zip(buckets, counts, strict=True):
            listed = set(theirs[place : place + count])
            place += count
            if not answer.take(self._view.bucket(store, bucket), listed, after):
                break
            after = None
            upto += 1
            if answer.has_read_enough:
                break
        return {
            "states": answer.states,
            "upto": upto,
            "after": answer.after,
            "want": pack(answer.want),
            "long": answer.long,
        }

    def _pull(self, request: Message) -> dict[str, Any]:
        store = messages.text_of(request, "store")
        partitions = messages.partitions_of(request, "parts")
        first = messages.number_of(request, "first", BUCKETS - 1)
        after = messages.key_of(request, "after")
        answer = _Answer(self._view, store)
        ended = BUCKETS
        for bucket in chain.from_iterable(map(self._view.tree(store).used_buckets, partitions)):
            if bucket < first:
                continue
            since = after if bucket == first else None
            is_full = answer.has_read_enough and (answer.states or answer.long)
            if is_full or not answer.take(self._view.bucket(store, bucket), set(), since):
                ended = bucket
                break
        return {
            "states": answer.states,
            "next": ended,
            "after": answer.after,
            "long": answer.long,
        }

    def _part(self, request: Message, reply: Reply) -> None:
        store = messages.text_of(request, "store")
        key = messages.text_of(request, "key")
        seen = messages.plain_of(request, "seen")
        after = messages.place_of(request, "after") or START
        found = None
        if store in self._data.stores():
            found = self._data.part(store, key, self._view.part_bytes, after, seen)
        if found is None:
            reply({"state": None, "next": None})
            return
        state, place = found
        body = {"state": codec.dumps(state), "next": place}
        self.keys_sent += place is None
        self.parts_sent += 1
        self._data.barrier(lambda: reply(body))

    def _push(self, peer: str, request: Message, reply: Reply) -> None:
        store = messages.text_of(request, "store")
        entries = messages.entries_of(request, store)
        cut = messages.vector_of(request, "cut")
        entries += [[store, key, ["gone", cut]] for key in messages.strings_of(request, "gone")]
        if self._waiting[peer] >= self._pushes_max:
            self.busy += 1
            reply({"busy": True})
            return

        def absorbed(result: AbsorbResult) -> None:
            self._waiting[peer] -= 1
            gone = [key for _, key in result.gone]
            body: dict[str, Any] = {"gone": gone, "cut": dict(result.cut) if gone else {}}
            reply(body if result.failed is None else {**body, "failed": result.failed})

        self._waiting[peer] += 1
        try:
            if request.get("more") is True and len(entries) == 1:
                self._data.absorb_part(entries[0], messages.size_of(request), absorbed)
            else:
                self._data.absorb(entries, absorbed)
        except BaseException:
            self._waiting[peer] -= 1
            raise
        self._data.settle(STATES_MAX_KEYS)  # otherwise a later call settles all of them at once
        self.keys_received += len(entries)


class _Answer:
    """Builds the response to one `list` or `pull` request."""

    def __init__(self, view: Round, store: str) -> None:
        self._view, self._data, self._store = view, view.data, store
        self._scanned_max = view.scanned_bytes + SCANNED_BYTES_MAX
        self._size = 0
        self.states: list[list[Any]] = []
        self.long: list[str] = []
        """The keys whose states the peer must request in parts."""
        self.want: list[int] = []
        self.after: str | None = None
        """The last key looked at in the bucket that did not fit whole."""

    @property
    def has_read_enough(self) -> bool:
        """Whether further buckets are left to the next request."""
        return self._view.scanned_bytes >= self._scanned_max

    def take(self, rows: list[tuple[str, int]], listed: set[int], after: str | None) -> bool:
        """Add the states of a bucket whose digests are not `listed`. Return False if not all fit.

        Keys are taken in sorted order, so a key that changes between requests keeps its position.
        """
        self.after = after
        for key, digest in sorted(rows):
            if digest in listed or (after is not None and key <= after):
                continue
            if len(self.states) >= STATES_MAX_KEYS or self._size >= STATES_BYTES_MAX:
                return False
            if self._data.is_long(self._store, key, self._view.part_bytes):
                if len(self.long) >= LONG_KEYS_MAX:
                    return False
                self.long.append(key)
            elif data := exported(self._data, self._store, key):
                if self.states and self._size + weight(key, data) > STATES_BYTES_MAX:
                    return False
                self._size += weight(key, data)
                self.states.append([key, data])
            self.after = key
        self.after = None
        self.want += listed.difference(digest for _, digest in rows)
        return True
