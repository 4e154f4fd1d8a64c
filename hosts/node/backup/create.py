"""Makes a backup of a running cluster from one of its hosts.

The steps, in order:

- Pause agent turns on every reachable host, so that no turn is partly committed.
- Wait until the hosts to be copied have everything that any reachable member had accepted.
- Have each of those hosts take a point-in-time copy of its stores.
- Copy the group's state at an entry that is later than everything in those copies.
- Resume the turns, and stream the copies into the file in chunks.

The file therefore has every update that was acknowledged before the backup began, unless it was
accepted by a member in `missing`: one that this host or a copied host could not reach. It has each
agent turn completely or not at all, and the group's state as of one entry.

Each key is read from one of its owners. If every store is on all hosts, only this host is copied.
"""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from quorate.consistency.ring.placement import PARTITIONS
from quorate.consistency.store.purge import purge_strong
from quorate.core.calls.retry import Backoff
from quorate.core.coordination.kv import KV
from quorate.core.errors import QuorateError, Timeout, Unavailable
from quorate.core.machine.machine import META_KEY
from quorate.core.machine.store import META, TABLES
from quorate.core.storage.chunked_scan import PIECE_BYTES_MAX
from quorate.core.system.clock import countdown
from quorate.core.system.tasks import time_limit
from quorate.core.values import codec
from quorate.hosts.node.backup import erasure
from quorate.hosts.node.backup.atomic_save import save
from quorate.hosts.node.backup.format import PREAMBLE, FrameWriter
from quorate.hosts.node.backup.info import BackupInfo
from quorate.hosts.node.datadir import backup_records as records
from quorate.hosts.node.runtime import backup_handler as handler
from quorate.hosts.node.runtime.database_copies import Copy

if TYPE_CHECKING:
    from quorate.hosts.node.runtime.runtime import Runtime

PREPARE_S: Final = 30.0
"""The time limit for taking consistent copies."""
HOLD_S: Final = 1.0
ASK_S: Final = 10.0
PAUSE_S: Final = 0.05
MAX_WAIT_S: Final = 30.0
"""How long reads are retried while a copied host is unreachable."""
REPLICAS_HOSTS: Final = 3
"""The replica count assumed for a store that only other hosts know yet."""


class BackupJob:
    """One backup in progress.

    Use it as `async with BackupJob(runtime) as made`, and iterate over `made.frames()`. The copies
    are deleted at the end. Entering raises `Unavailable` if the cluster cannot be copied now.
    For `history`, see `Host.backup`.
    """

    def __init__(
        self, runtime: Runtime, timeout_s: float = PREPARE_S, *, history: bool = False
    ) -> None:
        self._keeps_history = history
        self._runtime = runtime
        self._group = runtime.group
        self._stores = runtime.stores
        self._left = countdown(runtime.clock, min(timeout_s, PREPARE_S))
        self._number = self._group.new_id()
        self._copy: Copy | None = None
        self._asked: list[str] = []
        """The hosts that have a copy of their stores for this backup."""
        self._homes: dict[int, list[str]] = {}
        """For each replica count, the host from which each partition is read."""
        self._replica_counts: dict[str, int] = {}
        """The replica count of each store when the copies were taken."""
        self._about: dict[str, list[Any]] = {}
        self._deleted_stores: list[str] = []
        self.members: tuple[str, ...] = ()
        self.missing: tuple[str, ...] = ()
        self.size_bytes = 0
        """The total size of the copies, which approximates the size of the file."""

    # --- taking the copies ------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        try:
            await self._find_moment()
            for host in self._asked:
                self._about[host] = await self._about_of(host)
                self.size_bytes += self._about[host][3]
            assert self._copy is not None
            self.size_bytes += await self._copy.ready()
        except BaseException:
            await self._close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._close()

    async def _close(self) -> None:
        if self._copy is not None:
            await self._copy.close()
        await self._everywhere(self._asked, handler.END, [])

    async def _ask(self, host: str, method: str, args: list[Any], seconds: float = ASK_S) -> Any:
        return await self._group.requests.ask(host, method, [self._number, *args], seconds)

    async def _everywhere(
        self, hosts: list[str], method: str, args: list[Any], seconds: float = ASK_S
    ) -> dict[str, Any]:
        """Ask the hosts concurrently, and return the answer or error of each."""
        answers = await asyncio.gather(
            *(self._ask(host, method, args, seconds) for host in hosts), return_exceptions=True
        )
        for answer in answers:
            if isinstance(answer, BaseException) and not isinstance(answer, QuorateError):
                raise answer
        return dict(zip(hosts, answers, strict=True))

    async def _find_moment(self) -> None:
        """Take consistent copies, and retry if the turns did not stay paused for long enough."""
        # Check for a quorum first, so that turns are not paused in vain.
        await self._group.reads.wait_read_point(self._left())
        while True:
            self._stores.refresh()
            if self._stores.is_open:
                await self._know_homes()
                self._deleted_stores = list(self._stores.parts.plane.catalog.successors)
                for store in self._deleted_stores:
                    await purge_strong(self._group, store)
            reached = self._reached()
            try:
                if await self._copied_at_rest(reached):
                    return
            finally:
                await self._everywhere(reached, handler.RELEASE, [])
            await self._close()
            self._copy = None
            self._asked = []
            if not self._left():
                raise Timeout(
                    "agent turns could not be paused for long enough to start a backup: retry "
                    "when the cluster is less busy; nothing was written"
                )
            await asyncio.sleep(PAUSE_S)

    def _reached(self) -> list[str]:
        runtime = self._runtime
        me = runtime.host_id
        self.members = tuple(sorted(runtime.configuration.ids))
        if me not in self.members:  # it would neither wait for the others nor name them as missing
            raise Unavailable(
                f"host {me!r} is not a member yet, or no longer: ask another host for the backup; "
                "nothing was written"
            )
        reached = list(filter(runtime.is_linked, self.members))
        self.missing = tuple(host for host in self.members if host not in reached)
        return reached

    async def _copied_at_rest(self, reached: list[str]) -> bool:
        """Take the copies in the order of the module docstring.

        Returns:
            Whether the ring stayed the same, and turns stayed paused until the last copy had begun.
        """
        epoch = self._ring_epoch()
        asked = self._whom_to_ask(reached) if self._stores.is_open else []
        await self._from_all(asked, handler.PREPARE)
        seconds = min(HOLD_S, self._left())
        held = await self._everywhere(reached, handler.HOLD, [seconds], seconds + 1)
        if not all(answer is True for answer in held.values()):
            return False
        self._asked = asked
        # A key's owner may be cut off from a member that accepted an update for it, even though
        # this host reaches both.
        for unreachable in await self._from_all(asked, handler.COPY):
            self.missing = tuple(sorted({*self.missing, *unreachable}))
        await self._group.reads.wait_read_point(self._left())
        self._copy = await self._runtime.backups.copies.group(f"{self._number:x}")
        released = await self._everywhere(reached, handler.RELEASE, [])
        self._stores.refresh()
        self._replica_counts = self._replicas()
        if self._stores.is_open and self._stores.replica.deleted != set(self._deleted_stores):
            return False  # the copies may have a part of a store that was just deleted
        if epoch != self._ring_epoch() or not self._homes.keys() >= {
            *self._replica_counts.values()
        }:
            return False  # the hosts that were copied may not be the owners any more
        return all(answer is True for answer in released.values())

    async def _from_all(self, hosts: list[str], method: str) -> list[Any]:
        """Send a request to all of `hosts`. Return their answers, or raise the first error."""
        answers = await self._everywhere(hosts, method, [self._left()], self._left())
        for answer in answers.values():
            if isinstance(answer, QuorateError):
                raise answer
        return list(answers.values())

    # --- choosing the hosts to copy ---------------------------------------------------------------

    async def _know_homes(self) -> None:
        plane = self._stores.parts.plane
        if not await plane.wait_for_ring(plane.after(self._left())):
            raise Unavailable(
                "store keys have not been assigned to hosts yet: retry later; nothing was written"
            )

    def _whom_to_ask(self, reached: list[str]) -> list[str]:
        """Return a small set of hosts that has all keys, this host first. Raises `Unavailable`."""
        plane = self._stores.parts.plane
        asked = [self._runtime.host_id]
        self._homes.clear()
        for replicas in sorted({REPLICAS_HOSTS, *self._replicas().values()}):
            homes: list[str] = []
            for partition in range(PARTITIONS):
                there = plane.homes(partition, replicas)
                found = next((host for host in asked if host in there), None)
                if found is None:
                    found = next((host for host in there if host in reached), None)
                    if found is None:
                        raise Unavailable(
                            f"some keys are kept by {', '.join(there)} only, and none of them can "
                            "be reached: start one of them, then retry; nothing was written"
                        )
                    asked.append(found)
                homes.append(found)
            self._homes[replicas] = homes
        return asked

    def _ring_epoch(self) -> int:
        return self._stores.parts.plane.epoch if self._stores.is_open else 0

    def _replicas(self) -> dict[str, int]:
        """Return the replica count of each store."""
        return dict(self._stores.replica.stores()) if self._stores.is_open else {}

    async def _about_of(self, host: str) -> list[Any]:
        while True:
            if about := await self._ask(host, handler.ABOUT, []):
                return about

    # --- reading ----------------------------------------------------------------------------------

    async def frames(self) -> AsyncIterator[bytes]:
        """Yield the bytes of the file.

        After a failure, yield a "failed" frame and raise the error.
        """
        sealer = FrameWriter()
        yield PREAMBLE
        try:
            async for part in self._parts():
                yield sealer.frame(*part)
        except QuorateError as error:
            yield sealer.frame("failed", str(error))
            raise

    async def record(self) -> None:
        """Store the time of a delivered backup, unless it may lack a member's updates."""
        if not self.missing:
            kv = KV(self._group, records.NAMESPACE)
            try:
                await kv.put(records.BACKUP_KEY, self._runtime.clock.wall())
            except QuorateError as error:
                self._stores.on_problem(f"the time of a backup was not stored: {error}")

    async def _parts(self) -> AsyncIterator[list[Any]]:
        assert self._copy is not None
        runtime = self._runtime
        counts = {"records": 0, "keys": 0, "conflicts": 0}
        meta = codec.loads(await self._copy.read(lambda engine: engine.get(META, META_KEY)) or b"")
        yield [
            "about",
            {
                "cluster": runtime.settings.cluster,
                "host": runtime.host_id,
                "members": list(self.members),
                "missing": list(self.missing),
                "made_at": runtime.clock.wall(),
                "index": meta["applied_index"],
                "term": meta["applied_term"],
                "command_version": meta["command_version"],
                "size_bytes": self.size_bytes,
            },
        ]
        quoted = None if self._keeps_history else await self._copy.read(erasure.quoted_keys)
        for table in TABLES:
            start: bytes | None = b""
            while start is not None:
                read = partial(erasure.table_piece, table, start, quoted)
                rows, start = await self._copy.read(read)
                if rows:
                    counts["records"] += len(rows)
                    yield ["table", table, rows]
        stores = {name for about in self._about.values() for name in about[0]}
        for store in sorted(stores.difference(self._deleted_stores)):
            replicas = self._replica_counts.get(store, REPLICAS_HOSTS)
            yield ["store", store, {"replicas": replicas}]
            deleted = set[str]()  # the keys with conflicts, until a value is found
            async for rows in self._conflicts(store):
                deleted |= await self._copy.read(partial(erasure.without_strong_value, store, rows))
            async for page in self._states(store, replicas):
                rows = await self._copy.read(partial(erasure.visible_states, store, page, deleted))
                counts["keys"] += len(rows)
                yield ["states", store, rows]
            async for page in self._conflicts(store):
                rows = [row for row in page if codec.loads(row)[0] not in deleted]
                counts["conflicts"] += len(rows)
                yield ["conflicts", store, rows]
        yield ["end", {**counts, "applied": self._applied(), "actors": self._actors()}]

    async def _states(self, store: str, replicas: int) -> AsyncIterator[list[Any]]:
        """Yield a store's states in partition order, with small partitions combined."""
        gathered: list[Any] = []
        size_bytes = 0
        for partition, host in enumerate(self._homes[replicas]):
            # An empty partition needs no round trip.
            start = b"" if partition in self._about[host][4].get(store, b"") else None
            while start is not None:
                rows, start = await self._piece(host, handler.STATES, [store, partition, start])
                gathered += rows
                size_bytes += sum(len(key) + len(state) for key, state in rows)
                if size_bytes > PIECE_BYTES_MAX:
                    yield gathered
                    gathered = []
                    size_bytes = 0
        if gathered:
            yield gathered

    async def _piece(self, host: str, method: str, args: list[Any]) -> Any:
        found = await self._persist(host, method, args)
        if not isinstance(found, int):
            return found
        data = bytearray()
        while len(data) < found:
            data += await self._persist(host, handler.PART, [len(data)])
        return codec.loads(data)

    async def _persist(self, host: str, method: str, args: list[Any]) -> Any:
        """Read from a host's copy, and retry after a broken connection. The copy never changes."""
        left = countdown(self._runtime.clock, MAX_WAIT_S)
        while True:
            async with Backoff(PAUSE_S, gives_up=lambda _: not left()):
                return await self._ask(host, method, args)

    async def _conflicts(self, store: str) -> AsyncIterator[list[bytes]]:
        for host in self._asked:
            start: bytes | None = b""
            while start is not None:
                rows, start = await self._piece(host, handler.CONFLICTS, [store, start])
                if rows:
                    yield rows

    def _applied(self) -> dict[int, int]:
        """Return the positions that every copied host has reached."""
        vectors = [about[1] for about in self._about.values()]
        if not vectors:
            return {}
        return {a: min(v.get(a, 0) for v in vectors) for a in vectors[0]}

    def _actors(self) -> dict[int, str]:
        return {actor: host for about in self._about.values() for actor, host in about[2].items()}


async def back_up(
    runtime: Runtime, path: str | Path, timeout_s: float | None, *, history: bool
) -> BackupInfo:
    """See `Host.backup`."""
    limit = time_limit(timeout_s, "nothing was kept, because the backup was not made")
    async with limit, BackupJob(runtime, history=history) as made:
        info = await save(path, made.frames())
    await made.record()
    return info
