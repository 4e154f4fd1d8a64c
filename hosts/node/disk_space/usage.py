"""Measures what the database files of a host contain.

LMDB knows the size of each table. Two tables hold the keys of many namespaces, and a scan in small
steps finds each namespace's share. Sizes are therefore always current, and only the shares age.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

from quorate.consistency.replica.key_order import KEYS
from quorate.core.errors import CorruptStorage, QuorateError
from quorate.core.group.task_set import TaskSet
from quorate.core.machine import store as tables
from quorate.core.machine.write_batch import STORE_PREFIX
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.system.clock import Clock
from quorate.hosts.node.datadir.folder import DataFolder, completion
from quorate.hosts.node.datadir.free_pages import free_pages_bytes
from quorate.hosts.node.stores.stores import Stores

Owner = tuple[str, str]
"""(feature, namespace). The namespace is "" for the rest of the feature."""

STATE, STORES = "state", "stores/state"
LOGS: Final = ("log", "stores/log")
NAMESPACES_MAX: Final = 20
PAGE_RECORDS: Final = 500
PAGE_BYTES: Final = 512 << 10
PAUSE_S: Final = 0.001
REST_RATIO: Final = 20
"""After a scan, the next one waits this many times its duration."""

TABLE_FEATURES: Final = {
    **dict.fromkeys((tables.AGENTS, tables.AGENT_ROWS), "agents"),
    **dict.fromkeys((tables.LEASES, tables.ATTACHED, tables.NAMES), "coordination"),
    **dict.fromkeys((tables.LOCKS, tables.ELECTIONS), "coordination"),
    **dict.fromkeys((tables.REQUESTS, tables.SESSIONS), "request_ids"),
    tables.JOBS: "queues",
    tables.TOMBSTONES: "stores",
    tables.LARGE: "large_values",
}
PREFIX_FEATURES: Final = {
    "agents": ("agents", "reminders", "requests", "told", "dead", "crashes", "failures"),
    "runs": ("run", "steps", "schedules"),
    "topics": ("topics",),
    "queues": ("queues", "jobs", "outbox"),
    "coordination": ("limits", "breakers", "barriers"),
    "request_ids": ("once",),
}
"""How the names of each feature's namespaces and stores continue after "quorate."."""
FEATURES: Final = ("kv", "stores", *PREFIX_FEATURES, *TABLE_FEATURES.values(), "other")


class DiskUsage:
    """The database files of one host. A simulated folder has none."""

    def __init__(self, folder: DataFolder, stores: Stores, clock: Clock, tasks: TaskSet) -> None:
        self._folder, self._stores, self._clock, self._tasks = folder, stores, clock, tasks
        self._shares: dict[tuple[str, str], Counter[Owner]] = {}
        """By file and table, the bytes of each owner at the last scan."""
        self._scan: asyncio.Task[None] | None = None
        self._rest_until = float("-inf")
        self.may_serve_damaged = False
        """Whether the cluster is known to need this host despite a damaged file."""

    def files(self) -> dict[str, LmdbEngine]:
        """Return the usable files by name. Installing a snapshot replaces that of the state."""
        engines: dict[str, object] = {"log": self._folder.log}
        engines[STATE] = self._folder.state.store.engine
        if self._stores.is_open:
            folder = self._stores.parts.folder
            engines |= {"stores/log": folder.log, STORES: folder.state.engine}
        files = {name: e.lmdb if isinstance(e, RedoEngine) else e for name, e in engines.items()}
        return {name: f for name, f in files.items() if isinstance(f, LmdbEngine) and not f.refusal}

    def damage(self) -> CorruptStorage | None:
        """Return the error for the first damaged file, if there is one."""
        return next(filter(None, (file.damage for file in self.files().values())), None)

    @property
    def is_verifying(self) -> bool:
        """Whether a large file is not verified yet, or a damaged one may still stop the host."""
        return not all(
            file.store.is_verified and (self.may_serve_damaged or not file.damage)
            for file in self.files().values()
        )

    async def flush(self) -> None:
        """Write recent changes of the state to its file, unless the disk is full."""
        with suppress(QuorateError):
            await completion(self._folder.state.flush)

    def refresh(self) -> asyncio.Task[None]:
        """Start a scan unless one is running or has just ended, and return the latest scan."""
        is_due = self._clock.monotonic() >= self._rest_until
        if self._scan is None or (self._scan.done() and is_due):
            self._scan = self._tasks.spawn(self._scan_tables())
        return self._scan

    async def measure(self, wait_s: float) -> dict[str, Any]:
        """Return `statistics()` after a new scan, or after `wait_s` seconds with older shares."""
        await asyncio.wait([self.refresh()], timeout=wait_s)
        return self.statistics()

    def statistics(self) -> dict[str, Any]:
        """Return the bytes by file, and by what they hold. This does not scan."""
        files = self.files()
        owners = Counter[Owner]()
        for owner, size_bytes in self._live_sizes(files):
            owners[owner] += size_bytes
        features = Counter(dict.fromkeys(FEATURES, 0))
        for (feature, _), size_bytes in owners.items():
            features[feature] += size_bytes
        named = [(f"{kind}/{name}", size) for (kind, name), size in owners.most_common() if name]
        return {
            "live_bytes": features.total(),
            "history_bytes": files[STATE].size_bytes(tables.EVENTS) if STATE in files else 0,
            "log_bytes": sum(files[name].live_bytes() for name in LOGS if name in files),
            "free_pages_bytes": sum(map(free_pages_bytes, files.values())),
            "file_bytes": {name: file.map.used_bytes() for name, file in files.items()},
            "feature_bytes": dict(features.most_common()),
            "namespace_bytes": dict(named[:NAMESPACES_MAX]),
        }

    def _live_sizes(self, files: dict[str, LmdbEngine]) -> Iterator[tuple[Owner, int]]:
        for name in files.keys() & {STATE, STORES}:
            for table in files[name].store.tables.keys() - {tables.EVENTS}:
                feature = TABLE_FEATURES.get(table, "other") if name == STATE else "stores"
                shares = self._shares.get((name, table)) or Counter({(feature, ""): 1})
                ratio = files[name].size_bytes(table) / shares.total()
                yield from ((owner, round(ratio * share)) for owner, share in shares.items())

    async def _scan_tables(self) -> None:
        began = self._clock.monotonic()
        await self.flush()
        with suppress(QuorateError):  # the next scan reads the file that replaced a closed one
            await self._scan_table(STATE, tables.KV, _owner_of_key)
            if self._stores.is_open:
                stores = self._stores.replica.key_states.stores.items()
                owners = {held.prefix: _owner("stores", name) for name, held in stores}
                await self._scan_table(STORES, KEYS, lambda k: owners.get(k[:2], ("stores", "")))
        now = self._clock.monotonic()
        self._rest_until = now + REST_RATIO * (now - began)

    async def _scan_table(self, name: str, table: str, owner_of: Callable[[bytes], Owner]) -> None:
        file, shares, start = self.files().get(name), Counter[Owner](), b""
        while file and (page := file.scan(table, start, limit=PAGE_RECORDS, bytes_max=PAGE_BYTES)):
            for key, value in page:
                shares[owner_of(key)] += len(key) + len(value)
            start = page[-1][0] + b"\0"
            unfinished = owner_of(page[-1][0])
            # Keys are ordered by namespace, so the sizes of all the others are final.
            for owner, _ in shares.most_common()[2 * NAMESPACES_MAX :]:
                if owner[1] and owner != unfinished:
                    shares[owner[0], ""] += shares.pop(owner)
            await asyncio.sleep(PAUSE_S)
        self._shares[name, table] = shares


def _owner_of_key(key: bytes) -> Owner:
    namespace = key.partition(b"\0")[0].decode(errors="replace")
    if namespace.startswith(STORE_PREFIX):
        return _owner("stores", namespace.removeprefix(STORE_PREFIX))
    return _owner("kv", namespace or "(default)")


def _owner(feature: str, name: str) -> Owner:
    """Return the owner of a namespace or store of `feature`, which another feature may use."""
    first, _, rest = name.partition(".")
    if first != "quorate":
        return feature, name
    users = (user for user, starts in PREFIX_FEATURES.items() if rest.startswith(starts))
    return next(users, "other"), ""
