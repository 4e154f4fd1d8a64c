"""The tasks of a run's body, each with an identity that is the same in every execution."""

import asyncio
from collections.abc import Callable, Coroutine, Generator, Iterable
from contextlib import suppress
from enum import IntEnum
from hashlib import blake2b
from operator import attrgetter, methodcaller
from typing import Any, Final, Protocol, Self, cast

from quorate.core.structures.type_guards import is_list_or_tuple

DIGEST_MASK: Final = (1 << 60) - 1
_is_done: Final = methodcaller("done")
SIMPLE_CHARS_MAX: Final = 256


class BlockedOn(IntEnum):
    """What can wake a waiting task."""

    INSIDE = 0
    """Only a result of the run, or another task of the body."""
    UNKNOWN = 1
    """It waits for a lock, an event or a queue, which other code may share."""
    OUTSIDE = 2
    """Real I/O."""


def digest(text: str) -> int:
    """Return a 60-bit hash that is the same in every process."""
    data = text.encode(errors="backslashreplace")
    return int.from_bytes(blake2b(data, digest_size=8).digest()) & DIGEST_MASK


def simple_text(values: Iterable[object]) -> str:
    """Describe the short values whose `repr` is the same in every process."""
    return repr([value for value in values if _is_simple(value)])


def _is_simple(value: Any) -> bool:
    if type(value) in (str, bytes):
        return len(value) <= SIMPLE_CHARS_MAX
    return value is None or (type(value) in (int, bool) and value.bit_length() <= 64)


class Lineage:
    """Locates a task and its requests without the names of coroutines.

    A task's ID includes those names, so it survives changes to other tasks and the varying tasks of
    libraries. A lineage survives what the ID does not: renaming, wrapped coroutines, and another
    Python. In runs from Python 3.11, the task that `wait_for` created has its caller's lineage.
    """

    def __init__(self, task_id: int, parent: Lineage | None) -> None:
        self.task_id = task_id
        self.id: int = task_id if parent is None else parent.path("task")[0]
        self.last_result = ""
        self._counts: dict[str, int] = {}

    def path(self, what: str, *, peek: bool = False) -> list[int]:
        """Return [digest, task ID] for the task's next request of this description."""
        key = f"{what} {self.last_result}"
        count = self._counts.get(key, 0) + 1
        if not peek:
            self._counts[key] = count
        return [digest(f"{self.id} {count} {key}"), self.task_id]


class Scheduler(Protocol):
    """What a strand needs of `BodyScheduler`."""

    now: Callable[[], float]
    inside: bool
    closed: bool
    current: BodyTask | None
    starting: BodyTask | None

    def defer(self, strand: BodyTask, /) -> asyncio.Future[None]: ...
    def forget(self, strand: BodyTask, error: BaseException | None, /) -> None: ...
    def strand_of(self, task: object, /) -> BodyTask | None: ...


class BodyTask(Coroutine[Any, Any, Any]):
    """Wraps the coroutine of one task, so that it runs only when the scheduler lets it."""

    number = 0
    """Its place in the order of creation."""
    task: asyncio.Task[Any] | None = None
    cleans_up = False
    """It was created while an exception was being handled."""
    waits_for_own_event = False
    """It does nothing but wait for an event that only the body can set."""
    race = winners = 0
    """Digests of the tasks that `asyncio.wait` has reported as done: by ID, and by lineage."""
    racers: tuple[asyncio.Future[Any], ...] = ()
    did_io = has_won = False
    is_abandoned = False
    """It swallows every error, so its task ends without resuming it."""
    waits_on: object = None
    waits_since = 0.0
    made: tuple[object, BlockedOn] = None, BlockedOn.INSIDE
    """The future that it created last, and what resolves it."""
    _held: BaseException | None = None

    # Debuggers, AnyIO and `repr(task)` look at these. `__getattr__` would slow every access down.
    cr_await, cr_code, cr_frame, cr_running, cr_state, cr_suspended = (
        property(attrgetter(f"coroutine.cr_{name}"))
        for name in ("await", "code", "frame", "running", "state", "suspended")
    )

    def __init__(
        self,
        scheduler: Scheduler,
        coroutine: Coroutine[Any, Any, Any],
        parent: BodyTask | None,
        id_: int,
        lineage: Lineage | None = None,
    ) -> None:
        self.coroutine = coroutine
        self.id = id_
        self.lineage = lineage or Lineage(id_, parent and parent.lineage)
        self.__qualname__ = getattr(coroutine, "__qualname__", "")
        self._scheduler = scheduler
        self._counts: dict[str, int] = {}
        if parent is not None:
            self.cleans_up = parent.cleans_up
            self.race = parent.race
            self.winners = parent.winners

    @property
    def is_main(self) -> bool:
        """Whether it runs the durable method itself."""
        return self.number == 1

    def belongs_to(self, scheduler: Scheduler) -> bool:
        return self._scheduler is scheduler

    def place(self, what: str) -> int:
        """Identify the next thing of this description that the task creates or asks for."""
        count = self._counts[what] = self._counts.get(what, 0) + 1
        return digest(f"{self.id} {count} {what}")

    def next_place(self, what: str) -> int:
        """Return what `place` will return next."""
        place = self.place(what)
        self._counts[what] -= 1
        return place

    def send(self, value: Any, /) -> Any:
        return self.__next__()

    def throw(self, kind: Any, value: Any = None, _: Any = None, /) -> Any:
        self._held = kind if isinstance(kind, BaseException) else value or kind()
        return self.__next__()

    def __next__(self) -> Any:
        scheduler = self._scheduler
        if self.is_abandoned:
            scheduler.forget(self, None)
            with suppress(BaseException):
                self.coroutine.close()
            raise asyncio.CancelledError
        if not scheduler.closed:
            if scheduler.starting is self:
                return None  # an eager task starts lazily too, so that all hosts agree
            if not scheduler.inside:
                return next(scheduler.defer(self).__await__())
            if self.racers:
                self._note_winners()
        outer = scheduler.current
        scheduler.current = self
        error = self._held
        self._held = None
        try:
            coroutine = self.coroutine
            self.waits_on = coroutine.send(None) if error is None else coroutine.throw(error)
        except BaseException as ending:
            scheduler.forget(self, ending)
            raise
        finally:
            scheduler.current = outer
            error = None  # its traceback refers to this frame
        self.waits_since = scheduler.now()
        return self.waits_on

    def _note_winners(self) -> None:
        for racer in filter(_is_done, self.racers):
            strand = self._scheduler.strand_of(racer)
            if strand is not None and not strand.has_won:
                strand.has_won = True
                self.race = (self.race + strand.id) & DIGEST_MASK
                self.winners = (self.winners + strand.lineage.id) & DIGEST_MASK
        self.racers = ()

    def close(self) -> None:
        self.coroutine.close()

    def __await__(self) -> Generator[Any, Any, Any]:
        return cast("Generator[Any, Any, Any]", self)  # other task factories wrap and await it

    def __iter__(self) -> Self:
        return self


class StableHashTask(asyncio.Task[Any]):
    """A task with a stable hash, so that sets of tasks have the same order in every execution."""

    def __init__(self, strand: BodyTask, **options: Any) -> None:
        self.strand = strand
        self._hash = strand.id.__index__
        super().__init__(strand, **options)

    # `asyncio.wait` hashes all its tasks on every call, and this way runs no Python code for it.
    __hash__ = cast("Any", property(attrgetter("_hash")))


def start_in_given_order(strands: list[BodyTask], given: object) -> None:
    """Reorder the coroutines that `as_completed` took from a set. None of them has started.

    Args:
        strands: The new tasks, in the order in which they will start.
        given: The argument of `as_completed`.
    """
    listed = given if is_list_or_tuple(given) else ()
    index = {id(one): at for at, one in enumerate(listed)}

    def key(coroutine: Any) -> tuple[int, str]:
        if id(coroutine) in index:
            return index[id(coroutine)], ""
        if (number := getattr(coroutine, "number", None)) is not None:  # a `ChildCall`
            return len(index) + 1 + number, ""
        frame = getattr(coroutine, "cr_frame", None)
        arguments = () if frame is None else frame.f_locals.values()
        return len(index), getattr(coroutine, "__qualname__", "") + simple_text(arguments)

    ordered = sorted((strand.coroutine for strand in strands), key=key)
    for strand, coroutine in zip(strands, ordered, strict=True):
        strand.coroutine = coroutine
