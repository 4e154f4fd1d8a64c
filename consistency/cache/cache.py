"""The public API of a cache, whose values are computed once per cluster.

Invariants:
- A value is served only if its record exists at the requested read level, has not expired, and has
  no changed dependency.
- `invalidate` removes the entry and any running computation's record in one strong write. A
  linearizable call that starts afterwards never gets a value whose computation began before. With
  `level="local"`, this holds on each host once it has applied that write.
- One computation runs per key. Its record is attached to a lease of its host, and the function is
  cancelled on lease loss before another can start.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Unpack

from quorate.consistency.cache import options as cache_options
from quorate.consistency.cache.cache_commands import Applied, CacheCommands
from quorate.consistency.cache.cache_compute import CacheComputations, Compute, Plan
from quorate.consistency.cache.cache_lookup import CacheLookup, CacheReader
from quorate.consistency.cache.cache_watcher import CacheWatcher
from quorate.consistency.cache.dependencies import AskOwners, StoreKeyDependencies
from quorate.consistency.cache.index import Index
from quorate.consistency.cache.options import CacheOptions, Level
from quorate.consistency.cache.records import (
    ENTRY_MARK,
    FLIGHT_MARK,
    Entry,
    Flight,
    failure_of,
)
from quorate.core.calls.caller import Resource, query_of, recorded, take_over_read
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.leases import Leases
from quorate.core.errors import Timeout
from quorate.core.group.group import Group
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine import commands
from quorate.core.structures.dicts import totals
from quorate.core.system.tasks import end_tasks, shield
from quorate.core.values import codec
from quorate.core.values.typed import results
from quorate.core.values.typed.defaults import own_copy
from quorate.core.values.typed.details import plain_value

type MaybeAwaitable[T] = Awaitable[MaybeAwaitable[T]] | T
"""Recursive, because mypy cannot infer `T` from an awaitable for `Awaitable[T] | T`."""
COMPUTE_S = 60.0
"""Seconds that a computation may take by default."""
ENDING_S = 1.0
"""Seconds to wait for a background refresh to end when the host stops."""


class Cache(PublicApi):
    """A cluster-wide cache that computes each missing value once. Open it with `host.cache(name)`.

    Entries are stored in the Raft group. Concurrent callers on all hosts wait for a single
    computation, which runs in the first caller's task. If that caller is cancelled, times out or
    loses its host, a waiting caller takes over with its own function.

    Example:
        ```python
        prices = host.cache("prices", ttl=30)
        price = await prices.get_or_compute("apple", lambda: fetch_price("apple"))
        await prices.invalidate("apple")
        ```
    """

    _quorate_hidden = "reconfigure"

    def __init__(
        self,
        group: Group,
        leases: Leases,
        name: str,
        options: CacheOptions,
        ask_owners: AskOwners | None = None,
    ) -> None:
        self.name = cache_options.check_name(name)
        self.options = options
        self._group = group
        self._ns = f"c:{name}"
        self._index = Index(
            entries_max=options.entries_max,
            bytes_max=options.bytes_max,
            grace_s=options.sweep_grace_s * (1 + group.rng.random()),
        )
        self._commands = CacheCommands(group, leases, self._ns, options.lease_s)
        self._watcher = CacheWatcher(
            group, self._ns, index=self._index, commands=self._commands, now_ms=self._now_ms
        )
        self._reader = CacheReader(
            self._ns,
            self._index,
            group.clock,
            self._now_ms,
            lambda: self._watcher.opened_at_revision,
        )
        self._stores = StoreKeyDependencies(ask_owners)
        self._computations = CacheComputations(
            group, options, self._commands, self._reader, self._stores
        )
        self._refreshing: dict[str, asyncio.Task[None]] = {}
        self._beginning: dict[str, asyncio.Future[None]] = {}
        """Keys for which a local caller is currently trying to start a computation."""
        names = ("hits", "misses", "waited", "invalidated", "stale_served", "refreshed")
        self._counts = dict.fromkeys(names, 0)

    def reconfigure(self, options: CacheOptions) -> None:
        """Apply new options. Existing entries keep their TTL."""
        self.options = self._computations.options = options
        self._index.limit(entries_max=options.entries_max, bytes_max=options.bytes_max)
        self._commands.lease_s = options.lease_s

    # --- calls -----------------------------------------------------------------------------------

    async def get_or_compute[T](
        self,
        key: str,
        fn: Callable[[], MaybeAwaitable[T]],
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        level: Level | None = None,
        depends_on: Sequence[Any] = (),
        stale: float | None = None,
        error_ttl: float | None = None,
    ) -> T:
        """Return the cached value of a key, computing it if necessary.

        Args:
            key: The cache key, up to 440 bytes.
            fn: A synchronous or async function without arguments that computes the value. On a hit
                and on a miss, the value comes back as from `kv.get`, and is converted to the
                function's return annotation.
            ttl: Seconds for which the value is fresh. Defaults to the cache's setting.
            timeout: Seconds to wait, including the computation. By default, a computation may
                take a minute, and each call to the cluster the host's `timeout_s`.
            level: `"linearizable"`, or `"local"` to read this host's copy, which may not yet
                reflect an invalidation on another host. Defaults to the cache's setting.
            depends_on: Up to 64 keys whose changes invalidate the value. Use `"key"` or
                `("namespace", "key")` for `host.kv`, and `(store, "key")` for a store.
            stale: Seconds for which an expired value is still served while it is refreshed in the
                background. Defaults to the cache's setting.
            error_ttl: Seconds for which a failure of `fn` is cached. Defaults to the cache's
                setting.

        Returns:
            The cached or computed value.

        Raises:
            ComputationFailed: Another caller's computation failed, or a failure is cached. If this
                call runs `fn`, its exception propagates unchanged.
            Timeout: No value was available before the deadline.
            LimitExceeded: The key or the value is too large.
            Unavailable: The Raft group could not be reached.
        """
        reader = results.answer_reader(fn)
        plan = Plan(
            cache_options.positive(self.options.ttl_s if ttl is None else ttl, "ttl"),
            self.options.stale_s if stale is None else stale,
            self.options.error_ttl_s if error_ttl is None else error_ttl,
            cache_options.dependencies(depends_on),
            reader.again if reader and reader.converts else None,
        )
        self._stores.remember(plan.depends_on)
        seconds = self._group.seconds(timeout)
        if reader is not None:
            fn = results.checked(fn, reader, f"cache {self.name!r}, key {key!r:.60}")
        cache_options.check_key(key)
        total_s = seconds + COMPUTE_S if timeout is None else seconds
        deadline = asyncio.timeout(total_s)

        def on_compute() -> None:
            if timeout is None and not deadline.expired():  # it may have waited for another caller
                deadline.reschedule(asyncio.get_running_loop().time() + total_s)

        async def fetch() -> Any:
            try:
                async with deadline:
                    return await self._get(
                        key, fn, plan, level or self.options.level, seconds, on_compute
                    )
            except TimeoutError:
                if not deadline.expired():
                    raise  # raised by the function or the group, not by this deadline
                raise Timeout(
                    f"cache {self.name!r}: no value of {key!r} within {total_s:g} s"
                ) from None

        async def fetch_encoded() -> bytes:
            return codec.encode_value(await fetch())

        if record := take_over_read(self, query_of("get_or_compute", key), fetch_encoded):
            value = codec.decode_with_bytes(await record)
            with suppress(ValueError):  # a plain result need not fit the annotation
                return plan.convert(value) if plan.convert else plain_value(value)
            return plain_value(value)
        return await fetch()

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
            default: The result if there is no fresh value. A cached failure counts as no value.
            level: `"linearizable"` or `"local"`. Defaults to the cache's setting.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.

        Returns:
            The value, or `default`.

        Raises:
            Unavailable: A linearizable read could not reach a majority.
        """
        values = await self._fresh(key, level, timeout)
        return values[0] if values else own_copy(default)

    @property
    def _resource(self) -> Resource:
        return Resource("cache", is_own=False)

    @recorded
    async def _fresh(self, key: str, level: str | None, timeout: float | None) -> list[Any]:
        """Return the fresh value of a key as the only item, or no item."""
        self._watcher.start()
        machine = await self._group.read_point(level or self.options.level, timeout)
        lookup = self._reader.lookup(machine, cache_options.check_key(key))
        entry = lookup.entry
        if (
            entry
            and not entry.failed
            and self._reader.verdict(machine, key, lookup) == "fresh"
            and not await self._is_outdated(entry)
        ):
            self._index.touch(key)
            self._counts["hits"] += 1
            with suppress(codec.Malformed):  # written by another version: treat it as a miss
                return [codec.decode_value(entry.value)]
        return []

    async def invalidate(self, key: str, **change: Unpack[WriteKeywords]) -> Applied:
        """Remove a key's value, and prevent a running computation from being cached.

        After this call returns, linearizable calls on all hosts ignore the old value. Calls with
        `level="local"` ignore it once their host has applied the invalidation.

        Args:
            key: The cache key.
            **change: `timeout` (in seconds), `request_id` and `retry`, as for `host.kv.put`.

        Returns:
            The term, log index and revision of the write.

        Raises:
            Unavailable: The write was not acknowledged, for example because there is no majority.
        """
        cache_options.check_key(key)
        done = await self._group.once.again(
            lambda left_s: self._commands.invalidate(key, left_s), **change
        )
        self._counts["invalidated"] += 1
        return done

    async def clear(self, **change: Unpack[WriteKeywords]) -> None:
        """Invalidate all keys. This happens in batches and is not atomic.

        Args:
            **change: `timeout` (in seconds), `request_id` and `retry`, as for `host.kv.put`.

        Raises:
            Unavailable: A batch was not acknowledged. Some keys may already be invalidated.
        """
        await self._group.once.again(self._clear, **change)

    async def _clear(self, timeout: float) -> None:
        with OutcomeTracker() as outcome:
            for prefix in (ENTRY_MARK, FLIGHT_MARK):
                more = True
                while more:
                    command = commands.delete_prefix(prefix, self._ns)
                    _, _, answer = await self._group.propose(command, 64, timeout)
                    more = bool(answer[2])
                    outcome.may_be_applied = True
        self._counts["invalidated"] += 1

    # --- look-ups ---------------------------------------------------------------------------------

    async def _get(
        self,
        key: str,
        fn: Compute,
        plan: Plan,
        level: str,
        seconds: float,
        on_compute: Callable[[], None],
    ) -> Any:
        self._watcher.start()
        machine = await self._group.read_point(level, seconds)
        missed = False
        outdated_revision = 0
        while True:
            lookup = self._reader.lookup(machine, key)
            verdict = self._reader.verdict(machine, key, lookup)
            if lookup.entry_revision == outdated_revision:
                verdict = "none"
            if lookup.entry is not None and verdict != "none":
                if await self._is_outdated(lookup.entry):
                    outdated_revision = lookup.entry_revision
                    machine = await self._group.read_point("local", seconds)
                    continue  # the records may have changed during the check
                self._counts["hits"] += not missed
                if verdict == "stale":
                    self._counts["stale_served"] += 1
                    self._refresh(key, fn, plan, lookup)
                with suppress(codec.Malformed):  # written by another version: recompute it
                    return self._serve(key, lookup.entry, plan)
            self._counts["misses"] += not missed
            missed = True
            if lookup.flight and not self._is_orphan(lookup.flight):
                self._counts["waited"] += 1
                landed = await self._watcher.landing(key, lookup.flight_revision)
                if landed is not None and not await self._is_outdated(landed):
                    with suppress(codec.Malformed):
                        return self._serve(key, landed, plan)
            elif key in self._beginning:  # only one local caller asks the group
                await shield(self._beginning[key])
            else:
                on_compute()
                done, value = await self._compute(key, fn, plan, lookup)
                if done:
                    with suppress(ValueError):  # a plain result need not fit the annotation
                        return plan.convert(value) if plan.convert else value
                    return value
            machine = await self._group.read_point("local", seconds)

    async def _is_outdated(self, entry: Entry) -> bool:
        """Return whether a store key that the entry depends on has had an eventual update."""
        outdated = bool(entry.depends_on) and await self._stores.changed(entry.depends_on)
        self._reader.outdated += outdated
        return outdated

    async def _compute(
        self, key: str, fn: Compute, plan: Plan, lookup: CacheLookup
    ) -> tuple[bool, Any]:
        begun = self._beginning[key] = self._group.own_loop.create_future()

        def on_begun() -> None:
            if not begun.done():
                begun.set_result(None)
                del self._beginning[key]

        try:
            return await self._computations.compute(key, fn, plan, lookup, on_begun)
        finally:
            on_begun()

    def _serve(self, key: str, entry: Entry, plan: Plan) -> Any:
        """Return an entry's value. Raises `Malformed` if other code has stored another type."""
        self._index.touch(key)
        if entry.failed:
            raise failure_of(entry)
        value = codec.decode_value(entry.value)
        try:
            return plan.convert(value) if plan.convert else value
        except ValueError as error:
            if value is None:  # often missing from the annotation of a lookup
                return None
            raise codec.Malformed(str(error)) from error

    def _is_orphan(self, flight: Flight) -> bool:
        """Return whether the record names this host although the computation is not running.

        That happens when the command that started it had an unknown outcome.
        """
        return flight.host == self._group.host_id and flight.id not in self._commands.live

    def _refresh(self, key: str, fn: Compute, plan: Plan, lookup: CacheLookup) -> None:
        """Refresh an expired value in the background, unless a computation is already running."""
        if key in self._refreshing or (lookup.flight and not self._is_orphan(lookup.flight)):
            return

        async def refresh() -> None:
            try:
                done, _ = await self._computations.compute(key, fn, plan, lookup, lambda: None)
                self._counts["refreshed"] += done
            except Exception:  # already counted; after the stale period, callers recompute
                return
            finally:
                del self._refreshing[key]

        self._refreshing[key] = self._group.own_loop.create_task(refresh(), f"refresh {key}")

    # --- time and shutdown ------------------------------------------------------------------------

    def _now_ms(self) -> int:
        time = self._group.time
        if time.era:
            return time.now_ms()
        # After a restart, cluster time is behind until a leader reports it: entries would look new.
        return max(time.now_ms(), time.from_wall_ms(int(self._group.clock.wall() * 1000)))

    async def close(self, *, give_up: bool = True) -> None:
        """Stop this host's background work for the cache. The entries remain in the cluster.

        The host calls this method when it stops. It does not raise.

        Args:
            give_up: Whether to revoke this host's lease, so that other hosts can take over its
                running computations immediately.
        """
        await end_tasks(list(self._refreshing.values()), ENDING_S)
        await self._watcher.close()
        await self._commands.close(give_up=give_up)

    def statistics(self) -> dict[str, object]:
        """Return this host's statistics for the cache.

        Returns:
            `entries`, `bytes`, `computing`, and counters such as `hits_total` and `misses_total`.
        """
        return {
            "entries": len(self._index),
            "bytes": self._index.size_bytes,
            "computing": len(self._commands.live),
            "outdated_total": self._reader.outdated,
            **totals(self._counts),
            **totals(self._computations.counts),
            **totals(self._watcher.counts),
        }
