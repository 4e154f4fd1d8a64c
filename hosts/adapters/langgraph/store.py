"""The LangGraph store, for memories that threads share."""

import operator
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final, cast

from langgraph.store.base import (
    BaseStore,
    GetOp,
    Item,
    ListNamespacesOp,
    MatchCondition,
    Op,
    PutOp,
    Result,
    SearchItem,
    SearchOp,
    TTLConfig,
    validate_op_namespace,
)

import quorate
import quorate.sync
from quorate import CompareFailed, If, NotCommitted, Record, Then, UsageError, created, put
from quorate.core.values.typed.serialize import with_lists  # tidy-ok: a pure helper for filters
from quorate.hosts.adapters.kv_helpers import check_ttl
from quorate.hosts.adapters.langgraph.kv_port import KvPort, segment

PUT_ATTEMPTS_MAX: Final = 100
NAMESPACE_PAGE_RECORDS: Final = 64
ORDERINGS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "$gt": operator.gt,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$lte": operator.le,
}
OPERATORS: Final = ("$eq", "$ne", *ORDERINGS)


class QuorateStore(BaseStore):
    """A LangGraph store that keeps items in a quorate cluster.

    It has the blocking and the async methods of `BaseStore`, with filters and TTLs. It has no
    vector index, so a search with `query=` raises `UsageError`.

    Args:
        cluster: A host or a client, from `quorate` or `quorate.sync`.
        namespace: The `kv` namespace that holds the items.
        ttl: LangGraph's `default_ttl`, in minutes, and `refresh_on_read`. The cluster deletes
            expired items itself, so the other fields have no effect.

    Raises:
        UsageError: `cluster` or `ttl` is invalid.

    Example:
        ```python
        graph = builder.compile(store=QuorateStore(cluster))
        ```
    """

    supports_ttl = True

    def __init__(
        self,
        cluster: quorate.Client | quorate.sync.Client,
        *,
        namespace: str = "langgraph",
        ttl: TTLConfig | None = None,
    ) -> None:
        if not isinstance(cast(object, ttl), dict | None):
            raise UsageError(f'ttl must be a dict such as {{"default_ttl": 60}}, not {ttl!r}')
        check_ttl((ttl or {}).get("default_ttl"), 60, "minutes")
        self._keys = KvPort(cluster, namespace)
        self.ttl_config = ttl

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Run operations in order, and return their results. Each one is atomic on its own."""
        return self._keys.block(self._batch(list(ops)))

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        """The async form of `batch`."""
        return await self._keys.run(self._batch(list(ops)))

    async def _batch(self, ops: list[Op]) -> list[Result]:
        for op in ops:
            _check(op)
        return [await self._apply(op) for op in ops]

    async def _apply(self, op: Op) -> Result:
        if isinstance(op, GetOp):
            return await self._get(op)
        if isinstance(op, PutOp):
            return await self._put(op)
        return await (self._search(op) if isinstance(op, SearchOp) else self._namespaces(op))

    async def _get(self, op: GetOp) -> Item | None:
        record = await self._keys.call("get_record", _key(op.namespace, op.key))
        if record is None:
            return None
        await self._refresh(op, record)
        return Item(**_fields(record))

    async def _refresh(self, op: GetOp | SearchOp, record: Record) -> None:
        if op.refresh_ttl and (ttl := record.value["ttl"]) is not None:
            with suppress(CompareFailed):  # a newer write has set the TTL
                await self._keys.call(
                    "cas", record.key, record.value, revision=record.revision, ttl=ttl
                )

    async def _put(self, op: PutOp) -> None:
        key = _key(op.namespace, op.key)
        if op.value is None:
            await self._keys.once("delete", key)
            return
        ttl = None if op.ttl is None else op.ttl * 60.0
        for _ in range(PUT_ATTEMPTS_MAX):
            old: Record | None = await self._keys.call("get_record", key)
            now = datetime.now(UTC).isoformat()
            item = {
                "namespace": list(op.namespace),
                "key": op.key,
                "value": dict(op.value),
                "created_at": old.value["created_at"] if old else now,
                "updated_at": now,
                "ttl": ttl,
            }
            same_item = If(created(key) == (old.created_revision if old else 0))
            if (await self._keys.once("txn", same_item, Then(put(key, item, ttl=ttl)))).succeeded:
                return
        raise NotCommitted(f"other writers kept creating and deleting item {op.key!r:.60}")

    async def _search(self, op: SearchOp) -> list[SearchItem]:
        end = op.offset + op.limit
        conditions = with_lists(op.filter or {})
        found: list[Record] = []

        def newest() -> list[Record]:
            return sorted(found, key=lambda row: row.value["updated_at"], reverse=True)[:end]

        async for record in self._keys.scan(_prefix(op.namespace_prefix)):
            fields = record.value["value"]
            if all(_matches(with_lists(fields.get(k)), v) for k, v in conditions.items()):
                found.append(record)
                if len(found) > 2 * end:
                    found = newest()
        found = newest()[op.offset :]
        for record in found:
            await self._refresh(op, record)
        return [SearchItem(**_fields(record)) for record in found]

    async def _namespaces(self, op: ListNamespacesOp) -> list[tuple[str, ...]]:
        conditions = op.match_conditions or ()
        path = next((tuple(one.path) for one in conditions if one.match_type == "prefix"), ())
        prefix = _prefix(path[: path.index("*")] if "*" in path else path)
        found: set[tuple[str, ...]] = set()
        after = ""
        while True:
            page = await self._keys.page(prefix, after=after, limit=NAMESPACE_PAGE_RECORDS)
            for labels in {tuple(record.value["namespace"]) for record in page}:
                if all(_has_path(labels, condition) for condition in conditions):
                    found.add(labels[: op.max_depth])
            if page.after is None:
                return sorted(found)[op.offset : op.offset + op.limit]
            after = page.after.partition(" ")[0] + "!"  # skips the rest of the namespace's items


def _prefix(labels: Sequence[str]) -> str:
    return "s/" + "".join(segment(label) + "/" for label in labels)


def _key(labels: Sequence[str], key: str) -> str:
    return f"{_prefix(labels)} {segment(key)}"


def _fields(record: Record) -> dict[str, Any]:
    return {name: value for name, value in record.value.items() if name != "ttl"}


def _check(op: Op) -> None:
    validate_op_namespace(op)
    if isinstance(op, PutOp):
        check_ttl(op.ttl, 60, "minutes")
    if isinstance(op, SearchOp | ListNamespacesOp) and min(op.limit, op.offset) < 0:
        raise UsageError(f"limit and offset must be 0 or more, not {op.limit} and {op.offset}")
    if isinstance(op, SearchOp):
        if op.query:
            raise UsageError(
                "QuorateStore has no semantic search: omit query=, and select items with filter="
            )
        for wanted in (op.filter or {}).values():
            _check_filter(wanted)


def _check_filter(wanted: Any) -> None:
    if isinstance(wanted, dict):
        for name, operand in cast("dict[str, Any]", wanted).items():
            if not name.startswith("$"):
                _check_filter(operand)
            elif name not in OPERATORS:
                raise UsageError(f"unknown filter operator {name!r}: use {', '.join(OPERATORS)}")


def _matches(found: Any, wanted: Any) -> bool:
    if isinstance(wanted, dict):
        fields = cast("dict[str, Any]", wanted)
        if not fields:
            return isinstance(found, dict)
        return all(_holds(found, name, operand) for name, operand in fields.items())
    return found == wanted


def _holds(found: Any, name: str, operand: Any) -> bool:
    if name in ("$eq", "$ne"):
        return (found == operand) == (name == "$eq")
    if name in ORDERINGS:
        try:
            return ORDERINGS[name](found, operand)
        except TypeError:  # the field is missing, or has another type
            return False
    return isinstance(found, dict) and _matches(cast("dict[str, Any]", found).get(name), operand)


def _has_path(labels: tuple[str, ...], condition: MatchCondition) -> bool:
    path = condition.path
    if len(labels) < len(path):
        return False
    part = labels if condition.match_type == "prefix" else labels[len(labels) - len(path) :]
    return all(wanted in ("*", label) for wanted, label in zip(path, part, strict=False))
