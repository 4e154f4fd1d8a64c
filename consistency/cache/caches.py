"""The open caches of one host, by name. Each name has one cache with one set of options."""

import asyncio
from typing import Any

from quorate.consistency.cache.cache import Cache
from quorate.consistency.cache.dependencies import AskOwners
from quorate.consistency.cache.options import CacheOptions, make_options
from quorate.core.coordination.leases import Leases
from quorate.core.errors import ConfigError, LimitExceeded, Stopped
from quorate.core.group.group import Group

CACHES_MAX = 1000


class Caches:
    """Implements `host.cache(name, **options)`."""

    def __init__(self, group: Group, leases: Leases, ask_owners: AskOwners | None = None) -> None:
        self._ask_owners = ask_owners
        self._group = group
        self._leases = leases
        self._open: dict[str, Cache] = {}
        self._configured: set[str] = set()
        """The caches that were given options."""
        self._stopped = False

    def open(self, name: str, **options: Any) -> Cache:
        """Open a cache with the options of `CacheOptions`.

        Raises `ConfigError` if the cache is already open with different options.
        """
        if self._stopped:
            raise Stopped("the host is stopped or stopping")
        if found := self._open.get(name):
            if options:
                self._agree(found, make_options(options))
            return found
        if len(self._open) >= CACHES_MAX:
            raise LimitExceeded(f"{CACHES_MAX} caches are open on this host already")
        made = Cache(self._group, self._leases, name, make_options(options), self._ask_owners)
        self._open[name] = made
        if options:
            self._configured.add(name)
        return made

    def _agree(self, cache: Cache, options: CacheOptions) -> None:
        """Reject different options, unless the cache was first opened without any."""
        if cache.name not in self._configured:
            self._configured.add(cache.name)
            cache.reconfigure(options)
        elif options != cache.options:
            raise ConfigError(f"cache {cache.name!r} is open with other options: {cache.options}")

    async def stop(self, *, give_up: bool = True) -> None:
        """Close all caches. Idempotent. See `Cache.close` for `give_up`."""
        self._stopped = True
        await asyncio.gather(*(cache.close(give_up=give_up) for cache in self._open.values()))

    def statistics(self) -> dict[str, object]:
        return {name: cache.statistics() for name, cache in self._open.items()}
