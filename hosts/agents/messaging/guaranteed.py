"""Messages without an answer that arrive for certain.

The law of this file: what an agent tells `exactly_once` in a turn that may write is a row of that
turn's commit, and leaves with it or not at all; the group keeps it until the turn that handled it
is committed (`reminders/told.py`). Everything else that is to arrive waits here, in its sender's
order, and is sent again until the agent has acknowledged it; it is lost with this host. One
message of a sender to an agent is on its way at a time, so none overtakes another.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core import tracing
from quorate.core.errors import (
    NoQuorum,
    Overloaded,
    QuorateError,
    RunStarted,
    Stopped,
    Unavailable,
)
from quorate.core.machine.effects import TOLD
from quorate.core.retry import Retry
from quorate.hosts.agents.messaging.dead_letters import DeadLetter, DeadLetters, KeptLetter
from quorate.hosts.agents.messaging.known import KNOWN, Known, Starts, taken_out
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.message import Sender
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.told import Told, key_of, line_of, waits
from quorate.hosts.agents.model.turn import Turn, current_turn

if TYPE_CHECKING:
    from quorate.hosts.agents.directory.directory import Directory
    from quorate.hosts.agents.messaging.repeats import Ask, Asked
    from quorate.hosts.agents.model.environment import AgentWorld

RETRY: Final = Retry(8, delay=0.5, delay_max=60)
"""Of a message whose method raises, where the sender says nothing else."""
SENT: Final = ("consistency", "priority", "timeout")
"""Options that go along with each try."""
HELD_MESSAGES_MAX: Final = 65_536
"""Messages that this host keeps for their senders."""
LINE_MESSAGES_MAX: Final = 1000
LINE_BYTES_MAX: Final = 64 << 20
"""So many messages of one agent to another the group keeps, and as much, give or take a few."""
LOOK_EVERY: Final = 64
LINES_KNOWN_MAX: Final = 10_000
PAGE_ROWS: Final = 16
TROUBLE_FIRST_S: Final = 0.05
TROUBLE_MAX_S: Final = 5.0


class _Letter(NamedTuple):
    target: str
    method: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    sender: str
    retry: Retry


class Guaranteed:
    """One per host."""

    def __init__(
        self, world: AgentWorld, directory: Directory, ask: Ask, dead_letters: DeadLetters
    ) -> None:
        self._world = world
        self._group = world.group
        self._directory = directory
        self._ask = ask
        self._dead_letters = dead_letters
        self._number = 0
        self._told: dict[str, int] = {}
        """How many messages went into a line from here."""
        self._lines: dict[tuple[str, str], deque[_Letter]] = {}
        """(sender, target) -> what is to be acknowledged, in order."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._waiting = 0
        self._stopped = False

    def tell(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any],
    ) -> None:
        """Have it arrive. Raises `UsageError`, `Overloaded`, `NotCommitted`, `Stopped`."""
        if self._stopped:
            raise Stopped("the host is stopped or stopping")
        turn, starts = current_turn.get(), None
        if KNOWN in options:
            options, known = taken_out(options, args, kwargs)
            starts = known.starts
        retry: Retry = options.get("retry") or RETRY
        if options["delivery"] == "exactly_once" and _commits(turn) and home_of(target) is None:
            assert turn is not None
            body = wire.encode_call(args, kwargs, method)
            self._with_commit(turn, target, method, body, options.get("consistency"), retry)
            if starts is not None and self._directory.look(target) is None:
                turn.on_closed.append(partial(self._start, turn, starts))
            return
        args, kwargs = wire.isolated_call(args, kwargs, method)
        sent = tracing.along({name: options[name] for name in SENT if name in options}) or {}
        if starts is not None:
            sent[KNOWN] = Known(None, starts)
        if options["delivery"] == "exactly_once":
            made = f"{self._group.rng.getrandbits(120):030x}"
            sent["request_id"] = options.get("request_id", made)
        sender = "" if turn is None else turn.activation.name
        self._put(_Letter(target, method, args, kwargs, sent, sender, retry))

    # --- with the turn's commit -------------------------------------------------------------------

    def _with_commit(
        self, turn: Turn, target: str, method: str, body: bytes, level: str | None, retry: Retry
    ) -> None:
        holder: Any = turn.activation
        if holder.degraded:
            raise NoQuorum(
                f"agent {holder.name!r}: without a majority nothing can be told exactly once"
            )
        record = self._directory.look(target)
        if (
            record is not None
            and self._directory.runs(record)
            and record.host != self._world.host_id
            and self._directory.speaks(record.host) < 2
        ):
            raise wire.too_new(target, method, record.host)
        self._number += 1
        key = key_of(target, holder.life, holder.epoch, self._number)
        self._look_at_line(line_of(key), holder.name, target)
        told = Told(
            *(int(self._group.clock.wall() * 1000), self._world.host_id, holder.name),
            *(holder.epoch, method, body, level),
            *(retry.tries, int(retry.delay * 1000), int(retry.delay_max * 1000)),
            carried=tracing.capture(),
        )
        holder.state.begin(turn).tell(key, told.encode())

    def _start(self, turn: Turn, starts: Starts) -> None:
        """The turn is over: if it was committed, bring up who was told and does not live."""
        buffer: Any = turn.buffer
        if buffer is not None and buffer.receipt.committed and not self._stopped:
            self._spawn(self._bring_up(starts), "start who was told")

    async def _bring_up(self, starts: Starts) -> None:
        with suppress(QuorateError):  # the message waits a while for somebody else to do it
            await starts(self._group.clock.monotonic() + self._world.settings.timeout_s)

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        """In no turn."""
        outside = current_turn.set(None)
        try:
            task = self._world.loop.create_task(work, name=name)
        finally:
            current_turn.reset(outside)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _look_at_line(self, line: str, sender: str, target: str) -> None:
        """Raises `Overloaded` when too much waits in it. Counted now and then: it costs a look at
        every message."""
        count = self._told.pop(line, 0) + 1
        if len(self._told) >= LINES_KNOWN_MAX:
            del self._told[next(iter(self._told))]
        self._told[line] = count
        if count % LOOK_EVERY:
            return
        messages = size_bytes = 0
        start = ""
        while page := self._group.machine.kv_range(
            prefix=line, start=start, ns=TOLD, limit=PAGE_ROWS
        ):
            messages += sum(waits(row.value) for row in page)
            size_bytes += sum(len(row.value) for row in page)
            if messages > LINE_MESSAGES_MAX or size_bytes > LINE_BYTES_MAX:
                self._told[line] = count - 1  # the next one looks again
                raise Overloaded(
                    f"agent {target!r}: {messages} messages of agent {sender!r} wait for it "
                    "already; it was not told"
                )
            start = page[-1].key + "\0"

    # --- until it is acknowledged -----------------------------------------------------------------

    def _put(self, letter: _Letter) -> None:
        if self._waiting >= HELD_MESSAGES_MAX:
            raise Overloaded(
                f"agent {letter.target!r}, {letter.method}: {HELD_MESSAGES_MAX} messages of this "
                "host wait to be acknowledged already; it was not sent"
            )
        self._waiting += 1
        key = (letter.sender, letter.target)
        line = self._lines.get(key)
        if line is not None:
            line.append(letter)
            return
        self._lines[key] = deque((letter,))
        self._spawn(self._send(key), f"to {letter.target}")

    async def _send(self, key: tuple[str, str]) -> None:
        """Everything of a line, one after the other."""
        tracing.clear()  # each letter has its own
        line = self._lines[key]
        while line:
            await self._until_acknowledged(line[0])
            line.popleft()
            self._waiting -= 1
        del self._lines[key]

    async def _until_acknowledged(self, letter: _Letter) -> None:
        def send() -> Asked:
            return self._ask(*letter[:5], self._sender(letter.sender))

        error = await until_acknowledged(send, letter.retry, lambda: self._stopped)
        if error is not None:
            self._set_aside(letter, error)

    def _sender(self, name: str) -> Sender:
        """Who sent it, as it is bound now: it may have moved since."""
        record = self._directory.peek(name) if name else None
        return Sender(self._world.host_id, name, 0 if record is None else record.epoch)

    def _set_aside(self, letter: _Letter, error: QuorateError) -> None:
        who = letter.sender or f"host {self._world.host_id}"
        at = self._group.clock.wall()
        dead = DeadLetter(at, letter.target, letter.method, "tell", who, str(error))
        self._dead_letters.keep(KeptLetter.of(dead, partial(self._again, letter)))

    async def _again(self, letter: _Letter) -> None:
        self._put(letter)

    # --- the end ----------------------------------------------------------------------------------

    def stop(self) -> None:
        """What was not acknowledged is lost. Safe to call twice."""
        self._stopped = True
        for task in self._tasks:
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def statistics(self) -> dict[str, object]:
        return {"unacknowledged": self._waiting}


async def until_acknowledged(
    send: Callable[[], Asked], retry: Retry, stopped: Callable[[], bool]
) -> QuorateError | None:
    """Send one message until it was handled; the last error, if it failed too often."""
    failures = troubles = 0
    while not stopped():
        try:
            sent = send()
            assert sent.future is not None
            with suppress(RunStarted):  # it has arrived
                await sent.future
            break
        except Unavailable:  # the world was in the way, for as long as it likes
            wait_s = min(TROUBLE_MAX_S, TROUBLE_FIRST_S * 2.0 ** min(troubles, 10))
            troubles += 1
        except QuorateError as error:
            failures += 1
            if failures >= retry.tries:
                return error
            wait_s = min(retry.delay_max, retry.delay * 2.0 ** min(failures - 1, 60))
        await asyncio.sleep(wait_s)
    return None


def _commits(turn: Turn | None) -> bool:
    """Whether something can be added to the turn's commit."""
    if turn is None or turn.closed or turn.shared or turn.committing:
        return False
    holder: Any = turn.activation
    return not holder.anonymous
