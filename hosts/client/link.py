"""A client's link to the cluster: one connection at a time, and the next when that one fails.

The law of this file: calls leave in the order in which they were made, on whichever connection
there is then. Only what changes nothing is ever sent twice from here.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from typing import Any, Final

from quorate.core import codec, tracing
from quorate.core.clock import fresh_random
from quorate.core.errors import (
    NotCommitted,
    Overloaded,
    QuorateError,
    Stopped,
    Unavailable,
    UsageError,
)
from quorate.core.forks import keep_loop_from_children, tell_children
from quorate.core.group.own_loop import OwnLoop
from quorate.core.group.way import TIMEOUT_MAX_S
from quorate.hosts.client import frames
from quorate.hosts.client.dial import Connection, Dialler, Identity, identity_of
from quorate.hosts.client.exchange import Exchange
from quorate.hosts.client.values import pack

log = logging.getLogger("quorate.client")

NEW_GROUP: Final = "the cluster was restored, recovered or wiped"
PULSE_S: Final = 0.5
CUT_OFF_PULSES: Final = 3
"""After so many in which its member did not serve, a client looks for one that does."""
AGAIN_S: Final = 0.1
AGAIN_MAX_S: Final = 1.0
TRACED: Final = ("agents.", "runs.")
"""Calls whose member sends or stores a message for the client."""
VITAL: Final = ("pulse", "leases.renew")
"""They pass the limits and the queue: a busy client keeps what it holds."""


class Link:
    """`timeout_s`: of calls that name none."""

    def __init__(self, dialler: Dialler, timeout_s: float) -> None:
        self._dialler = dialler
        self.timeout_s = timeout_s
        self.loop = asyncio.get_running_loop()
        self.own_loop = OwnLoop(self.loop, "this client")
        self.rng = fresh_random()
        self.connection: Connection | None = None
        self.trouble = ""
        """Why there is no connection."""
        self.revision = 0
        """The newest that any member told of."""
        self.closed = self.forked = False
        self.on_connected: Callable[[], object] = lambda: None
        self.group_changes = 0
        """How often the cluster was found to be restored, recovered or wiped."""
        self.first_revision = 0
        """The revision at which the group began that was found last."""
        self.on_new_group: Callable[[], object] = lambda: None
        self._open: dict[int, Exchange] = {}
        self._open_bytes = self._number = self._connections = 0
        self._unsent: OrderedDict[int, bytes] = OrderedDict()
        self._notes: deque[frames.Request] = deque()
        self._to_send = asyncio.Event()
        self._tasks: set[asyncio.Task[Any]] = set()
        keep_loop_from_children(self.loop)
        tell_children(self)

    # --- calls ------------------------------------------------------------------------------------

    async def change(self, name: str, timeout_s: float, *args: Any) -> Any:
        """The answer to a call that is sent once."""
        return await _answer_of(self.send(self.make(name, timeout_s, changes=True), args))

    async def read(self, name: str, timeout_s: float, *args: Any) -> Any:
        """The answer to a call that changes nothing, from any member, by the deadline."""
        until = self.loop.time() + timeout_s
        while True:
            exchange = self.send(self.make(name, until - self.loop.time()), args)
            try:
                return await _answer_of(exchange)
            except NotCommitted:
                if not exchange.lost or self.loop.time() >= until:
                    raise

    def make(
        self, name: str, timeout_s: float, *, changes: bool = False, lasts: bool = False
    ) -> Exchange:
        """A call that is still to be given to `send`. Raises `Overloaded`, and as `check`."""
        self.check()
        if len(self._open) >= frames.CALLS_MAX and name not in VITAL:
            raise Overloaded(f"{frames.CALLS_MAX} calls of this client are open; it was not sent")
        self._number += 1
        made = self._open[self._number] = Exchange(
            self, self._number, name, timeout_s=timeout_s, changes=changes, lasts=lasts
        )
        return made

    def send(self, exchange: Exchange, args: tuple[Any, ...]) -> Exchange:
        """Put it in line. Raises `UsageError`, `Overloaded`, which end it too."""
        vital = exchange.name in VITAL
        try:
            body = pack(args, exchange.what)
            if exchange.name.startswith(TRACED) and (carried := tracing.capture()):
                exchange.carried = codec.dumps(carried)
            if self._open_bytes + len(body) > frames.CALLS_BYTES_MAX and not vital:
                raise Overloaded(
                    f"the open calls of this client have {self._open_bytes} bytes; it was not sent"
                )
        except QuorateError as error:
            exchange.fail(error)
            raise
        if exchange.id in self._open:
            exchange.size_bytes = len(body)
            self._open_bytes += len(body)
            self._unsent[exchange.id] = body
            self._unsent.move_to_end(exchange.id, last=not vital)
            self._to_send.set()
        return exchange

    def note(self, frame: frames.Request) -> None:
        """Say something of a call that has left."""
        self._notes.append(frame)
        self._to_send.set()

    def forget(self, id_: int) -> None:
        """A call has ended."""
        self._open_bytes -= self._open.pop(id_).size_bytes
        self._unsent.pop(id_, None)

    def check(self) -> None:
        """Raises `Stopped`, and `UsageError` on another loop or in another process."""
        if self.forked:
            raise UsageError("this client belongs to the process that forked: connect anew here")
        if self.closed:
            raise Stopped("the client is closed")
        self.own_loop.check()

    def on_forked(self) -> None:
        """See `forks.Owner`."""
        self.forked = True

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """A task that ends with the link at the latest."""
        task = self.loop.create_task(work, name="quorate client", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- connections ------------------------------------------------------------------------------

    async def open(self) -> None:
        """Raises `ConfigError`; `NotCommitted` when every host was tried and the time is up."""
        found = await self._find(self.loop.time() + self.timeout_s, Unavailable)
        self._become_connected(found)
        self.spawn(self._keep(found))

    async def _find(self, until: float, patient: type[QuorateError]) -> Connection:
        pause_s = AGAIN_S
        while True:
            try:
                return await self._dialler.find(self.revision)
            except patient as error:
                self.trouble = str(error)
                if self.loop.time() + pause_s >= until:
                    raise
            await asyncio.sleep(pause_s * self.rng.uniform(0.5, 1))
            pause_s = min(2 * pause_s, AGAIN_MAX_S)

    def _become_connected(self, found: Connection) -> None:
        self.connection, self.trouble = found, ""
        if found.is_new_group:
            self._change_group(found)
        self.revision = max(self.revision, found.revision)
        self._connections += 1
        log.info("connected to host %r at %s", found.host_id, found.address)
        self.on_connected()

    def _change_group(self, found: Connection) -> None:
        """Forget the old group before anything is sent to the new one."""
        log.warning(
            "host %r belongs to a new group: %s. Watches raise Compacted, and leases, locks and "
            "leaderships of this client are lost",
            *(found.host_id, NEW_GROUP),
        )
        self.group_changes += 1
        self.revision, self.first_revision = 0, (found.identity or Identity()).first_revision
        for exchange in [one for one in self._open.values() if one.is_waiting]:
            exchange.break_off(NEW_GROUP)  # it may carry a cursor of the old group
        self.on_new_group()

    def _become_lost(self, lost: Connection, why: object) -> None:
        self.connection, self.trouble = None, f"host {lost.host_id!r} was lost: {why}"
        log.info("%s", self.trouble)
        self._notes.clear()
        for exchange in [one for one in self._open.values() if one.sent]:
            exchange.break_off(self.trouble)

    async def _keep(self, present: Connection) -> None:
        while True:
            tasks = [self.spawn(work(present)) for work in (self._hear, self._say, self._feel)]
            try:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for task in tasks:
                    task.cancel()
            ends = await asyncio.gather(*tasks, return_exceptions=True)
            errors = (end for end in ends if isinstance(end, Exception))
            self._become_lost(present, next(errors, "it reaches no majority"))
            await present.close()
            better = ends[-1] if isinstance(ends[-1], Connection) else None
            if better is None:  # all clients of that host come at once
                await asyncio.sleep(AGAIN_S * self.rng.random())
            present = better or await self._find(math.inf, QuorateError)
            self._become_connected(present)

    async def _hear(self, connection: Connection) -> None:
        while True:
            reply = await connection.receive()
            self.revision = max(self.revision, reply.revision)
            exchange = self._open.get(reply.id)
            if exchange is not None:
                exchange.on_reply(reply)

    async def _say(self, connection: Connection) -> None:
        while True:
            if self._notes:
                await connection.send(self._notes.popleft())
            elif self._unsent:
                id_, body = self._unsent.popitem(last=False)
                exchange = self._open[id_]
                left_ms = int(1000 * min(max(0, exchange.until - self.loop.time()), TIMEOUT_MAX_S))
                exchange.sent = True
                await connection.send(
                    frames.Request(frames.CALL, id_, left_ms, exchange.name, body, exchange.carried)
                )
            else:
                self._to_send.clear()
                await self._to_send.wait()

    async def _feel(self, connection: Connection) -> Connection:
        """Raises when the member is silent or out of service; returns a better one when it is cut
        off. Silence is counted in pulses: a loop that stood still here blames nobody."""
        cut_off = 0
        while True:
            await asyncio.sleep(PULSE_S)
            pulse = self.send(self.make("pulse", TIMEOUT_MAX_S), (0,))
            silent_s = 0.0
            while not pulse.over.done():
                if silent_s >= self._dialler.silence_s:
                    raise ConnectionError(f"it said nothing for {silent_s:g} s")
                heard = connection.frames_heard
                await asyncio.wait([pulse.over], timeout=PULSE_S)
                silent_s = silent_s + PULSE_S if heard == connection.frames_heard else 0.0
            with suppress(Overloaded):
                connection.on_pulse(pulse.answer.result())
            if not self._dialler.group and connection.identity is not None:
                with suppress(Unavailable):  # the host had no group when the client connected
                    told = identity_of(await self.read("group.identity", PULSE_S, 0))
                    self._dialler.group = (told or Identity()).group
            cut_off = 0 if connection.serves else cut_off + 1
            if cut_off >= CUT_OFF_PULSES:
                cut_off = 0
                with suppress(QuorateError):
                    return await self._dialler.find(self.revision, or_cut_off=False)

    async def close(self) -> None:
        """Every call ends. Safe to call twice."""
        self.closed, self.connection = True, None
        for exchange in list(self._open.values()):
            exchange.break_off("the client is closed", Stopped)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._dialler.close()

    def statistics(self) -> dict[str, Any]:
        return {
            "host": None if self.connection is None else self.connection.host_id,
            "calls": len(self._open),
            "calls_bytes": self._open_bytes,
            "connections_total": self._connections,
            "group_changes_total": self.group_changes,
        }


async def _answer_of(exchange: Exchange) -> Any:
    try:
        return await exchange.answer
    finally:
        exchange.cancel()
