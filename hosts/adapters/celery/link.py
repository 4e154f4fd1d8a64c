"""Parses `quorate://` URLs, and keeps one client for each URL and process.

The client runs on an event loop in its own thread. Unlike `quorate.sync`, this lets the adapter
hold and acknowledge many jobs without a thread for each, and without blocking Celery.
"""

from __future__ import annotations

import asyncio
import atexit
import hashlib
import logging
import math
import os
import random
import re
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import parse_qsl, quote, unquote, urlsplit

import quorate
from quorate import connect  # loads the client now, instead of in each forked child
from quorate.hosts.adapters.rows import Rows

log = logging.getLogger("quorate.celery")

T = TypeVar("T")
SCHEME: Final = "quorate"
NUMBERS: Final = {"timeout": 10.0, "ttl": 30.0, "silence": 3.0, "tries": 10.0}
"""The numeric parameters of a URL, with their defaults."""
FAILOVER: Final = re.compile(r";\s*(?=\w+://)")
"""Separates URLs in Celery's failover syntax. kombu splits those of a broker itself."""
NAME_BYTES_MAX: Final = 128
RETRY: Final = quorate.Retry(100_000, delay=0.05, delay_max=0.1)
"""The timeout ends the retries."""
BATCH_S: Final = 0.05
"""How long an acknowledgement can wait for others, so that they share a commit."""


class Address(NamedTuple):
    """The parts of a URL."""

    hosts: str
    namespace: str
    token: str | None
    ca: str | None
    prefer_leader: bool
    timeout: float
    ttl: float
    silence: float
    tries: float

    def __repr__(self) -> str:
        return f"Address(hosts={self.hosts!r}, namespace={self.namespace!r})"  # without the token


def parse(url: str, token: str | None = None) -> Address:
    """Parse a URL. `token` applies if the URL has none. Raises `ConfigError`."""
    if len(urls := FAILOVER.split(url)) > 1:
        each = [parse(one, token) for one in urls]
        if len({one._replace(hosts="") for one in each}) > 1:
            raise quorate.ConfigError(
                "quorate:// URLs that are separated by ';' must differ only in their hosts"
            )
        return each[0]._replace(hosts=",".join(one.hosts for one in each))
    parts = urlsplit(url if "://" in url else f"{SCHEME}://{url}")
    user, _, hosts = parts.netloc.rpartition("@")
    if "@" in url and not user and not re.search(r".:\d+$", hosts):
        raise quorate.ConfigError("percent-encode any '/', '?' or '#' in the URL's token")
    options = dict(parse_qsl(parts.query))
    if unknown := options.keys() - {"ca", "prefer_leader", *NUMBERS}:
        raise quorate.ConfigError(
            f"a quorate:// URL has no parameter {min(unknown)!r}: "
            f"use ca, prefer_leader, {', '.join(NUMBERS)}, or quorate://:TOKEN@host:port"
        )
    if not hosts:
        raise quorate.ConfigError("the URL names no host: write it as quorate://a:7501,b:7501")
    if (prefer_leader := options.get("prefer_leader", "false").lower()) not in ("true", "false"):
        raise quorate.ConfigError(f"prefer_leader must be true or false, not {prefer_leader!r}")
    return Address(
        unquote(hosts),
        unquote(parts.path.strip("/")) or "celery",
        unquote(user.rpartition(":")[2]) or token,
        options.get("ca"),
        prefer_leader == "true",
        *(_number(name, options.get(name, default)) for name, default in NUMBERS.items()),
    )


def _number(name: str, given: str | float) -> float:
    with suppress(ValueError):
        if 0 < float(given) < math.inf:
            return float(given)
    raise quorate.ConfigError(f"{name} in a quorate:// URL must be above 0, not {given!r}")


def with_token(url: str, token: str | None) -> str:
    """Return a URL with its token replaced, or removed if `token` is None."""
    if len(urls := FAILOVER.split(url)) > 1:
        return ";".join(with_token(one, token) for one in urls)
    parts = urlsplit(url)
    user = "" if token is None else f":{quote(token, safe='*')}@"
    return parts._replace(netloc=user + parts.netloc.rpartition("@")[2]).geturl()


def fitted(name: str) -> str:
    """Return a name if quorate accepts it, and otherwise its start followed by its hash."""
    data = name.encode(errors="backslashreplace")
    if len(data) <= NAME_BYTES_MAX and "*" not in name and name.isprintable():
        return name
    start = re.sub(r"[^\w.-]", "_", name, flags=re.ASCII)[: NAME_BYTES_MAX - 17]
    return f"{start}~{hashlib.sha256(data).hexdigest()[:16]}"


def insist(act: Callable[[], T], retries_max: float) -> T:
    """Repeat an idempotent call that has waited for an unavailable cluster for `timeout`."""
    while True:
        try:
            return act()
        except quorate.Unavailable as error:
            if retries_max < 1:
                raise
            log.warning("a task waits for the cluster: %s", error)
        retries_max -= 1


class Link:
    """A client with its event loop. Get one from `link_to`."""

    def __init__(self, address: Address) -> None:
        self.address, self._pid = address, os.getpid()
        self.on_exit: set[Callable[[], object]] = set()
        """Called on the loop before the client stops."""
        self.finishes_jobs_from = 0.0
        """The monotonic time until which results do not finish jobs, because a host refused."""
        self._tasks: set[asyncio.Task[Any]] = set()
        self._queues: dict[str, quorate.Queue[Any]] = {}
        self._batch: deque[Callable[[], object]] = deque()
        self._is_flush_due = False
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._serve, name="quorate-celery", daemon=True).start()
        try:
            self.client = self.run(self._connect())
            self.kv = self.client.kv.namespace(address.namespace)
            self.rows = Rows(self.client, address.namespace, address.timeout)
        except BaseException:
            self._loop.call_soon_threadsafe(self._loop.stop)
            raise

    def _serve(self) -> None:
        self._loop.run_forever()
        self._loop.close()

    async def _connect(self) -> quorate.Client:
        options = self.address._asdict()
        del options["namespace"], options["tries"]  # the others are arguments of `connect`
        client = connect(**options)
        try:
            await client.start()
        except quorate.QuorateError as error:
            error.args = (str(error).replace("as token=", "as quorate://:TOKEN@host:port"),)
            raise
        return client

    @property
    def is_ours(self) -> bool:
        """False in a forked child, which must leave its parent's connection and jobs alone."""
        return self._pid == os.getpid()

    def queue(self, name: str, **options: Any) -> quorate.Queue[Any]:
        """Return the handle of a queue of this namespace. `options` apply at the first call."""
        if name not in self._queues:
            full_name = fitted(f"{self.address.namespace}.{name}")
            self._queues[name] = self.client.queue(full_name, **options)
        return self._queues[name]

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop, and block until it ends."""
        future: Future[T] = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # after Ctrl-C or a soft time limit

    def call(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Block on `persist`."""
        return self.run(self.persist(attempt))

    async def persist(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Make an idempotent call, and repeat it for `timeout` while the cluster is unavailable."""
        return await RETRY.request(
            lambda _: attempt(), request_id="", timeout_s=self.address.timeout, chance=random.random
        )

    def soon(self, act: Callable[..., object], *args: Any) -> None:
        """Call a function on the loop, without waiting for it."""
        if self.is_ours:
            self._loop.call_soon_threadsafe(act, *args)

    def batch(self, act: Callable[[], object], size: int) -> None:
        """Call a function on the loop with others, after `BATCH_S` or when `size` are waiting."""
        self._batch.append(act)
        if len(self._batch) >= size:
            self.soon(self.flush)
        elif not self._is_flush_due:
            self._is_flush_due = True
            self.soon(self._loop.call_later, BATCH_S, self.flush)

    def flush(self) -> None:
        """Call the functions that wait in the batch. Call it on the loop."""
        self._is_flush_due = False
        while self._batch:
            self._batch.popleft()()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that the exit of the process waits for. Call it on the loop."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def stop(self) -> None:
        """Hand back all jobs, send what is left to send, and close the client."""
        self.flush()
        for close in list(self.on_exit):
            close()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=self.address.timeout)
        await self.client.stop()


_links: Final[dict[tuple[int, Address], Link]] = {}
"""By process ID. A child keeps its parent's links alive, and never uses them."""
_locks: Final[dict[tuple[int, Address], threading.Lock]] = {}


def open_link(address: Address) -> Link | None:
    """Return this process's link to a cluster, if it has connected."""
    return _links.get((os.getpid(), address))


def link_to(address: Address) -> Link:
    """Return this process's link to a cluster, and connect if it has none."""
    key = (os.getpid(), address)
    if key not in _links:
        with _locks.setdefault(key, threading.Lock()):
            if key not in _links:
                _links[key] = Link(address)
    return _links[key]


@atexit.register
def _stop_links() -> None:
    for link in list(_links.values()):
        if link.is_ours:
            link.run(link.stop())
