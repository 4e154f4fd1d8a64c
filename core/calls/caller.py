"""`Caller`: decides what the writes, messages and reads of the running code do.

A public call describes itself as an `Effect` or a `Read`, and hands that to the current caller. The
body of a run records it, an attempt of a step or a handler makes a message take effect once, and
any other caller performs it at once. Code without a caller skips all of this.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Generator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from functools import partial, wraps
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol, cast
from weakref import WeakKeyDictionary

from quorate.core.calls.background_calls import call_context, resend
from quorate.core.errors import UsageError
from quorate.core.system.clock import fresh_random
from quorate.core.system.fence import current_fence, write_in_flight
from quorate.core.values import codec

DIGEST_BYTES: Final = 8
"""The size of each part of a fingerprint: the arguments, the work and the attempt."""

_attempts_begun = WeakKeyDictionary[asyncio.AbstractEventLoop, int]()


def digest(*parts: object) -> bytes:
    """Return a short hash of plain values."""
    return blake2b(codec.dumps(parts), digest_size=DIGEST_BYTES).digest()


class Resource(NamedTuple):
    """The namespace, store, event log, queue or topic of a call."""

    name: str
    is_own: bool
    """Whether it is one of quorate's own, whose calls a body does not record."""


class Effect(NamedTuple):
    """A write or a publish that has not been made yet."""

    kind: str
    """The name of the public method. Stored IDs are derived from it."""
    resource: Resource
    content: tuple[Any, ...]
    options: Mapping[str, Any]
    call: Callable[..., Awaitable[Any]]
    """Takes the content and the options."""
    transport: Any = None
    """The `GroupTransport` that keeps the receipt of a message, or None for a write."""

    def make(self, **options: Any) -> Awaitable[Any]:
        """Make the call, with these options instead of its own."""
        return resend(self.call, *self.content, **{**self.options, **options})


class Read[R](NamedTuple):
    """A read of cluster state that has not been made yet."""

    resource: Resource
    query: str
    """The key, or else a string that distinguishes it from other reads of the resource."""
    fetch: Callable[[], Awaitable[R]]


class Caller:
    """Code that quorate may run again. This class only identifies it, and changes no call.

    Args:
        work: What is the same in all of its attempts.
        identity: The result of `identify`, if that is known.
    """

    __slots__ = ("_identity", "_work", "thread_handles_error")

    def __init__(self, *work: object, identity: bytes | None = None) -> None:
        self._work = work
        self._identity = identity
        self.thread_handles_error = False
        """Whether a thread made its last blocking call while it handled an error."""

    def identify(self) -> bytes:
        """Return the digest of the work, followed by one that no other attempt has."""
        if self._identity is None:
            try:
                loop = asyncio.get_running_loop()
            except RuntimeError:  # a handler's thread
                unique: object = fresh_random().random()
            else:  # a simulation must give the same bytes each time
                _attempts_begun[loop] = count = _attempts_begun.get(loop, 0) + 1
                unique = [loop.time(), count]
            self._identity = digest(*self._work) + digest(unique)
        return self._identity

    def perform(self, effect: Effect) -> Awaitable[Any]:
        """Return the result of a write or a publish."""
        return effect.make()

    def read_key(self, read: Read[Any], missing: object) -> Awaitable[Any] | None:
        """Take over the read of one key, which returns `missing` for a missing key, or return None.

        The read calls this again, so it must then be made as another caller.
        """
        return None

    def read_value[R](self, read: Read[R]) -> Awaitable[R] | None:
        """Take over a read other than `read_key` and `read_listing`, or return None."""
        return None

    def read_listing[R](self, read: Read[R]) -> Awaitable[R]:
        """Return the result of a read of several keys, names, jobs or events."""
        return read.fetch()

    def read_refusal(self, what: str) -> UsageError | None:
        """Return the error for a read that no journal can record, or None if it is allowed."""
        return None

    def check_claim(self, what: str) -> None:
        """Raise if this work may not take a lock or a leadership, such as "lock 'database'"."""


current_caller: Final = ContextVar[Caller | None]("quorate_caller", default=None)
_is_inside_call: Final = ContextVar("quorate_inside_call", default=False)


@contextmanager
def calling_as(caller: Caller) -> Generator[None]:
    """Attribute the calls of a block to a caller."""
    token = current_caller.set(caller)
    try:
        yield
    finally:
        with suppress(ValueError):  # the coroutine is being closed from another context
            current_caller.reset(token)


async def perform(effect: Effect) -> Any:
    """Hand an effect to the current caller. The release of the caller's locks waits for it."""
    if (fence := current_fence.get()) is not None and fence.pinned is None:
        with write_in_flight():
            return await perform(effect)
    # `resend` clears `call_context`, so the calls that make up an effect are no effects themselves.
    caller = current_caller.get() if call_context.get() else None
    return await (effect.make() if caller is None else caller.perform(effect))


class Handle(Protocol):
    """An object whose methods are effects or reads."""

    @property
    def _resource(self) -> Resource: ...


def write[F: Callable[..., Awaitable[Any]]](kind: str) -> Callable[[F], F]:
    """Make a method of a `Handle` an `Effect`. The hottest methods call `perform` themselves."""

    def decorate(method: F) -> F:
        @wraps(method)
        async def call(self: Handle, *args: Any, **options: Any) -> Any:
            if call_context.get() is None and current_fence.get() is None:
                return await method(self, *args, **options)
            resource = self._resource  # pyright: ignore[reportPrivateUsage]
            return await perform(Effect(kind, resource, args, options, partial(method, self)))

        return cast(F, call)

    return decorate


def _read_of[R](handle: Handle, query: str, fetch: Callable[[], Awaitable[R]]) -> Read[R]:
    return Read(handle._resource, query, fetch)  # pyright: ignore[reportPrivateUsage]


def read_listing[R](
    handle: Handle, query: object, fetch: Callable[[], Awaitable[R]]
) -> Awaitable[R]:
    """Read several keys or events. A run's body may loop over them, so it records the result."""
    if (caller := current_caller.get()) is None:
        return fetch()
    return caller.read_listing(_read_of(handle, f"{type(handle).__name__} {query!a}", fetch))


def take_over_read[R](
    handle: Handle, query: str, fetch: Callable[[], Awaitable[R]]
) -> Awaitable[R] | None:
    """Return the result of a read if the current caller records it, and otherwise None."""
    caller = current_caller.get()
    return caller and caller.read_value(_read_of(handle, query, fetch))


def read_value[R](handle: Handle, query: str, fetch: Callable[[], Awaitable[R]]) -> Awaitable[R]:
    """Read cluster state. `hosts/agents/model/write_results.py` must know its result's class."""
    if current_caller.get() is None:
        return fetch()
    return take_over_read(handle, query, fetch) or without_refusals(fetch)


async def without_refusals[R](call: Callable[[], Awaitable[R]]) -> R:
    """Make a call whose implementation uses reads that `check_read` would refuse in a body."""
    token = _is_inside_call.set(True)
    try:
        return await call()
    finally:
        with suppress(ValueError):  # the coroutine is being closed from another context
            _is_inside_call.reset(token)


def query_of(method: str, *arguments: object) -> str:
    """Identify a read by its strings, because numbers and objects may differ in a replay."""
    return f"{method} {[argument for argument in arguments if type(argument) is str]!a}"


def recorded[F: Callable[..., Awaitable[Any]]](method: F) -> F:
    """Apply `read_value` to a method of a `Handle`."""

    @wraps(method)
    async def call(self: Handle, *args: Any, **options: Any) -> Any:
        if current_caller.get() is None:
            return await method(self, *args, **options)
        query = query_of(method.__name__, *args, *options.values())
        return await read_value(self, query, partial(method, self, *args, **options))

    return cast(F, call)


def unrecorded() -> AbstractContextManager[None]:
    """Mark the reads of a block as quorate's own, so a body neither records nor refuses them."""
    return calling_as(Caller())


def read_refusal(what: str) -> UsageError | None:
    """Return the error with which the current caller refuses a read that cannot be recorded."""
    caller = current_caller.get()
    return None if caller is None or _is_inside_call.get() else caller.read_refusal(what)


def check_read(what: str) -> None:
    """In a run's body, raise `UsageError` for a read that is open-ended or is not awaited."""
    if (error := read_refusal(what)) is not None:
        raise error


def check_claim(what: str) -> None:
    """Raise `UsageError` if the running code may not take a lock or a leadership."""
    if (caller := current_caller.get()) is not None:
        caller.check_claim(what)


def note_error_handling() -> None:
    """Tell the caller whether this thread handles an error, which the event loop cannot see."""
    caller = current_caller.get()
    if caller is not None and asyncio._get_running_loop() is None:  # pyright: ignore[reportPrivateUsage]
        caller.thread_handles_error = sys.exception() is not None
