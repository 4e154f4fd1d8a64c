"""Implements `store.local`, an in-memory map that is not replicated or persisted."""

from collections.abc import Callable, Iterator
from typing import Any

from quorate.core.coordination.read_modify_write import applied
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values.typed.defaults import own_copy

ENTRIES_MAX = 1_000_000


class LocalLayer:
    """An in-memory map of one host, available as `store.local`. Its methods are not async.

    It holds any Python objects, without copying or encoding them. It never evicts: once it has
    1,000,000 keys, it rejects new ones.
    """

    def __init__(self, *, entries_max: int = ENTRIES_MAX) -> None:
        self._entries_max = entries_max
        self._values: dict[str, Any] = {}

    def put(self, key: str, value: Any) -> None:
        """Set the value of a key.

        Args:
            key: Any string.
            value: Any object.

        Raises:
            LimitExceeded: The key is new and the layer is full.
            UsageError: The key is not a string.
        """
        if not isinstance(key, str):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise UsageError(f"a key is a str, not {type(key).__name__}")
        if key not in self._values and len(self._values) >= self._entries_max:
            raise LimitExceeded(f"the local layer holds {self._entries_max} keys already")
        self._values[key] = value

    def get[D = None](self, key: str, default: D = None) -> Any | D:
        """Look up a key.

        Args:
            key: The key to read.
            default: The result if the key does not exist.

        Returns:
            The stored object, or `default`.
        """
        return self._values[key] if key in self._values else own_copy(default)

    def update(self, key: str, fn: Callable[[Any], Any], default: Any = None) -> Any:
        """Replace a value with the result of a function.

        Args:
            key: The key to update.
            fn: A synchronous function from the current value to the new value.
            default: The argument of `fn` if the key does not exist.

        Returns:
            The new value.

        Raises:
            UsageError: `fn` has returned None.
        """
        value = applied(fn, self.get(key, default), None, f"key {key!r}")
        self.put(key, value)
        return value

    def delete(self, key: str) -> bool:
        """Remove a key.

        Args:
            key: The key to remove.

        Returns:
            Whether the key existed.
        """
        missing = object()
        return self._values.pop(key, missing) is not missing

    def clear(self) -> None:
        """Remove all keys."""
        self._values.clear()

    def keys(self) -> list[str]:
        """List the keys.

        Returns:
            All keys, in insertion order.
        """
        return list(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __contains__(self, key: object) -> bool:
        return key in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._values))

    def statistics(self) -> dict[str, object]:
        """Report the size of the layer.

        Returns:
            A dict with the number of `keys`.
        """
        return {"keys": len(self._values)}
