"""Stores the state of a limit, breaker or barrier as keys ("rows") in the group.

A key is `name NUL part` and a value is `[FORMAT, ...]`. Hosts never compare their own clocks: a
row that must expire is attached to a lease that is never renewed.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from math import ceil
from typing import Any, Final, NamedTuple, cast

from quorate.core.coordination.kv import KV, RANGE_KEYS_MAX
from quorate.core.coordination.txn import size_bytes
from quorate.core.errors import (
    Compacted,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Unavailable,
    Unreadable,
    UsageError,
)
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch
from quorate.core.machine import argument_checks, commands, results
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from quorate.core.values.value_checks import check_text

LIMITS: Final = "quorate.limits"
BREAKERS: Final = "quorate.breakers"
BARRIERS: Final = "quorate.barriers"
FORMAT: Final = 1
NAME_BYTES_MAX: Final = 300
AGAIN_S: Final = 0.1
"""The wait between attempts while the group is unavailable."""


class Row(NamedTuple):
    """A decoded row. `created` and `written` are revisions."""

    fields: list[Any]
    created: int
    written: int
    lease: int


def check_name(kind: str, name: str) -> str:
    """Return the name, or raise `UsageError` if it is invalid."""
    name = check_text(name, f"the name of a {kind}")
    argument_checks.text(f"name of a {kind}", name, NAME_BYTES_MAX)
    if "\0" in name:
        raise UsageError(f"the name of a {kind} must not contain the character NUL")
    return name


def check_number(what: str, value: float, low: float, high: float) -> float:
    """Return the number, or raise `UsageError` if it is out of range."""
    if type(value) not in (int, float) or not low <= value <= high:
        raise UsageError(f"{what} must be a number from {low:g} to {high:g}, not {value!r:.60}")
    return value


def may_pass(transport: GroupTransport, error: QuorateError) -> bool:
    """Return whether the error is transient, so that a retry can succeed."""
    over = transport.stopped or isinstance(error, RemovedFromCluster)
    return isinstance(error, Unavailable) and not over


class Rows:
    """The rows of one limit, breaker or barrier. `what` names it in error messages."""

    def __init__(self, transport: GroupTransport, namespace: str, name: str, what: str) -> None:
        self._transport = transport
        self._namespace = namespace
        self.prefix = f"{name}\0"
        self.what = what
        self.revision = 0
        """The revision of the last read."""

    async def read(
        self, level: str = "linearizable", timeout: float | None = None
    ) -> dict[str, Row]:
        """Read all rows at one revision, and return them by part."""
        found, more, self.revision = await self._transport.read(
            level, timeout, Machine.kv_page, self.prefix, "", self._namespace, RANGE_KEYS_MAX
        )
        if more:
            raise Overloaded(f"{self.what} has more than {RANGE_KEYS_MAX} rows")
        skip = len(self.prefix)
        return {
            one.key[skip:]: Row(
                self.fields(one.value), one.create_revision, one.mod_revision, one.lease
            )
            for one in found
        }

    def fields(self, value: bytes) -> list[Any]:
        """Decode a row's value. Raises `Unreadable`."""
        row = codec.read_value(value, "a row of", self.what)
        if type(row) is not list or row[:1] != [FORMAT]:
            raise Unreadable(f"{self.what} was written by a later release: install that one", value)
        return cast("list[Any]", row)[1:]

    def watch(self) -> Watch:
        """Watch for changes since the last read."""
        return self._transport.watch("kv", self.prefix, self._namespace, self.revision + 1)

    async def wait_changed(self, seconds: float) -> None:
        """Wait up to `seconds` for a change since the last read."""
        with suppress(TimeoutError, Compacted):
            async with asyncio.timeout(seconds):
                await self.watch().take_page()

    def put(self, part: str, *fields: Any, lease: int = 0) -> Command:
        value = codec.encode_value([FORMAT, *fields])
        return commands.put(self.prefix + part, value, lease, self._namespace)

    def delete(self, part: str) -> Command:
        return commands.delete(self.prefix + part, self._namespace)

    def same(self, part: str, row: Row | None) -> Command:
        """Return a comparison that is true if the row is unchanged since it was read."""
        written = 0 if row is None else row.written
        return commands.compare(self.prefix + part, "mod", "=", written, self._namespace)

    def not_on(self, part: str, lease: int) -> Command:
        """Return a comparison that is true unless the row is attached to `lease`."""
        return commands.compare(self.prefix + part, "lease", "!=", lease, self._namespace)

    async def write(self, *writes: Command, given: Sequence[Command] = ()) -> bool:
        """Apply the writes atomically. Return False if a comparison in `given` is false."""
        command = commands.txn(given, writes)
        _, _, answer = await self._transport.propose(command, size_bytes(command), None)
        return bool(results.raise_for(answer, self.what)[1])

    def on(self, part: str, lease: int) -> Command:
        """Return a comparison that is true if the row is attached to `lease`."""
        return commands.compare(self.prefix + part, "lease", "=", lease, self._namespace)

    async def delete_all(self, timeout: float | None) -> bool:
        """Delete all rows, and return whether there were any."""
        kv = KV(self._transport, self._namespace)
        return bool((await kv.delete_prefix(self.prefix, timeout=timeout)).deleted)

    async def timer(self, seconds: float, lease: int = 0) -> int:
        """Grant a lease that is never renewed and lasts at least `seconds` from this call."""
        lease = lease or self._transport.new_id()
        command = commands.lease_grant(ceil(seconds * 1000), lease)
        _, _, answer = await self._transport.propose(command, 32, None)
        results.raise_for(answer, self.what)
        return lease
