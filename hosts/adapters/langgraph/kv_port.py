"""Gives the adapter one async interface to `kv`, whether the client and the caller block or not.

With a blocking client the coroutines of this package never suspend, so they need no event loop.
"""

import asyncio
import threading
from asyncio.events import _get_running_loop
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final, cast
from urllib.parse import quote

import quorate
import quorate.sync
from quorate import If, Page, Record, Retry, Then, Unavailable, UsageError
from quorate.hosts.adapters.kv_helpers import transactions

RETRY: Final = Retry(6, delay=0.1)
"""Each attempt waits for the client's timeout, so together they outlast several elections."""
NAME_CHARS_MAX: Final = 64
TXN_OPERATIONS_MAX: Final = 120
TXN_BYTES_MAX: Final = 768 * 1024


def digest(data: bytes) -> bytes:
    """Return a 16-byte hash that identifies `data`."""
    return blake2b(data, digest_size=16).digest()


@lru_cache(maxsize=1024)
def segment(name: str) -> str:
    """Turn any string into a short part of a key, without slashes or spaces."""
    try:
        data = name.encode()
    except UnicodeEncodeError:
        raise UsageError(f"{name!r:.60} is not valid Unicode: it has a lone surrogate") from None
    quoted = quote(data, safe=":|")
    return quoted if len(quoted) <= NAME_CHARS_MAX else "#" + digest(data).hex()


def batches(operations: Iterable[Any]) -> Iterator[list[Any]]:
    """Split puts and deletions into lists that each fit in a transaction, with room to spare."""
    return transactions(
        operations, lambda one: len(getattr(one, "encoded", b"")), TXN_OPERATIONS_MAX, TXN_BYTES_MAX
    )


class KvPort:
    """One namespace of `kv`, on an async or a blocking host or client."""

    def __init__(self, cluster: quorate.Client | quorate.sync.Client, namespace: str) -> None:
        if not isinstance(cast(object, cluster), quorate.Client | quorate.sync.Client):
            raise UsageError(
                "cluster must be a Host or the result of connect(), from quorate or quorate.sync, "
                f"not {cluster!r:.60}"
            )
        self._cluster = cluster
        self._namespace = namespace
        self._blocking = isinstance(cluster, quorate.sync.Client)
        self._kv: Any = None  # opened on first use, so a graph can be compiled at import time

    # --- entry points -----------------------------------------------------------------------------

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine of this package for an async caller."""
        return await (asyncio.to_thread(_finish, work) if self._blocking else work)

    def block[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine of this package for a blocking caller."""
        if isinstance(self._cluster, quorate.sync.Client):
            return _finish(work)
        loop = None
        with suppress(UsageError):  # it was not started
            loop = self._cluster.loop
        if loop is None or not loop.is_running() or loop is _get_running_loop():
            work.close()
            raise UsageError(
                "a blocking call cannot use an async host or client here: use the async methods, "
                "such as `await graph.ainvoke(...)`, or pass a host or client from quorate.sync"
            )
        return asyncio.run_coroutine_threadsafe(work, loop).result()

    def event(self) -> Any:
        """Return a new event for `wait`."""
        return threading.Event() if self._blocking else asyncio.Event()

    async def wait(self, event: Any, timeout_s: float | None) -> None:
        """Wait until an event is set, or for `timeout_s`."""
        if self._blocking:
            event.wait(timeout_s)
        elif not event.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(event.wait(), timeout_s)

    # --- operations -------------------------------------------------------------------------------

    async def once(self, method: str, *args: Any, **options: Any) -> Any:
        """Call a method of `kv` that changes something, with retries under one request ID."""
        return await self._call(method, *args, retry=RETRY, **options)

    async def call(self, method: str, *args: Any, **options: Any) -> Any:
        """Call a method of `kv` that is safe to repeat, and retry while the cluster is unavailable.

        This uses no request ID, because the cluster would keep one for every step of a graph.
        """
        failures = 0
        unknown = None
        while True:
            try:
                return await self._call(method, *args, **options)
            except Unavailable as error:
                unknown = unknown if error.outcome == "not_applied" else error
                if (failures := failures + 1) == RETRY.tries:
                    raise unknown or error from None
            await self.wait(self.event(), RETRY.delay * 2 ** (failures - 1))

    async def _call(self, method: str, *args: Any, **options: Any) -> Any:
        if self._kv is None:
            self._kv = self._cluster.kv.namespace(self._namespace)
        result = getattr(self._kv, method)(*args, **options)
        if not self._blocking:
            return await result
        return result.result() if method == "range" else result

    async def page(self, prefix: str, **options: Any) -> Page[Record]:
        """Read one page of `kv.range`."""
        return await self.call("range", prefix, **options)

    async def scan(self, prefix: str) -> AsyncIterator[Record]:
        """Yield every record with a prefix, in key order."""
        after: str | None = ""
        while after is not None:
            page = await self.page(prefix, after=after)
            for record in page:
                yield record
            after = page.after

    async def write(self, operations: Sequence[Any], *conditions: Any) -> bool:
        """Run a transaction that is safe to repeat, and return whether its conditions held."""
        return (await self.call("txn", If(*conditions), Then(*operations))).succeeded

    async def delete(self, keys: Sequence[str], *conditions: Any) -> bool:
        """Delete keys in order, in several transactions. Stop if a condition is false."""
        for batch in batches(map(quorate.delete, keys)):
            if not await self.write(batch, *conditions):
                return False
        return True


def _finish[T](work: Coroutine[Any, Any, T]) -> T:
    try:
        work.send(None)
    except StopIteration as done:
        return done.value
    raise quorate.InvariantBroken("a call on a blocking client was suspended")
