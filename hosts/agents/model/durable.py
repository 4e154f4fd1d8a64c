"""`@quorate.durable`: methods that consist of steps, and execute as runs (durable workflows).

Calling such a method starts a run, and the caller receives the run's ID. A caller that awaits the
result waits for the run to end.
"""

import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import partial, wraps
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol, Self, cast, overload

from quorate.core.calls.retry import ErrorClasses, check_classes
from quorate.core.errors import RunStarted, UsageError
from quorate.core.group.fingerprints import CALLER, UNKNOWN_CALLER
from quorate.core.values.typed import Reader
from quorate.hosts.agents.model.message import IMPLICIT
from quorate.hosts.agents.model.turn import Turn, current_turn
lazy from quorate.hosts.agents.model.names import check_durable

DURABLE: Final = "__quorate_durable__"
"""The attribute of a durable method that holds its `RunPolicy`."""
KEY_LIMIT_MAX_RUNS: Final = 1_000_000
request_id: ContextVar[str] = ContextVar("quorate_request_id", default="")
"""The ID of the current call, step or job, for use as an idempotency key with external services.

It is the same in every attempt, and empty for a call without a request ID.
"""
MANNER: Final = "__quorate_manner__"
PROXY_METHOD: Final = "__quorate_proxy_method__"
PROBE: Final = "*probe"
"""With this option, a call of a durable method only reports its run ID, after this prefix."""
PLAIN_ID_BYTES_MAX: Final = 160


class TakenBack(str):
    """A marker in the stream of a run: discard the last `pieces` items.

    It appears when a retried step emits different items. As a string, it is a blank line.
    """

    pieces: int

    def __new__(cls, pieces: int) -> Self:
        made = super().__new__(cls, "\n\n")
        made.pieces = pieces
        return made

    def __repr__(self) -> str:
        return f"TakenBack({self.pieces})"


class RunPolicy(NamedTuple):
    """The arguments of `@durable`."""

    key_limit_runs: int = 0
    exclusive: bool = False
    fails_on: ErrorClasses | None = None


class DurableOptions(NamedTuple):
    """A decorator with which quorate's own classes configure a durable method."""

    own_ids: bool = False
    """Whether request IDs are scoped to one incarnation of the agent instead of the cluster."""
    gives_agent: bool = False
    """Whether the result names an agent of the same class, which callers get as a proxy."""
    reader_of: Callable[[Any], Reader] | None = None
    """Maps the class to a converter for the result, where no annotation can express its type."""

    def __call__[F: Callable[..., Any]](self, method: F) -> F:
        setattr(method, MANNER, self)
        return method


def answer_methods(cls: type) -> tuple[str, ...]:
    """Return the durable methods with which a chat answers, or none for any other class."""
    return getattr(cls, "_quorate_answers", ())


def manner_of(method: object) -> DurableOptions:
    return getattr(method, MANNER, None) or DurableOptions()


def is_proxy_method(function: object) -> bool:
    """Return whether a function does nothing but call an agent's method that may be durable."""
    return hasattr(function.func if isinstance(function, partial) else function, PROXY_METHOD)


def fitting_id(text: str) -> str:
    """Return the string if it is a valid run or request ID, and otherwise its hash."""
    data = text.encode()
    fits = len(data) <= PLAIN_ID_BYTES_MAX and "*" not in text and text.isprintable()
    return text if fits else blake2b(data, digest_size=20).hexdigest()


class RunStarter(Protocol):
    """The host service that starts the runs of durable methods."""

    async def begin(
        self,
        name: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        id_: str,
        /,
        *,
        caller: bytes,
    ) -> str:
        """Start a run and return its ID. Repeating an ID refers to the same run."""
        ...

    def has_failed(self, id_: str) -> bool: ...


class _Services(Protocol):
    runs: RunStarter
    common_name: Callable[[str, str], str]


class _Host(Protocol):
    services: _Services


class _HostedActivation(Protocol):
    """What this module needs of `Activation`, which is in a higher layer."""

    host: _Host


def check_key_limit(key_limit: object) -> int:
    """Validate `key_limit=`, and return 0 for None. Raises `UsageError`."""
    if key_limit is None:
        return 0
    if type(key_limit) is not int or not 0 < key_limit <= KEY_LIMIT_MAX_RUNS:
        raise UsageError(
            f"key_limit= must be an integer from 1 to {KEY_LIMIT_MAX_RUNS}, not {key_limit!r:.60}"
        )
    return key_limit


@overload
def durable[F: Callable[..., Any]](method: F) -> F: ...
@overload
def durable[F: Callable[..., Any]](
    *, key_limit: int | None = None, exclusive: bool = False, fails_on: ErrorClasses | None = None
) -> Callable[[F], F]: ...
def durable[F: Callable[..., Any]](
    method: F | None = None,
    *,
    key_limit: int | None = None,
    exclusive: bool = False,
    fails_on: ErrorClasses | None = None,
) -> F | Callable[[F], F]:
    """Make a method a durable workflow that consists of steps (see `quorate.step`).

    Each call starts a run, which survives host failures. A completed step never runs again. The
    agent handles other messages, and the steps of other runs, between its steps.

    Args:
        method: An `async def` method of an agent.
        key_limit: The default for `runs.start(call, key=...)`: how many runs with the same key
            execute at once. A start without a key then raises `UsageError`.
        exclusive: If True, the runs of all exclusive methods of one agent execute one at a time,
            in the order of their starts.
        fails_on: The exception classes with which the body's own code may fail its run. Any other
            exception of that code suspends the run until the code is fixed. The errors of steps,
            children, other agents and timeouts always fail the run. By default, every exception
            fails it. After a built-in error that suggests a bug, such as `NameError` or `KeyError`,
            the undo waits for `retry()` or `cancel()`, unless its class is listed here.

    Returns:
        The same method. Without `method`, a decorator.

    Raises:
        UsageError: The method is not async or is a generator, or an option is invalid.
    """
    if fails_on is not None:
        check_classes("fails_on", fails_on)
    policy = RunPolicy(check_key_limit(key_limit), exclusive, fails_on)
    if exclusive and key_limit:
        raise UsageError("the runs of an exclusive method have no key: remove key_limit=")

    def mark(method: F) -> F:
        if not inspect.iscoroutinefunction(method):
            raise UsageError(
                f"{getattr(method, '__qualname__', method)}: a durable method must be `async def`, "
                "and must not be a generator"
            )
        setattr(method, DURABLE, policy)
        return method

    return mark if method is None else mark(method)


def as_start(method: Callable[..., Any]) -> Callable[..., Coroutine[Any, Any, None]]:
    """Wrap a durable method in a message handler that starts its run.

    A caller that waits for the result learns the run's ID from `RunStarted`.
    """

    @wraps(method)
    async def begin(agent: Any, *args: Any, **kwargs: Any) -> None:
        turn = cast(Turn, current_turn.get())
        message = turn.message
        services = cast(_HostedActivation, turn.activation).host.services
        check_durable(agent.name, method.__name__)
        options: dict[str, Any] = message.options or {}
        asked = options.get("request_id", "")
        if message.kind == "call" and not asked:  # a stored tell: a redelivery is the same run
            asked = blake2b(message.method.encode(), digest_size=10).hexdigest()
        if asked and manner_of(method).own_ids:
            asked = fitting_id(f"{agent.name}/{agent.life}/{asked}")
        if PROBE in options:
            raise RunStarted("the calling run starts this run as its child", run=PROBE + asked)
        while IMPLICIT in options and services.runs.has_failed(asked):  # it was undone
            asked = fitting_id(f"{asked}+")
        name = services.common_name(agent.name, method.__name__)
        caller = options.get(CALLER, UNKNOWN_CALLER)
        id_ = await services.runs.begin(agent.name, name, args, kwargs, asked, caller=caller)
        if message.kind == "ask":
            raise RunStarted(
                f"the call started run {id_!r}, which continues; get its result with "
                f"runs.get({id_!r})",
                run=id_,
            )

    return begin
