"""Lists, measures, retries and discards the dead letters that the Raft group stores.

Such a letter is the row of its message, marked in place, and a row in the index `DEAD`.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.core.errors import QuorateError, Refused
from quorate.core.machine import commands
from quorate.core.machine.large_values import size_of
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from quorate.hosts.agents.messaging.dead_letters import (
    Action,
    DeadLetter,
    DeadLetters,
    ListedLetter,
    letter_id,
    no_longer_dead,
    owner_of,
)
from quorate.hosts.agents.messaging.kept_tells import UnhandledTell
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.durable_message import (
    DEAD,
    DurableMessage,
    hook_of,
    list_as_dead,
    read_message,
    sender_of,
    target_of,
)
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.transactions import deletion_of, same_version, transact
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.context import AgentContext

PAGE_ROWS: Final = 16
DEAD_ROWS: Final = 1000
"""How many dead letters a cleanup decodes on average."""
KNOWN_ROW_RATIO: Final = 0.05
"""The cost of a dead letter that was measured before, relative to that."""
CALL_S: Final = 5.0
CLEANUP: Final = "the cleanup of stored messages"


async def delete_rows(context: AgentContext, keys: Sequence[str], namespace: str) -> None:
    """Delete rows that nothing needs any more. After a failure, the next cleanup does."""
    if keys:
        command = commands.txn([], [commands.delete(key, namespace) for key in keys])
        with context.error_log.attempt(CLEANUP):
            await context.group.propose(command, 64 * len(keys) + sum(map(len, keys)), CALL_S)


class StoredDeadLetters:
    """Those dead letters, as one host sees them. `resend` sends a plain tell."""

    def __init__(
        self, context: AgentContext, unstored: DeadLetters, resend: Callable[[UnhandledTell], None]
    ) -> None:
        self._resend = resend
        self._context = context
        self._unstored = unstored
        self._full = unstored.full_in_group
        """The owners whose dead letters fill their limit. This object updates the set."""
        self._measured: dict[str, tuple[int, str, int]] = {}
        """The key of a row in `DEAD` -> its revision, its `owner_of` and its letter's bytes."""
        self._sizes: Counter[str] = Counter()
        self._group = context.group
        self._listed: dict[str, str] = {}
        """The ID of each dead letter that was last listed -> the key of its row in `DEAD`."""
        self._dead_credit_rows = 0.0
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

    @property
    def needs_measuring(self) -> bool:
        """Whether there are dead letters, or were at the last measurement."""
        return bool(self._measured or self._group.machine.kv_range(ns=DEAD, limit=1))

    async def measure(self) -> None:
        """Find the classes whose dead letters fill their limit. Each letter is decoded once."""
        self._dead_credit_rows = min(0, self._dead_credit_rows + DEAD_ROWS)
        if self._dead_credit_rows:
            return
        measured: dict[str, tuple[int, str, int]] = {}
        sizes: Counter[str] = Counter()
        for count, row in enumerate(self._group.machine.kv_rows("", DEAD), 1):
            if not count % PAGE_ROWS:
                await asyncio.sleep(0)
            size = self._measured.get(row.key)
            self._dead_credit_rows -= KNOWN_ROW_RATIO if size else 1
            if size is None or size[0] != row.mod_revision:
                size = self._size_of(row)
            if size:
                measured[row.key] = size
                sizes[size[1]] += size[2]
            elif self._group.leads:
                command = deletion_of([row], DEAD)
                with self._context.error_log.attempt(CLEANUP):
                    await self._group.propose(command, 2 * len(row.key), CALL_S)
        self._measured = measured
        self._sizes = sizes
        self._note_full()

    def _size_of(self, row: KvRecord) -> tuple[int, str, int] | None:
        if not (dead := self._read_dead(row.key)):
            return None
        record, message = dead
        owner = owner_of(self._group, target_of(record.key), read_stamped(row.value)[1])
        large_bytes = size_of(message.body) - len(message.body)
        size_bytes = durable_message.DEAD_OVERHEAD_BYTES + len(record.value) + large_bytes
        return row.mod_revision, owner, size_bytes

    def _note_full(self) -> None:
        self._full.clear()
        limit_bytes = durable_message.DEAD_BYTES_MAX
        self._full.update(owner for owner, size in self._sizes.items() if size >= limit_bytes)

    def oldest_s(self) -> float:
        """Return how long ago the message of the oldest dead letter was sent, or 0."""
        for row in self._group.machine.kv_range(ns=DEAD, limit=PAGE_ROWS):
            if dead := self._read_dead(row.key):
                return (self._group.time.now_ms() - dead[1].at_ms) / 1000
        return 0.0

    def read(self, name: str | None) -> Iterator[ListedLetter | None]:
        """Read the dead letters that the Raft group stores for an agent or all, oldest first.

        A row that is skipped yields None, so that the reader can pause after any row.
        """
        if name is None:
            self._listed.clear()
        for row in self._group.machine.kv_rows("", DEAD):
            is_wanted = name in (None, target_of(row.key.partition("*")[2]))
            if letter := self._letter(row.key) if is_wanted else None:
                self._listed[letter.handle] = row.key
            yield letter

    def with_id(self, id_: str) -> list[ListedLetter]:
        """Return the dead letter with this ID, if it was listed here."""
        letter = self._letter(self._listed.pop(id_, ""))
        return [letter] if letter else []

    def _read_dead(self, listed: str) -> tuple[KvRecord, DurableMessage] | None:
        """Return the row and the message that a key of `DEAD` lists, unless it was retried."""
        record = self._group.machine.kv_get(listed.partition("*")[2], AGENT_MESSAGES)
        message = record and read_message(record.value)
        return (record, message) if record and message and message.why else None

    def _describe(self, key: str, message: DurableMessage) -> DeadLetter:
        kind = hook_of(key, message) or "tell"
        sender = sender_of(key, message)
        at = self._group.time.to_wall_ms(message.at_ms) / 1000
        return DeadLetter(at, target_of(key), message.method, kind, sender, message.why)

    def _letter(self, listed: str) -> ListedLetter | None:
        if not (dead := self._read_dead(listed)):
            return None
        record, message = dead
        key = record.key
        letter = self._describe(key, message)
        # A periodic reminder rewrites its letter. Others get a new ID each time they fail.
        id_ = letter_id(key if letter.kind == "reminder" else f"{key} {record.version}")
        body = loaded(self._group.machine, message.body)
        return ListedLetter.of(letter, id_, body or None, partial(self.act, listed))

    async def act(self, listed: str, action: Action) -> None:
        """Retry or discard the letter that a key of `DEAD` lists."""
        key = listed.partition("*")[2]
        if not (dead := self._read_dead(listed)):
            raise no_longer_dead(target_of(key))
        record, message = dead
        # An unnamed agent gets no stored messages. Whoever deletes its letter sends the tell.
        is_resent = action == "retry" and home_of(target_of(key)) is not None
        size_bytes = 2 * len(listed)
        if action == "retry" and not is_resent:
            write = commands.put(key, _rewritten(record, message, ""), ns=AGENT_MESSAGES)
            size_bytes += len(record.value)
        else:
            write = commands.delete(key, AGENT_MESSAGES)
        same = same_version(record, AGENT_MESSAGES)
        command = commands.txn([same], [write, commands.delete(listed, DEAD)])
        what = f"{action} a dead letter of agent {target_of(key)!r}"
        if is_resent:
            message = message._replace(body=loaded(self._group.machine, message.body))
            send = partial(self._send_or_keep, self._describe(key, message), message)
            is_done = await self._unstored.writer.remove(command, size_bytes, what, send)
        else:
            is_done = await transact(self._group, command, size_bytes, None, what)
        if not is_done:
            raise Refused(f"the dead letter of agent {target_of(key)!r} has changed meanwhile")
        if size := self._measured.get(listed):  # the caller need not wait for a measurement
            self._measured[listed] = 0, size[1], 0
            self._sizes[size[1]] -= size[2]
            self._note_full()

    def _send_or_keep(self, letter: DeadLetter, message: DurableMessage) -> None:
        """Send the tell of a deleted letter. If that raises, it becomes a dead letter again."""
        options = dict(message.options or {})
        tell = UnhandledTell(
            message.sender, letter.target, message.method, message.body, options, None
        )
        try:
            self._resend(tell)
        except QuorateError:
            self._unstored.keep(letter, message, partial(self._resend, tell))
            raise


def _rewritten(row: KvRecord, message: DurableMessage, why: str) -> bytes:
    """Return the next value of a message's row: a dead letter, or pending if `why` is empty."""
    return codec.dumps([read_stamped(row.value)[0] + 1, message._replace(why=why).encode()])
