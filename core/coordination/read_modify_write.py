"""Atomic read-modify-write of a key, with optimistic concurrency.

Each attempt is a transaction that compares the revision that was read, so the function can be
called several times. Under a request ID, each attempt has its own scope and keeps its result. A
repeated request replays those results in order, without calling the function for them again.

The first attempt of an increment is a command that cannot lose to other writers. It has the scope
and the result of that transaction, so either can answer a repeat of the request.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.core.calls.retry import Retry
from quorate.core.errors import NotCommitted, UsageError
from quorate.core.group.idempotency import key_of
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, ops, results
from quorate.core.machine.expiry import TTL_LEASE
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.limits import IDS_MAX
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import KvRecord
from quorate.core.system.fence import unpinned
from quorate.core.values import codec, typed
from quorate.core.values.stored_values import read_for_update, with_unread
from quorate.core.values.typed.defaults import own_copy

CONFLICTS_MAX = 1000
"""After this many lost compares, a deadline is no longer extended."""
Modify = Callable[[bytes | None], bytes]
"""Maps an encoded value, or None for a missing key, to the new one."""
WriteExtender = Callable[[Awaitable[Applied], int], Awaitable[Applied]]
"""Sends more writes behind that of an attempt, given the key's lease after it, and returns the
attempt's result.
"""


class UpdateTarget(NamedTuple):
    """A key, and the TTL that it gets if it has no expiry yet."""

    ns: str
    key: str
    ttl_ms: int


class UpdateResult(NamedTuple):
    """The log position of an update, and the value that it wrote."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    value: Any


async def change(
    group: GroupTransport,
    target: UpdateTarget,
    modify: Modify,
    timeout: float | None,
    request_id: str | None = None,
    retry: Retry | int | None = None,
    by: int | None = None,
    on_progress: Callable[[], float] | None = None,
    add_writes: WriteExtender = lambda write, _: write,
) -> UpdateResult:
    """Replace the key's value with `modify(value)`. Pass `by` if `modify` only adds that amount.

    `on_progress` is called after each compare, and returns the least seconds to go on for. Raises
    the errors of `modify`, or `NotCommitted` if other writers win until the deadline.
    """
    ns, key, ttl_ms = target
    until = group.clock.monotonic() + group.seconds(timeout)

    def left() -> float:
        return max(0.0, until - group.clock.monotonic())

    def transfer_s(began: float) -> float:
        """The default timeout does not count the time that the first attempt spends on chunks."""
        return group.clock.monotonic() - began if timeout is None and tries == 1 else 0.0

    async def new_expiry() -> int | commands.Ttl:
        return ttl_ms and (ttl_ms, await group.ttl_start_ms(left()))

    async def prepare(command: commands.Command, value_bytes: int) -> tuple[commands.Command, int]:
        nonlocal until
        began, size_bytes = group.clock.monotonic(), value_bytes + 2 * len(key) + 64
        command, size_bytes, _ = await group.large.prepare(
            ns, command, size_bytes, timeout and left(), retry
        )
        until += transfer_s(began)
        return command, size_bytes

    async def propose(command: commands.Command, size_bytes: int) -> Applied:
        options = left(), name, retry
        return await once.propose(
            scope, command, size_bytes, *options, shape=ops.TXN, intent=intent, timeless=timeless
        )

    def read(left_s: float) -> Awaitable[KvRecord | None]:
        return group.read(level, max(0.0, left_s), Machine.kv_get, key, ns)

    async def attempt() -> Applied:
        nonlocal until, level
        if by is not None and tries == 1:
            with suppress(UsageError):  # `by` may not be a small integer
                command = commands.increment(key, by, await new_expiry(), ns)
                return await propose(*await prepare(command, 0))
        row = stored = await once.again(read, timeout=left(), request_id=name, retry=retry)
        if row is not None and is_reference(row.value):
            began = group.clock.monotonic()
            row = await group.large.current_row(row, ns, timeout and left())
            until += transfer_s(began)
        encoded, written, lease = b"", IDS_MAX, 0  # never matches: only fetches a stored result
        if name is None or not await group.read(
            "local", left(), Machine.knows_request, key_of(scope, name)
        ):
            try:
                encoded = modify(None if row is None else row.value)
            except Exception:
                if level != "local":
                    raise
                level = "linearizable"  # no compare will show whether the copy was stale
                if stored == await once.again(read, timeout=left(), request_id=name, retry=retry):
                    raise
                return await attempt()
            written, lease = (0, 0) if row is None else (row.mod_revision, row.lease)
            lease = lease or await new_expiry()
        # Not the version: a key that was deleted and created again repeats its versions.
        compare = commands.compare(key, "mod", "=", written, ns)
        then = [commands.put(key, encoded, lease, ns), commands.get(key, ns)]
        command, size_bytes = await prepare(commands.txn([compare], then), len(encoded))
        kept_lease = lease if isinstance(lease, int) else TTL_LEASE
        return await add_writes(propose(command, size_bytes), kept_lease)

    once = group.once
    name = once.name(request_id, retry)
    intent = request_id and [by, ttl_ms]  # a function cannot be compared
    timeless = [by, 0] if ttl_ms else None
    level = "local" if name is None else "linearizable"
    tries = 0
    with once.tracker.using(name):
        while left() > 0:
            tries += 1
            scope = f"update\0{ns}\0{key}\0{tries}"
            index, term, answer = await attempt()
            revision, held, parts = results.raise_for(answer, f"change {key!r}")
            if on_progress and tries < CONFLICTS_MAX:
                until = max(until, group.clock.monotonic() + on_progress())
            if held:
                if by is not None:
                    results.raise_for(parts[1], f"increment {key!r}")
                wide = results.is_failed(parts[1]) or is_reference(parts[1][0])  # so not a counter
                value = None if wide else codec.decode_value(parts[1][0])
                return UpdateResult(term, index, revision, value)
            behind = index > group.applied_index  # this host's disk is full, so its state lags
            level = "linearizable" if behind else "local"
    raise NotCommitted(
        f"change {key!r}: none of {tries} attempts succeeded before the deadline; other writers "
        "may keep changing the key"
    )


def modified(
    fn: Callable[[Any], Any], default: Any, kind: Any, what: str, data: bytes | None
) -> bytes:
    """Apply a user's function to an encoded value, or to `default`, and encode its result.

    Fields that `kind` does not read are kept.
    """
    if data is None:
        present, unread = own_copy(default), None
    else:
        stored = codec.read_value(data, what, keeps_bytes=True)
        present, unread = read_for_update(stored, kind, what)
    value = applied(fn, present, kind, what)
    return with_unread(codec.encode_value(value, marks_enums=True), value, unread)


def applied(fn: Callable[[Any], Any], present: Any, kind: Any, what: str) -> Any:
    """Return `fn(present)`. Raises `UsageError` unless that is a value of the type `kind`."""
    with unpinned():
        value = fn(present)
    if hasattr(value, "__await__"):
        value.close()
        raise UsageError(
            f"{what}: update() takes a plain, synchronous function, not a coroutine function"
        )
    if value is None:
        raise UsageError(
            f"{what}: the function passed to update() returned None, so nothing was stored: "
            "return the new value, or use put() to store None"
        )
    if kind is not None:
        typed.check(value, kind, f"the new value of {what}")
    return value
