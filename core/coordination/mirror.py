"""`kv.follow` and `registry.follow`: an in-memory copy of a range that keeps itself up to date.

The copy lists the keys and then watches from that revision. A key never reverts to an older value,
and readers in any thread see each revision atomically. Updates stop when the last reference to the
copy is dropped.
"""

import asyncio
import math
import threading
import weakref
from asyncio.events import _get_running_loop
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Coroutine, ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from copy import copy, deepcopy
from typing import Any, Final

from quorate.core.calls.caller import check_read, unrecorded
from quorate.core.calls.pagination import Page
from quorate.core.errors import (
    Compacted,
    ConfigError,
    LimitExceeded,
    QuorateError,
    Stopped,
    Unavailable,
    UsageError,
    WrongType,
)
from quorate.core.group.large_values import Collected
from quorate.core.group.signals import Signal
from quorate.core.group.task_set import TaskSet
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, as_type
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.records import Event
from quorate.core.system.tasks import time_limit
from quorate.core.values.codec import decode_value
from quorate.core.values.typed.details import EncodedValue

PAGE_KEYS: Final = 1000
AGAIN_S: Final = 0.5
CONFIRM_S: Final = 2.0
"""How often a host or client asks for the group's revision, which shows how old its copies are."""
LAST_KEY: Final = "\U0010ffff"
ReadPage = Callable[[str, int], Awaitable[Page[Any]]]
"""Takes (after, limit). Each row is a tuple that begins with a key and its encoded value."""


class _LatestRead:
    """The linearizable read that the copies of one host or client share to know their age."""

    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self.began = -math.inf
        self.cursor = 0


_latest_reads: Final = weakref.WeakKeyDictionary[GroupTransport, _LatestRead]()


class _Keeper:
    def __init__(self, transport: GroupTransport, read: ReadPage, kind: type[Any] | None) -> None:
        self.kind = kind
        self.transport = transport
        self._loaded_in = transport.group_changes
        self._read = read
        self.lock = threading.Lock()
        self.values: dict[str, Any] = {}
        self.cursor = 0
        self.ended: QuorateError | None = None
        self.rejection: ConfigError | None = None
        """Why the hosts reject the client's token or certificate. A successful load clears it."""
        self.changes = 0
        """How often the values have changed."""
        self.changed = Signal(transport.own_loop.create_future)
        self.current_at = 0.0
        """The values have every change that was made before this monotonic time."""
        self._idle_watch: Watch | None = None
        """The watch, while all that it has delivered is applied."""
        self._page_ends: list[str] = []
        self._page_cursors: list[int] = []
        """The cursor of each page. A page already includes the changes before its cursor."""

    async def load(self) -> None:
        pages: list[Page[Any]] = []
        after, limit, group_changes = "", PAGE_KEYS, self.transport.group_changes
        began = self.transport.clock.monotonic()
        while after is not None:
            try:
                with unrecorded():  # in a run's body, a replay would get old pages
                    pages.append(await self._read(after, limit))
                after = pages[-1].after
            except LimitExceeded:  # too large for one response to a client
                if limit == 1:
                    raise
                limit //= 10
        self._page_ends = [page.after for page in pages if page.after is not None]
        self._page_cursors = [page.cursor for page in pages]
        values = {key: self._converted(key, value) for page in pages for key, value, *_ in page}
        with self.lock:
            self.values = values
            self.changes += 1
        self.cursor, self._loaded_in = pages[0].cursor, group_changes
        self.current_at = began
        self.changed.notify()

    async def confirm(self) -> None:
        """Advance `current_at` whenever the copy has reached a revision of a linearizable read."""
        latest = _latest_reads.setdefault(self.transport, _LatestRead())
        now = self.transport.clock.monotonic
        while True:
            # The copies wake together, because they count from the same read.
            due_in_s = self.current_at + CONFIRM_S - now()
            await asyncio.sleep(due_in_s if due_in_s > 0 else CONFIRM_S)
            with suppress(QuorateError), unrecorded():
                async with latest.turn:
                    if latest.began <= self.current_at:
                        began = now()
                        latest.cursor = (await self._read(LAST_KEY, 1)).cursor
                        latest.began = began
                began, wanted = latest.began, latest.cursor
                while self.current_at < began:
                    if (self._idle_watch or self).cursor >= wanted:
                        self.current_at = began
                    else:
                        await asyncio.sleep(AGAIN_S)

    async def keep(self, what: str, watch: Callable[[int], Watch]) -> None:
        error_log = self.transport.error_log
        try:
            while True:
                with suppress(Compacted, Collected, ConfigError, Unavailable):
                    changes = watch(self.cursor)
                    while not self.rejection and self._loaded_in == self.transport.group_changes:
                        self._idle_watch = changes
                        try:
                            events = await changes.take_page()
                        finally:
                            self._idle_watch = None
                        await self._load_and_apply(events)
                        self.cursor = changes.cursor
                try:
                    await self.load()
                    self.rejection = None
                    error_log.succeeded(what)
                except Stopped:
                    raise
                except (ConfigError, Unavailable) as error:
                    if isinstance(error, ConfigError):
                        self.rejection = error
                        self.changed.notify()
                    error_log.ended(what, error)
                    await asyncio.sleep(AGAIN_S)
        except QuorateError as error:
            self.ended = error
        finally:
            self.ended = self.ended or Stopped("this copy is no longer updated")
            self.changed.notify()
            error_log.succeeded(what)

    async def _load_and_apply(self, events: list[Event]) -> None:
        """Apply a page of events. Of each key, only the last value is loaded."""
        if any(event.value and is_reference(event.value) for event in events):
            load, last = self.transport.large.load, {event.key: event for event in events}
            events = [
                one._replace(value=one.value and await load(one.value)) for one in last.values()
            ]
        self._apply(events)

    def _apply(self, events: list[Event]) -> None:
        # Conversion runs the program's validators, so it happens outside the lock.
        changes = [
            (one, one.value and self._converted(one.key, one.value))
            for one in events
            if one.revision >= self._page_cursors[bisect_left(self._page_ends, one.key)]
        ]
        with self.lock:
            for event, value in changes:
                if event.value is None:
                    self.values.pop(event.key, None)
                else:
                    self.values[event.key] = value
            self.changes += bool(changes)
        self.changed.notify()

    def _converted(self, key: str, data: bytes) -> object:
        try:
            value = as_type(data, self.kind, "key", key)
            if self.kind is None and type(value) in (list, tuple, dict):
                return EncodedValue(data)  # decoding it for each reader is faster than `deepcopy`
            return value
        except UsageError as error:  # for the readers of this key; the updates must go on
            return copy(error)  # without the traceback, which holds the whole page


def reader() -> object:
    """Return the calling task, or else the calling thread."""
    loop = _get_running_loop()
    return (loop and asyncio.current_task(loop)) or threading.current_thread()


class Followed[V = Any](Mapping[str, V]):
    """A read-only mapping of full keys or names to values that keeps itself up to date.

    Get one from `KV.follow` or `Registry.follow`, and read it from any thread without `await`. It
    keeps its last contents while the cluster is unreachable. Reading raises `Stopped` once the
    mapping, its host or its client is closed, and `ConfigError` until a rejected client is accepted
    again. Each read returns its own copy of a value.

    With `type`, reading a value that cannot be converted raises `WrongType` or `Unreadable` until
    its key is corrected or deleted. So do `copy`, `items` and `values`. The previous value is never
    returned in its place, and the other keys stay readable and up to date.
    """

    def __init__(self, keeper: _Keeper, stop: Callable[[], None]) -> None:
        self._keeper = keeper
        self._stop = weakref.finalize(self, stop)
        self._seen = weakref.WeakKeyDictionary[object, int]()
        """By `reader`, the number of changes at its first read or its last `changed`."""

    @property
    def cursor(self) -> int:
        """Pass this to `watch(after=...)` to receive the changes that the mapping does not have
        yet.
        """
        return self._keeper.cursor

    @property
    def age(self) -> float:
        """Seconds since the mapping was last known to have every change.

        It stays below about 5 while the cluster is reachable, and grows while it is not.
        """
        return self._keeper.transport.clock.monotonic() - self._keeper.current_at

    def changed(self, timeout: float | None = None) -> Coroutine[Any, Any, None]:
        """Wait until the mapping has changed, also if that happened while the caller was busy.

        Each task or thread counts from its last `changed()`, or else from its first read. Several
        changes can end one wait, and so can a reload after an outage.

        Args:
            timeout: Seconds to wait. By default there is no limit.

        Returns:
            An awaitable that ends at the change.

        Raises:
            Timeout: Nothing changed in time.
            ConfigError: The hosts now refuse the client's credentials.
            Stopped: The mapping, its host or its client was closed.
        """
        check_read("a followed mapping")
        return self._wait(reader(), timeout)  # not async, because another task may await it

    async def _wait(self, reader: object, timeout: float | None) -> None:
        keeper = self._keeper
        with keeper.lock:
            seen = self._seen.setdefault(reader, keeper.changes)
        async with time_limit(timeout and keeper.transport.seconds(timeout), "nothing changed"):
            while keeper.changes == seen and not (keeper.ended or keeper.rejection):
                await keeper.changed.wait()
        if error := keeper.ended or keeper.rejection:
            raise copy(error)
        self._seen[reader] = keeper.changes

    def _values(self) -> dict[str, Any]:
        check_read("a followed mapping")
        if error := self._keeper.ended or self._keeper.rejection:
            raise copy(error)
        self._seen.setdefault(reader(), self._keeper.changes)
        return self._keeper.values

    def _own_copy(self, value: V) -> V:
        if isinstance(value, EncodedValue):
            return decode_value(value.data)
        if isinstance(value, WrongType if self._keeper.kind is None else UsageError):
            raise copy(value)
        return value if self._keeper.kind is None else deepcopy(value)

    def copy(self) -> dict[str, V]:
        """Take a snapshot of the mapping.

        Returns:
            A new dict of all keys and values at one moment.
        """
        with self._keeper.lock:
            values = dict(self._values())
        return {key: self._own_copy(value) for key, value in values.items()}

    def __getitem__(self, key: str) -> V:
        with self._keeper.lock:
            value = self._values()[key]
        return self._own_copy(value)

    def __contains__(self, key: object) -> bool:
        with self._keeper.lock:
            return key in self._values()

    def __len__(self) -> int:
        with self._keeper.lock:
            return len(self._values())

    def __iter__(self) -> Iterator[str]:
        with self._keeper.lock:
            return iter(list(self._values()))

    def items(self) -> ItemsView[str, V]:
        """Take a snapshot of the keys and values.

        Returns:
            The (key, value) pairs at one moment.
        """
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """Take a snapshot of the values.

        Returns:
            The values at one moment.
        """
        return self.copy().values()

    def close(self) -> None:
        """Stop updating the mapping. Later reads raise `Stopped`."""
        self._keeper.ended = Stopped("this copy was closed: call follow() for another")
        self._stop()


async def follow[V = Any](
    transport: GroupTransport,
    prefix: str,
    read: ReadPage,
    watch: Callable[[int], Watch],
    kind: type[V] | None = None,
    method: str = "kv.follow",
) -> Followed[V]:
    """Load the keys with a prefix, and keep them up to date with `watch(cursor)`."""
    keeper = _Keeper(transport, read, kind)
    await keeper.load()
    what = f"the reload of {method}({prefix!r:.60})"
    tasks = TaskSet(transport.own_loop, method)
    tasks.spawn(keeper.keep(what, watch)).add_done_callback(lambda _: tasks.cancel())
    tasks.spawn(keeper.confirm())

    def stop() -> None:
        with suppress(RuntimeError):  # the loop is closed
            if transport.own_loop.is_free():
                tasks.cancel()
            else:
                transport.own_loop.loop.call_soon_threadsafe(tasks.cancel)

    return Followed(keeper, stop)
