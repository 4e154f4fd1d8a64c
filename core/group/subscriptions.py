"""Wakes the tasks that are waiting for the keys, names or claims that an applied entry changed.

Events are matched through an index by key, so unrelated subscriptions cost nothing. A woken task
gets all its events since it began to wait, and the revision to continue from, so it never reads
unrelated changes. A subscription lasts for one wait, so a slow listener uses no memory.
"""

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from itertools import chain
from types import TracebackType
from typing import Any, Final

from quorate.core.machine.locks import decode_owner
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event
from quorate.core.machine.watches import Space
from quorate.core.machine.write_batch import EVENT_FIELDS
from quorate.core.structures.prefix_index import PrefixIndex

Owner = bytes
"""The owner of a claim on a lock or an election. See `Claimant`."""
Place = tuple[Space, str | None]
"""A space and a namespace within it. None means all namespaces."""
RECENT_REVISIONS_MAX: Final = 64


class Subscription:
    """One wait for changes, as a context manager: `with ... as changes: await changes.wait()`."""

    __slots__ = ("_all", "_following", "_woken", "events", "shared_lock", "where")

    def __init__(
        self,
        everything: Subscriptions,
        where: tuple[Place, str] | Owner,
        woken: asyncio.Future[None],
    ) -> None:
        self._all = everything
        self._woken = woken
        self._following = 0
        self.where = where
        self.shared_lock = ""
        self.events: list[Event] = []
        """The matching events since the subscription was created."""

    @property
    def following(self) -> int:
        """The revision to continue from. `events` has all matching events before it."""
        return self._following or self._all.revision + 1

    async def wait(self) -> None:
        """Wait for an event, an installed snapshot, or the host's stop."""
        await self._woken

    def take(self, event: Event) -> None:
        self.events.append(event)
        self.wake()

    def wake(self) -> None:
        if not self._woken.done():
            self._woken.set_result(None)

    def end(self) -> None:
        """Stop collecting events."""
        if not self._following:
            self._following = self._all.revision + 1
            self._all.forget(self)

    def __enter__(self) -> Subscription:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.end()


class RecentChanges:
    """The last revisions that changed a prefix. Nothing is known up to the first of them."""

    def __init__(self, where: tuple[Place, str], revision: int) -> None:
        self.where = where
        self.revisions = deque([revision], maxlen=RECENT_REVISIONS_MAX)

    def take(self, event: Event) -> None:
        if event.revision > self.revisions[-1]:
            self.revisions.append(event.revision)

    def skip_unchanged(self, cursor: int, end: int) -> int:
        """Return the first revision from `cursor` that may have changed the prefix, or `end`."""
        if cursor <= self.revisions[0]:
            return cursor
        return next((revision for revision in self.revisions if revision >= cursor), end)


class Subscriptions:
    """The subscriptions of one host. `machine` returns its current state."""

    def __init__(
        self, make_future: Callable[[], asyncio.Future[None]], machine: Callable[[], Machine]
    ) -> None:
        self._make_future = make_future
        self._machine = machine
        self._places: dict[Place, PrefixIndex[Subscription | RecentChanges]] = {}
        self._abandoned: list[RecentChanges] = []
        self._owners: dict[Owner, list[Subscription]] = {}
        """An owner has several if its client has asked again before the first call ended."""
        self._sharers: dict[str, int] = {}
        """By lock, how many of those owners may hold it beside others."""
        self._stopped = False
        self.waiting = self.tracked = 0
        """The numbers of subscriptions and of `RecentChanges`. Without any, no event is needed."""
        self.revision = 0
        """The last revision whose events were dispatched."""

    def under(self, space: Space, prefix: str = "", namespace: str | None = None) -> Subscription:
        """Subscribe to changes of the keys, names or locks that start with `prefix`."""
        place: Place = (space, namespace)
        one = self._begin((place, prefix))
        self._places.setdefault(place, PrefixIndex()).add(prefix, one)
        return one

    def track(self, reader: object, place: Place, prefix: str) -> RecentChanges:
        """Record which revisions change a prefix, for as long as `reader` exists."""
        self._remove_abandoned()
        self.tracked += 1
        changes = RecentChanges((place, prefix), self._machine().revision)
        self._places.setdefault(place, PrefixIndex()).add(prefix, changes)
        # A finalizer can run in any thread, or during a dispatch, so it must not change the index.
        weakref.finalize(reader, self._abandoned.append, changes)
        return changes

    def _remove_abandoned(self) -> None:
        while self._abandoned:
            changes = self._abandoned.pop()
            self.tracked -= 1
            self._remove(changes, *changes.where)

    def of_owner(self, owner: Owner, name: str) -> Subscription:
        """Subscribe to the changes of `owner`'s claim on the lock or election `name`."""
        one = self._begin(owner)
        if decode_owner(owner)[0] > 1:
            one.shared_lock = name
            self._sharers[name] = self._sharers.get(name, 0) + 1
        self._owners.setdefault(owner, []).append(one)
        return one

    def _begin(self, where: tuple[Place, str] | Owner) -> Subscription:
        one = Subscription(self, where, self._make_future())
        self.waiting += 1
        self.revision = self._machine().revision
        if self._stopped:
            one.wake()
        return one

    def forget(self, one: Subscription) -> None:
        """Remove a subscription. `Subscription.end` calls this once."""
        self.waiting -= 1
        if one.shared_lock and (others := self._sharers.pop(one.shared_lock) - 1):
            self._sharers[one.shared_lock] = others
        if isinstance(one.where, bytes):
            self._owners[one.where].remove(one)
            if not self._owners[one.where]:
                del self._owners[one.where]
        else:
            self._remove(one, *one.where)

    def _remove(self, listener: Subscription | RecentChanges, place: Place, prefix: str) -> None:
        found = self._places[place]
        found.remove(prefix, listener)
        if not found:
            del self._places[place]

    # --- events -----------------------------------------------------------------------------------

    def on_events(self, events: list[Any], revision: int) -> None:
        """Dispatch the flattened events of an entry that advanced the state to `revision`."""
        self.revision = revision
        places, owners = self._places, self._owners
        if self._abandoned:
            self._remove_abandoned()
        if self._sharers:
            self._wake_sharers(events)
        if not self._may_concern_anybody(events):
            return
        for at in range(0, len(events), EVENT_FIELDS):
            _, kind, namespace, key, _, _, _, info = flat = events[at : at + EVENT_FIELDS]
            space = kind[: kind.index(".")]
            concerned: list[Subscription | RecentChanges] = []
            for place in ((space, namespace), (space, None)):
                if place in places:
                    concerned += places[place].of(key)
            if info in owners:
                concerned += owners[info]
            if concerned:
                event = Event(*flat)
                for one in concerned:
                    one.take(event)

    def _wake_sharers(self, events: list[Any]) -> None:
        """Wake the claims that hold a lock beside the head of its queue. No event names them."""
        changes = zip(events[1::EVENT_FIELDS], events[3::EVENT_FIELDS], strict=True)
        for kind, name in dict.fromkeys(changes):
            if name in self._sharers and kind in ("lock.released", "lock.left"):
                for _, owner in self._machine().lock_holders(name):
                    for one in self._owners.get(owner, ()):
                        one.wake()

    def _may_concern_anybody(self, events: list[Any]) -> bool:
        """Look at each distinct place and owner once, because an entry has many events in few."""
        if self._owners and not self._owners.keys().isdisjoint(events[7::EVENT_FIELDS]):
            return True
        places = self._places
        for kind, namespace in {
            *zip(events[1::EVENT_FIELDS], events[2::EVENT_FIELDS], strict=True)
        }:
            space = kind[: kind.index(".")]
            if (space, namespace) in places or (space, None) in places:
                return True
        return False

    def on_snapshot_installed(self) -> None:
        """Wake all subscribers after skipped entries, so they reread from their cursors."""
        for one in self._everyone():
            if isinstance(one, RecentChanges):
                one.revisions.clear()
                one.revisions.append(self._machine().revision)
            else:
                one.end()
                one.wake()

    def stop(self) -> None:
        """Wake all subscribers, and make later waits return immediately."""
        self._stopped = True
        for one in self._everyone():
            if isinstance(one, Subscription):
                one.wake()

    def _everyone(self) -> list[Subscription | RecentChanges]:
        places = [one for place in self._places.values() for one in place.all()]
        return [*chain(*self._owners.values()), *places]

    def statistics(self) -> dict[str, object]:
        return {"waiting": self.waiting}
