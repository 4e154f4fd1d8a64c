"""Methods that are made of steps, and what is a run of one.

The law of this file: whoever calls such a method starts a run, which goes on whatever happens to
hosts, and is told its id. A caller who waits for the answer waits for the end of the run.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol, Self, TypeVar, cast

from quorate.core.errors import RunStarted, UsageError
from quorate.core.typed import Reader
from quorate.hosts.agents.model.names import check_durable
from quorate.hosts.agents.model.turn import current_turn

F = TypeVar("F", bound=Callable[..., Any])
DURABLE: Final = "__quorate_durable__"
request_id: ContextVar[str] = ContextVar("quorate_request_id", default="")
"""Of the call, step or job at hand: the same each time that it is tried; empty for a call that has
none. For services that take an idempotency key."""
MANNER: Final = "__quorate_manner__"
PLAIN_ID_BYTES_MAX: Final = 160


class TakenBack(str):
    """Among the pieces of a run: a step was tried again and says something else now, so the last
    `pieces` pieces that stand do not count. As a text it is an empty line."""

    pieces: int

    def __new__(cls, pieces: int) -> Self:
        made = super().__new__(cls, "\n\n")
        made.pieces = pieces
        return made

    def __repr__(self) -> str:
        return f"TakenBack({self.pieces})"


class Manner(NamedTuple):
    """What quorate's own classes say of a durable method, as a decorator."""

    own_ids: bool = False
    """A request id counts within one life of one agent, and not in the whole cluster."""
    gives_agent: bool = False
    """Its answer is the name of an agent of the same class: callers get a proxy."""
    reader_of: Callable[[Any], Reader] | None = None
    """class -> what makes the answer of the plain value, where no annotation can say it."""

    def __call__(self, method: F) -> F:
        setattr(method, MANNER, self)
        return method


def manner_of(method: object) -> Manner:
    return getattr(method, MANNER, None) or Manner()


def fitting_id(text: str) -> str:
    """The text if it can be the id of a run or a request, else one that stands for it."""
    data = text.encode()
    fits = len(data) <= PLAIN_ID_BYTES_MAX and "*" not in text and text.isprintable()
    return text if fits else blake2b(data, digest_size=20).hexdigest()


class Starts(Protocol):
    """What an agent's host does for its durable methods."""

    async def begin(
        self, name: str, method: str, args: tuple[Any, ...], kwargs: dict[str, Any], id_: str, /
    ) -> str:
        """Start a run; its id. The same id is the same run."""
        ...


def durable(method: F) -> F:
    """Mark a method that is made of steps (`quorate.step`). A step that ended never runs again,
    whatever happens to its host; between steps the agent takes other messages."""
    if not inspect.iscoroutinefunction(method):
        raise UsageError(
            f"{method.__qualname__}: a durable method is `async def`, and no generator"
        )
    setattr(method, DURABLE, True)
    return method


def as_start(method: Callable[..., Any]) -> Callable[..., Coroutine[Any, Any, None]]:
    """What the agent does when it gets the message. Who waits for an answer is told by
    `RunStarted` which run it comes from."""

    @wraps(method)
    async def begin(agent: Any, *args: Any, **kwargs: Any) -> None:
        turn: Any = current_turn.get()
        message, runs = turn.message, cast(Starts, turn.activation.host.services.runs)
        check_durable(agent.name, method.__name__)
        options: dict[str, Any] = message.options or {}
        asked = options.get("request_id", "")
        if message.kind == "call":  # it was told exactly once: a repetition is the same run
            asked = blake2b(message.method.encode(), digest_size=10).hexdigest()
        if asked and manner_of(method).own_ids:
            asked = fitting_id(f"{agent.name}/{agent.life}/{asked}")
        name = turn.activation.host.services.common_name(agent.name, method.__name__)
        id_ = await runs.begin(agent.name, name, args, kwargs, asked)
        if message.kind == "ask":
            raise RunStarted(f"the answer is that of run {id_!r}", run=id_)

    return begin
