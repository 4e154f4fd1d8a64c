"""Defines the blocking `Client` and `Host`, from which all other handles come.

Each has its own event loop thread. It starts on first use, so it can be created at import time, and
it stops at program exit at the latest. A forked child opens its own connection, and keeps the
parent's objects alive without using them.
"""

import asyncio
import atexit
import threading
from collections.abc import Callable
from contextvars import Context
from functools import partial, wraps
from pathlib import Path
from typing import Any, Self
from weakref import WeakSet

import quorate.hosts.api.client as facade
import quorate.hosts.client.client as connected
from quorate.core.errors import Stopped, UsageError
from quorate.core.system import platform
from quorate.hosts.sync.bridge import Bridge
from quorate.hosts.sync.threads import uses_eventlet, uses_gevent, wait_for_leaving_threads
from quorate.hosts.sync.wrappers import Handle, methods_of
lazy from quorate.hosts.node import host  # a client must not load the Raft engine

_made: WeakSet[Client] = WeakSet()
_running: set[Client] = set()
_of_parents: list[object] = []


class Client(Handle):
    """A blocking client, as returned by `quorate.sync.connect`.

    It has the methods of `quorate.Client`, without `await`. It connects on first use, and threads
    can share it.

    Example:
        ```python
        import quorate.sync

        with quorate.sync.connect("127.0.0.1:7501") as cluster:
            with cluster.lock("deploy"):
                cluster.kv.put("version", "1.2")
        ```
    """

    def __init__(self, make: Callable[[], facade.Client]) -> None:
        make()  # reject invalid arguments immediately
        self._make = make
        self._started: tuple[Bridge, Any] | None = None
        self._stopped = False
        self._failure: Exception | None = None
        self._locks: dict[bool, threading.RLock] = {}
        _made.add(self)

    @property
    def _lock(self) -> threading.RLock:
        """gunicorn applies gevent's patches after `--preload`. An older lock ignores greenlets."""
        return self._locks.setdefault(uses_gevent() or uses_eventlet(), threading.RLock())

    __eq__, __hash__ = object.__eq__, object.__hash__  # pyright: ignore[reportAssignmentType]

    def __repr__(self) -> str:
        state = "stopped" if self._stopped else "running" if self._started else "new"
        return f"<quorate.sync.{type(self).__name__} {state}>"

    def _here(self) -> tuple[Bridge, Any]:
        if self._started is not None:
            return self._started
        if self._stopped:
            raise Stopped("the client or host is closed")
        return self._start_once()

    def _start_once(self) -> tuple[Bridge, Any]:
        """Start once.

        Threads that waited for a failed start share its error and do not each retry.
        """
        before = self._failure
        with self._lock:
            if self._started is None:
                if self._failure is not None and self._failure is not before:
                    raise self._failure
                made, bridge = self._make(), Bridge()
                try:
                    # its tasks must not inherit a request's context
                    Context().run(bridge.run, made.start)
                except BaseException as error:
                    self._failure = error if isinstance(error, Exception) else None
                    bridge.close()
                    _note_blocked_loop(error)
                    raise
                self._started = bridge, made
                _running.add(self)
            return self._started

    def __getattr__(self, name: str) -> Any:
        found = super().__getattr__(name)
        if isinstance(found, Handle):  # cache `kv` and similar handles
            vars(self)[name] = found
        return found

    def start(self) -> None:
        """Start now instead of at the first call.

        Raises:
            Stopped: The client or host was already stopped.
            QuorateError: Any error of `quorate.Client.start` or `quorate.Host.start`.
        """
        self._here()

    def stop(self, **how: Any) -> None:
        """Release all locks and leases, and end all calls. Safe to call twice.

        Args:
            **how: For a host, the options of `quorate.Host.stop`.
        """
        self._end(lambda made: made.stop(**how))

    def _end(self, stop: Callable[[Any], Any]) -> None:
        if self._started is not None:
            self._started[0].check_thread()
        with self._lock:
            was_stopped, self._stopped = self._stopped, True
            if self._started is not None and not was_stopped:
                bridge, made = self._started
                try:
                    bridge.run(lambda: stop(made), in_blocks=False)
                finally:
                    bridge.close()
                    _running.discard(self)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *raised: object) -> None:
        self.stop()

    def _on_forked(self) -> None:
        self._locks = {}
        if self._started is not None:
            self._started[0].forked = True
            _of_parents.append(self._started)
            self._started = None

    @staticmethod
    def _after_fork() -> None:
        _running.clear()
        for one in list(_made):
            one._on_forked()


for _name, _method in methods_of(facade.Client).items():
    if _name not in vars(Client):
        setattr(Client, _name, _method)


class Host(Client):
    """A blocking `quorate.Host`, which runs in a background thread and starts on first use.

    Args:
        host_id: The ID of the host.
        data: The data folder.
        **settings: Any fields of `quorate.Settings`.

    Raises:
        ConfigError: The ID or a setting is invalid.

    Example:
        ```python
        import quorate.sync

        with quorate.sync.Host("a", data="data/a") as host:
            host.ready()
            host.kv.put("colour", "green")
        ```
    """

    def __init__(self, host_id: str, *, data: str | Path, **settings: Any) -> None:
        super().__init__(partial(host.Host, host_id, data=data, **settings))

    @classmethod
    def open(cls, data: str | Path, *, host_id: str | None = None, **settings: Any) -> Self:
        """Create a host from its data folder, like `quorate.Host.open`.

        Args:
            data: The data folder.
            host_id: The ID to use if the folder is new. Defaults to the folder's name in lower
                case.
            **settings: Any fields of `quorate.Settings`.

        Returns:
            The host, not yet started.

        Raises:
            ConfigError: The ID or a setting is invalid.
            WrongDataFolder: The folder is in use.
        """
        return cls(host.Host.open(data, host_id=host_id, **settings).id, data=data, **settings)

    def kill(self) -> None:
        """Stop the host as if it had crashed. For tests."""
        self._end(lambda made: made.kill())

    def _on_forked(self) -> None:
        if self._started is not None:
            self._make = _is_the_parents
        super()._on_forked()


def _is_the_parents() -> facade.Client:
    raise UsageError(
        "this host runs in the process that forked: use quorate.sync.connect() to its admin port"
    )


def _note_blocked_loop(error: BaseException) -> None:
    """Add a hint to a failure to connect if the calling thread runs an event loop."""
    if asyncio._get_running_loop() and "no host can be reached" in str(error):
        error.add_note(
            "This call blocked the event loop of its thread, so a host on that loop could not "
            "answer. In async code, use quorate.connect() instead of quorate.sync.connect()."
        )


@wraps(connected.connect, assigned=())
def connect(*args: Any, **kwargs: Any) -> Client:
    """Create a blocking client, which connects in a `with` statement or on first use.

    Args:
        *args: The `hosts` argument of `quorate.connect`.
        **kwargs: The options of `quorate.connect`.

    Returns:
        The client.

    Raises:
        ConfigError: An argument is invalid.
    """
    return Client(partial(connected.connect, *args, **kwargs))


atexit.register(wait_for_leaving_threads)  # before `stop_all`, and therefore called after it


@atexit.register
def stop_all() -> None:
    """Stop all clients and hosts at exit, so that their locks are released immediately."""
    for one in list(_running):
        one.stop()


platform.after_fork(Client._after_fork)  # pyright: ignore[reportPrivateUsage]
