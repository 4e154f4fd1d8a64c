"""Store definitions, kept in the Raft group as one record per store.

The first host to open a store defines it by compare-and-set. A different definition later raises
`ConfigError`. A host that cannot reach the group uses its own definition until the group answers.
Merge functions are not replicated, so a host without the function keeps siblings.

Deleting a store retires its *storage name* permanently: the record then names a successor, under
which the store can be created again. Replicas and messages know only storage names, so the data of
a host that was away cannot enter the new store. The first storage name is the store's own name.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from quorate.consistency.replica.conflict_feed import fingerprint
from quorate.consistency.replica.definitions import RESOLVERS, STORE_NAME_BYTES_MAX, StoreDef
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.kv import KV, record_of
from quorate.core.coordination.txn import Get, Then
from quorate.core.errors import ConfigError, NotFound, Refused, StorageFull
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied
from quorate.core.machine.machine import Machine
from quorate.core.machine.results import is_failed
from quorate.core.structures.type_guards import as_dict, is_int, is_list

NAMESPACE = "quorate"
KEY_PREFIX = "store/"


def has_definitions(machine: Machine) -> bool:
    """Return whether the group has ever defined a store."""
    return bool(machine.kv_range(prefix=KEY_PREFIX, ns=NAMESPACE, limit=1))


def stored_value(machine: Machine, key: str) -> Any:
    """Return the value of one of quorate's own keys on this host, or None."""
    row = machine.kv_get(key, NAMESPACE)
    return None if row is None else record_of(row).value


class Catalog:
    """One host's view of the store definitions.

    `define` passes a definition to the replica. `kv` is the group's `quorate` namespace.
    """

    def __init__(self, group: Group, kv: KV, define: Callable[[StoreDef], None]) -> None:
        self._group = group
        self._kv = kv
        self._define = define
        self.agreed: dict[str, StoreDef] = {}
        """The group's definitions by store name, with this host's merge functions."""
        self.successors: dict[str, str] = {}
        """The next storage name of each deleted store."""
        self._names: dict[str, str] = {}
        self._deleted_at: dict[str, int] = {}

    def storage_name(self, name: str) -> str:
        """Return the name under which a store's data is kept now."""
        while name in self.successors:
            name = self.successors[name]
        return name

    def public_name(self, storage_name: str) -> str:
        """Return the name by which programs know a store."""
        return self._names.get(storage_name, storage_name)

    def refuse_deleted(self, name: str) -> None:
        """Raise `NotFound` if a store was deleted."""
        if name in self.successors:
            raise NotFound(
                f"store {self.public_name(name)!r} was deleted: open its log or feed again"
            )

    async def check_write(self, name: str, applied: Applied) -> None:
        """Verify that a command was ordered before any deletion of its store.

        Raises:
            NotFound: The store was deleted first.
            StorageFull: The same, on a host that cannot learn of the store's successor.
            OutcomeUnknown: Such a host could not ask the group.
        """
        index, _, result = applied
        if name in self.successors:
            if is_failed(result) or result[0] >= self._deleted_at[name]:
                self.refuse_deleted(name)
        elif index > self._group.machine.applied_index and not is_failed(result):
            # The disk is full, so the result came from the leader and this catalog may be stale.
            with OutcomeTracker(may_be_applied=True, converts=True):
                (row,) = (await self._kv.txn(Then(Get(KEY_PREFIX + name)))).results
            if row and isinstance(row.value, list) and result[0] >= row.revision:
                raise StorageFull(
                    f"store {self.public_name(name)!r} was deleted, and this host's disk is too "
                    "full to open it again; use another host"
                )

    def refresh_deletions(self) -> list[str]:
        """Adopt the group's deletions, and return the storage names of the new ones."""
        deleted: list[str] = []
        for row in self._group.machine.kv_rows(KEY_PREFIX, NAMESPACE):
            name = row.key.removeprefix(KEY_PREFIX)
            record = record_of(row).value
            if name not in self.successors and is_list(record):
                public_name, successor = record
                self.successors[name] = successor
                self._names[successor] = public_name
                self._deleted_at[name] = row.mod_revision
                self.agreed.pop(name, None)
                deleted.append(name)
        return deleted

    async def delete(self, name: str, request_id: str, timeout_s: float) -> bool:
        """Retire a store's storage name, once for each ID. Return whether the store existed."""
        suffix = fingerprint([name, request_id]).hex()
        stem = name.encode()[: STORE_NAME_BYTES_MAX - len(suffix) - 1].decode(errors="ignore")
        current = self.storage_name(name)
        successor = f"{stem}~{suffix}"
        if successor in self._names or self.peek(current) is None:
            return successor in self._names
        with suppress(Refused):  # a concurrent call has deleted it
            record = [self.public_name(current), successor]
            await self._kv.cas(KEY_PREFIX + current, record, version=1, timeout=timeout_s)
        return True

    def peek(self, name: str) -> StoreDef | None:
        """Return the definition in this host's copy of the group's state, if any."""
        return _definition(name, stored_value(self._group.machine, KEY_PREFIX + name))

    def find(self, name: str) -> StoreDef | None:
        """Return the agreed definition, even if this host has not taken it yet."""
        return self.agreed.get(name) or self.peek(name)

    def defined_at(self, name: str) -> int:
        """Return the revision of a store's definition, or 0 if this host does not know it."""
        row = self._group.machine.kv_get(KEY_PREFIX + name, NAMESPACE)
        return row.mod_revision if row else 0

    def refresh(self, merges: Callable[[str], Any]) -> list[StoreDef]:
        """Adopt the definitions that other hosts have made, and return the new ones.

        `merges(name)` returns this host's merge function, if any. Raises `ConfigError` if this host
        has been using a different definition.
        """
        fresh: list[StoreDef] = []
        for row in self._group.machine.kv_rows(KEY_PREFIX, NAMESPACE):
            name = row.key.removeprefix(KEY_PREFIX)
            if name not in self.agreed and (definition := _definition(name, record_of(row).value)):
                fresh.append(self.take(definition._replace(merge=merges(name))))
        return fresh

    def take(self, definition: StoreDef) -> StoreDef:
        """Adopt a definition from the group. Raises `ConfigError` on a mismatch."""
        self._define(definition)
        self.agreed[definition.name] = definition
        return definition

    def compare(self, wanted: StoreDef, agreed: StoreDef) -> None:
        """Raise `ConfigError` if `wanted` differs from the agreed definition."""
        for field in ("resolver", "replicas"):
            mine = getattr(wanted, field)
            theirs = getattr(agreed, field)
            if mine != theirs:
                raise ConfigError(
                    f"store {wanted.name!r} was defined with {field}={theirs!r}, but this call "
                    f"passes {field}={mine!r}; a store's {field} cannot be changed"
                )

    async def agree(self, wanted: StoreDef, timeout_s: float) -> None:
        """Register the store with the group. Raises `ConfigError` or `Unavailable`."""
        known = self.find(wanted.name)
        if known is None:
            record = {"resolver": wanted.resolver, "replicas": wanted.replicas}
            try:
                await self._kv.cas(KEY_PREFIX + wanted.name, record, version=0, timeout=timeout_s)
                known = wanted
            except Refused:
                value = await self._kv.get(KEY_PREFIX + wanted.name, timeout=timeout_s)
                if isinstance(value, list):
                    return  # deleted; the next refresh moves the handles to its successor
                known = _definition(wanted.name, value) or wanted
        self.compare(wanted, known)
        if wanted.name not in self.successors:
            self.take(known._replace(merge=wanted.merge))


def _definition(name: str, value: Any) -> StoreDef | None:
    """Parse a record, or return None if this version does not understand it."""
    record = as_dict(value)
    resolver = record.get("resolver")
    replicas = record.get("replicas")
    if resolver not in RESOLVERS or not is_int(replicas, 1):
        return None
    return StoreDef(name, resolver, None, replicas)
