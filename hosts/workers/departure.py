"""The state of a host that is stopping or being removed: one phase and one deadline.

All parts of the host read it. `hosts/node/shutdown.py` takes a stop through the phases. A removal
only finishes the work, and is the only departure that can be abandoned.
"""

import math
from collections.abc import Callable
from enum import IntEnum
from typing import Final

CLEAN_UP_S: Final = 1.0
"""How long a cancelled handler may clean up before its job or message is handed back."""


class Phase(IntEnum):
    """What a host is doing. It passes the phases in this order, and may skip any."""

    SERVING = 0
    FINISHING_REQUESTS = 1
    """Clients go to other hosts, and agents begin to move. A request may still need a job."""
    FINISHING_WORK = 2
    """It takes no more jobs and messages of consumer groups."""
    FINISHING_STEPS = 3
    """The agents that could not move start no more steps."""
    DELIVERING_TELLS = 4
    HANDING_OVER = 5
    """It refuses calls, and gives up its locks, leases and leadership."""
    COPYING_STORES = 6
    CLOSED = 7
    """It sends, applies and stores nothing more."""


RESERVED_RATIOS: Final = {
    Phase.FINISHING_WORK: 0.15,  # to hand back the jobs that were interrupted
    Phase.DELIVERING_TELLS: 0.2,
    Phase.HANDING_OVER: 0.3,
    Phase.COPYING_STORES: 0.25,
    Phase.CLOSED: 0.1,
}
"""The part of `stop_timeout_s` that a phase keeps, however long the earlier ones take."""


class Departure:
    """Whether a host is leaving, how far it has come, and how much time remains."""

    def __init__(self, now: Callable[[], float], stop_timeout_s: float) -> None:
        self._now = now
        self._stop_timeout_s = stop_timeout_s
        self.phase = Phase.SERVING
        self._phase_began_at = self.stop_began_at = self._deadline = math.inf
        self.expects_removal = False
        """Whether the host has handed over its work in order to be removed."""
        self.is_hurried = False
        """Whether running steps and handlers are interrupted instead of awaited."""
        self.is_killed = False
        """Whether the stores are not waited for either."""

    @property
    def is_stopping(self) -> bool:
        return self.stop_began_at < math.inf

    @property
    def left_s(self) -> float:
        """How much longer the present phase may take. Only a stop has a limit."""
        later_ratio = sum(ratio for phase, ratio in RESERVED_RATIOS.items() if phase > self.phase)
        ends_at = max(
            self._deadline - later_ratio * self._stop_timeout_s,
            self._phase_began_at + RESERVED_RATIOS.get(self.phase, 0) * self._stop_timeout_s,
        )
        return max(0.0, ends_at - self._now())

    def begin_stop(self, limit_s: float) -> None:
        """Begin a stop that ends within `limit_s`, unless one has begun."""
        if not self.is_stopping:
            self.stop_began_at = self._now()
            self._deadline = self.stop_began_at + limit_s
            self.advance(Phase.FINISHING_REQUESTS)

    def advance(self, phase: Phase) -> None:
        """Enter a phase, unless the host has reached or passed it."""
        if phase > self.phase:
            self.phase = phase
            self._phase_began_at = self._now()

    def abandon(self) -> bool:
        """Serve again if only a removal was under way, and return whether the host does."""
        if self.is_stopping or self.phase is not Phase.FINISHING_WORK:
            return False
        self.phase = Phase.SERVING
        self.expects_removal = False
        return True
