"""Generates handles, the blocking wrappers of async API objects (facades).

A handle offers `with` for `async with` and `for` for `async for`. Its class is generated from the
facade's class. After a fork, a handle that only names something is recreated in the child. A handle
that holds a resource or a stream position works only in the parent.
"""

# pyright: reportPrivateUsage=false
# Handles define no public names, which could hide those of a facade or an agent.

import asyncio
import inspect
import threading
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterator, Mapping
from functools import cache, partial, wraps
from itertools import chain
from typing import Any, Self, cast

from quorate.core.calls.pagination import Page, Pages
from quorate.core.calls.public_api import internal_names
from quorate.core.coordination.guards.limit import Budget
from quorate.core.coordination.mirror import Followed, reader
from quorate.core.errors import UsageError
from quorate.core.system.tasks import shield, time_limit
from quorate.hosts.queues import sigterm
from quorate.hosts.sync.bridge import Block, Bridge
from quorate.hosts.sync.wrapping_rules import TAKE_WORK, in_threads, is_facade, own_bases
lazy from quorate.hosts.agents.messaging.proxy import knows  # loaded with the first proxy

Again = Callable[[], "Handle"]
DRAINED = ("work", "take", "singleton", "shards")
"""The methods whose work SIGTERM lets finish."""
_NO_TIMEOUT = "a timeout would end this stream: only watches and queues take one"


class Handle:
    """A blocking wrapper of a facade. `again` recreates it in a forked child."""

    def __init__(self, bridge: Bridge, facade: Any, again: Again | None) -> None:
        self._now = bridge, facade
        self._again = again
        self._blocks: list[tuple[int, Block]] = []

    def __class_getitem__(cls, _: object) -> type[Self]:
        return cls

    def _here(self) -> tuple[Bridge, Any]:
        bridge, facade = self._now
        if bridge.forked:
            if self._again is None:
                raise UsageError(
                    f"this {type(facade).__name__} belongs to the process that forked: create a "
                    "new one in the child"
                )
            made = self._again()._now
            if self._now[0].forked:  # another thread may have replaced it already
                self._now = made
        return self._now

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        bridge, facade = self._here()
        # A proxy keeps its methods and its `tell`, which therefore need no wait for the loop.
        found: Any = getattr(facade, "__dict__", {}).get(name)
        if not (inspect.isfunction(found) or is_facade(found.__class__)):
            found = bridge.read_on_loop(lambda: getattr(facade, name))
        if inspect.isroutine(found) or isinstance(found, partial):
            return partial(self._call, name)
        return shown(bridge, found, lambda: Handle.__getattr__(self, name))

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("_") or callable(value):  # a mock in place of a method
            vars(self)[name] = value
        else:
            bridge, facade = self._here()
            bridge.read_on_loop(lambda: setattr(facade, name, value))

    def _call(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        bridge, facade = self._here()
        given = [_facades_of(one, depth=0) for one in args]
        named = {key: _facades_of(one) for key, one in kwargs.items()}
        if name in DRAINED and own_bases(facade.__class__) & {"Queue", "TopicWatch", "Client"}:
            sigterm.install()  # the loop's thread could only install a relay
        if name in TAKE_WORK:
            given = [in_threads(one) for one in given]
            for key in named.keys() & {"check", "fn", "function"}:
                named[key] = in_threads(named[key])

        async def call() -> tuple[Any, bool]:
            """Return the result, and whether the call can be repeated without side effects."""
            made: Any = getattr(facade, name)(*given, **named)
            # take the budget now, in case the caller never calls result()
            if isinstance(made, Budget):
                return await made.__aenter__(), False
            if inspect.iscoroutine(made) or (
                "Invocation" in own_bases(made.__class__) and not _knows(facade, name)
            ):
                made = await made
                return made, isinstance(made, Followed)
            return made, not isinstance(made, AsyncIterable | Awaitable)

        made, repeatable = bridge.run(call)
        return shown(
            bridge, made, partial(self._call, name, *args, **kwargs) if repeatable else None
        )

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Handle) and self._now[1] == other._now[1]

    def __hash__(self) -> int:
        return hash(self._now[1])

    def __repr__(self) -> str:
        return repr(self._now[1])


def unwrap(handle: Any) -> tuple[Bridge, Any]:
    """Return a handle's bridge and async object, for an adapter that runs its own coroutines."""
    return handle._here()


def _knows(facade: Any, name: str) -> bool:
    return knows(facade, name)


def _facades_of(given: Any, depth: int = 2) -> Any:
    """Unwrap handles, including those in `owner=[lease]` and `depends_on=[(store, key)]`."""
    if isinstance(given, Handle):
        return given._here()[1]
    kind: Any = type(cast(object, given))
    if depth and kind in (list, tuple):
        return cast(Any, kind)(_facades_of(one, depth - 1) for one in given)
    return given


def shown(bridge: Bridge, value: Any, again: Again | None = None) -> Any:
    """Return a value from the loop to the program, with its facades wrapped in handles."""
    kind = type(cast(object, value))
    if kind is Page:
        value[:] = [shown(bridge, row) for row in value]
        return value
    if kind is list and value and is_facade(type(cast(object, value[0]))):
        return [shown(bridge, row) for row in value]
    return _class_for(kind)(bridge, value, again) if is_facade(kind) else value


async def _within(timeout: float | None, coming: Awaitable[Any]) -> Any:
    async with time_limit(timeout, "nothing arrived"):
        return await coming


class _Awaited(Handle):
    _answer: asyncio.Future[Any] | None = None

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the result; this is the blocking form of `await`.

        Args:
            timeout: Seconds to wait. By default there is no limit.

        Returns:
            The result of the operation.

        Raises:
            Timeout: The result did not arrive in time. The operation continues.
        """
        bridge, facade = self._here()

        async def wait() -> Any:
            known = self._answer
            if known is None or (known.done() and not asyncio.iscoroutine(facade)):
                known = self._answer = asyncio.ensure_future(_within(None, facade))
            return await _within(timeout, shield(known))

        return shown(bridge, bridge.run(wait))

    def __del__(self) -> None:
        if self._answer is not None:
            self._now[0].soon(self._answer.cancel)


class _Iterated(Handle):
    def __iter__(self) -> Iterator[Any]:
        bridge, facade = self._here()
        return shown(bridge, bridge.read_on_loop(lambda: aiter(facade)))


class _Rows(chain[Any]):
    def next(self, timeout: float | None = None) -> Any:
        """Return the next row of a listing. See `_Stepped.next`."""
        if timeout is not None:
            raise UsageError(_NO_TIMEOUT)
        return next(self)


class _PagedIteration(Handle):
    def __iter__(self) -> Iterator[Any]:
        return _Rows.from_iterable(self._pages())

    def _pages(self) -> Iterator[Page[Any]]:
        """Wait for the loop once for each page, not for each row."""
        page = None
        while True:
            bridge, listing = self._here()
            if (page := bridge.run(partial(listing._page_after, page))) is None:
                return
            yield shown(bridge, page)


class _Stepped(Handle):
    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return self.next()

    def next(self, timeout: float | None = None) -> Any:
        """Wait for the next item.

        Args:
            timeout: Seconds to wait. By default there is no limit. Only watches and queues accept
                one.

        Returns:
            The item.

        Raises:
            Timeout: No item arrived in time.
            StopIteration: The stream has ended.
            UsageError: This stream does not accept a timeout.
        """
        bridge, facade = self._here()
        if timeout is not None and (
            isinstance(facade, AsyncGenerator) or "Invocation" in own_bases(facade.__class__)
        ):
            raise UsageError(_NO_TIMEOUT)
        try:
            return shown(bridge, bridge.run(lambda: _within(timeout, anext(facade))))
        except StopAsyncIteration:
            raise StopIteration from None

    def __del__(self) -> None:
        if isinstance(self, _Awaited):
            _Awaited.__del__(self)
        last = [*vars(self).pop("_now")]
        last[0].soon(last.clear)  # drop the stream on the loop, where its cleanup must run


class _Entered(Handle):
    def __enter__(self) -> Self:
        block = Block(*self._here())
        block.enter()
        self._blocks.append((threading.get_ident(), block))
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        blocks = self._blocks[::-1]
        # Some frameworks leave a block in another thread than the one that entered it.
        mine = next((one for one in blocks if one[0] == threading.get_ident()), blocks[-1])
        self._blocks.remove(mine)
        mine[1].leave((kind, error, trace))


class _Taken(Handle):
    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        bridge, budget = self._now
        if not bridge.forked:
            bridge.run(budget.__aexit__, in_blocks=False)


class _Copy(Mapping[str, Any], Handle):
    """A handle for a `Followed` mapping, which is read in the caller's thread."""

    def __getitem__(self, key: str) -> Any:
        return self._here()[1][key]

    def __contains__(self, key: object) -> bool:
        return key in self._here()[1]

    def __iter__(self) -> Iterator[str]:
        return iter(self._here()[1])

    def __len__(self) -> int:
        return len(self._here()[1])

    def changed(self, timeout: float | None = None) -> None:
        bridge, facade = self._here()
        bridge.run(partial(facade._wait, reader(), timeout))

    def copy(self) -> Any:
        return self._here()[1].copy()

    def items(self) -> Any:
        return self._here()[1].items()

    def values(self) -> Any:
        return self._here()[1].values()


def methods_of(cls: type) -> dict[str, Callable[..., Any]]:
    """Return blocking versions of a class's public methods, with signatures and docstrings."""

    def method(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(function, updated=())
        def call(self: Handle, /, *args: Any, **kwargs: Any) -> Any:
            return self._call(name, *args, **kwargs)

        return call

    found = inspect.getmembers(cls, inspect.isfunction)
    hidden = internal_names(cls)  # `Handle.__getattr__` still finds these
    return {name: method(name, one) for name, one in found if name[0] != "_" and name not in hidden}


@cache
def _class_for(cls: type) -> type[Handle]:
    if special := {Followed: _Copy, Budget: _Taken}.get(cls):
        return special
    protocols = {
        "__anext__": _Stepped,
        "__aiter__": _PagedIteration if cls is Pages else _Iterated,
        "__await__": _Awaited,
        "__aenter__": _Entered,
    }
    bases = [base for name, base in protocols.items() if hasattr(cls, name)]
    return type(cls.__name__, (*bases, Handle), {"__doc__": cls.__doc__, **methods_of(cls)})
