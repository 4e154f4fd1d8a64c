"""Typed handles for keys that hold CRDTs. The operations are implemented in `consistency/crdt`.

A handle has no state, so two handles for one key are interchangeable.
"""

from collections.abc import Awaitable, Iterable
from copy import copy
from typing import Any, Protocol, Unpack

from quorate.consistency.crdt.values import EXACT, FIELD, alike, as_stored
from quorate.consistency.store.keyspace import Among
from quorate.consistency.store.options import ReadOptions, UpdateOptions
from quorate.consistency.store.receipts import Receipt
from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import UsageError


class CrdtStore(Protocol):
    """The store methods that a handle uses."""

    name: str

    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], **options: Unpack[UpdateOptions]
    ) -> Receipt: ...

    async def read_crdt(
        self, key: str, kind: str, among: Among = None, **options: Unpack[ReadOptions]
    ) -> Any: ...


class Handle[V = Any](PublicApi):
    """The base class of CRDT handles.

    Updates use the `crdt` level, or `session` with a session. `empty` is the value of a key that
    was never written.
    """

    _quorate_hidden = "empty"

    kind = ""
    empty: Any = None

    def __init__(self, store: CrdtStore, key: str, fields: tuple[str, ...] = ()) -> None:
        self.key = fields[-1] if fields else key
        self._store = store
        self._stored_key = key
        self._fields = fields
        """The path through nested maps, if the CRDT is a field."""

    async def value(self, **options: Unpack[ReadOptions]) -> V:
        """Read the merged value.

        Args:
            **options: See `ReadOptions`. CRDTs have no `latest` or `linearizable` read.

        Returns:
            The value, or the type's empty value if the key does not exist.

        Raises:
            WrongType: The key holds another type.
            StaleReplica: No reachable host could satisfy the read level before the deadline.
        """
        found = await self._read(None, options)
        return copy(self.empty) if found is None else found

    async def reset(self, **options: Unpack[UpdateOptions]) -> Receipt:
        """Undo all updates that this replica has seen. Concurrent updates survive.

        Args:
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("reset", [], options)

    def _operate(self, op: str, args: list[Any], options: UpdateOptions) -> Awaitable[Receipt]:
        kind = self.kind
        for field in reversed(self._fields):
            kind, op, args = "or_map", "update", [field, kind, op, args]
        return self._store.operate(self._stored_key, kind, op, args, **options)

    async def _read(self, among: Among, options: ReadOptions) -> Any:
        """Read the value. For a set, `among` lists the only elements that the caller needs."""
        kind = "or_map" if self._fields else self.kind
        if self._fields:
            path = [FIELD + field.encode(errors="surrogatepass") for field in self._fields]
            among = [EXACT, *path, *(among or ())]
        value = await self._store.read_crdt(self._stored_key, kind, among, **options)
        for field in self._fields:
            value = value.get(field) if value else None
        return value

    def __repr__(self) -> str:
        path = "".join(f"[{field!r}]" for field in self._fields)
        return f"<{type(self).__name__} {self._store.name}/{self._stored_key}{path}>"


class GCounter(Handle):
    """A grow-only counter. Its value is an int."""

    kind = "g_counter"
    empty = 0

    async def increment(self, by: int = 1, **options: Unpack[UpdateOptions]) -> Receipt:
        """Add to the counter.

        Args:
            by: The amount, an int of 0 or more.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("increment", [by], options)


class PnCounter(GCounter):
    """A counter that can be incremented and decremented."""

    kind = "pn_counter"

    async def decrement(self, by: int = 1, **options: Unpack[UpdateOptions]) -> Receipt:
        """Subtract from the counter.

        Args:
            by: The amount, an int of 0 or more.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("decrement", [by], options)


class GSet(Handle):
    """A grow-only set. `value()` returns a list, in the same order on every host."""

    kind = "g_set"
    empty: Any = []  # noqa: RUF012 - copied when given out

    async def add(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Add an element.

        Args:
            element: A storable value of up to 64 KiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("add", [element], options)

    async def contains(self, element: Any, **options: Unpack[ReadOptions]) -> bool:
        """Test for an element. On an owner of the key, this does not decode the whole set.

        Args:
            element: The value to look for.
            **options: See `ReadOptions`.

        Returns:
            Whether the set contains the element.

        Raises:
            WrongType: The key holds another type.
            StaleReplica: No reachable host could satisfy the read level before the deadline.
        """
        try:
            elements = alike(element)
        except UsageError:
            return False  # it cannot be encoded, so it cannot have been added
        found = await self._read(elements, options)
        return as_stored(element) in (found or ())


class TwoPhaseSet(GSet):
    """A set in which removal is permanent: a removed element cannot be added again."""

    kind = "two_phase_set"

    async def remove(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Remove an element. This has no effect if the replica does not have it.

        Args:
            element: The value to remove.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("remove", [element], options)


class OrSet(TwoPhaseSet):
    """An observed-remove set: an addition wins over a concurrent removal."""

    kind = "or_set"

    async def clear(self, **options: Unpack[UpdateOptions]) -> Receipt:
        """Remove all elements that this replica has seen. Concurrent additions survive.

        Args:
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("clear", [], options)


class LwwRegister(Handle[Any | None]):
    """A register that holds one value. Of concurrent writes, the last by timestamp wins."""

    kind = "lww_register"

    async def set(self, value: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Replace the value.

        Args:
            value: A storable value of up to 1 MiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("set", [value], options)


class MvRegister(Handle):
    """A multi-value register. `value()` returns the list of all concurrently written values."""

    kind = "mv_register"
    empty: Any = []  # noqa: RUF012 - copied when given out

    async def set(self, value: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Replace all values that this replica has seen.

        Args:
            value: A storable value of up to 1 MiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("set", [value], options)


class Flag(Handle):
    """A boolean flag. `enable` wins over a concurrent `disable`."""

    kind = "ew_flag"
    empty = False

    async def enable(self, **options: Unpack[UpdateOptions]) -> Receipt:
        """Set the flag to True.

        Args:
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("enable", [], options)

    async def disable(self, **options: Unpack[UpdateOptions]) -> Receipt:
        """Set the flag to False, unless another host enables it concurrently.

        Args:
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("disable", [], options)


class Sequence(Handle):
    """A list that hosts can edit concurrently. Concurrent insertions are not interleaved."""

    kind = "sequence"
    empty: Any = []  # noqa: RUF012 - copied when given out

    async def insert(self, index: int, *items: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Insert items before position `index`.

        Args:
            index: The position of the first new item, from 0 to the length of the list.
            *items: 1 to 10,000 storable values of up to 64 KiB each.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
            UsageError: The index is out of range, or no item was given.
        """
        return await self._operate("insert", [index, list(items)], options)

    async def append(self, item: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Add an item at the end.

        Args:
            item: A storable value of up to 64 KiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("append", [item], options)

    async def set(self, index: int, item: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Replace an item. The new item survives a concurrent deletion.

        Args:
            index: The position of the item, from 0.
            item: A storable value of up to 64 KiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
            UsageError: The index is out of range.
        """
        return await self._operate("set", [index, item], options)

    async def delete(self, index: int, count: int = 1, **options: Unpack[UpdateOptions]) -> Receipt:
        """Delete consecutive items.

        Args:
            index: The position of the first item, from 0.
            count: The number of items to delete.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
            UsageError: The range extends outside the list.
        """
        return await self._operate("delete", [index, count], options)


class OrMap(Handle):
    """A map from strings to CRDTs. An update of a field wins over a concurrent removal.

    `cart.counter("qty")`, `cart.set("tags")` and similar methods return handles for its fields.
    `cart["title"]` is a last-write-wins register. `await cart.value()` returns the whole map as a
    dict.
    """

    kind = "or_map"
    empty: Any = {}  # noqa: RUF012 - copied when given out

    def _field(self, field: object, handle: type[Any]) -> Any:
        if not isinstance(field, str) or not field:
            raise UsageError(f"a map field must be a non-empty string, not {field!r}")
        return handle(self._store, self._stored_key, (*self._fields, str.__str__(field)))

    def __getitem__(self, field: str) -> LwwRegister:
        """Return the field as a last-write-wins register: `await cart["title"].set("x")`."""
        return self._field(field, LwwRegister)

    def __iter__(self) -> Iterable[str]:
        raise TypeError("cannot iterate over a map handle; use `for field in await cart.value()`")

    def counter(self, field: str) -> PnCounter:
        """Access a field as a counter.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the counter.
        """
        return self._field(field, PnCounter)

    def set(self, field: str) -> OrSet:
        """Access a field as an observed-remove set.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the set.
        """
        return self._field(field, OrSet)

    def flag(self, field: str) -> Flag:
        """Access a field as a flag.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the flag.
        """
        return self._field(field, Flag)

    def register(self, field: str) -> MvRegister:
        """Access a field as a multi-value register, which keeps concurrent values.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the register.
        """
        return self._field(field, MvRegister)

    def map(self, field: str) -> OrMap:
        """Access a field as a nested map.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the map.
        """
        return self._field(field, OrMap)

    def sequence(self, field: str) -> Sequence:
        """Access a field as a sequence.

        Args:
            field: The field name, a non-empty string.

        Returns:
            A handle for the sequence.
        """
        return self._field(field, Sequence)

    async def put(self, field: str, value: Any, **options: Unpack[UpdateOptions]) -> Receipt:
        """Write a field as a last-write-wins register, like `cart[field].set(value)`.

        Args:
            field: The field name, a non-empty string.
            value: A storable value.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self[field].set(value, **options)

    async def clear(self, **options: Unpack[UpdateOptions]) -> Receipt:
        """Remove all fields that this replica has seen. Concurrent updates survive.

        Args:
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("clear", [], options)

    async def remove(self, field: str, **options: Unpack[UpdateOptions]) -> Receipt:
        """Remove a field. Concurrent updates of the field survive.

        Args:
            field: The field name.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._operate("remove", [field], options)
