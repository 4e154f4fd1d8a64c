"""The syntax tree of a generated program, and what its client does to the run.

Each statement has a label that is unique in its program, and is executed at most once in an
execution of the body.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

ALWAYS = 99
"""As a number of failures: more than any step or undo is attempted."""

UndoKind = Literal["", "function", "closure", "method"]
ChildKind = Literal["", "await", "start", "detach"]
ParallelKind = Literal[
    "gather",
    "gather_all",
    "gather_unordered",
    "task_group",
    "wait_first",
    "wait_all",
    "as_completed",
    "as_completed_bare",
    "semaphore",
    "lock",
    "workers",
]


@dataclass(frozen=True, slots=True)
class Step:
    """`quorate.step`. The first `failures` attempts raise. `own`: it is a method of the agent.
    `random_argument`: it gets another duration in each execution, which no replay compares."""

    label: str
    seconds: float
    own: bool = False
    child: ChildKind = ""
    """It is the only step of a child run: awaited, started and then awaited, or detached."""
    failures: int = 0
    tries: int = 1
    pause_s: float = 0.0
    timeout_s: float | None = None
    undo: UndoKind = ""
    undo_failures: int = 0
    random_argument: bool = False
    call: str = ""
    """The kind of call that each attempt makes: see `calls.make_call`."""
    body_call: str = ""
    """The kind of call that the body makes after the step."""
    on_cancel: Literal["stop", "finish"] | None = "stop"


@dataclass(frozen=True, slots=True)
class Sleep:
    """`quorate.sleep` if `durable`, otherwise `asyncio.sleep`. If `from_clock`, it is given
    `due - now`, where `due` is `seconds` after the run first got there."""

    label: str
    seconds: float
    durable: bool
    from_clock: bool = False


@dataclass(frozen=True, slots=True)
class Receive:
    """`quorate.receive`. Its timeout is caught. `from_clock`: see `Sleep`."""

    label: str
    name: str
    timeout_s: float | None
    from_clock: bool = False


@dataclass(frozen=True, slots=True)
class RealIo:
    """I/O outside any step, which takes a different time in each execution. A `gate` is an event of
    the application, which is set after a long time and awaited under a timeout of a day. A `lock`
    is an attempt to take a cluster lock, which is refused."""

    label: str
    kind: Literal["state", "socket", "gate", "lock"]


@dataclass(frozen=True, slots=True)
class Raise:
    """The body raises an error of its own."""

    label: str


@dataclass(frozen=True, slots=True)
class If:
    """A branch on a checksum of everything that the task has observed, in order."""

    label: str
    then: Block
    otherwise: Block


@dataclass(frozen=True, slots=True)
class Patch:
    """A deploy replaces `old` by `new`, under `quorate.patched`, from execution number `since`."""

    label: str
    old: Step
    new: Step
    since: int


@dataclass(frozen=True, slots=True)
class Try:
    """`try` with `except Exception`, `except CancelledError` or `finally`."""

    label: str
    kind: Literal["except", "except_cancelled", "finally"]
    body: Block
    handler: Block


@dataclass(frozen=True, slots=True)
class Deadline:
    """`asyncio.timeout` or `asyncio.wait_for`. Its timeout is caught. If `from_start`, the
    seconds count from the start of the execution, so they may be over already."""

    label: str
    kind: Literal["timeout", "wait_for"]
    seconds: float
    body: Block
    from_start: bool = False


@dataclass(frozen=True, slots=True)
class Parallel:
    """Concurrent branches. `width`: the size of the semaphore, or the number of workers.
    `joins`: the cancelled losers of `asyncio.wait` are awaited."""

    label: str
    kind: ParallelKind
    branches: tuple[Block, ...]
    timeout_s: float | None = None
    width: int = 1
    joins: bool = False


Node = Step | Sleep | Receive | RealIo | Raise | If | Patch | Try | Deadline | Parallel
Block = tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Sender:
    """Sends `early` messages unasked and one for each `receive`, after each delay in turn."""

    name: str
    early: int
    delays_s: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class Program:
    """A body and its client.

    The body runs `rounds` times, joined by `continue_as_new`. `cancel` is `(n, seconds)`: the
    client cancels the run that long after the body has begun its n-th wait, or the step with
    the label n. `retries`: how often the client calls `retry()` on a run that failed or was
    cancelled. `changed_step` is the label of a step that gets another argument once it has
    finished, so that a replay suspends the run."""

    seed: int
    body: Block
    rounds: int = 1
    senders: tuple[Sender, ...] = ()
    delay_s: float = 0.0
    cancel: tuple[int | str, float] | None = None
    retries: int = 0
    changed_step: str = ""


def walk(block: Block) -> Iterator[Node]:
    """Yield every statement of a block, including the nested ones."""
    for node in block:
        yield node
        match node:
            case If():
                yield from walk(node.then + node.otherwise)
            case Patch():
                yield from (node.old, node.new)
            case Try():
                yield from walk(node.body + node.handler)
            case Deadline():
                yield from walk(node.body)
            case Parallel():
                for branch in node.branches:
                    yield from walk(branch)
            case _:
                pass
