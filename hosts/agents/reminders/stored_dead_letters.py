"""Lists, retries and trims the dead letters that the Raft group stores.

Such a letter is the row of its message, marked in place, and a row in the index `DEAD`.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.core.errors import Refused
from quorate.core.machine import commands
from quorate.core.machine.large_values import size_of
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from quorate.hosts.agents.messaging.dead_letters import (
    DeadLetter,
    RetryableLetter,
    letter_id,
    owner_of,
)
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.durable_message import (
    DEAD,
    DurableMessage,
    hook_of,
    line_of,
    list_as_dead,
    read_message,
    target_of,
)
from quorate.hosts.agents.model.transactions import same_version, transact
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.context import AgentContext

PAGE_ROWS: Final = 16
DEAD_ROWS: Final = 1000
"""How many dead letters a cleanup reads on average."""
CALL_S: Final = 5.0
CLEANUP: Final = "the cleanup of stored messages"


async def delete_rows(context: AgentContext, keys: Sequence[str], namespace: str) -> None:
    """Delete rows that nothing needs any more. After a failure, the next cleanup does."""
    if keys:
        command = commands.txn([], [commands.delete(key, namespace) for key in keys])
        with context.error_log.attempt(CLEANUP):
            await context.group.propose(command, 64 * len(keys) + sum(map(len, keys)), CALL_S)


class StoredDeadLetters:
    """Those dead letters, as one host sees them."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._group = context.group
        self._listed: dict[str, str] = {}
        """The ID of each dead letter that was last listed -> the key of its row in `DEAD`."""
        self._dead_credit_rows = 0
        """While it is negative, the cleanups pay for the last count of the dead letters."""

    async def add(self, row: KvRecord, message: DurableMessage, why: str) -> None:
        """Make a message a dead letter, unless it was handled meanwhile."""
        written = _rewritten(row, message, why)
        command = commands.txn(
            [same_version(row, AGENT_MESSAGES)],
            [
                commands.put(row.key, written, ns=AGENT_MESSAGES),
                list_as_dead(message, row.key, ""),
            ],
        )
        with self._context.error_log.attempt(CLEANUP):
            size_bytes = len(written) + 2 * len(row.key)
            if await transact(self._group, command, size_bytes, CALL_S, CLEANUP):
                text = f"message {row.key!r} was dead-lettered"
                self._group.failures.failed("messages", text, why)

    async def trim(self) -> None:
        """Trim the dead letters of each class to their limit, oldest first."""
        self._dead_credit_rows = min(0, self._dead_credit_rows + DEAD_ROWS)
        if self._dead_credit_rows:
            return
        group = self._group
        sizes: Counter[str] = Counter()
        for row in group.machine.kv_rows_reverse("", DEAD):
            self._dead_credit_rows -= 1
            if not self._dead_credit_rows % PAGE_ROWS:
                await asyncio.sleep(0)
            if not (dead := self._read_dead(row.key)):
                await delete_rows(self._context, [row.key], DEAD)
                continue
            record, message = dead
            key = record.key
            owner = owner_of(group, target_of(key), read_stamped(row.value)[1])
            large_bytes = size_of(message.body) - len(message.body)
            sizes[owner] += durable_message.DEAD_OVERHEAD_BYTES + len(record.value) + large_bytes
            if sizes[owner] <= durable_message.DEAD_BYTES_MAX:
                continue
            command = commands.txn(
                [same_version(record, AGENT_MESSAGES)],
                [commands.delete(key, AGENT_MESSAGES), commands.delete(row.key, DEAD)],
            )
            with self._context.error_log.attempt(CLEANUP):
                await group.propose(command, 2 * len(row.key), CALL_S)
                group.failures.dead_letters_deleted(owner, group.clock.monotonic())

    def read(self, name: str | None) -> Iterator[DeadLetter | None]:
        """Read the dead letters that the Raft group stores for an agent or all, oldest first.

        A row that is skipped yields None, so that the reader can pause after any row.
        """
        if name is None:
            self._listed.clear()
        for row in self._group.machine.kv_rows("", DEAD):
            is_wanted = name in (None, target_of(row.key.partition("*")[2]))
            if letter := self._letter(row.key) if is_wanted else None:
                self._listed[letter.id] = row.key
            yield letter

    def with_id(self, id_: str) -> list[DeadLetter]:
        """Return the dead letter with this ID, if it was listed here."""
        letter = self._letter(self._listed.pop(id_, ""))
        return [letter] if letter else []

    def _read_dead(self, listed: str) -> tuple[KvRecord, DurableMessage] | None:
        """Return the row and the message that a key of `DEAD` lists, unless it was retried."""
        record = self._group.machine.kv_get(listed.partition("*")[2], AGENT_MESSAGES)
        message = record and read_message(record.value)
        return (record, message) if record and message and message.why else None

    def _letter(self, listed: str) -> DeadLetter | None:
        if not (dead := self._read_dead(listed)):
            return None
        record, message = dead
        key = record.key
        kind = hook_of(key, message) or "tell"
        sender = "client" if "*client" in line_of(key) else message.sender
        at = self._group.time.to_wall_ms(message.at_ms) / 1000
        letter = DeadLetter(at, target_of(key), message.method, kind, sender, message.why)
        # A periodic reminder rewrites its letter. Others get a new ID each time they fail.
        id_ = letter_id(key if kind == "reminder" else f"{key} {record.version}")
        body = loaded(self._group.machine, message.body)
        return RetryableLetter.of(letter, id_, body, partial(self._again, listed))

    async def _again(self, listed: str) -> None:
        key = listed.partition("*")[2]
        if not (dead := self._read_dead(listed)):
            raise Refused(f"the message to agent {target_of(key)!r} is no longer a dead letter")
        record, message = dead
        data = _rewritten(record, message, "")
        command = commands.txn(
            [same_version(record, AGENT_MESSAGES)],
            [commands.put(key, data, ns=AGENT_MESSAGES), commands.delete(listed, DEAD)],
        )
        what = f"send a message to agent {target_of(key)!r} again"
        if not await transact(self._group, command, 2 * len(listed) + len(data), None, what):
            raise Refused(f"the dead letter of agent {target_of(key)!r} has changed meanwhile")


def _rewritten(row: KvRecord, message: DurableMessage, why: str) -> bytes:
    """Return the next value of a message's row: a dead letter, or pending if `why` is empty."""
    return codec.dumps([read_stamped(row.value)[0] + 1, message._replace(why=why).encode()])
