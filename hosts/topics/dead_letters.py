"""The dead-letter lists of consumer groups.

A dead letter has its own copy of the message, so it outlives the topic's retention. The copy stays
until the message is done, and a retry reads it from there.
"""

import asyncio
import re
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.machine.commands import Command
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.topic_messages import Message
from quorate.hosts.topics import rows
from quorate.hosts.topics.attempts import Claim
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.group_index import GroupIndex

PAGE_LETTERS: Final = 1000
PAGE_BYTES: Final = 1 << 20
READ_ROWS: Final = 32
ID: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}")
Page = tuple[list[list[Any]], bool]
"""The fields of some `FailedMessage`s, and whether more follow."""


class Entry(NamedTuple):
    """What the cluster keeps about a dead letter, apart from the message."""

    group: str
    pattern: str
    attempts: int
    why: str
    at_ms: int
    size_bytes: int = 0
    """The size of the message. An old row lacks it."""


@dataclass(frozen=True)
class FailedMessage:
    """A message in the dead-letter list of a consumer group."""

    id: str
    """Identifies the dead letter for `Topic.retry` and `Topic.discard`."""
    group: str
    pattern: str
    attempts: int
    why: str
    """The error of the last attempt."""
    at: float
    """When it was dead-lettered, as a Unix timestamp."""
    encoded: bytes = field(repr=False)

    @property
    def message(self) -> Message[Any]:
        """The message, with its value as plain data. Raises `Unreadable`."""
        return rows.decode_row(self.encoded).message()


def check_id(id_: object) -> str:
    """Return the ID of a dead letter. Raises `UsageError` for anything else."""
    if not isinstance(id_, str) or not ID.fullmatch(id_):
        raise UsageError(f"invalid dead letter ID {id_!r:.60}: use an `id` from dead_letters()")
    return id_


def added(claim_key: str, entry: Entry, row: rows.Row) -> list[Command]:
    """Return the writes that replace a claim with a dead letter."""
    return [
        rows.delete(claim_key),
        rows.put(rows.DEAD + claim_key[1:], list(entry)),
        copied(claim_key, row),
    ]


def copied(claim_key: str, row: rows.Row) -> Command:
    """Return the write that keeps a copy of a claim's message."""
    return rows.put(rows.COPY + claim_key[1:], row.encode())


async def trim(background: BackgroundWork, group_id: str, index: GroupIndex, owner: str) -> None:
    """Delete the earliest dead letters of a group while they exceed their limit.

    This is for the cluster's own topic. Any other refuses publishes instead (`backlog.py`).
    """
    group = background.group
    prefix = rows.key_of(rows.DEAD, group_id, "")
    while (excess_bytes := index.dead_bytes - durable_message.DEAD_BYTES_MAX) > 0:
        keys: list[str] = []
        for row in group.machine.kv_range(prefix=prefix, ns=rows.NAMESPACE, limit=TXN_OPS_MAX // 2):
            if excess_bytes > 0:
                excess_bytes -= index.dead.get(int(row.key.removeprefix(prefix), 16), 0)
                keys.append(row.key)
        before_bytes = index.dead_bytes
        unchanged = [rows.still(key, rows.get(group.machine, key)) for key in keys]
        if await background.write(unchanged, [write for key in keys for write in removed(key)]):
            group.failures.dead_letters_deleted(owner, group.clock.monotonic())
        if index.dead_bytes == before_bytes:  # the index no longer follows the log
            return


def removed(key: str) -> list[Command]:
    """Return the writes that delete a dead letter, given its key or the key of its claim."""
    return [rows.delete(kind + key[1:]) for kind in (rows.DEAD, rows.COPY)]


def copy_of(machine: Machine, key: str) -> bytes | None:
    """Return the copy of a message, given the key of its dead letter or its claim."""
    return rows.get(machine, rows.COPY + key[1:])


async def page(background: BackgroundWork, topic: str, group: str, after: str) -> Page:
    """Return the dead letters that follow the ID `after`, of one group or ("") of all."""
    machine = background.group.machine
    prefix = rows.key_of(rows.DEAD, topic, "")
    start = prefix + (after and check_id(after).replace("-", "*") + "\0")
    found: list[list[Any]] = []
    size_bytes = 0
    while records := machine.kv_range(
        prefix=prefix, start=start, ns=rows.NAMESPACE, limit=READ_ROWS
    ):
        start = records[-1].key + "\0"
        for record in records:
            entry = from_fields(Entry, codec.loads(record.value))
            if group not in ("", entry.group):  # `+` sorts directly after `*`
                start = max(start, record.key.rpartition("*")[0] + "+")
                continue
            if (data := copy_of(machine, record.key)) is None:
                continue
            if len(found) >= PAGE_LETTERS or size_bytes >= PAGE_BYTES:
                return found, True
            id_ = record.key.removeprefix(prefix).replace("*", "-")
            found.append(
                [id_, *entry[:4], background.group.time.to_wall_ms(entry.at_ms) / 1000, data]
            )
            size_bytes += len(data)
        await asyncio.sleep(0)
    return found, False


async def retry(background: BackgroundWork, topic: str, id_: str, timeout_s: float) -> bool:
    """Give a dead letter back to its group with all its attempts. Return whether it existed."""
    group_id, position = check_id(id_).split("-")
    key = rows.key_of(rows.DEAD, topic, group_id, position)
    claim = rows.put(rows.CLAIM + key[1:], list(Claim(int(position, 16))))
    missing = [rows.still(key, None)]
    return not await background.write(missing, [], [rows.delete(key), claim], timeout_s=timeout_s)


async def discard(background: BackgroundWork, topic: str, id_: str, timeout_s: float) -> bool:
    """Delete a dead letter with its copy of the message. Return whether it existed."""
    key = rows.key_of(rows.DEAD, topic, *check_id(id_).split("-"))
    return not await background.write(
        [rows.still(key, None)], [], removed(key), timeout_s=timeout_s
    )
