"""Lets a task's writes share the transaction of the checkpoint that follows them.

LangGraph saves the writes in the background, and starts the step's checkpoint a moment later.

Invariant: writes count as stored only after a transaction that contains them has committed.
"""

from dataclasses import dataclass
from typing import Any, Final

from quorate.hosts.adapters.langgraph.kv_port import KvPort

WAIT_S: Final = 0.002
WAITS_MAX: Final = 3
"""Several short waits give a busy event loop or interpreter several chances to run the graph."""
SHARED_BYTES_MAX: Final = 16 * 1024
SHARED_WRITES_MAX: Final = 4
"""With these limits, the writes fit beside a full batch of `batches`."""


@dataclass(eq=False)
class _Offer:
    operation: Any
    decided: Any
    """An event of `KvPort.event`."""
    is_stored: bool = False


class PendingWrites:
    """The writes that wait for a checkpoint. The caller that pops an offer, atomically, owns it."""

    def __init__(self, keys: KvPort) -> None:
        self._keys = keys
        self._offers: dict[_Offer, str] = {}
        """Each with the prefix of its graph's thread."""

    async def offer(self, home: str, operation: Any) -> bool:
        """Wait briefly for the thread's next checkpoint. Return whether it stored the write."""
        if len(operation.encoded) > SHARED_BYTES_MAX:
            return False
        offer = _Offer(operation, self._keys.event())
        self._offers[offer] = home
        try:
            for _ in range(WAITS_MAX):
                await self._keys.wait(offer.decided, WAIT_S if offer in self._offers else None)
        finally:
            is_taken = self._offers.pop(offer, None) is None
        if is_taken:
            await self._keys.wait(offer.decided, None)
        return offer.is_stored

    async def write(self, home: str, operations: list[Any], *conditions: Any) -> bool:
        """Run a checkpoint's transaction as `KvPort.write` does, with the writes that wait."""
        waiting = [offer for offer, its_home in self._offers.copy().items() if its_home == home]
        offers = [offer for offer in waiting[:SHARED_WRITES_MAX] if self._offers.pop(offer, None)]
        shared = [offer.operation for offer in offers]
        is_stored = False
        try:
            is_stored = await self._keys.write([*shared, *operations], *conditions)
        finally:
            for offer in offers:
                offer.is_stored = is_stored
                offer.decided.set()
        return is_stored
