"""Atomic read-modify-write of a key, with optimistic concurrency.

Each attempt is a transaction that compares the revision that was read, so the function can be
called several times. Under a request ID, each attempt has its own scope and keeps its result. A
repeated request replays those results in order, without calling the function for them again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.core import codec, typed
from quorate.core.errors import NotCommitted, UsageError
from quorate.core.group import large_values
from quorate.core.group.idempotency import key_of
from quorate.core.group.namespaces import is_reserved
from quorate.core.group.transport import GroupTransport
from quorate.core.group.ttl import check_ttl, require_start_ms
from quorate.core.machine import commands, results
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.limits import IDS_MAX
from quorate.core.machine.machine import Machine
from quorate.core.retry import Retry


class UpdateResult(NamedTuple):
    """The log position of an update, and the value that it wrote."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    value: Any


async def change(
    group: GroupTransport,
    ns: str,
    key: str,
    fn: Callable[[Any], Any],
    default: Any,
    timeout: float | None,
    request_id: str | None,
    retry: Retry | int | None,
    ttl: float | None = None,
    kind: Any = None,
) -> UpdateResult:
    """Replace the key's value, or `default`, with `fn(value)`.

    `ttl` applies if the key has no expiry yet. Raises the errors of `fn`, or `NotCommitted` if
    other writers win every attempt until the deadline.
    """
    ttl_ms = 0 if ttl is None else check_ttl(ttl, 0)
    until = group.clock.monotonic() + group.seconds(timeout)

    def left() -> float:
        return max(0.0, until - group.clock.monotonic())

    def transfer_s(began: float) -> float:
        """The default timeout does not count the time that the first attempt spends on chunks."""
        return group.clock.monotonic() - began if timeout is None and tries == 1 else 0.0

    once = group.once
    name = once.name(request_id, retry)
    level = "local" if name is None else "linearizable"
    tries = 0
    with once.tracker.using(name):
        while left() > 0:
            row, tries = await group.read(level, left(), Machine.kv_get, key, ns), tries + 1
            if row is not None and is_reference(row.value):
                began = group.clock.monotonic()
                row = await group.large.current_row(row, ns, timeout and left())
                until += transfer_s(began)
            scope = f"update\0{ns}\0{key}\0{tries}"
            encoded, written, lease = b"", IDS_MAX, 0  # never matches: only fetches a stored result
            if name is None or not await group.read(
                "local", left(), Machine.knows_request, key_of(scope, name)
            ):
                present = default if row is None else codec.read_value(row.value, "key", key)
                if row is not None and kind is not None:
                    present = typed.read(present, kind, f"key {key!r}")
                encoded = _next(fn, present, kind, key)
                written, lease = (0, 0) if row is None else (row.mod_revision, row.lease)
                if ttl_ms and not lease:
                    lease = (ttl_ms, await require_start_ms(group, left()))
            uploads: list[bytes] = []
            if large_values.is_large(encoded) and not is_reserved(ns):
                commands.validate(commands.delete(key, ns))  # check the key before the upload
                began = group.clock.monotonic()
                encoded = await group.large.upload(encoded, timeout and left(), retry)
                uploads, until = [encoded], until + transfer_s(began)
            # Not the version: a key that was deleted and created again repeats its versions.
            compare = commands.compare(key, "mod", "=", written, ns)
            then = [commands.put(key, encoded, lease, ns), commands.get(key, ns)]
            command = commands.with_uploads(uploads, commands.txn([compare], then))
            size_bytes = len(encoded) + 2 * len(key) + 64
            if name is None:
                index, term, answer = await group.propose(command, size_bytes, left())
            else:
                index, term, answer = await once.propose(
                    scope, command, size_bytes, left(), name, retry
                )
            revision, held, found = results.raise_for(answer, f"change {key!r}")
            if held:
                wide = results.is_failed(found[1]) or is_reference(found[1][0])  # so not a counter
                value = None if wide else codec.decode_value(found[1][0])
                return UpdateResult(term, index, revision, value)
            behind = index > group.applied_index  # this host's disk is full, so its state lags
            level = "linearizable" if behind else "local"
    raise NotCommitted(
        f"change {key!r}: other writers changed the key first in all {tries} attempts before the "
        "deadline"
    )


def _next(fn: Callable[[Any], Any], present: Any, kind: Any, key: str) -> bytes:
    value = fn(present)
    if hasattr(value, "__await__"):
        value.close()
        raise UsageError("update() takes a plain function, not a coroutine function")
    if kind is not None:
        typed.check(value, kind, f"the new value of key {key!r}")
    return codec.encode_value(value)
