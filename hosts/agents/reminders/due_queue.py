"""A priority queue of work that is due for agents at certain times. It does no I/O.

Invariants: each (agent name, key) is queued at most once, and is not handed out again while an
attempt is running. Work that changed in the Raft group is a new delivery, which the end of the old
delivery's attempt does not affect.
"""

import heapq
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.crashes import Guard
    from quorate.hosts.agents.model.message import Message

Key = str | int
STALE_MIN_ROWS: Final = 64


@dataclass(eq=False, repr=False, slots=True)
class Delivery:
    """One piece of work."""

    name: str
    key: Key
    due_ms: int
    """The due time stored in the Raft group. A different due time is a different delivery."""
    at_ms: int
    """The time of the next attempt."""
    life: int = 0
    """Identifies its agent. 0 until the stored count of failures has been read."""
    failures: int = 0
    """Consecutive failures of the agent's own code."""
    why_dead: str = ""
    """If set, the next turn makes it a dead letter with this reason, and runs no user code."""
    undelivered: int = 0
    """Consecutive infrastructure failures."""
    needs_space: bool = False
    """Its last attempt was refused because the disks were full."""
    has_no_code: bool = False
    """No host had the code for it, so its next attempt does not wait for one."""
    method: str = ""
    options: Mapping[str, Any] = field(default_factory=dict[str, Any])
    """The method and the stored options, if the work is an agent's tell."""
    follows: str = ""
    """The key of the stored tell that must be handled before it, if that was still pending."""
    running: bool = False
    suspect: bool = False
    """It was due when its agent was taken over, so it may have crashed the last host."""
    guard: Guard | None = None
    message: Message | None = None
    """Its attempt, while that is in the mailbox or running."""

    def __repr__(self) -> str:
        return f"<Delivery {self.name!r} {self.key!r} due {self.due_ms}>"


class DueQueue:
    """The pending deliveries of one host."""

    def __init__(self) -> None:
        self._rows: dict[str, dict[Key, Delivery]] = {}
        self._heap: list[tuple[int, int, Delivery]] = []
        self._numbers = count()
        self._count = 0

    def __contains__(self, name: str) -> bool:
        return name in self._rows

    def __len__(self) -> int:
        return self._count

    def keys(self, name: str) -> Collection[Key]:
        """Return the keys of an agent's pending deliveries."""
        return self._rows.get(name, {}).keys()

    def get(self, name: str, key: Key) -> Delivery:
        """Return a pending delivery."""
        return self._rows[name][key]

    def suspect(self, name: str, now_ms: int) -> None:
        """Mark the agent's work that is due as suspect."""
        for delivery in self._rows.get(name, {}).values():
            delivery.suspect = delivery.due_ms <= now_ms

    # --- updates from the Raft group --------------------------------------------------------------

    def set(self, name: str, rows: Mapping[Key, int]) -> None:
        """Replace an agent's deliveries with `rows`, which maps each key to its due time."""
        for key in [key for key in self.keys(name) if key not in rows]:
            self.remove(name, key)
        for key, due_ms in rows.items():
            self.add(name, key, due_ms)

    def add(self, name: str, key: Key, due_ms: int) -> None:
        """Add a delivery, unless it is already queued."""
        present = self._rows.get(name, {}).get(key)
        if present is not None:
            if present.due_ms == due_ms:
                return
            self.remove(name, key)
        delivery = Delivery(name, key, due_ms, at_ms=due_ms)
        self._rows.setdefault(name, {})[key] = delivery
        self._count += 1
        self._push(delivery)

    def remove(self, name: str, key: Key) -> None:
        """Remove a delivery that is complete or no longer wanted."""
        rows = self._rows.get(name)
        if rows is None or rows.pop(key, None) is None:
            return
        self._count -= 1
        if not rows:
            del self._rows[name]
        self._tidy()

    def drop(self, name: str) -> None:
        """Remove all deliveries of an agent that is no longer on this host."""
        if (rows := self._rows.pop(name, None)) is not None:
            self._count -= len(rows)
            self._tidy()

    def clear(self) -> None:
        self._rows.clear()
        self._heap.clear()
        self._count = 0

    # --- due work ---------------------------------------------------------------------------------

    def next_at_ms(self) -> int | None:
        """Return the time of the next attempt, or None if nothing is waiting."""
        self._drop_stale()
        return self._heap[0][0] if self._heap else None

    def take(self, now_ms: int, most: int) -> list[Delivery]:
        """Return the due deliveries, earliest first, and mark them as running."""
        found: list[Delivery] = []
        while len(found) < most:
            self._drop_stale()
            if not self._heap or self._heap[0][0] > now_ms:
                break
            delivery = heapq.heappop(self._heap)[2]
            delivery.running = True
            found.append(delivery)
        return found

    def again(self, delivery: Delivery, at_ms: int) -> None:
        """End the current attempt, and schedule the next one for `at_ms`."""
        delivery.running = False
        delivery.at_ms = at_ms
        if self.has(delivery):
            self._push(delivery)

    def has(self, delivery: Delivery) -> bool:
        """Return whether this exact delivery is still pending."""
        return self._rows.get(delivery.name, {}).get(delivery.key) is delivery

    # --- the heap ---------------------------------------------------------------------------------

    def _push(self, delivery: Delivery) -> None:
        heapq.heappush(self._heap, (delivery.at_ms, next(self._numbers), delivery))

    def _drop_stale(self) -> None:
        heap = self._heap
        while heap and not self._waits(heap[0]):
            heapq.heappop(heap)

    def _waits(self, entry: tuple[int, int, Delivery]) -> bool:
        at_ms, _, delivery = entry
        return at_ms == delivery.at_ms and not delivery.running and self.has(delivery)

    def _tidy(self) -> None:
        if len(self._heap) > 2 * self._count + STALE_MIN_ROWS:
            self._heap = [entry for entry in self._heap if self._waits(entry)]
            heapq.heapify(self._heap)
