"""The implementation of `LogStorage` for a real store."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.consistency.events.event import STRONG, Event, decoded
from quorate.consistency.events.log_storage import EventReceipt
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.options import check_session
from quorate.consistency.store.store import Store
from quorate.consistency.store.tokens import Past
from quorate.consistency.store.writes import wait_for_actor
from quorate.core import codec
from quorate.core.errors import Unreadable
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied


class BaseLogStorage:
    """The part of `LogStorage` that the logs of stores and of agents share."""

    def __init__(self, plane: StoreContext, store: str, group: Group) -> None:
        self._plane = plane
        self.host, self.store, self.group = plane.host_id, store, group

    @property
    def actor(self) -> int:
        return self._plane.replica.actor

    async def wait_for_actor(self, timeout: float | None) -> None:
        await wait_for_actor(self._plane, self._plane.until(timeout))

    def stamp(self, floor: int) -> int:
        return self._plane.replica.hlc.now(floor)

    def on_problem(self, text: str) -> None:
        self._plane.on_problem(text)

    async def check_write(self, applied: Applied) -> None:
        await self._plane.catalog.check_write(self.store, applied)

    def on_change(self, prefix: str, listener: Callable[[str, str], None]) -> Callable[[], None]:
        return self._plane.listen(self.store, prefix, listener)


class StoreLogStorage(BaseLogStorage):
    """Adapts a store and its keyspace to `LogStorage`."""

    def __init__(self, store: Store, core: Keyspace, plain: bool) -> None:
        super().__init__(core.plane, core.name, core.plane.group)
        self._store = store
        self._plain = plain
        self._core = core

    @property
    def actor(self) -> int:
        self._core.refuse_deleted()  # every append asks for the actor
        return super().actor

    def is_whole(self) -> bool:
        return self._core.whole

    def is_plain(self) -> bool:
        return self._plain

    async def cover(self, level: Any, session: Any, timeout: float | None) -> None:
        if not self._core.is_deleted and (level != "local" or session is not None):
            await self._store.get("\0cover", level=level, session=session, timeout=timeout)
        self._core.refuse_deleted()

    def peek(self, key: str) -> Any:
        return decoded(self._core.view(key).value)

    async def fetch(self, key: str, level: Any, session: Any, timeout: float | None) -> Any:
        if self._core.whole and (level == "local" or session is not None):
            return self.peek(key)  # `cover` has waited
        try:
            return await self._store.get(key, level=level, session=session, timeout=timeout)
        except Unreadable as error:
            return decoded(error.data or None)

    def put_now(self, key: str, value: Any, timeout: float | None) -> Awaitable[EventReceipt]:
        plane = self._plane
        plane.check()
        until = plane.until(timeout)
        update = plane.replica.put(self._core.name, key, codec.encode_value(value))
        return self._durable(update, until)

    async def _durable(self, update: Update, until: float) -> EventReceipt:
        plane = self._plane
        await plane.durable.wait(update.seq, until)
        past = Past({plane.replica.actor: update.seq}, 0, update.stamp)
        return EventReceipt(True, plane.me, lambda: plane.keyring.token(past))

    async def put(self, key: str, value: Any, options: dict[str, Any]) -> EventReceipt:
        receipt = await self._store.put(key, value, **options)
        return EventReceipt(receipt.durable, receipt.replicas, lambda: receipt.token)

    async def siblings(self, key: str, session: Any, timeout: float | None) -> list[Any]:
        if self._core.whole and session is None:
            return [decoded(value) for value in self._core.view(key).siblings]
        level = "local" if session is None else "session"
        return await self._store.siblings(key, level=level, session=session, timeout=timeout)

    async def elements(self, key: str, session: Any, timeout: float | None) -> list[str]:
        level = "local" if session is None else "session"
        found = await self._store.read_crdt(
            key, "g_set", level=level, session=session, timeout=timeout
        )
        return [one for one in found or () if isinstance(one, str)]

    async def add(self, key: str, element: str, options: dict[str, Any]) -> None:
        await self._store.g_set(key).add(element, **options)

    def saw(self, event: Event, session: Any) -> None:
        known = check_session(session, f"log {event.log!r}")
        if known is not None and event.strand == STRONG:
            known.saw({}, self._plane.strong.applied_index, event.stamp)
