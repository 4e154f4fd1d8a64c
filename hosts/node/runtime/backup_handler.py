"""Handles the requests of a host that is making a backup (see `create.py`).

This host briefly pauses agent turns, copies its stores, and serves that copy in chunks. Pauses and
copies expire if the requests stop.

    backup.prepare [number, seconds]: catch up with the other hosts, to shorten the pause
    backup.hold [number, seconds] -> whether no agent turn is partly committed here now
    backup.release [number] -> whether the pause lasted until now
    backup.copy [number, seconds] -> the members whose updates the copy may lack: copy the stores,
        once this host has everything that the reachable members had accepted before the request
    backup.about [number] -> [stores, applied, actors, size in bytes, {store: its non-empty
        partitions}], or None if the copy is not ready
    backup.states [number, store, partition, start] -> [rows, start of the next chunk]
    backup.conflicts [number, store, start] -> the same
    backup.part [number, offset] -> bytes of the last answer, if only its length was returned
    backup.end [number]
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.consistency.replica.import_export import CopiedStates, Piece
from quorate.consistency.store.session_repair import probe
from quorate.core.errors import (
    Overloaded,
    QuorateError,
    Refused,
    StaleReplica,
    Unavailable,
    UsageError,
)
from quorate.core.group.rpc import Reply
from quorate.core.group.task_set import TaskSet
from quorate.core.storage.engine import Engine
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import cancel_and_wait, resolve
from quorate.core.values import codec
from quorate.hosts.agents.state.backup_barrier import BackupBarrier
from quorate.hosts.node.runtime.database_copies import Copies, Copy
from quorate.hosts.node.stores.components import StoreHost
from quorate.hosts.node.stores.stores import Stores

PREPARE, HOLD, RELEASE, COPY, ABOUT, STATES, CONFLICTS, PART, END = (
    f"backup.{name}"
    for name in (
        "prepare",
        "hold",
        "release",
        "copy",
        "about",
        "states",
        "conflicts",
        "part",
        "end",
    )
)
PART_BYTES: Final = 1 << 20
"""A longer answer is sent in parts of this size, because a state can exceed the message limit."""
IDLE_S: Final = 120.0
"""A copy is deleted after this long without a request."""
ABOUT_WAIT_S: Final = 5.0
COPIES_MAX: Final = 2

Answer = Callable[..., Awaitable[object]]


class _ServedCopy:
    """A copy that another host is reading."""

    def __init__(self, copy: Copy) -> None:
        self.copy = copy
        self.states: CopiedStates | None = None
        self.timer = NO_TIMER
        self.long = b""
        """The last answer, if it was too long for one message."""

    def open_states(self, engine: Engine) -> CopiedStates:
        if self.states is None:
            self.states = CopiedStates(engine)
        return self.states

    async def piece(self, reader: Callable[[CopiedStates], Piece]) -> list[Any] | int:
        """Return [rows, start of the next chunk], or its encoded length if it needs parts."""
        self.long = b""
        found = list(await self.copy.read(lambda engine: reader(self.open_states(engine))))
        if _size_bytes(found[0]) <= PART_BYTES:
            return found
        self.long = codec.dumps(found)
        return len(self.long)


def _size_bytes(rows: Any) -> int:
    return sum(len(row) if isinstance(row, bytes) else len(row[1]) for row in rows)


class BackupHandler:
    """Answers the backup requests for one host, and owns its `copies`."""

    def __init__(
        self, host: StoreHost, stores: Stores, pause: BackupBarrier, copies: Copies
    ) -> None:
        self._host, self._stores, self._pause = host, stores, pause
        self.copies = copies
        self._served: dict[int, _ServedCopy] = {}
        self._tasks = TaskSet(host.group.own_loop, "backup")
        self._stopped = False
        answers: dict[str, Answer] = {
            PREPARE: self._prepare,
            HOLD: self._hold,
            RELEASE: self._release,
            COPY: self._copy,
            ABOUT: self._about,
            STATES: self._states,
            CONFLICTS: self._conflicts,
            PART: self._part,
            END: self._end,
        }
        for method, answer in answers.items():
            host.group.requests.handle(method, partial(self._on_request, answer))

    def _on_request(self, answer: Answer, peer: str, args: list[Any], reply: Reply) -> None:
        self._tasks.spawn(self._reply(answer, args, reply))

    @staticmethod
    async def _reply(answer: Answer, args: list[Any], reply: Reply) -> None:
        try:
            reply(await answer(*args))
        except QuorateError as error:
            reply(error)
        except (TypeError, ValueError, KeyError, IndexError) as error:
            reply(UsageError(f"a malformed backup request ({type(error).__name__})"))

    # --- agent turns ------------------------------------------------------------------------------

    async def _hold(self, number: int, seconds: float) -> bool:
        return await self._pause.hold(int(number), float(seconds))

    async def _release(self, number: int) -> bool:
        return self._pause.release(int(number))

    # --- copies -----------------------------------------------------------------------------------

    async def _prepare(self, number: int, seconds: float) -> None:
        await self._catch_up(float(seconds))
        replica = self._stores.replica
        flushed: asyncio.Future[None] = self._host.loop.create_future()
        replica.flush(lambda _: resolve(flushed))
        await flushed

    async def _catch_up(self, seconds: float) -> list[str]:
        """Wait until this host has every update that a reachable member has accepted so far.

        Returns:
            The other members, whose latest updates this host may lack.
        """
        host, replica, plane = self._host, self._stores.replica, self._stores.parts.plane
        began = host.clock.monotonic()
        if not await plane.notification.until(lambda: not replica.refill, began + seconds):
            raise plane.refill_error()

        def have_all() -> bool:
            others = [peer for peer in replica.others() if host.mesh.is_up(peer)]
            return replica.freshness.fresh_at(others) >= began

        while not have_all():  # a peer that is not connected yet misses the first probe
            if not await probe(plane, began, began + seconds):
                raise StaleReplica(
                    f"host {host.host_id!r} did not catch up with the other hosts in time: retry "
                    "when replication has caught up; nothing was written"
                )
        return [peer for peer in replica.others() if replica.freshness.fresh_at([peer]) < began]

    async def _copy(self, number: int, seconds: float) -> list[str]:
        number = int(number)
        if self._stopped:
            raise Unavailable("the host is stopped or stopping")
        if len(self._served) >= COPIES_MAX:
            raise Overloaded(f"this host is already taking part in {COPIES_MAX} backups")
        unreachable = await self._catch_up(float(seconds))
        served = self._served[number] = _ServedCopy(await self.copies.stores(f"{number:x}"))
        self._restart_idle_timer(number, served)
        return unreachable

    def _restart_idle_timer(self, number: int, served: _ServedCopy) -> None:
        """Restart the timer that deletes an idle copy."""
        served.timer.cancel()
        served.timer = self._host.loop.call_later(
            IDLE_S, lambda: self._tasks.spawn(self._end(number))
        )

    def _asked(self, number: int) -> _ServedCopy:
        if (served := self._served.get(number)) is None:
            raise Refused("a host no longer has its copy for this backup: retry the backup")
        self._restart_idle_timer(number, served)
        return served

    async def _about(self, number: int) -> list[Any] | None:
        served = self._asked(number)
        try:
            async with asyncio.timeout(ABOUT_WAIT_S):
                size_bytes = await served.copy.ready()
        except TimeoutError:
            return None
        found = await served.copy.read(served.open_states)
        used = await served.copy.read(lambda _: {s: found.partitions(s) for s in found.stores})
        return [sorted(found.stores), found.applied, found.actors, size_bytes, used]

    async def _states(self, number: int, store: str, partition: int, start: bytes) -> object:
        return await self._asked(number).piece(lambda copy: copy.states(store, partition, start))

    async def _conflicts(self, number: int, store: str, start: bytes) -> object:
        return await self._asked(number).piece(lambda copy: copy.conflicts(store, start))

    async def _part(self, number: int, offset: int) -> bytes:
        return self._asked(number).long[offset : offset + PART_BYTES]

    async def _end(self, number: int) -> None:
        served = self._served.pop(int(number), None)
        if served is not None:
            served.timer.cancel()
            await served.copy.close()

    async def close(self) -> None:
        """Delete all copies. Call this before the host's files are closed."""
        self._stopped = True
        await asyncio.gather(*map(self._end, list(self._served)))
        await cancel_and_wait(self._tasks)
