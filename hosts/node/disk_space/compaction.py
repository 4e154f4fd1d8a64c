"""Returns the free pages of a host's files to the operating system, one host at a time."""

import asyncio
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.core.coordination.claims import Claims
from quorate.core.coordination.locks import Lock
from quorate.core.errors import Held, QuorateError, Stopped, Timeout
from quorate.core.group.task_set import TaskSet
from quorate.core.storage.engine import Done
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.rewrite import missing_bytes
from quorate.core.system.tasks import cancel_and_wait, retrieve_error, shield
from quorate.hosts.node.datadir.folder import completion
from quorate.hosts.node.datadir.free_pages import free_pages_bytes, is_wasteful
from quorate.hosts.node.disk_space.reserve import DiskReserve
from quorate.hosts.node.disk_space.usage import DiskUsage
from quorate.hosts.node.logs.host_log import HostLog

LOCK: Final = "quorate.disk.compaction"
LOCK_TTL_S: Final = 15.0
CHECK_EVERY_S: Final = 5.0
URGENT_CHECK_EVERY_S: Final = 1.0
WASTEFUL_CHECKS: Final = 6
"""A file must be wasteful at this many checks in a row, because a busy one reuses its pages."""
RETRY_AFTER_S: Final = 60.0
ON_DEMAND_BYTES_MIN: Final = 1 << 20
WORK: Final = "disk compaction"


class Compactor:
    """Rewrites the files of one host while it holds the cluster's compaction lock."""

    def __init__(self, disk: DiskUsage, reserve: DiskReserve, claims: Claims, log: HostLog) -> None:
        self._disk, self._reserve, self._claims, self._log = disk, reserve, claims, log
        self._tasks = TaskSet(claims.group.own_loop, "compaction")
        self._rewrites = self._freed_bytes = 0
        self._rewriting: asyncio.Future[None] | None = None

    def start(self) -> None:
        """Rewrite the files that stay wasteful, until `stop`."""
        self._tasks.spawn(self._run())

    async def stop(self) -> None:
        """Cancel all work, which releases the lock. A rewrite that has started continues."""
        await cancel_and_wait(self._tasks)

    async def close(self) -> None:
        """Stop, and wait for a running rewrite. Closing its file would block the event loop."""
        await self.stop()
        if self._rewriting is not None:
            with suppress(QuorateError):
                await self._rewriting

    async def _run(self) -> None:
        error_log = self._claims.group.error_log
        checks = Counter[str]()
        while True:
            await asyncio.sleep(URGENT_CHECK_EVERY_S if self._reserve.is_near else CHECK_EVERY_S)
            try:
                files = self._disk.files().items()
                checks = Counter({name: checks[name] + 1 for name, f in files if is_wasteful(f)})
                if due := [name for name, file in files if self._is_due(file, checks[name])]:
                    async with self._lock(LOCK_TTL_S, wait=False):
                        await self._rewrite(due)
                    checks.clear()
                error_log.succeeded(WORK)
            except Held:
                continue
            except QuorateError as error:
                error_log.ended(WORK, error, every_s=RETRY_AFTER_S)
                await asyncio.sleep(CHECK_EVERY_S if self._reserve.is_near else RETRY_AFTER_S)

    def _is_due(self, file: LmdbEngine, wasteful_checks: int) -> bool:
        """Near the reserve, a smaller gain is worth a rewrite, as soon as the copy fits."""
        if self._reserve.is_near:
            live_bytes = file.live_bytes()
            gain_bytes_min = max(self._reserve.reserve_bytes, live_bytes) // 8
            with suppress(OSError):
                fits = missing_bytes(file.path, live_bytes) <= 0
                return fits and free_pages_bytes(file) >= gain_bytes_min
        return wasteful_checks >= WASTEFUL_CHECKS

    async def compact(self, timeout_s: float) -> list[dict[str, Any]]:
        """Rewrite every file that has free pages, once no other host is compacting.

        Args:
            timeout_s: Seconds to wait. A rewrite that has started continues after that.

        Returns:
            The `file`, `before_bytes` and `after_bytes` of each rewritten file.

        Raises:
            Timeout: The lock was not granted, or the rewrite did not end, in time.
            StorageFull: The disk has no room for the copy of a file.
            Overloaded: Too much was written to a file while it was copied.
            LockLost: The host lost the lock, as in a network partition. The rewrite continues.
            Stopped: The host has stopped.
        """
        task = self._tasks.spawn(self._compact(timeout_s))
        task.add_done_callback(retrieve_error)
        await asyncio.wait([task], timeout=timeout_s)
        if not task.done():
            raise Timeout(
                f"compaction did not end within {timeout_s:g} s. It continues if it has started; "
                f"otherwise another host holds the lock {LOCK!r}, or there is no leader"
            )
        if task.cancelled():
            raise Stopped("the host stopped during compaction")
        return task.result()

    async def _compact(self, timeout_s: float) -> list[dict[str, Any]]:
        async with self._lock(timeout_s, wait=True):
            await self._disk.flush()
            files = self._disk.files().items()
            return await self._rewrite(
                [name for name, file in files if free_pages_bytes(file) >= ON_DEMAND_BYTES_MIN]
            )

    def _lock(self, timeout_s: float, *, wait: bool) -> Lock:
        return Lock(self._claims, LOCK, ttl=LOCK_TTL_S, timeout=timeout_s, wait=wait)

    async def _rewrite(self, names: Collection[str]) -> list[dict[str, Any]]:
        """Rewrite the smallest file first, which may make room for the copy of the next."""
        files = self._disk.files
        ordered = sorted(names, key=lambda name: files()[name].live_bytes())
        return [await self._rewrite_file(name, files()[name]) for name in ordered]

    async def _rewrite_file(self, name: str, file: LmdbEngine) -> dict[str, Any]:
        before_bytes = after_bytes = file.map.used_bytes()

        def measure(done: Done, error: Exception | None) -> None:
            # A waiting snapshot may close the file before this task continues.
            nonlocal after_bytes
            if (error := error or file.refusal) is None:
                after_bytes = file.map.used_bytes()
            done(error)

        self._rewriting = completion(lambda done: file.rewrite(partial(measure, done)))
        await shield(self._rewriting)
        self._rewrites += 1
        self._freed_bytes += max(0, before_bytes - after_bytes)
        text = f"compacted the {name} file from {before_bytes >> 20} to {after_bytes >> 20} MiB"
        self._log.tell("compacted", text)
        return {"file": name, "before_bytes": before_bytes, "after_bytes": after_bytes}

    def statistics(self) -> dict[str, int]:
        """Return how many files were rewritten while in service, and the space that freed."""
        return {"compactions_total": self._rewrites, "freed_bytes_total": self._freed_bytes}
