"""Deduplicates calls by request ID, so that a repeat gets the first result.

Invariants: an ID, its result and the turn's writes are one strong commit, so every host and every
later activation sees all of them or none. The first call is committed or has failed before
a repeat starts. A turn that raised stores nothing, and a repeat runs it again.

The caller releases a generated ID once it has the result, unless an attempt had an unknown outcome
and so may still arrive. The release follows the path of the call, and deletes the result.
"""

import heapq
import sys
from collections.abc import Callable, Collection
from functools import lru_cache
from hashlib import blake2b
from itertools import batched
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from quorate.consistency.store.rpc import RELEASE
from quorate.core.coordination.key_pages import key_pages
from quorate.core.errors import LimitExceeded, NoQuorum, Overloaded, UsageError
from quorate.core.group import fingerprints
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.group.request_id_release import Forget
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.values import codec
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.agents.model.envelope import decode_call, encode_call, encode_within
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import IMPLICIT, OWNER
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.unknown_commits import CommitResolver
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, loaded

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.classes import Method
    from quorate.hosts.agents.model.message import Message
    from quorate.hosts.agents.model.turn import Turn

NAMESPACE: Final = "quorate.requests"
KEPT_S: Final = 3600.0
"""A request ID that the caller chose is remembered for this long after its result."""
IMPLICIT_KEPT_S: Final = 300.0
"""A derived ID outlasts its owner, because an abandoned attempt may still be running."""
RELEASED: Final = 2
"""The value of `IMPLICIT` if the caller releases the ID once its journal has the result."""
REQUESTS_MAX: Final = 100_000
REQUESTS_BYTES_MAX: Final = 64 << 20
"""The limits on one agent's stored results. Beyond them, new requests with an ID are rejected."""
ANSWER_BYTES_MAX: Final = 1 << 20
PAGE_ROWS: Final = 64
PAUSE_S: Final = 0.01
CALL_S: Final = 5.0
_signature: Final = lru_cache(maxsize=4096)(call_signature)
IsUnfinished = Callable[[Machine, Any], bool]


class Answer(NamedTuple):
    """The result of the first request with this ID."""

    value: Any
    fingerprint: bytes = b""


def call_fingerprint(group: Group, agent: str, message: Message, method: Method) -> bytes:
    """Return the fingerprint of a call, whether its arguments are passed by position or by name."""
    options = message.options or {}
    caller = options.get(fingerprints.CALLER, fingerprints.UNKNOWN_CALLER)
    if caller == fingerprints.UNKNOWN_CALLER:
        return b""
    try:
        body = message.body or encode_call(message.args, message.kwargs, method.name)
        args, kwargs = decode_call(body)
        named = _signature(method.function).bind(None, *args, **kwargs).arguments
        intent = codec.canonical(codec.encode_value(named))
    except TypeError, UsageError:  # the call itself reports invalid arguments
        return b""
    return group.once.fingerprint(agent, options["request_id"], intent, caller)


def release_name(request_id: str) -> str:
    """Return the name of an ask in a `RequestTracker`.

    It differs from the ID, which the method may pass on to writes that must keep it.
    """
    return f"ask\0{request_id}"


def on_release(group: Group, message: Message, forget: Forget, record: object) -> None:
    """Have `record` forgotten when the caller releases the ask's ID, if that is a generated one."""
    options = message.options or {}
    if ("kept_s" in options or options.get(IMPLICIT) == RELEASED) and STREAM not in options:
        name = release_name(options.get("request_id", ""))
        group.once.tracker.track(name, is_remote=True)
        group.once.tracker.add_record(name, forget, record)


class ReleaseAt(NamedTuple):
    """Passes releases on to another host. Equal instances share one message."""

    group: Group
    peer: str

    def __call__(self, names: list[str]) -> None:
        self.group.requests.notify(self.peer, RELEASE, names)


class _Sizes(dict[str, int]):
    """The sizes of the results that one activation has stored, by key."""

    total_bytes = 0

    def discard(self, key: str) -> None:
        self.total_bytes -= self.pop(key, 0)


class _DeleteResults(NamedTuple):
    """Deletes released results. Equal instances share their commands."""

    group: Group

    def __call__(self, results: list[tuple[_Sizes, str]]) -> None:
        for page in batched(results, PAGE_ROWS, strict=False):
            deletes = [commands.delete(key, NAMESPACE) for _, key in page]
            self.group.once.submit_deletion(commands.txn([], deletes), 64 * len(page))
            for sizes, key in page:
                sizes.discard(key)


class _State(Protocol):
    def begin(self, turn: Turn) -> TurnBuffer: ...


class _StateHolder(Protocol):
    """What this module needs of `Activation`, which imports it."""

    state: _State


class StoredResults:
    """The stored results of one activation."""

    __slots__ = ("_kept", "_progress", "_resolver", "_sizes")

    def __init__(self, progress: Progress, resolver: CommitResolver) -> None:
        self._progress = progress
        self._resolver = resolver
        self._kept: list[tuple[int, str]] = []
        """A heap of (expiry time, key) for the results that this activation stored."""
        self._sizes = _Sizes()

    async def find(
        self, id_: str, message: Message, names: Collection[str], until: float
    ) -> Answer | None:
        """Return the stored result, or None if the request is new.

        `names` has all names of a renamed method. Raises `NoQuorum`, `Overloaded`, `UsageError`.
        """
        progress = self._progress
        agent = progress.keys.agent
        method = message.method
        if progress.holder.degraded:
            raise NoQuorum(
                f"agent {agent!r}, {method}: without a majority it is not known whether request "
                f"{id_!r:.60} was answered before; the call was not started"
            )
        if progress.in_doubt:
            await self._resolver.settle(until)
        group = progress.plane.group
        record = group.machine.kv_get(self._key(id_), NAMESPACE)
        row = None if record is None else _row(record.value)
        if row is not None:
            _, first, answer, *more = row
            if first != method and first not in names:
                raise UsageError(
                    f"agent {agent!r}: request ID {id_!r:.60} was already used for {first!r}, not "
                    f"{method!r}: give each request its own ID"
                )
            return Answer(codec.decode_with_bytes(loaded(group.machine, answer)), *more[1:2])
        if message.has_option(IMPLICIT):  # the caller did not ask for this limit
            return None
        kept = self._kept
        sizes = self._sizes
        now_ms = group.time.now_ms()
        while kept and (kept[0][0] < now_ms or kept[0][1] not in sizes):
            sizes.discard(heapq.heappop(kept)[1])
        if len(sizes) >= REQUESTS_MAX or sizes.total_bytes >= REQUESTS_BYTES_MAX:
            raise Overloaded(
                f"agent {agent!r}, {method}: the agent already stores the results of {len(sizes)} "
                f"requests ({sizes.total_bytes} bytes), which is its limit; the call was not "
                "started"
            )
        return None

    def has(self, id_: str) -> bool:
        """Return whether a result is stored. No commit may be in doubt."""
        record = self._progress.plane.group.machine.kv_get(self._key(id_), NAMESPACE)
        return record is not None and _row(record.value) is not None

    async def keep(self, id_: str, value: object, turn: Turn, fingerprint: bytes = b"") -> None:
        """Add the result and the call's fingerprint to the turn's commit. Raises `UsageError`."""
        method = turn.message.method
        options = turn.message.options or {}
        is_implicit = IMPLICIT in options
        kept_s = min(IMPLICIT_KEPT_S if is_implicit else KEPT_S, options.get("kept_s", KEPT_S))
        what = f"agent {self._progress.keys.agent!r}, {method}"
        answer = encoded(value, what, is_limited=not is_implicit)
        group = self._progress.plane.group
        key = self._key(id_)
        sizes = self._sizes
        end_ms = group.time.now_ms() + int(kept_s * 1000)
        buffer = cast(_StateHolder, turn.activation).state.begin(turn)
        if is_implicit and len(answer) > VALUE_BYTES_MAX:
            answer = await group.large.upload(answer)
            buffer.uploads += (answer,)
        # The 0 keeps the place of a checksum that stored rows may have.
        more = [0, fingerprint, options.get(OWNER, "")] if fingerprint or OWNER in options else []
        buffer.add_row(NAMESPACE, key, codec.dumps([end_ms, method, answer, *more]))
        buffer.result_bytes = len(answer)
        if not is_implicit:
            heapq.heappush(self._kept, (end_ms, key))
            sizes.total_bytes += len(answer) - sizes.get(key, 0)  # a commit may have failed
            sizes[key] = len(answer)
        on_release(group, turn.message, _DeleteResults(group), (sizes, key))

    def _key(self, id_: str) -> str:
        return blake2b(f"{self._progress.keys.scope}\0{id_}".encode(), digest_size=20).hexdigest()


def encoded(value: object, what: str, *, is_limited: bool = True) -> bytes:
    """Encode a result for storage. Raises `UsageError`."""
    answer = encode_within(value, f"{what}: the result", sys.maxsize)
    if is_limited and len(answer) > ANSWER_BYTES_MAX:
        raise LimitExceeded(
            f"{what}: the result has {len(answer)} bytes, but a call with a request ID can store "
            f"at most {ANSWER_BYTES_MAX}; the turn was rolled back"
        )
    return answer


def _row(data: bytes) -> list[Any] | None:
    """Decode a row into [expiry time, method, result], and perhaps [0, fingerprint, owner]."""
    row = read_stamped(data)[1]
    return None if row is None else codec.loads(row)


async def forget_old(group: Group, now_ms: int, revision: int, is_unfinished: IsUnfinished) -> int:
    """Delete the results and receipts that no unfinished work may need, and return how many.

    Args:
        group: The Raft group.
        now_ms: The cluster time by which a result must have expired.
        revision: The revision by which a receipt must have been written.
        is_unfinished: Returns whether the owner with which a row's fields begin may call again.
    """

    def is_old_result(record: KvRecord) -> bool:
        row = _row(record.value)
        return row is None or (row[0] < now_ms and not is_unfinished(group.machine, row[5:]))

    def is_old_receipt(record: KvRecord) -> bool:
        row = codec.show_value(record.value, "receipt", record.key)
        return record.mod_revision <= revision and not is_unfinished(group.machine, row)

    forgotten = 0
    for namespace, is_old in ((NAMESPACE, is_old_result), (RECEIPTS, is_old_receipt)):
        async for page in key_pages(group.machine, namespace, "", PAGE_ROWS, PAUSE_S):
            if deletes := [commands.delete(row.key, namespace) for row in page if is_old(row)]:
                await group.propose(commands.txn([], deletes), 64 * len(deletes), CALL_S)
                forgotten += len(deletes)
    return forgotten
