"""What the replay of a body needs from its host, and what it gives back."""

from typing import NamedTuple, Protocol

from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.rows import StepRow


class Outcome(NamedTuple):
    """How an execution ended. With no field set, it was stopped from outside."""

    answer: bytes | None = None
    error: BaseException | None = None
    causes: tuple[int, ...] = ()
    """The numbers of the rows whose results led to the error."""
    raised_after: int | None = None
    """See `RunRow.raised_after`."""
    reactions: tuple[str, ...] = ()
    """See `RunRow.reactions`."""
    mismatch: str = ""
    """Why the code does not fit the run. With `error` too: the method could not be called."""
    arguments: bytes | None = None
    """The arguments of `continue_as_new`."""
    note: str = ""
    """The note of the answer."""
    bug: BaseException | None = None
    """With `mismatch`: the exception of the body's own code that suspends the run."""
    has_other_arguments: bool = False
    """With `mismatch`: whether the run could go on with its recorded results."""


class Executor(Protocol):
    """Does the work that has no row yet."""

    def prepare(self, marks: dict[str, bytes | None], expired_waits: list[Request], /) -> bool:
        """Record and remove these marks and timers. Returns whether new work may start."""
        ...

    def start(self, request: Request, /) -> None:
        """Start work on a request. Raises `LimitExceeded`."""
        ...

    def next_result(self) -> tuple[Request, StepRow | None] | None:
        """Return the next committed result. A timer past the limit of timers has no row."""
        ...

    @property
    def commits_wait(self) -> bool:
        """Whether the end of a wait is being recorded, so that nothing may cancel the wait."""
        ...
