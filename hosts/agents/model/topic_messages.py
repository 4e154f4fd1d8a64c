"""Topic messages, and the `@quorate.on` decorator for methods that handle them.

Names are validated once, at the API. Only patterns may contain `*`, so `*` can separate the names
in a storage key.
"""

import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values import typed
from quorate.core.values.typed.type_hints import call_signature, function_hints
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.model.signatures import Signature

ON: Final = "__quorate_on__"
KEY: Final = "{key}"
BYTES_MAX: Final = {"topic": 128, "group": 256, "subject": 256, "pattern": 256}
RETRY: Final = Retry(3, delay=0.1)
"""The default policy for a failing handler. It is short, because the agent's later messages from
the topic wait for it.
"""


@dataclass(frozen=True)
class Message[T]:
    """A message from a topic, as yielded by a watch or passed to a `@quorate.on` method."""

    subject: str
    value: T
    correlation_id: str = ""
    topic: str = ""
    id: str = ""
    """A stable ID that is the same for every reader. It is the `request_id`, if one was given."""
    at: float = 0.0
    """When it was published, as a Unix timestamp from the clock of `host`."""
    host: str = ""
    carried: dict[str, Any] | None = field(default=None, repr=False, compare=False)
    """The trace context, for `quorate.traced(message)`."""


class HandlerOptions(NamedTuple):
    """The arguments of one `on` decorator."""

    topic: str
    pattern: str
    agent: str
    retry: Retry


def check_word(word: object, what: str) -> str:
    """Validate a name. `what` is a key of `BYTES_MAX`. Raises `UsageError`, `LimitExceeded`."""
    if not isinstance(word, str) or not word or not word.isprintable():
        raise UsageError(f"a {what} must be a non-empty printable string, not {word!r:.60}")
    if "*" in word and what != "pattern":
        raise UsageError(f"the {what} {word!r:.60} contains a star, which is reserved for patterns")
    if len(word.encode()) > BYTES_MAX[what]:
        raise LimitExceeded(f"the {what} {word[:40]!r}... has over {BYTES_MAX[what]} bytes")
    return str.__str__(word)


def on[F: Callable[..., Any]](
    topic: str, pattern: str = "*", *, agent: str = "", retry: Retry | int = RETRY
) -> Callable[[F], F]:
    """Subscribe an agent method to a topic. The method handles each matching `Message` once.

    Args:
        topic: The name of the topic.
        pattern: The subjects to handle. `*` matches any characters.
        agent: The name of the one agent that gets the message, which is started if necessary. In a
            name such as `"cart:{key}"`, `{key}` is the part of the subject that matched the
            pattern's single `*`. By default every live agent of the class gets the message.
        retry: The number of attempts, or a `Retry`. Defaults to 3 attempts, with a backoff that
            starts at 0.1 seconds. The message then becomes a dead letter.

    Returns:
        A decorator for a public method that takes `(self, message)`.

    Raises:
        UsageError: An argument is invalid, or the method has the wrong signature.
    """
    check_word(topic, "topic")
    check_word(pattern, "pattern")
    if agent and "{" in check_name(agent).replace(KEY, ""):
        raise UsageError(f"agent={agent!r}: the only supported placeholder is {KEY}")
    if KEY in agent and pattern.count("*") != 1:
        raise UsageError(f"agent={agent!r} needs a pattern with one star, not {pattern!r}")
    handled = HandlerOptions(topic, pattern, agent, retry_of(retry) or Retry(1))

    def mark(method: F) -> F:
        if method.__name__.startswith("_") or inspect.isasyncgenfunction(method):
            raise UsageError(
                f"{method.__qualname__}: a handler must be a public method, and must not be a "
                "generator"
            )
        try:
            call_signature(method).bind("self", "message")
        except TypeError:
            raise UsageError(f"{method.__qualname__}: a handler takes (self, message)") from None
        setattr(method, ON, (*handled_by(method), handled))
        return method

    return mark


def handled_by(method: object) -> tuple[HandlerOptions, ...]:
    return getattr(method, ON, ())


def handler_signature(method: Callable[..., Any], what: str, owner: type[Any]) -> Signature:
    """Return a signature that converts the argument to a `Message` of the annotated type."""
    name = list(call_signature(method).parameters)[1]
    hint = function_hints(method, owner).get(name)
    value_of = None if hint is None else typed.reader(hint.argument(0))

    def read(plain: Any) -> Message[Any]:
        message = typed.read(plain, Message[Any], "it")
        return message if value_of is None else replace(message, value=value_of(message.value))

    return Signature(what, ((name, typed.Reader.of(read)),), {name: 0}, None)


def value_type_of(handler: Callable[..., Any]) -> Any:
    """Return the hint `T` for a function of a `Message[T]`, or None if `T` needs no conversion."""
    with suppress(Exception):  # some callables have no signature or annotation
        hint = function_hints(handler)[next(iter(call_signature(handler).parameters))].argument(0)
        if (reader := typed.reader(hint)) and reader.converts:
            return hint  # with its scope, in which nested strings are evaluated
    return None
