"""Implements `store.shared` and `store.persistent`, views of a store with preset durability."""

from collections.abc import Callable, Mapping
from typing import Any, Protocol, Unpack

from quorate.consistency.store.options import ReadOptions, UpdateOptions


class Writable(Protocol):
    """The part of a store that layers use."""

    async def put(self, key: str, value: Any, **options: Any) -> Any: ...
    async def get(self, key: str, *, default: Any = None, **options: Any) -> Any: ...
    async def update(
        self, key: str, fn: Callable[[Any], Any], *, default: Any = None, **options: Any
    ) -> Any: ...
    async def delete(self, key: str, **options: Any) -> Any: ...


class Layer[V = Any]:
    """A view of a store with different default options, such as `store.shared`.

    All layers address the same keys as the store. Options of a call override the layer's.
    """

    def __init__(self, store: Writable, is_implicit: bool, /, **defaults: Any) -> None:
        self._store = store
        self._is_implicit = is_implicit
        """Whether the store names no level, so that a weak layer also reads like a weak store."""
        self._defaults = defaults

    def _options(self, given: Mapping[str, Any]) -> dict[str, Any]:
        merged = {**self._defaults, **given}
        waits = given.get("session") is not None or given.get("wait_for", 1) > 1
        if (waits or merged.get("consistency") == "strong") and "durable" not in given:
            merged.pop("durable", None)  # these options require a durable update
        return merged

    async def put(self, key: str, value: V, **options: Unpack[UpdateOptions]) -> Any:
        """Write a value, like `Store.put` with this layer's defaults.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            value: A storable value.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._store.put(key, value, **self._options(options))

    async def get[D = None](
        self, key: str, default: D = None, **options: Unpack[ReadOptions]
    ) -> V | D:
        """Read a value, like `Store.get`.

        Args:
            key: The key to read.
            default: The result if the key does not exist.
            **options: See `ReadOptions`.

        Returns:
            The value, or `default`.

        Raises:
            Siblings: The key has unresolved concurrent values.
            Unavailable: The read level could not be satisfied before the deadline.
        """
        level = self._defaults.get("consistency") or "strong"
        if self._is_implicit and level != "strong" and options.get("session") is None:
            options["level"] = options.get("level") or "local"
        return await self._store.get(key, default=default, **options)

    async def update(
        self,
        key: str,
        fn: Callable[[Any], V],
        *,
        default: Any = None,
        **options: Unpack[UpdateOptions],
    ) -> Any:
        """Apply a function to a value, like `Store.update` with this layer's defaults.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            fn: A synchronous function from the current value to the new value.
            default: The argument of `fn` if the key does not exist.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
            Siblings: The key has unresolved concurrent values.
        """
        return await self._store.update(key, fn, default=default, **self._options(options))

    async def delete(self, key: str, **options: Unpack[UpdateOptions]) -> Any:
        """Delete a key, like `Store.delete` with this layer's defaults.

        Args:
            key: The key to delete.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        return await self._store.delete(key, **self._options(options))

    def __call__(self, **defaults: Unpack[UpdateOptions]) -> Layer[V]:
        """Return a layer with additional defaults, as in `store.shared(durable=True)`."""
        return Layer(self._store, self._is_implicit, **{**self._defaults, **defaults})


def shared(store: Writable, *, is_implicit: bool = False) -> Layer:
    """Return a layer that acknowledges updates from memory and replicates them afterwards.

    An update is lost if the host dies before replicating it.
    """
    return Layer(store, is_implicit, consistency="eventual", durable=False)


def persistent(store: Writable, *, is_implicit: bool = False) -> Layer:
    """Return a layer that acknowledges updates once they are on disk."""
    return Layer(store, is_implicit, durable=True)
