"""`self.state.local`: an agent's key-value store in its host's memory.

It works like a store's local layer, but belongs to one activation, and is rolled back with a failed
turn. It survives only a move that transfers checkpoints.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.consistency.cache.host_local_map import LocalLayer

ENTRIES_MAX: Final = 100_000
_MISSING: Final = object()
Undo = list[Callable[[], object]]


class AgentMemory(LocalLayer):
    """A bounded key-value store. `undo()` returns the current turn's undo list, or None outside
    turns.
    """

    def __init__(self, undo: Callable[[], Undo | None]) -> None:
        super().__init__(entries_max=ENTRIES_MAX)
        self._undo = undo

    def put(self, key: str, value: Any) -> None:
        """Set a value. Raises `LimitExceeded` if the layer is full, `UsageError` for a non-str
        key.
        """
        before = self._values.get(key, _MISSING)
        super().put(key, value)
        self._remember(key, before)

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        before = self._values.get(key, _MISSING)
        if before is not _MISSING:
            self._remember(key, before)
        return super().delete(key)

    def clear(self) -> None:
        for key in self.keys():
            self.delete(key)

    def _remember(self, key: str, before: Any) -> None:
        undo = self._undo()
        if undo is not None:
            undo.append(lambda: self._put_back(key, before))

    def _put_back(self, key: str, before: Any) -> None:
        if before is _MISSING:
            self._values.pop(key, None)
        else:
            self._values[key] = before

    def load(self, values: dict[str, Any]) -> None:
        """Replace the contents with those from a checkpoint."""
        self._values = dict(values)

    def dump(self) -> dict[str, Any]:
        return dict(self._values)
