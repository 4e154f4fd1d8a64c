"""The record of one generated run: what its bodies observed, what its steps did, and what its
client saw. The checker reads nothing else.

A `tick` is a position in `History.log`. It orders events that share a virtual time. An `era` is
the number of `retry()` calls so far, and a `round` is the number of `continue_as_new` calls.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from quorate.chaos.selftest.programs.syntax import Program, Step, walk
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World

LATE = "late"
"""The message that races with the end of the run."""


class Violation(NamedTuple):
    """A violation: the invariant's name in `checker.PROMISES`, and a description."""

    promise: str
    text: str


@dataclass(slots=True)
class Execution:
    """One execution of the body, from its first line. Nothing is recorded once it is `closed`."""

    number: int
    era: int
    round: int
    machine: Machine
    loop: asyncio.AbstractEventLoop
    began_at: float
    closed: bool = False
    decisions: dict[str, list[tuple[int, str]]] = field(default_factory=lambda: defaultdict(list))
    """For each task, its observations as (tick, text)."""
    received: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    outcome: str = ""
    """`returned`, `raised` or `continued`. Empty if the execution was interrupted."""
    answer: int | None = None
    error: str = ""
    """The class name of the error that it raised."""
    ended_at: float = 0.0
    has_cleaned_up: bool = False
    """Whether it finished a step while it handled the exception that ended it."""
    saw_cancel: bool = False


@dataclass(slots=True)
class Attempt:
    """One call of a step's function, or of its undo.

    `token` is the result of the step, which is different for each attempt. An undo has the token
    that it was given. `key` is `quorate.request_id`. `activation` identifies the agent's stay in
    the memory of one process."""

    step: Step
    undoes: bool
    era: int
    round: int
    token: str
    key: str
    activation: Any
    loop: asyncio.AbstractEventLoop
    tick: int
    at: float
    returned: int | None = None
    """The tick at which it returned."""
    raised_at: float | None = None

    @property
    def is_turn(self) -> bool:
        """Whether it is a method of the agent, which can be rolled back after it has returned."""
        return self.step.undo == "method" if self.undoes else self.step.own


@dataclass(slots=True)
class Result:
    """A step's outcome as a body observed it. `token` is None for an error."""

    era: int
    round: int
    label: str
    token: str | None
    tick: int
    handled: int | None = None
    """The tick at which the body had caught the error and carried on."""


@dataclass(slots=True)
class Wait:
    """A wait that takes at most `seconds`. A `durable` one keeps its deadline across hosts."""

    seconds: float
    durable: bool
    begun_at: list[float] = field(default_factory=list)
    ended_at: float | None = None
    expired: bool = False


class Row(NamedTuple):
    """A step that `watch()` lists. Steps of one commit share a `cursor`."""

    cursor: int
    name: str
    token: str | None


@dataclass(slots=True)
class NamedRetry:
    """A `retry(step)`, which began `era`, and what the manual says that it repeats."""

    era: int
    repeated: set[str]
    """The results that no later execution may get."""
    kept: set[str]
    """The names and the results of the steps that finished before the named one."""
    goes_back: bool
    """Whether the named step precedes the failure, which gives the calls new request IDs."""
    renews_keys: bool
    """Whether that is certain."""


@dataclass(slots=True)
class Ending:
    """How the run ended, according to the public API."""

    era: int
    tick: int
    status: str
    answer: object
    error: str
    warning: str = ""
    not_undone: Sequence[str] = ()
    listed: list[str] = field(default_factory=list)
    """The results that `watch()` lists."""
    rows: list[Row] = field(default_factory=list)
    children: dict[str, str] = field(default_factory=dict)
    """The status of each child run."""
    written: list[str] = field(default_factory=list)
    """What methods of the agent have committed to its state."""
    undisturbed: list[str] = field(default_factory=list)
    """The results of functions that returned on a host that still has the agent."""


class History:
    """Everything that is known about the run of one program."""

    def __init__(self, program: Program, world: World, agent: str) -> None:
        self.program = program
        self.world = world
        self.agent = agent
        self.run_id = f"run-{program.seed}"
        self.ledger = f"ledger-{program.seed}"
        """The name of the agent, the queue and the run that receive the program's calls."""
        self.steps = {node.label: node for node in walk(program.body) if isinstance(node, Step)}
        self.log: list[tuple[float, str]] = []
        self.era = 0
        self.executions: list[Execution] = []
        self.attempts: list[Attempt] = []
        self.results: list[Result] = []
        self.waits: dict[tuple[int, int, str], Wait] = {}
        """By era, round and label."""
        self.asked: dict[str, set[tuple[int, int, str]]] = defaultdict(set)
        """For each message name, the receives that the body has begun."""
        self.sent: Counter[str] = Counter()
        """For each message name, the number of acknowledged messages."""
        self.cancel_tick: int | None = None
        """When the client first called `cancel()`."""
        self.cancelled_at: float | None = None
        """When `cancel()` returned, if the run was still open then."""
        self.children: dict[str, tuple[int, Step]] = {}
        """The round and the step of each child run that has begun, by ID."""
        self.calls: set[str] = set()
        """The entries of the calls that must take effect."""
        self.effects: list[str] = []
        """The entries that have reached the ledger or the queue."""
        self.undo_repaired = False
        self.has_handlers = False
        """Whether the body has run an `except` or `finally` block for an exception."""
        self.warnings = 0
        """How often the log has reported changed arguments."""
        self.changed_rounds: set[int] = set()
        """The rounds in which a replay has passed another argument to `Program.changed_step`."""
        self.accepted_rounds: set[int] = set()
        """The rounds whose suspension the client has answered with `retry()`."""
        self.named_retries: list[NamedRetry] = []
        self.endings: list[Ending] = []
        self.violations: list[Violation] = []
        """Those that are evident when they happen. The checker finds the others."""
        self.on_event: Callable[[], object] = lambda: None
        self.on_call: Callable[[], object] = lambda: None

    @property
    def now(self) -> float:
        return self.world.now

    def note(self, text: str) -> int:
        """Append an event to the log and return its tick."""
        self.log.append((self.now, text))
        self.on_event()
        return len(self.log)

    def violated(self, promise: str, text: str) -> None:
        """Record a violation that needs no further analysis."""
        self.note(f"VIOLATION: {text}")
        self.violations.append(Violation(promise, text))

    def machine(self) -> Machine:
        """Return the machine on which the caller runs."""
        loop = asyncio.get_running_loop()
        return next(one for one in self.world.machines.values() if one.loop is loop)

    def begin_execution(self, round_: int) -> Execution:
        """Record that the body starts on the caller's host."""
        machine, number = self.machine(), len(self.executions) + 1
        execution = Execution(number, self.era, round_, machine, machine.loop, self.now)
        self.executions.append(execution)
        self.note(f"#{number} starts on {machine.id}" + (f", round {round_}" if round_ else ""))
        return execution

    def leave(self) -> None:
        """Record that the run leaves the caller's host. What its body observes now is void."""
        loop = asyncio.get_running_loop()
        for execution in self.executions:
            if execution.loop is loop and not execution.closed:
                execution.closed = True
                self.note(f"#{execution.number} leaves the memory of {execution.machine.id}")

    def begin_attempt(self, step: Step, round_: int, key: str, undone: str = "") -> Attempt:
        """Record a call of a step's function, or of the undo of the result `undone`."""
        machine = self.machine()
        number = 1 + sum(one.step is step and not one.undoes for one in self.attempts)
        token = undone or f"{self.program.seed}:{step.label}.{number}"
        tick = self.note(f"    {'undo' if undone else 'do'} {token} on {machine.id}, key {key!r}")
        activation = machine.live_host.runtime.agents.live.get(self.agent)
        attempt = Attempt(
            step=step,
            undoes=bool(undone),
            era=self.era,
            round=round_,
            token=token,
            key=key,
            activation=activation,
            loop=machine.loop,
            tick=tick,
            at=self.now,
        )
        self.attempts.append(attempt)
        return attempt

    def attempt_of(self, token: str) -> Attempt:
        """Return the attempt that produced a result."""
        return next(one for one in self.attempts if one.token == token)


HISTORIES: dict[int, History] = {}
"""The runs of the current simulation, by seed. Steps and undos get only plain values as arguments,
and find their history here."""
