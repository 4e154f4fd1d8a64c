"""The leader's side of request IDs: it discards old ones by generation.

An ID is kept for between one and two hours. Every host records when it saw the current generation
begin, so a new leader continues the count. The command names the generation that it ends, so
proposing it twice is harmless.
"""

from typing import Final

from quorate.core.group.group import Group
from quorate.core.machine.commands import turn_requests
from quorate.core.system.clock import NO_TIMER

KEPT_S: Final = 3600.0
CHECK_S: Final = 60.0

CLEANUP = "the cleanup of old request IDs"


class RequestIdExpiry:
    """One per host. It is active only while the host leads."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._generation = 0
        self._since = 0.0
        self._timer = NO_TIMER

    def start(self) -> None:
        """Start the periodic check."""
        self._since = self._group.clock.monotonic()
        self._timer = self._group.scheduler.call_later(CHECK_S, self._check)

    def stop(self) -> None:
        self._timer.cancel()
        self._timer = NO_TIMER

    def _check(self) -> None:
        self._timer = self._group.scheduler.call_later(CHECK_S, self._check)
        machine, now = self._group.machine, self._group.clock.monotonic()
        generation = machine.request_generation
        if generation != self._generation:
            self._generation, self._since = generation, now
        if not self._group.leads:
            return
        if max(now - self._since, self._age_s()) >= KEPT_S and machine.requests_size_bytes:
            self._turn(generation)
        else:
            self._forget()

    def _age_s(self) -> float:
        """Return the age of the present generation in cluster time, which survives restarts."""
        machine = self._group.machine
        if machine.time.request_generation != machine.request_generation:
            return 0.0
        return (self._group.time.now_ms() - machine.time.request_generation_ms) / 1000

    def _forget(self) -> None:
        """Propose one cleanup after another until no old IDs remain."""
        machine = self._group.machine
        if self._timer is not NO_TIMER and self._group.leads and machine.requests_to_forget:
            self._turn(machine.request_generation - 1)

    def _turn(self, generation: int) -> None:
        def turned(succeeded: bool) -> None:
            if succeeded:
                self._forget()  # after an error, the next check restarts the cleanup

        self._group.propose_upkeep(CLEANUP, turn_requests(generation), 16, turned)
