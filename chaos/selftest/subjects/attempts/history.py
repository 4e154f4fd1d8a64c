"""What a run of the workload `attempts` records. All times are the simulator's true time."""

import math
from bisect import bisect_left
from dataclasses import dataclass, field
from typing import Literal

WORK_KINDS = ("job", "step", "message", "handler", "group", "reminder", "child")
BEHAVIOURS = ("healthy", "flaky", "failing", "waiting", "permanent")
POISONS = ("killing", "freezing")
SAMPLE_S = 0.1

Outcome = Literal["done", "dead"]


@dataclass(slots=True)
class Attempt:
    """One start of user code. `result` stays "interrupted" unless the code returns or raises."""

    host: str
    began: float
    ended: float = math.inf
    result: Literal["interrupted", "returned", "raised", "told to wait", "poison"] = "interrupted"


@dataclass(slots=True)
class Work:
    """One job, step, message, reminder or supervised child.

    Attributes:
        behaviour: What its user code does; one of `BEHAVIOURS` or `POISONS`.
        takes_s: How long each attempt runs before it does that.
    """

    id: str
    kind: str
    behaviour: str
    takes_s: float
    submitted: float = math.inf
    acknowledged: float = math.inf
    attempts: list[Attempt] = field(default_factory=list)
    outcome: Outcome | None = None

    def count(self, result: str) -> int:
        """Return how many attempts had this result."""
        return sum(attempt.result == result for attempt in self.attempts)

    def __str__(self) -> str:
        attempts = ", ".join(f"{a.host} {a.began:.2f} {a.result}" for a in self.attempts)
        return f"{self.behaviour} {self.id} [{attempts}]"


@dataclass(slots=True)
class Duration:
    """A TTL, a delay or a retention period. It began between `submitted` and `acknowledged`.

    Attributes:
        running: The last time at which it was seen not to have ended.
        ended: The first time at which it was seen to have ended.
    """

    id: str
    kind: str
    seconds: float
    submitted: float = math.inf
    acknowledged: float = math.inf
    running: float = 0.0
    ended: float = math.inf

    def __str__(self) -> str:
        return f"{self.id} of {self.seconds:.1f} s from {self.submitted:.2f}"


@dataclass(slots=True)
class Take:
    """One call to the rate limit."""

    began: float
    ended: float = math.inf
    result: Literal["unknown", "granted", "refused"] = "unknown"


@dataclass(frozen=True, slots=True)
class Outage:
    """A host was killed, frozen, stopped or isolated.

    Attributes:
        cause: The ID of the poison work that did it, or "" for an injected fault.
        orderly: The host was stopped in order, which must cost no attempt.
    """

    began: float
    ended: float
    cause: str = ""
    orderly: bool = False


@dataclass(slots=True)
class History:
    """Everything that the checker reads.

    Attributes:
        ticks: When each run of the schedule began, by its request ID.
        clocks_ahead: When the wall clock of each host was ahead.
        stable: The samples at which all hosts served and one of them led.
        uncounted: The samples without a leader that a wrong wall clock may hide from the cluster.
    """

    work: dict[str, Work] = field(default_factory=dict)
    durations: dict[str, Duration] = field(default_factory=dict)
    takes: list[Take] = field(default_factory=list)
    scheduled: float = math.inf
    ticks: dict[str, float] = field(default_factory=dict)
    outages: list[Outage] = field(default_factory=list)
    clocks_ahead: dict[str, list[Outage]] = field(default_factory=dict)
    stable: list[float] = field(default_factory=list)
    uncounted: list[float] = field(default_factory=list)

    def stable_s(self, start: float, end: float) -> float:
        """Return for how long the cluster was stable between two times."""
        return SAMPLE_S * max(0, bisect_left(self.stable, end) - bisect_left(self.stable, start))

    def uncounted_s(self, start: float, end: float) -> float:
        """Return how much time between two times the cluster may leave uncounted."""
        return SAMPLE_S * (bisect_left(self.uncounted, end) - bisect_left(self.uncounted, start))
