"""Tracks the size of an agent's state, and enforces `state_bytes_max`.

A turn that grows the state beyond the limit is rejected before anything is written. A turn that
shrinks it is always accepted. An exact count reads every key, so it is done only when the estimate
exceeds the limit, and not again until the state has changed some more.
"""

import asyncio
from typing import Final, NamedTuple

from quorate.consistency.replica.states import KeyState, RegisterState
from quorate.core.coordination.key_pages import key_pages
from quorate.core.errors import LimitExceeded
from quorate.core.machine.large_values import size_of
from quorate.core.machine.timestamped_records import read_stamped
from quorate.hosts.agents.state.buffer import LARGE_BYTES_MIN, TurnBuffer
from quorate.hosts.agents.state.deleted_values import free_later, freed_bytes, is_deleted
from quorate.hosts.agents.state.keys import NAMESPACE, TURN
from quorate.hosts.agents.state.progress import Progress

PAGE_KEYS: Final = 256


class StateUsage(NamedTuple):
    """Bytes of keys and values, after a turn."""

    local: int
    strong: int
    sizes: dict[str, int]
    """The sizes of the keys that the turn writes strongly."""


async def check_usage(progress: Progress, buffer: TurnBuffer) -> StateUsage:
    """Return the size of the state after the turn. Raises `LimitExceeded`."""
    usage = progress.usage
    if not usage.known:
        usage.strong = await _count_strong(progress)
        usage.known = True
    after = _after(progress, buffer)
    total = after.local + after.strong
    if total > usage.bytes_max and total > usage.total:
        now = progress.plane.clock.monotonic()
        if progress.is_home and usage.worth_counting(now):
            usage.local = await _count_local(progress)
            usage.strong = await _count_strong(progress)
            usage.counted_bytes = usage.total
            usage.counted_s = now
            after = _after(progress, buffer)
            total = after.local + after.strong
        for key, value in buffer.puts.items():
            if value is None and key not in buffer.strong:
                total -= freed_bytes(progress, key)
        if total > usage.bytes_max and total > usage.total:
            raise LimitExceeded(
                f"agent {progress.keys.agent!r} would store {total} bytes, state_bytes_max is "
                f"{usage.bytes_max}; the turn was rolled back"
            )
    return after


def _after(progress: Progress, buffer: TurnBuffer) -> StateUsage:
    usage = progress.usage
    core = progress.keyspace
    prefix = len(progress.keys.prefix)
    local = usage.local
    strong = usage.strong
    read = progress.plane.replica.read
    name = core.name
    for key, value in buffer.puts.items():
        if value is not None:
            local += len(key) - prefix + len(value)
    for key in buffer.puts.keys() | buffer.strong.keys():
        state = read(name, key)
        if type(state) is RegisterState and state.stamp > core.floor(key):
            local -= _plain_bytes(state, len(key) - prefix)
    local += buffer.op_bytes
    sizes: dict[str, int] = {}
    for key, value in buffer.strong.items():
        before = usage.sizes.get(key)
        if before is None:
            present = None if is_deleted(progress, key) else core.record(key).value
            before = 0 if present is None else len(key) - prefix + size_of(present)
        sizes[key] = size = 0 if value is None else len(key) - prefix + len(value)
        strong += size - before
    return StateUsage(max(0, local), max(0, strong), sizes)


def _plain_bytes(state: RegisterState, key_bytes: int) -> int:
    entries = state.entries
    if len(entries) != 1:
        return sum(key_bytes + len(e.value) for e in entries if e.value is not None)
    value = entries[0].value
    return 0 if value is None else key_bytes + len(value)


def _state_bytes(state: KeyState | None, key_bytes: int) -> int:
    if state is None or state.is_dead:
        return 0
    if isinstance(state, RegisterState):
        return _plain_bytes(state, key_bytes)
    return key_bytes + len(state.encode()[1])


async def _count_local(progress: Progress) -> int:
    """Count the bytes of the agent's keys in this host's replica that no strong write hides."""
    replica = progress.plane.replica
    name = progress.keyspace.name
    prefix = progress.keys.prefix
    total = 0
    after = ""
    while True:
        page = replica.keys_under(name, prefix, after, PAGE_KEYS)
        for key in page:
            state = replica.read(name, key)
            is_replaced = type(state) is RegisterState and state.stamp <= progress.keyspace.floor(
                key
            )
            if not (is_replaced or key.startswith(TURN, len(prefix))):
                total += _state_bytes(state, len(key) - len(prefix))
        if len(page) < PAGE_KEYS:
            return total
        after = page[-1]
        await asyncio.sleep(0)


def _is_hidden(progress: Progress, key: str) -> bool:
    """Return whether a weaker delete is the key's newest write. Only an owner can tell."""
    state = progress.plane.replica.read(progress.keyspace.name, key) if progress.is_home else None
    return state is not None and not progress.keyspace.view(key).exists


async def _count_strong(progress: Progress) -> int:
    """Count the bytes of the agent's strong records in this host's copy of the Raft group.

    Deleted values that an earlier activation could not free are freed now, and are not counted.
    """
    machine = progress.plane.group.machine
    prefix = progress.keys.prefix
    if not progress.plane.strong.has_any(progress.keyspace.name):
        return 0
    total = 0
    async for page in key_pages(machine, NAMESPACE, prefix, PAGE_KEYS):
        for row in page:
            value = read_stamped(row.value)[1]
            if value is None or row.key.startswith(progress.keys.redo):
                continue
            if size_of(value) >= LARGE_BYTES_MIN and _is_hidden(progress, row.key):
                free_later(progress, row.key)
            elif not is_deleted(progress, row.key):
                total += len(row.key) - len(prefix) + size_of(value)
    return total
