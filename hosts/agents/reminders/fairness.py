"""Shares a host between the agents that have work due, so that a busy one delays no other.

Each agent has its own queue. Only an agent's first delivery needs one of the host's slots, which
bound how many agents are activated at once. The slot is released when that delivery ends, or
earlier when the agent turns out to be busy with its own code.
"""

from collections import Counter, deque
from collections.abc import Callable
from itertools import takewhile
from typing import Final

from quorate.hosts.agents.reminders.due_queue import Delivery

STARTING_AGENTS_MAX: Final = 256
AGENT_DELIVERIES_MAX: Final = 16
"""How many deliveries of one kind are in the mailbox of one agent at once."""
SLOT_S: Final = 0.05
"""How long an agent that runs its own code keeps its slot."""
SLOT_MAX_S: Final = 1.0


class FairQueue:
    """The deliveries that are due, by agent. No operation looks at all agents."""

    def __init__(self) -> None:
        self.running = 0
        self._due: dict[str, deque[Delivery]] = {}
        self._running: Counter[str] = Counter()
        self._limits: dict[str, int] = {}
        """Agent with running deliveries -> how many it may have."""
        self._slots: dict[str, float] = {}
        """Agent -> when it took its slot."""
        self._need_slot: deque[str] = deque()
        self._admitted: deque[str] = deque()
        """Agents with running deliveries that may have room for more."""

    @property
    def is_blocked(self) -> bool:
        """Whether an agent waits for a slot."""
        return bool(self._need_slot)

    def add(self, delivery: Delivery) -> None:
        """Queue a delivery that is due."""
        name = delivery.name
        if name not in self._due:
            self._due[name] = deque()
            (self._admitted if name in self._running else self._need_slot).append(name)
        self._due[name].append(delivery)

    def pop(self) -> Delivery | None:
        """Return the next delivery that may start, or None. Call `started` if it does start."""
        while self._admitted:
            name = self._admitted[0]
            if name in self._due and self._running.get(name, 0) < self._limits.get(name, 1):
                return self._pop_of(name)
            self._admitted.popleft()
        while self._need_slot and len(self._slots) < STARTING_AGENTS_MAX:
            name = self._need_slot.popleft()
            if name in self._due:
                self._admitted.append(name)
                return self._pop_of(name)
        return None

    def _pop_of(self, name: str) -> Delivery:
        delivery = self._due[name].popleft()
        if not self._due[name]:
            del self._due[name]
        return delivery

    def started(self, name: str, now: float, limit: int = AGENT_DELIVERIES_MAX) -> None:
        """Record that a delivery is in the agent's mailbox, which takes `limit` of them."""
        self._limits[name] = limit
        if name not in self._running:
            self._slots[name] = now
        self._running[name] += 1
        self.running += 1

    def ended(self, name: str) -> None:
        """Record that a started delivery has ended, with any outcome."""
        self._slots.pop(name, None)
        self.running -= 1
        self._running[name] -= 1
        if not self._running[name]:
            del self._running[name], self._limits[name]
        if name in self._due:
            self._admitted.append(name)

    def release_slow(self, now: float, is_busy: Callable[[str], bool]) -> None:
        """Release the slots that were held for too long.

        Args:
            now: The monotonic time.
            is_busy: Whether an agent runs its own code, and does not wait for the cluster.
        """
        held_long = takewhile(lambda slot: now - slot[1] >= SLOT_S, self._slots.items())
        for name, since in list(held_long):
            if now - since >= SLOT_MAX_S or is_busy(name):
                del self._slots[name]
