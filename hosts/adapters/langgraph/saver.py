"""The LangGraph checkpointer."""

import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing, suppress
from functools import wraps
from itertools import count
from types import CoroutineType
from typing import Any, Final, cast
from zlib import crc32

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    DeltaChannelHistory,
    get_checkpoint_metadata,
)
from langgraph.checkpoint.serde.base import SerializerProtocol

import quorate
import quorate.sync
from quorate import NotCommitted, NotFound, Unavailable, UsageError
from quorate.hosts.adapters.kv_helpers import after_writes, check_ttl
from quorate.hosts.adapters.langgraph import retention
from quorate.hosts.adapters.langgraph.checkpoints import (
    ATTEMPTS_MAX,
    FORMAT,
    CheckpointRecord,
    CheckpointRows,
    Checkpoints,
    expiry_keys,
    group_prefix,
    ns_prefix,
    read_groups,
    thread_prefix,
)
from quorate.hosts.adapters.langgraph.kv_port import KvPort

SWEEP_EVERY_CHECKPOINTS: Final = 50
STRING_VERSION: Final = re.compile(r"\d{32}")
"""Starts a channel version of LangGraph's own savers. Only this counter decides the order."""


def _both_forms[**P, T](
    method: Callable[P, CoroutineType[Any, Any, T]],
) -> tuple[Callable[P, T], Callable[P, CoroutineType[Any, Any, T]]]:
    """Return the blocking and the async form of a method. LangGraph inspects their signatures."""

    @wraps(method)
    def blocking(*args: P.args, **kwargs: P.kwargs) -> T:
        return cast(Any, args[0])._keys.block(method(*args, **kwargs))

    @wraps(method)
    async def awaitable(*args: P.args, **kwargs: P.kwargs) -> T:
        return await cast(Any, args[0])._keys.run(method(*args, **kwargs))

    for form, prefix in ((blocking, ""), (awaitable, "a")):
        form.__name__ = prefix + method.__name__.removeprefix("_")
        form.__qualname__ = f"QuorateSaver.{form.__name__}"
    return blocking, awaitable


class QuorateSaver(BaseCheckpointSaver[int]):
    """A LangGraph checkpointer that keeps threads in a quorate cluster.

    It has the blocking and the async methods of `BaseCheckpointSaver`. A write returns when a
    majority of the hosts has it on disk. Calls are retried while the cluster elects a leader.

    Args:
        cluster: A host or a client, from `quorate` or `quorate.sync`.
        namespace: The `kv` namespace that holds the threads.
        keep: How many of the newest checkpoints to keep for each thread and subgraph. Older ones
            are deleted in batches. By default, all are kept.
        ttl: Seconds after its last write at which a thread expires. By default, never.
        serde: The serializer. Defaults to LangGraph's.

    Raises:
        UsageError: `cluster`, `keep` or `ttl` is invalid.

    Example:
        ```python
        graph = builder.compile(checkpointer=QuorateSaver(cluster))
        ```
    """

    def __init__(
        self,
        cluster: quorate.Client | quorate.sync.Client,
        *,
        namespace: str = "langgraph",
        keep: int | None = None,
        ttl: float | None = None,
        serde: SerializerProtocol | None = None,
    ) -> None:
        super().__init__(serde=serde)
        if keep is not None and (type(keep) is not int or keep < 1):
            raise UsageError(f"keep must be an integer of at least 1, or None, not {keep!r}")
        check_ttl(ttl)
        self._keys = KvPort(cluster, namespace)
        self._checkpoints = Checkpoints(self._keys, ttl)
        self._keep = keep

    # --- reads ------------------------------------------------------------------------------------

    async def _get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Return the checkpoint that `config` names, or the thread's latest, or None.

        Raises:
            NotFound: `keep` or `prune` has deleted the named checkpoint.
        """
        thread, ns, checkpoint_id = _address(config)
        if await self._has_expired(thread_prefix(thread)):
            return None
        for _ in range(ATTEMPTS_MAX):
            group = await self._find(thread, ns, checkpoint_id)
            if group is None or group.visible is None:
                if checkpoint_id and await self._was_deleted(config, checkpoint_id):
                    raise _deleted(thread, checkpoint_id)
                return None
            if found := await self._load(group):
                self._checkpoints.remember(group.prefix, group.visible)
                return found
        raise NotCommitted(f"thread {thread!r:.60} kept changing while it was read: raise keep=")

    get_tuple, aget_tuple = _both_forms(_get_tuple)

    async def _was_deleted(self, config: RunnableConfig, checkpoint_id: str) -> bool:
        """Return whether retention explains why a checkpoint is missing."""
        thread, ns, _ = _address(config)
        latest = await self._find(thread, ns, None)
        if latest is None or latest.stored is None:  # a subgraph call is deleted with its caller
            callers = config.get("configurable", {}).get("checkpoint_map", {})
            return await self._checkpoints.is_trimmed(thread, "", callers.get("", checkpoint_id))
        if self._keep and latest.stored["depth"] >= self._keep and checkpoint_id < latest.id:
            return True  # also in a gap that an earlier release has left unmarked
        return await self._checkpoints.is_trimmed(thread, ns, checkpoint_id)

    async def _find(self, thread: str, ns: str, checkpoint_id: str | None) -> CheckpointRows | None:
        if checkpoint_id:
            return await self._checkpoints.group(group_prefix(thread, ns, checkpoint_id))
        for _ in range(ATTEMPTS_MAX):
            seen = False
            async for group in self._checkpoints.newest_first(ns_prefix(thread, ns)):
                if group.visible:
                    return group
                seen = True
            if not seen:  # otherwise a newer checkpoint may have replaced the ones being read
                break
        return None

    async def _load(self, group: CheckpointRows) -> CheckpointTuple | None:
        stored = group.visible
        values = stored and await self._checkpoints.values(group, stored, stored["values"])
        if stored is None or values is None:
            return None
        loads = self._loads
        checkpoint = loads(stored["checkpoint"])
        checkpoint["channel_values"] = {channel: loads(one) for channel, one in values.items()}
        # LangGraph cannot compare a copied thread's string versions with this saver's integers.
        is_counted = type(self.get_next_version(None, None)) is int  # a subclass may use strings
        for versions in (
            checkpoint["channel_versions"],
            *checkpoint.get("versions_seen", {}).values(),
        ):
            for channel, version in versions.items():
                if isinstance(version, str) and is_counted and STRING_VERSION.match(version):
                    versions[channel] = int(version[:32])
        thread = stored["thread"]
        ns = stored["ns"]
        parent = stored["parent"]
        return CheckpointTuple(
            _config(thread, ns, group.id),
            checkpoint,
            loads(stored["metadata"]),
            _config(thread, ns, parent) if parent else None,
            [(write[1], write[3], loads(write[4:])) for write in group.writes()],
        )

    def _loads(self, serialized: Sequence[Any]) -> Any:
        return self.serde.loads_typed((serialized[0], serialized[1]))

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Yield the checkpoints that match, newest first. Without `config`, read every thread.

        Raises:
            NotFound: The call asks for a subgraph's one checkpoint before a checkpoint of its root
                graph, and that one has been deleted.
        """
        found = self._list(config, filter or {}, before, limit)
        while one := self._keys.block(_next(found)):
            yield one

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        """The async form of `list`."""
        found = self._list(config, filter or {}, before, limit)
        while one := await self._keys.run(_next(found)):
            yield one

    async def _list(
        self,
        config: RunnableConfig | None,
        metadata: dict[str, Any],
        before: RunnableConfig | None,
        limit: int | None,
    ) -> AsyncGenerator[CheckpointTuple]:
        address = (config or {}).get("configurable", {})
        thread, ns, only = map(address.get, ("thread_id", "checkpoint_ns", "checkpoint_id"))
        below = (before or {}).get("configurable", {}).get("checkpoint_id")

        def matches(group: CheckpointRows) -> bool:
            if not group.visible or (only and group.id != only) or (below and group.id >= below):
                return False
            if ns not in (None, group.visible["ns"]):
                return False
            return not metadata or _contains(self._loads(group.visible["metadata"]), metadata)

        async def search(homes: Sequence[str]) -> AsyncGenerator[CheckpointRows]:
            hits: list[tuple[str, str]] = []
            for home in homes:
                if not await self._has_expired(home):
                    groups = await read_groups(self._keys, home + "c/")
                    hits += [(group.id, group.prefix) for group in groups if matches(group)]
            for _, prefix in sorted(hits, reverse=True):
                yield await self._checkpoints.group(prefix)

        async def load_next() -> CheckpointTuple | None:
            async for group in groups:
                if matches(group) and (result := await self._load(group)):
                    return result
            return None

        if thread is None:
            groups = search([home async for home in self._checkpoints.threads()])
        elif ns is None or await self._has_expired(thread_prefix(str(thread))):
            groups = search([thread_prefix(str(thread))])
        else:
            start = group_prefix(str(thread), ns, below) if below else ""
            groups = self._checkpoints.newest_first(ns_prefix(str(thread), ns), start)
        is_trimmed = self._checkpoints.is_trimmed
        async with aclosing(groups):  # a limit ends the listing before the groups end
            for _ in count() if limit is None else range(limit):
                result = await load_next()
                # With such a call, time travel restores a subgraph.
                if ns and below and limit == 1 and await is_trimmed(str(thread), ns, below):
                    raise _deleted(str(thread), below)
                if result is None:
                    return
                yield result

    async def _get_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        """Return the last snapshot of each delta channel, and the writes since then.

        Raises:
            NotFound: The checkpoint or an ancestor that it needs has been deleted.
        """
        thread, ns, checkpoint_id = _address(config)
        found: dict[str, DeltaChannelHistory] = {channel: {"writes": []} for channel in channels}
        target = await self._find(thread, ns, checkpoint_id)
        stored = target and target.stored
        remaining = set(channels)
        if target is None or stored is None:
            if checkpoint_id and remaining:
                raise _deleted(thread, checkpoint_id)
            return found
        older = self._checkpoints.newest_first(ns_prefix(thread, ns), target.prefix)
        while remaining and (parent := stored["parent"]):
            while (group := await anext(older, None)) and group.id > parent:
                pass
            if group is None or group.id != parent:  # IDs from different clocks can be out of order
                group = await self._checkpoints.group(group_prefix(thread, ns, parent))
            if group.stored is None:
                if remaining.intersection(stored["replays"]):
                    raise _deleted(thread, checkpoint_id)
                break
            stored = group.stored
            for write in reversed(group.writes()):
                if write[3] in remaining:
                    found[write[3]]["writes"].append((write[1], write[3], self._loads(write[4:])))
            seeds = await self._checkpoints.values(group, stored, remaining & set(stored["values"]))
            if seeds is None:
                raise _deleted(thread, checkpoint_id)
            for channel, seed in seeds.items():
                found[channel]["seed"] = self._loads(seed)
                remaining.remove(channel)
        for history in found.values():
            history["writes"].reverse()
        return found

    get_delta_channel_history, aget_delta_channel_history = _both_forms(_get_delta_channel_history)

    # --- writes -----------------------------------------------------------------------------------

    async def _put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Store a checkpoint atomically, and return the config that names it.

        Raises:
            NotFound: The checkpoint needs its parent for a delta channel, and that was deleted.
        """
        thread, ns, parent_id = _address(config)
        parent = await self._checkpoints.parent(thread, ns, parent_id) if parent_id else None
        dumps = self.serde.dumps_typed
        values = checkpoint["channel_values"]
        versions = checkpoint["channel_versions"]
        delta = set(metadata.get("counters_since_delta_snapshot") or ())
        if parent and metadata.get("source") != "loop":  # a manual update can lack the counters
            delta.update(parent["replays"])
        stored = CheckpointRecord(
            format=FORMAT,
            thread=thread,
            ns=ns,
            parent=parent_id,
            depth=parent["depth"] + 1 if parent else 0,
            root=(metadata.get("parents") or {}).get(""),
            replays=sorted(one for one in delta if one in versions and one not in values),
            hidden=False,
            checkpoint=dumps({**checkpoint, "channel_values": {}}),
            metadata=dumps(get_checkpoint_metadata(config, metadata)),
            values={},
        )
        is_orphan = parent is None and stored["replays"]  # it could never be read
        if is_orphan and parent_id and await self._checkpoints.is_trimmed(thread, ns, parent_id):
            raise _deleted(thread, parent_id)
        await self._checkpoints.put(checkpoint, stored, parent, new_versions, dumps)
        with suppress(Unavailable):  # the checkpoint is stored, and a later one does this work
            await self._maintain(checkpoint["id"], stored)
        return _config(thread, ns, checkpoint["id"])

    put, aput = _both_forms(_put)

    async def _maintain(self, checkpoint_id: str, stored: CheckpointRecord) -> None:
        if (keep := self._keep) is not None:
            excess = stored["depth"] + 1 - keep
            batch = max(1, keep // 2)
            # Forks make a thread larger but not deeper, so some other checkpoints trim it too.
            is_sampled = crc32(checkpoint_id.encode()) % (2 * keep) == 0
            if is_sampled or (excess > 0 and excess % batch == 0):
                home = thread_prefix(stored["thread"])
                ns = stored["ns"]
                prefix = ns_prefix(stored["thread"], ns) if ns else home + "c/"
                await retention.trim(self._keys, home, prefix, retention.newest(keep, keep))
        shared = self._checkpoints
        if shared.ttl is not None and next(shared.written) % SWEEP_EVERY_CHECKPOINTS == 0:
            _, shared.swept_to = await retention.sweep(self._keys, shared.swept_to)

    async def _put_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        """Store a task's writes atomically, as pending writes of the checkpoint in `config`."""
        thread, ns, checkpoint_id = _address(config)
        dumps = self.serde.dumps_typed
        rows = [
            (task_path, task_id, WRITES_IDX_MAP.get(channel, index), channel, *dumps(value))
            for index, (channel, value) in enumerate(writes)
        ]
        if rows:
            prefix = group_prefix(thread, ns, checkpoint_id or "")
            may_wait = config.get("max_concurrency") != 1  # or the checkpoint waits for this call
            await self._checkpoints.put_writes(thread_prefix(thread), prefix, rows, may_wait)

    put_writes, aput_writes = _both_forms(_put_writes)

    async def _copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copy a thread's checkpoints and writes to another thread."""
        source = str(source_thread_id)
        target = str(target_thread_id)
        await self._has_expired(thread_prefix(target))
        if source != target and not await self._has_expired(thread_prefix(source)):
            await self._checkpoints.copy(source, target)

    copy_thread, acopy_thread = _both_forms(_copy_thread)

    # --- deletion ---------------------------------------------------------------------------------

    def delete_thread(self, thread_id: str) -> None:
        """Delete a thread with all its checkpoints and writes."""
        self.prune([thread_id], strategy="delete")

    async def adelete_thread(self, thread_id: str) -> None:
        """The async form of `delete_thread`."""
        await self.aprune([thread_id], strategy="delete")

    async def _prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """Delete all but the latest checkpoint of each namespace, or with `"delete"`, all.

        The subgraph states and delta ancestors from which those checkpoints replay also stay.
        """
        if strategy not in ("keep_latest", "delete"):
            raise UsageError(f"strategy must be 'keep_latest' or 'delete', not {strategy!r}")
        for home in map(thread_prefix, _ids(thread_ids)):
            with after_writes():
                if strategy == "delete":
                    await self._keys.once("delete_prefix", home)
                    index, alive = expiry_keys(home)
                    await self._keys.delete([index], ~quorate.exists(alive))
                else:
                    await retention.trim(self._keys, home, home + "c/", retention.newest(1))

    prune, aprune = _both_forms(_prune)

    async def _delete_for_runs(self, run_ids: Sequence[str]) -> None:
        """Delete the checkpoints and writes of these runs. This reads every thread."""

        def others(groups: Sequence[CheckpointRows], _: object) -> Iterator[CheckpointRows]:
            for group in groups:
                run = group.stored and self._loads(group.stored["metadata"]).get("run_id")
                if run is None or str(run) not in runs:
                    yield group

        if runs := set(_ids(run_ids)):
            async for home in self._checkpoints.threads():
                with after_writes():
                    await retention.trim(self._keys, home, home + "c/", others, undo=True)

    delete_for_runs, adelete_for_runs = _both_forms(_delete_for_runs)

    async def _sweep(self) -> int:
        """Delete every thread whose TTL has passed. A saver also does this gradually as it writes.

        Returns:
            The number of threads that were deleted.
        """
        total, after = await retention.sweep(self._keys, "")
        while after:
            deleted, after = await retention.sweep(self._keys, after)
            total += deleted
        return total

    sweep, asweep = _both_forms(_sweep)

    async def _has_expired(self, home: str) -> bool:
        return self._checkpoints.ttl is not None and await retention.has_expired(self._keys, home)


def _deleted(thread: str, checkpoint_id: str | None) -> NotFound:
    """Without this error, LangGraph would continue from an empty or an older state."""
    return NotFound(
        f"the state of thread {thread!r:.60} at checkpoint {checkpoint_id} has been deleted, by a "
        "call or by keep=: raise keep= to go back further"
    )


def _address(config: RunnableConfig) -> tuple[str, str, str | None]:
    given = config.get("configurable", {})
    if given.get("thread_id") is None:
        raise UsageError('the config needs a thread: {"configurable": {"thread_id": ...}}')
    checkpoint_id = given.get("checkpoint_id")
    ns = given.get("checkpoint_ns") or ""
    return str(given["thread_id"]), ns, str(checkpoint_id) if checkpoint_id else None


def _config(thread: str, ns: str, checkpoint_id: str) -> RunnableConfig:
    address = {"thread_id": thread, "checkpoint_ns": ns, "checkpoint_id": checkpoint_id}
    return {"configurable": address}


def _ids(given: Sequence[str]) -> list[str]:
    if isinstance(given, str):
        raise UsageError(f"expected a list of IDs, not the string {given!r:.60}")
    return [str(one) for one in given]


def _contains(found: Any, wanted: Any) -> bool:
    """Match metadata as PostgreSQL's `@>` does: dicts and lists may hold more than is wanted."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        fields = cast("dict[Any, Any]", wanted).items()
        return all(key in found and _contains(found[key], one) for key, one in fields)
    if isinstance(wanted, list | tuple) and isinstance(found, list):
        items = cast("list[Any]", found)
        needles = cast("Sequence[Any]", wanted)
        return all(any(_contains(item, one) for item in items) for one in needles)
    return bool(cast(object, found) == cast(object, wanted))


async def _next(found: AsyncIterator[CheckpointTuple]) -> CheckpointTuple | None:
    return await anext(found, None)
