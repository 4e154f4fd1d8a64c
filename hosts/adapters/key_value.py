"""A store of py-key-value, the storage interface of FastMCP.

An entry is the row `COLLECTION/KEY`. Its value is py-key-value's JSON document, which includes the
full names, because long ones are shortened in the row's key.

A store overrides private methods of py-key-value, so `quorate.key_value` checks its version.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from key_value.aio.stores.base import (
    BaseContextManagerStore,
    BaseDestroyCollectionStore,
    BaseDestroyStore,
    BaseEnumerateCollectionsStore,
    BaseEnumerateKeysStore,
    ManagedEntry,
)

import quorate
from quorate.hosts.adapters.kv_helpers import (
    TIMEOUT_S,
    TTL_S_MAX,
    TTL_S_MIN,
    Rows,
    after_writes,
    segment,
    transactions,
)
from quorate.hosts.adapters.versions import check_framework

PAGE_KEYS = 1000


def _row(collection: str, key: str) -> str:
    return f"{segment(collection)}/{segment(key)}"


def _row_ttl(entry: ManagedEntry) -> float | None:
    """Return when the cluster deletes the row. py-key-value hides an entry that expires sooner."""
    ttl = entry.ttl
    return None if ttl is None or ttl > TTL_S_MAX else max(ttl, TTL_S_MIN)


class QuorateStore(
    BaseEnumerateKeysStore,
    BaseEnumerateCollectionsStore,
    BaseDestroyCollectionStore,
    BaseDestroyStore,
    BaseContextManagerStore,
):
    """A replicated, strongly consistent `AsyncKeyValue` store.

    Keys and collection names can be any strings. A write takes effect once even if the leader
    changes. A call that the cluster does not confirm within `timeout` raises `Unavailable`.

    Args:
        cluster: A running host, a connected client, or comma-separated admin addresses. Given
            addresses, the store connects when it is used, and disconnects in `close`.
        token: The bearer token for the addresses.
        ca: The PEM file of the certificate authority for the addresses.
        namespace: The namespace that holds the entries. `destroy` empties it.
        default_collection: The collection of calls that name none.
        seed: Entries to write at the first use, as `{collection: {key: value}}`.
        timeout: Seconds for each request to the cluster, including its retries.

    Raises:
        UsageError: An argument is invalid.

    Example:
        ```python
        store = QuorateStore(host)
        await store.put("ann", {"age": 3}, collection="users", ttl=3600)
        ```
    """

    def __init__(
        self,
        cluster: quorate.Host | quorate.Client | str,
        *,
        token: str | None = None,
        ca: str | Path | None = None,
        namespace: str = "key_value",
        default_collection: str | None = None,
        seed: Mapping[str, Mapping[str, Mapping[str, Any]]] | None = None,
        timeout: float = TIMEOUT_S,
    ) -> None:
        self._connect = None
        self._is_closed = False
        self._reconnecting = asyncio.Lock()
        self._namespace = namespace
        self._timeout = timeout
        if isinstance(cluster, str):
            self._connect = lambda: quorate.connect(cluster, token=token, ca=ca, timeout=timeout)
        elif token is not None or ca is not None:
            raise quorate.UsageError("token and ca apply only to addresses: pass them to connect")
        else:
            self._rows = Rows(cluster, namespace, timeout)
        super().__init__(
            client_provided_by_user=self._connect is None,
            default_collection=default_collection,
            seed=seed,
            stable_api=True,
        )

    async def setup(self) -> None:
        """Prepare the store, and connect again after `close`. Every operation calls this."""
        await super().setup()
        if self._is_closed:
            async with self._reconnecting:
                if self._is_closed:
                    await self._setup()

    def _on_closed(self) -> None:
        self._is_closed, self._reconnecting = True, asyncio.Lock()  # the next loop may be another

    async def _setup(self) -> None:
        if self._connect is not None:
            client = await self._exit_stack.enter_async_context(self._connect())
            self._exit_stack.callback(self._on_closed)
            self._rows = Rows(client, self._namespace, self._timeout)
            self._is_closed = False

    async def _get_managed_entry(self, *, collection: str, key: str) -> ManagedEntry | None:
        record = await self._rows.record(_row(collection, key))
        return None if record is None else self._serialization_adapter.load_json(record.value)

    async def _get_managed_entries(
        self, *, collection: str, keys: Sequence[str]
    ) -> list[ManagedEntry | None]:
        rows = [_row(collection, key) for key in keys]
        found = await self._rows.values(rows)
        load = self._serialization_adapter.load_json
        return [load(found[row]) if row in found else None for row in rows]

    async def _put_managed_entry(
        self, *, collection: str, key: str, managed_entry: ManagedEntry
    ) -> None:
        await self._put_managed_entries(
            collection=collection, keys=[key], managed_entries=[managed_entry]
        )

    async def _put_managed_entries(
        self,
        *,
        collection: str,
        keys: Sequence[str],
        managed_entries: Sequence[ManagedEntry],
        **_: Any,
    ) -> None:
        dump = self._serialization_adapter.dump_json
        rows = [
            (_row(collection, key), dump(entry, key=key, collection=collection), entry)
            for key, entry in zip(keys, managed_entries, strict=True)
        ]
        for at, some in enumerate(transactions(rows, lambda row: len(row[1]))):
            puts = (quorate.put(key, text, ttl=_row_ttl(entry)) for key, text, entry in some)
            with after_writes(at):
                await self._rows.txn(quorate.Then(*puts))

    async def _delete_managed_entry(self, *, key: str, collection: str) -> bool:
        return await self._delete_managed_entries(keys=[key], collection=collection) > 0

    async def _delete_managed_entries(self, *, keys: Sequence[str], collection: str) -> int:
        deleted = 0
        for some in transactions([_row(collection, key) for key in keys], len):
            with after_writes(deleted):
                done = await self._rows.txn(quorate.Then(*map(quorate.delete, some)))
            deleted += sum(done.results)
        return deleted

    async def _get_collection_keys(self, *, collection: str, limit: int | None = None) -> list[str]:
        keys: list[str] = []
        if limit is not None and limit <= 0:
            return keys
        async for row in self._rows.scan(_row(collection, ""), min(limit or PAGE_KEYS, PAGE_KEYS)):
            document = json.loads(row.value)
            if not self._serialization_adapter.load_dict(document).is_expired:
                keys.append(document["key"])
            if len(keys) == limit:
                break
        return keys

    async def _get_collection_names(self, *, limit: int | None = None) -> list[str]:
        names: list[str] = []
        async for _, first in self._rows.folders(""):
            if limit is not None and len(names) >= limit:
                break
            names.append(json.loads(first.value)["collection"])
        return names

    async def _delete_collection(self, *, collection: str) -> bool:
        return await self._rows.delete_prefix(_row(collection or self.default_collection, "")) > 0

    async def _delete_store(self) -> bool:
        await self._rows.delete_prefix("")
        return True


# The store overrides these hooks. If one were renamed, py-key-value would silently not call it.
_HOOKS = """BaseStore._setup BaseStore._get_managed_entry BaseStore._get_managed_entries
BaseStore._put_managed_entry BaseStore._put_managed_entries BaseStore._delete_managed_entry
BaseStore._delete_managed_entries BaseEnumerateKeysStore._get_collection_keys
BaseEnumerateCollectionsStore._get_collection_names BaseDestroyCollectionStore._delete_collection
BaseDestroyStore._delete_store"""
_NAMES = [f"key_value.aio.stores.base:{hook}" for hook in _HOOKS.split()]
check_framework("py-key-value-aio", "0.5", "0.5", *_NAMES)
