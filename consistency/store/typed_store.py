"""A store whose plain values have one type: `host.store(name, type=Page)`.

The type belongs to the handle and is not stored. Untyped stores pay nothing for this feature.
"""

from typing import Any

from quorate.consistency.store.receipts import Entry, Receipt
from quorate.consistency.store.store import Store
from quorate.core.values import typed
from quorate.core.values.stored_values import read_as, read_key
from quorate.core.values.typed.details import plain_value


class TypedStore(Store[Any]):
    """A store that converts values to one type, and raises `WrongType` for any other value."""

    def __init__(self, untyped: Store, kind: type[Any]) -> None:
        self._copy_from(untyped)
        self._kind = typed.check_type(kind)
        self._untyped = untyped
        self.events = self._untyped.events  # event log rows do not have the store's type

    def _made(self, key: str, value: Any) -> Any:
        return read_as(value, self._kind, self._describe(key))

    def _checked(self, key: str, value: Any) -> Any:
        typed.check(value, self._kind, self._describe(key))
        return value

    async def put(self, key: str, value: Any, **options: Any) -> Receipt:
        return await super().put(key, self._checked(key, value), **options)

    async def cas(self, key: str, value: Any, **options: Any) -> Receipt:
        return await super().cas(key, self._checked(key, value), **options)

    async def get(self, key: str, **options: Any) -> Any:
        kind: type[Any] = typed.check_type(options.pop("type", None)) or self._kind
        return await self._untyped.get(key, type=kind, **options)

    async def get_entry(self, key: str, **options: Any) -> Entry:
        entry = await super().get_entry(key, **options)
        if not entry.exists or entry.type != "register":
            return entry._replace(value=plain_value(entry.value))
        siblings = tuple(self._made(key, one) for one in entry.siblings)
        value = read_key(entry.value, self._kind, self._describe(key), self._what, key)
        return entry._replace(value=value, siblings=siblings)

    async def siblings(self, key: str, **options: Any) -> list[Any]:
        return [self._made(key, one) for one in await super().siblings(key, **options)]
