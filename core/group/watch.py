"""Watches, which deliver every change in order and without gaps.

A watch holds only a cursor. It reads pages from the local history, and subscribes once it has
caught up. A slow reader therefore uses no memory, and leader changes do not affect it. Missing
history raises `Compacted`, unless the host has recorded that none of it concerned the watch.
"""

from typing import Any, Final, Literal, NamedTuple, Protocol, Self, TypeForm, cast

from quorate.core.calls.caller import check_read
from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import QuorateError, Unreadable, UsageError
from quorate.core.group.history_reader import SharedHistory, cost_of
from quorate.core.group.large_values import LargeValueTransfer
from quorate.core.group.subscriptions import Subscription, Subscriptions
from quorate.core.machine import records
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.machine import Machine
from quorate.core.machine.watches import Space
from quorate.core.values import codec, typed
from quorate.core.values.stored_values import decode_as
from quorate.core.values.value_checks import check_text

KeyEventKind = Literal["put", "delete"]
NameEventKind = Literal["registered", "updated", "removed"]
AgentEventKind = Literal["started", "moved", "updated", "stopped", "marked", "swept"]
LinkEventKind = Literal["linked", "unlinked", "monitored", "unmonitored"]
EventKind = Literal[KeyEventKind, NameEventKind, AgentEventKind, LinkEventKind]


class Event[V = Any](NamedTuple):
    """One change delivered by a `Watch`.

    Attributes:
        revision: The revision of the change.
        key: The key, or the name of the registration or agent.
        lease: The ID of the associated lease, or 0.
        namespace: The key's namespace.
        meta: A name's metadata. For an agent, why it stopped or the name of the related agent.
            For the `delete` of a key whose TTL or lease has run out, `"expired"`.
    """

    revision: int
    kind: EventKind
    """What happened.

    Keys have `put` and `delete`. Names have `registered`, `updated` and `removed`. The kinds for
    agents include `started`, `moved`, `updated` and `stopped`.
    """
    key: str
    value: V | None
    """The new value, or an agent's host.

    It is None after a deletion. In a watch without `type`, it is an `Unreadable` error if this host
    cannot decode it, or if it is a large value that was replaced more than 30 seconds ago.
    """
    version: int
    """A key's version, a name's or agent's epoch, a lock's token, or an election's term."""
    lease: int
    namespace: str
    meta: Any


AFTER_CATCH_UP: Final = -1
"""The start of a watch "from now" on a host that lacks the group's state.

`Group.wait_caught_up` gives the real start. An earlier one would deliver the history as new.
"""


class WatchSource(Protocol):
    """The part of `Group` that this module uses."""

    subscriptions: Subscriptions
    history: SharedHistory
    broken: QuorateError | None
    lacks_state: bool

    @property
    def machine(self) -> Machine: ...
    def check_running(self) -> None: ...
    async def wait_caught_up(self) -> int: ...


def first_revision(after: int | None, from_revision: int | None) -> int | None:
    """Return a watch's first revision. A cursor is such a revision. Raises `UsageError`."""
    if after is not None and from_revision is not None:
        raise UsageError("after= and from_revision= both set where a watch begins: give only one")
    return from_revision if after is None else after


def as_type(data: bytes, kind: Any, what: str, key: str) -> Any:
    """Decode a watched value. Raises `WrongType`, and `Unreadable` if the watch names a type."""
    try:
        return decode_as(data, kind, f"{what} {key!r}")
    except Unreadable as error:
        if kind is None or kind is object:
            return error
        raise


def set_value_type[V = Any](watch: Watch, kind: TypeForm[V]) -> Watch[V]:
    """Make a new watch convert its values, as a program's `type=` asks."""
    watch._kind = typed.check_type(kind)  # pyright: ignore[reportPrivateUsage]
    return watch


class Watch[V = Any](PublicApi):
    """An async iterator of `Event` that delivers changes in order and without gaps.

    Stop by leaving the loop; there is nothing to close. To resume later, pass `cursor` to a new
    watch as `after`. If you stop partway through the events of one revision, the new watch delivers
    that whole revision again.

    Iteration raises `Compacted` if the history is no longer available, and `Stopped` when the host
    stops. With `type`, it raises `WrongType` or `Unreadable` in place of an event whose value
    cannot be converted. Iterating over the same watch again continues with the next event.

    Example:
        ```python
        page = await host.kv.range("stock/")
        async for event in host.kv.watch("stock/", after=page.cursor):
            print(event.kind, event.key, event.value)
        ```
    """

    _quorate_hidden = "take_page"

    def __init__(
        self,
        group: WatchSource,
        prefix: str = "",
        *,
        namespace: str | None = None,
        space: Space = "kv",
        from_revision: int | None = None,
        large: LargeValueTransfer | None = None,
    ) -> None:
        self._large = large
        self._begin(space, prefix, from_revision, group.machine.revision)
        self._group = group
        self._first = AFTER_CATCH_UP if from_revision is None and group.lacks_state else self._next
        namespace = namespace if space == "kv" else None
        self._kinds, self._namespace, self._prefix = f"{space}.", namespace, prefix
        self._subscribe = lambda: group.subscriptions.under(space, prefix, namespace)
        self._recent = group.subscriptions.track(self, (space, namespace), prefix)

    def _begin(self, space: Space, prefix: str, from_revision: int | None, now: int) -> None:
        if from_revision is not None and from_revision < 0:
            raise UsageError(f"from_revision must be 0 or more, not {from_revision!r}")
        check_text(prefix, "a prefix")
        self._waiting: Subscription | None = None
        self._kind: Any = object
        self._skip = len(space) + 1
        self._next = now + 1 if from_revision is None else from_revision
        self._page: list[records.Event] = []
        self._at = 0
        self._has_reached_end = False

    @property
    def cursor(self) -> int:
        """The revision to resume from. All events before it have been delivered."""
        if self._at < len(self._page):
            return self._page[self._at].revision
        return self._next if self._waiting is None else self._seen(self._waiting)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event[V]:
        check_read("a watch")
        while self._at >= len(self._page):
            await self._fill()
        event = self._page[self._at]
        if event.value and self._large is not None and is_reference(event.value):
            event = event._replace(value=await self._large.show_when_available(event.value))
        self._at += 1  # only now, so that a cancelled call loses no event
        return self._decoded(event)

    async def take_page(self) -> list[records.Event]:
        """Wait for events, and return them undecoded for forwarding."""
        while self._at >= len(self._page):
            await self._fill()
        page, self._page, self._at = self._page[self._at :], [], 0
        return page

    async def _fill(self) -> None:
        """Load the next page of matching events, or wait for new ones."""
        group = self._group
        if group.broken is not None:
            raise group.broken
        if self._first == AFTER_CATCH_UP:
            self._first = await group.wait_caught_up() + 1
            self._next = max(self._next, self._first)
        group.machine.check_cursor(self._first)
        if self._next <= group.machine.revision:
            await group.history.take_turn(self._read_page)
            # Also read what was applied since that turn, or steady writes would keep the watch
            # from ever subscribing.
            if self._has_reached_end and not self._page:
                self._read_page()
            return
        group.check_running()
        with self._subscribe() as notification:
            self._waiting = notification
            try:
                await notification.wait()
            finally:  # keep the events even if this wait is cancelled
                self._waiting = None
                self._page = [
                    event for event in notification.events if event.revision >= self._next
                ]
                self._at, self._next = 0, max(self._next, notification.following)

    def _matches(self, event: records.Event) -> bool:
        return event.kind.startswith(self._kinds) and self._namespace in (None, event.ns)

    def _read_page(self) -> int:
        """Load the matching events of one page, and return the cost of delivering them."""
        machine, first, matches = self._group.machine, self._next, self._matches
        if first < machine.events_oldest_revision:
            first = self._recent.skip_unchanged(first, machine.revision + 1)
        page = self._group.history.page(machine, first)
        events = page.under(self._prefix)
        self._page = self._page[self._at :]  # not empty if another task reads this watch too
        self._page += [event for event in events if event.revision >= first and matches(event)]
        self._at, self._next = 0, page.following
        self._has_reached_end = page.following > machine.revision
        return max(len(events), cost_of(self._page))

    def _seen(self, notification: Subscription) -> int:
        """Return the cursor while the watch is waiting on `notification`."""
        return max(
            self._next,
            notification.events[0].revision if notification.events else notification.following,
        )

    def _decoded(self, event: records.Event) -> Event[V]:
        value: Any = (
            as_type(event.value, self._kind, event.kind, event.key) if event.value else None
        )
        return Event(
            event.revision,
            cast("EventKind", event.kind[self._skip :]),
            event.key,
            value,
            event.version,
            event.lease,
            event.ns,
            _meta(event),
        )


def _meta(event: records.Event) -> Any:
    """Return a name's metadata, an agent's stop reason or related agent, or why a key ended."""
    kind, info = event.kind, event.info
    if not info:
        return None
    if kind[0] == "n":
        return codec.show_value(info, "the metadata of", event.key)
    return info.decode() if kind[0] in "ak" else None
