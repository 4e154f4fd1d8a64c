"""`self.state.cached(name)`: an agent's view of the cluster's cache.

All agents share one cache, with a key prefix for each. `consistency/cache/cache.py` describes its
guarantees.
"""

from collections.abc import Callable, Sequence
from typing import Any

from quorate.consistency.cache.cache import Cache, MaybeAwaitable
from quorate.consistency.cache.cache_commands import Applied
from quorate.consistency.cache.options import Level
from quorate.core.calls.background_calls import wait_for_earlier_turns
from quorate.core.errors import UsageError
from quorate.hosts.agents.state.progress import Progress


class AgentCache:
    """A named cache that is private to one agent, from `self.state.cached(name)`."""

    def __init__(
        self, cache: Cache, progress: Progress, name: object, options: dict[str, float | None]
    ) -> None:
        if not isinstance(name, str) or not name or not name.isprintable() or "/" in name:
            raise UsageError(
                "a cache's name must be a non-empty printable string without a slash, not "
                f"{name!r:.60}"
            )
        self.name = str.__str__(name)
        self._cache = cache
        self._progress = progress
        self._prefix = f"{progress.keys.prefix}{self.name}/"
        self._options = {key: value for key, value in options.items() if value is not None}

    async def get_or_compute[T](
        self,
        key: str,
        fn: Callable[[], MaybeAwaitable[T]],
        *,
        timeout: float | None = None,
        level: Level | None = None,
        depends_on: Sequence[Any] = (),
        **options: float,
    ) -> T:
        """Return the cached value of a key, or compute it once in the cluster and cache it.

        Args:
            key: The cache key.
            fn: A plain or async function without arguments. It must not write the agent's state,
                because its result may be served to other turns.
            timeout: Seconds to wait, as for `Cache.get_or_compute`.
            level: The consistency level of the read, as for `Cache.get_or_compute`.
            depends_on: Changes to these invalidate the value. A string is a key of the agent's
                state. The dependencies of a host's cache are accepted too.
            **options: `ttl`, `stale` and `error_ttl` in seconds, overriding those of `cached`.

        Returns:
            The value.

        Raises:
            Exception: The exception that `fn` raised in this call.
            ComputationFailed: The computation that this call waited for failed.
            UsageError: An argument is invalid.
            Unavailable: The value was not available in time.
        """
        await wait_for_earlier_turns()  # their writes may invalidate the value
        return await self._cache.get_or_compute(
            self._key(key),
            fn,
            timeout=timeout,
            level=level,
            depends_on=self._dependencies(depends_on),
            **{**self._options, **options},
        )

    async def get[D = None](
        self,
        key: str,
        default: D = None,
        *,
        level: Level | None = None,
        timeout: float | None = None,
    ) -> Any | D:
        """Return the cached value of a key, without computing it.

        Args:
            key: The cache key.
            default: The result if there is no value that may be served.
            level: The consistency level of the read, as for `Cache.get`.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The value, or `default`.

        Raises:
            UsageError: An argument is invalid.
            Unavailable: The cluster did not answer in time.
        """
        await wait_for_earlier_turns()
        return await self._cache.get(self._key(key), default, level=level, timeout=timeout)

    async def invalidate(self, key: str, *, timeout: float | None = None) -> Applied:
        """Invalidate a key, so that its current value is not served again.

        Args:
            key: The cache key.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The position at which the Raft group applied the invalidation.

        Raises:
            UsageError: The key is invalid.
            Unavailable: The cluster did not answer in time.
        """
        return await self._cache.invalidate(self._key(key), timeout=timeout)

    def _key(self, key: object) -> str:
        if not isinstance(key, str):
            raise UsageError(f"a cache's key must be a str, not {type(key).__name__}")
        return self._prefix + key

    def _dependencies(self, depends_on: Sequence[Any]) -> list[Any]:
        if isinstance(depends_on, str | bytes):
            raise UsageError("depends_on must be a list of keys")
        store = self._progress.keyspace
        keys = self._progress.keys
        return [(store, keys.full(one)) if isinstance(one, str) else one for one in depends_on]
