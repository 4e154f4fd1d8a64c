"""Reads a topic from a cursor, delivering each message once.

A reader's only state is its cursor: a log position, and how far it has read ahead in strands
(sequences of messages from one publisher) whose messages have no position yet. It reads ahead only
at the end of the log, and skips those messages when they appear in the log. Messages that were
dropped before they were read cause an error, never a silent gap.
"""

import asyncio
import re
from contextlib import suppress
from typing import Final

from quorate.core.errors import Compacted, Unavailable, UsageError
from quorate.core.group.signals import Signal
from quorate.core.group.watch import AFTER_CATCH_UP
from quorate.core.machine.patterns import Pattern
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.message_index import Log, Logs, Waiter
from quorate.hosts.topics.rows import Row
from quorate.hosts.topics.unsequenced import UnsequencedMessages

CURSOR: Final = re.compile(r"[0-9]{1,19}(\.[0-9a-f]{16}-[0-9]{1,19}){0,1000}")
BEHIND_S: Final = 0.05
BREATH_MESSAGES: Final = 256
BATCH_COST_EVENTS: Final = 1024
"""The cost of delivering that many messages, or of one search for a matching subject."""
Place = tuple[int, dict[str, int]]


def place_of(cursor: object) -> Place:
    """Parse a cursor. Raises `UsageError`."""
    if type(cursor) not in (int, str) or not CURSOR.fullmatch(str(cursor)):
        raise UsageError(f"after= takes the cursor of a topic's watch, or 0, not {cursor!r:.60}")
    position, *ahead = str(cursor).split(".")
    return int(position), {one[:16]: int(one[17:]) for one in ahead}


class Reader:
    """A watch without a group."""

    def __init__(
        self,
        background: BackgroundWork,
        logs: Logs,
        unsequenced: UnsequencedMessages,
        *,
        topic: str,
        pattern: str,
        place: Place,
    ) -> None:
        self._group = background.group
        self._logs = logs
        self._unsequenced = unsequenced
        self._topic = topic
        self.pattern = Pattern(pattern)
        self.position, self.ahead = place
        self._notification = Signal(background.group.own_loop.create_future)
        self._waiter: Waiter | None = None
        self._count = 0
        logs.track(topic, [self])

    @property
    def cursor(self) -> str:
        position = max(self.position, self._waiter.upto if self._waiter else 0)
        return str(position) + "".join(f".{name}-{at}" for name, at in self.ahead.items())

    async def next(self) -> Row:
        """Return the next message. Cancelling consumes nothing. Raises `Compacted`, `Stopped`."""
        if self.position == AFTER_CATCH_UP:
            self.position = rows.behind(await self._group.wait_caught_up())
        if not self._count % BREATH_MESSAGES:
            await self._group.history.take_turn(lambda: BATCH_COST_EVENTS)
        self._count += 1
        while True:
            log = await self._logs.of(self._topic)
            log.busy_readers.add(self)
            if (row := self._next_placed(log)) is not None:
                return row
            if self.position < log.last:
                await self._group.history.take_turn(lambda: BATCH_COST_EVENTS)
            elif self.position > rows.behind(self._group.machine.revision):
                await self._catch_up()  # the cursor comes from a host that is ahead
            elif (row := self._next_early()) is not None:
                return row
            else:
                log.busy_readers.discard(self)
                waiter = self._waiter = Waiter(log, self.pattern, self._notification.notify)
                try:
                    await self._notification.wait()
                finally:
                    self.position = max(self.position, waiter.end())
                    self._waiter = None
                    log.busy_readers.add(self)  # the wait may have been cancelled

    async def _catch_up(self) -> None:
        """Wait for this host to reach the cursor. Raises `Compacted` if the group never did."""
        await asyncio.sleep(BEHIND_S)
        if self.position <= rows.behind(self._group.machine.revision):
            return
        with suppress(Unavailable):
            machine = await self._group.read_point("linearizable", None)
            if self.position > rows.behind(machine.revision):
                cursor = self.position
                self.position = 0
                self.ahead = {}
                raise Compacted(
                    f"topic {self._topic!r}: cursor {cursor} is from another cluster, or from "
                    "before this one was wiped; the watch continues with the oldest message"
                )

    def _next_placed(self, log: Log) -> Row | None:
        before = self.position
        self.position = max(self.position, log.floor, 1)
        if 0 < before < log.floor:
            raise Compacted(
                f"topic {self._topic!r} has dropped messages after this cursor; the watch "
                "continues with the oldest retained message"
            )
        for entry in log.after(self.position):
            self.position = entry.position
            if self.pattern.matches(entry.subject):
                row = log.row(entry)
                if not row.strand or row.number > self.ahead.get(row.strand, 0):
                    return row
        return None

    def _next_early(self) -> Row | None:
        unsequenced = self._unsequenced
        self.ahead = {name: at for name, at in self.ahead.items() if at > unsequenced.placed(name)}
        for row in unsequenced.after(self._topic, self.ahead):
            self.ahead[row.strand] = row.number
            if self.pattern.matches(row.subject):
                return row
        return None

    async def done(self) -> None:
        """Do nothing: only consumer groups track acknowledgements."""

    def leave(self) -> None:
        """Do nothing: a plain reader holds no message."""
