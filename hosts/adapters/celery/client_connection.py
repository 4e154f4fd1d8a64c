"""Parses `quorate://` URLs, and keeps one client for each URL and process.

The client is one of `quorate.sync`. The adapter runs coroutines on that client's loop, so it holds
and acknowledges many jobs without a thread for each.
"""

import asyncio
import atexit
import hashlib
import logging
import math
import os
import random
import re
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, quote, unquote, urlsplit

import quorate
from quorate.hosts.adapters.kv_helpers import Rows
from quorate.hosts.client.key_watch import KeyWatch  # tidy-ok: kv.watch takes only a prefix
from quorate.hosts.sync.wrappers import unwrap  # tidy-ok: runs coroutines on the client's loop
from quorate.sync import Client, connect

log = logging.getLogger("quorate.celery")

SCHEME: Final = "quorate"
NUMBERS: Final = {"timeout": 10.0, "ttl": 30.0, "silence": 3.0, "tries": 10.0}
"""The numeric parameters of a URL, with their defaults."""
FAILOVER: Final = re.compile(r";\s*(?=\w+://)")
"""Separates URLs in Celery's failover syntax. kombu splits those of a broker itself."""
NAME_BYTES_MAX: Final = 128
FINISHED_TTL_S: Final = 600.0
"""How long a finished job is kept, so that a repeated publish does not add it again."""
RETRY_DELAY_S: Final = 0.1
RETRY_DELAY_MAX_S: Final = 5.0
RETRY: Final = quorate.Retry(100_000, delay=0.05, delay_max=0.1)
"""The timeout ends the retries. The delay is short, so that tasks resume soon after an election."""
BATCH_S: Final = 0.05
"""How long an acknowledgement can wait for others, so that they share a commit."""
FINISHED_BATCH_S: Final = 1.0
"""The same for a task whose result has finished its job. Its acknowledgement only frees a slot."""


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


def insist[T](act: Callable[[], T], retries_max: float | None) -> T:
    """Repeat an idempotent call that has waited for an unavailable cluster for `timeout`."""
    retries_left = math.inf if retries_max is None else retries_max
    while True:
        try:
            return act()
        except quorate.Unavailable as error:
            if retries_left < 1:
                raise
            log.warning("a task waits for the cluster: %s", error)
        retries_left -= 1


class Link:
    """The connection of this process to a cluster. Get one from `link_to`."""

    def __init__(self, address: Address, client: Client) -> None:
        self.client: quorate.Client
        self._bridge, self.client = unwrap(client)
        self.address = address
        self.kv = self.client.kv.namespace(address.namespace)
        self.rows = Rows(self.client, address.namespace, address.timeout)
        self.on_exit: set[Callable[[], object]] = set()
        """Called on the loop before the client stops."""
        self._tasks: set[asyncio.Task[Any]] = set()
        self._queues: dict[str, quorate.Queue[Any]] = {}
        self._batch: deque[Callable[[], object]] = deque()
        self._flush_within_s = math.inf
        self._flush_timers: list[asyncio.TimerHandle] = []

    @property
    def is_ours(self) -> bool:
        """False in a forked child, which must leave its parent's connection and jobs alone."""
        return not self._bridge.forked

    def queue(self, name: str) -> quorate.Queue[Any]:
        """Return the handle of a queue of this namespace."""
        if name not in self._queues:
            full_name = fitted(f"{self.address.namespace}.{name}")
            tries = max(1, int(self.address.tries))
            retry = quorate.Retry(tries, delay=RETRY_DELAY_S, delay_max=RETRY_DELAY_MAX_S)
            self._queues[name] = self.client.queue(full_name, retry=retry, ttl=FINISHED_TTL_S)
        return self._queues[name]

    def watch(self, keys: list[str], after: int | None = None) -> quorate.Watch:
        """Return a watch of some keys. It makes no request until it is read."""
        return KeyWatch(self.kv, keys, after)

    def call[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Block on `persist`."""
        return self._bridge.run(partial(self.persist, attempt))

    async def persist[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Make an idempotent call, and repeat it for `timeout` while the cluster is unavailable."""
        return await RETRY.request(
            lambda _: attempt(), request_id="", timeout_s=self.address.timeout, chance=random.random
        )

    def soon(self, act: Callable[..., object], *args: Any) -> None:
        """Call a function on the loop, without waiting for it."""
        self._bridge.soon(partial(act, *args))

    def batch(self, act: Callable[[], object], size: int, *, is_finished: bool) -> None:
        """Call a function on the loop with others, after a short time or when `size` wait."""
        self._batch.append(act)
        if len(self._batch) >= size:
            self.soon(self.flush)
        else:
            self.flush_later(is_finished=is_finished)

    def flush_later(self, *, is_finished: bool = False) -> None:
        """Limit how much longer the batch waits."""
        wait_s = FINISHED_BATCH_S if is_finished else BATCH_S
        if self._batch and wait_s < self._flush_within_s:
            self._flush_within_s = wait_s
            self.soon(self._start_timer, wait_s)

    def _start_timer(self, wait_s: float) -> None:
        self._flush_timers.append(asyncio.get_running_loop().call_later(wait_s, self.flush))

    def flush(self) -> None:
        """Call the functions that wait in the batch. Call it on the loop."""
        while self._flush_timers:
            self._flush_timers.pop().cancel()
        self._flush_within_s = math.inf
        while self._batch:
            self._batch.popleft()()

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that the exit of the process waits for. Call it on the loop."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def drain(self) -> None:
        """Hand back all jobs, and send what is left to send."""
        self.flush()
        for close in list(self.on_exit):
            close()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=self.address.timeout)


_links: Final[dict[tuple[int, Address], Link]] = {}
"""By process ID. A child keeps its parent's links alive, and never uses them."""
_clients: Final[dict[Address, Client]] = {}


def open_link(address: Address) -> Link | None:
    """Return this process's link to a cluster, if it has connected."""
    return _links.get((os.getpid(), address))


def link_to(address: Address) -> Link:
    """Return this process's link to a cluster, and connect if it has none."""
    key = (os.getpid(), address)
    if key not in _links:
        options = address._asdict()
        del options["namespace"], options["tries"]  # the others are arguments of `connect`
        try:
            _links.setdefault(key, Link(address, _clients.setdefault(address, connect(**options))))
        except quorate.QuorateError as error:
            error.args = (str(error).replace("as token=", "as quorate://:TOKEN@host:port"),)
            raise
    return _links[key]


_ = Client  # loads `quorate.sync` now, even if all imports are lazy


@atexit.register  # after `quorate.sync` registered its own, and therefore called before it
def _drain_links() -> None:
    for link in list(_links.values()):
        if link.is_ours:
            with suppress(quorate.Stopped):
                link.call(link.drain)
