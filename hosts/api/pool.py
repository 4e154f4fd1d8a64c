"""`Pool`: a fixed number of agents of one class, with calls load-balanced across them.

Calls go directly to the members. The agent under the pool's name only keeps them alive. A member's
load is the number of this process's calls that it has not answered, so a slow or busy member gets
fewer calls. A call moves to another member only if it certainly did not run, and never from
`at(key)`. Each call carries the handle's size, which the member checks: see `state/pool_size.py`.
"""

import asyncio
import copy
import math
import random
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from functools import partial
from hashlib import blake2b
from itertools import count
from typing import Any, Final, Self, Unpack, cast
from weakref import WeakValueDictionary

from quorate.core.calls.background_calls import BackgroundWork, call_context
from quorate.core.calls.retry import backoff_s
from quorate.core.errors import (
    AgentNotFound,
    BreakerOpen,
    Overloaded,
    QuorateError,
    StartFailed,
    UsageError,
)
from quorate.core.overload_errors import RAISED_IN, OverloadTimeout
from quorate.core.structures.type_guards import is_int
from quorate.core.system.tasks import cancel_and_wait
from quorate.hosts.agents.messaging.proxy import in_pool
from quorate.hosts.agents.state.pool_size import IS_CHANGING, RETRY_AFTER_S, wrong_size
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Start
from quorate.hosts.api.plan_changes import MOVE_KEYS
from quorate.hosts.api.start_plans import START_S, Blueprint, KindOf, ProxyOf
from quorate.hosts.api.supervisor import AGENTS_MAX, Child

LOAD_RATIO: Final = 1.25
STICKY_CALLS: Final = 16
"""A key of `prefer` moves off its member when that member's pending calls reach both this
number and `LOAD_RATIO` times the mean.
"""
CHANGE_WAIT_MAX_S: Final = 1.0
RESTART_WAITS_S: Final = (0.05, 0.2, 0.75, 2.0, 0.0)
"""The waits of a call whose only member is missing, and is about to be restarted."""


class _Members:
    """The members of one pool and their load, shared by all its handles in this process."""

    def __init__(self, proxy_of: ProxyOf, keeper: Any, cls: Any, size: int) -> None:
        self.proxy: Callable[[str], Any] = lambda name: in_pool(proxy_of(cls, name, None), size)
        self.keeper = keeper
        self._size = size
        self._names: deque[str] = deque()
        self._asking = asyncio.Lock()
        self.load: Counter[str] = Counter()

    async def names(self, *, fresh: bool = False) -> deque[str]:
        """Return the cached member names. Fetching them starts the pool if necessary."""
        if fresh or not self._names:
            async with self._asking:
                if fresh or not self._names:
                    await self._fetch()
        return self._names

    async def _fetch(self) -> None:
        names = await self.keeper.options(timeout=START_S, retry=10).children()
        if len(names) != self._size:
            raise wrong_size(self.keeper.name, len(names), self._size)
        self._names = deque(names)
        self._names.rotate(random.randrange(len(names)))  # spread the first calls

    def in_order(self, key: str | None, *, strict: bool) -> list[str]:
        """Return the members in the order to try them.

        With a key, this is rendezvous hashing with the bounded loads of Mirrokni et al.
        """
        if key is None:
            self._names.rotate(-1)
            return sorted(self._names, key=self.load.__getitem__)
        ranked = sorted(self._names, key=lambda name: blake2b(ascii((name, key)).encode()).digest())
        bound = max(STICKY_CALLS, math.ceil(LOAD_RATIO * (self.load.total() + 1) / len(ranked)))
        return ranked[:1] if strict else sorted(ranked, key=lambda name: self.load[name] >= bound)


_MEMBERS: WeakValueDictionary[tuple[ProxyOf, str, Any, int], _Members] = WeakValueDictionary()


def _is_refusal(error: QuorateError) -> bool:
    """Return whether a call was refused, and did not fail in the member's turn or run."""
    return error.outcome == "not_applied" and RAISED_IN not in vars(error)


class _Route:
    """A proxy that chooses a member for each call."""

    _is_strict = False
    """Whether a key has one member only."""

    def __init__(self, members: _Members, key: str | None, options: dict[str, Any]) -> None:
        self._members = members
        self._key = key
        self._options = options

    def options(self, **options: Any) -> Self:
        """Like `AgentProxy.options`. Calls with the same `request_id` go to the same member."""
        return type(self)(self._members, self._key, {**self._options, **options})

    def __getattr__(self, method: str) -> Any:
        if method.startswith("_"):
            raise AttributeError(method)
        if method in ("tell", "ask"):
            raise UsageError(
                "the calls of a pool must be awaited, so tell and ask are not available; use "
                "host.queue() for background work"
            )
        made = self.__dict__[method] = partial(self._call, method)
        return made

    async def _call(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        members = self._members
        named = self._options.get("request_id")
        key = named if self._key is None else self._key
        is_strict = self._is_strict or named is not None
        await members.names()
        for name in members.in_order(key, strict=is_strict):
            try:
                return await self._ask(name, method, args, kwargs)
            except (AgentNotFound, BreakerOpen, Overloaded, StartFailed) as error:
                if not _is_refusal(error) or IS_CHANGING in vars(error):
                    raise
        for wait_s in RESTART_WAITS_S:
            await members.names(fresh=True)
            name = members.in_order(key, strict=is_strict)[0]
            try:
                return await self._ask(name, method, args, kwargs)
            except AgentNotFound as error:
                if not (is_strict and wait_s and _is_refusal(error)):
                    raise
            await asyncio.sleep(wait_s)
        raise AssertionError("the last attempt has no wait")

    async def _ask(self, name: str, method: str, args: Any, kwargs: Any) -> Any:
        """Call a member, and wait while its pool is being redefined."""
        if isinstance(call_context.get(), BackgroundWork):  # it resends refused calls by itself
            return await self._ask_once(name, method, args, kwargs)
        now = asyncio.get_running_loop().time
        until = now() + (self._options.get("timeout") or START_S)
        route = self
        refusals = count(1)
        while True:
            try:
                return await route._ask_once(name, method, args, kwargs)
            except OverloadTimeout as error:
                wait_s = backoff_s(next(refusals), RETRY_AFTER_S, CHANGE_WAIT_MAX_S)
                left_s = until - now() - wait_s
                if IS_CHANGING not in vars(error) or not _is_refusal(error) or left_s <= 0:
                    raise
            if self._options.get("timeout"):
                route = self.options(timeout=left_s)
            await asyncio.sleep(wait_s)

    async def _ask_once(self, name: str, method: str, args: Any, kwargs: Any) -> Any:
        proxy = self._members.proxy(name).options(**self._options)
        load = self._members.load
        load[name] += 1
        try:
            return await getattr(proxy, method)(*args, **kwargs)
        finally:
            load[name] -= 1


class _StrictRoute(_Route):
    _is_strict = True


class _Everybody(_Route):
    async def _call(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        names = sorted(await self._members.names(fresh=True), key=lambda name: (len(name), name))
        return await asyncio.gather(*(self._ask(name, method, args, kwargs) for name in names))


class Pool[A: Agent](Blueprint, Agent):
    """A fixed number of agents of one class that share the calls made to them.

    Pass a `Pool` to `agents.start`, and use the handle that it returns. The members are named
    `name/0`, `name/1` and so on, and are restarted when they die. See `docs/reference/queues.md`.

    Args:
        cls: The class of the members, or its kind.
        size: The number of members, from 1 to 256. Calls raise `UsageError` if the running pool has
            another size.
        move_keys: Whether a start with `on_conflict="replace"` may resize a pool whose members have
            state. Some keys of `at` then move to members that lack their state. The remaining
            members keep theirs, and that of removed members is deleted.
        **start: The options of `agents.start` for each member, except `owner` and `on_orphan`.

    Raises:
        UsageError: `size` is out of range, or an option is not allowed.

    Example:
        ```python
        class Resizer(quorate.Agent):
            async def resize(self, path: str) -> str:
                return f"small/{path}"


        async def convert(host: quorate.Host) -> None:
            pool = await host.agents.start(quorate.Pool(Resizer, size=4), "resizers")
            print(await pool.any.resize("a.png"))
            async for path in pool.map(Resizer.resize, ["b.png", "c.png"]):
                print(path)
        ```
    """

    def __init__(
        self, cls: type[A] | str, *, size: int, move_keys: bool = False, **start: Unpack[Start]
    ) -> None:
        if not is_int(size, 1, AGENTS_MAX):
            raise UsageError(f"size= must be an integer from 1 to {AGENTS_MAX}, not {size!r:.60}")
        self._member = Child(cls, **start)
        self._size = size
        self._moves_keys = move_keys
        self._found: _Members | None = None
        self._name = ""

    def plan(self, kind_of: KindOf) -> dict[str, Any]:
        return {
            "strategy": "one_for_one",
            "size": self._size,
            "member": self._member.words(kind_of),
            **({MOVE_KEYS: True} if self._moves_keys else {}),
        }

    def handle(self, proxy_of: ProxyOf, keeper: Any) -> Self:
        pool = copy.copy(self)
        cls = self._member.what
        key = proxy_of, keeper.name, cls, self._size
        pool._name = keeper.name
        pool._found = _MEMBERS.setdefault(key, _Members(proxy_of, keeper, cls, self._size))
        pool._found.keeper = keeper
        return pool

    @property
    def _members(self) -> _Members:
        if self._found is None:
            raise UsageError(
                "this pool is not started: use the handle that `await "
                "host.agents.start(Pool(...), name)` returns"
            )
        return self._found

    @property
    def name(self) -> str:
        """The name under which the pool was started."""
        return self._name

    @property
    def any(self) -> A:
        """A proxy that sends each call to the member with the fewest pending calls."""
        return cast(A, _Route(self._members, None, {}))

    @property
    def all(self) -> Any:
        """A proxy that sends each call to every member, and returns the list of results."""
        return _Everybody(self._members, None, {})

    def at(self, key: str) -> A:
        """Route calls by key: every host picks the same member, however busy that member is.

        Args:
            key: The routing key, such as a user ID.

        Returns:
            A proxy for the key's member.
        """
        return cast(A, _StrictRoute(self._members, str(key), {}))

    def prefer(self, key: str) -> A:
        """Route calls like `at`, but to another member while the key's is overloaded or down.

        This is consistent hashing with bounded loads. Use it for caches, and not for state.

        Args:
            key: The routing key, such as a URL.

        Returns:
            A proxy that prefers the key's member.
        """
        return cast(A, _Route(self._members, str(key), {}))

    async def map[V, R](
        self, method: Callable[[A, V], Awaitable[R]], values: Iterable[V]
    ) -> AsyncIterator[R]:
        """Call a method once for each value, spreading the calls over the members.

        As many calls run concurrently as the pool has members. Up to four results for each member
        are buffered. Closing the iterator cancels the remaining calls.

        Args:
            method: A method of the members' class that takes one argument.
            values: The arguments.

        Yields:
            The results, in the order of `values`.

        Raises:
            AgentError: The method raised an exception.
            Unavailable: A member did not answer in time.
        """
        call = getattr(self.any, method.__name__)
        size = len(await self._members.names())
        free = asyncio.Semaphore(size)
        calls: deque[asyncio.Future[R]] = deque()

        async def one(value: V) -> R:
            async with free:
                return await call(value)

        try:
            for value in values:
                calls.append(asyncio.ensure_future(one(value)))
                if len(calls) >= 4 * size:
                    yield await calls.popleft()
            while calls:
                yield await calls.popleft()
        finally:
            await cancel_and_wait(calls)
