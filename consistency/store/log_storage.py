"""Keeps event logs in a store. `events.log_storage.LogStorage` documents the methods."""

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.consistency.events.event import STRONG, Event, decoded, encode_row
from quorate.consistency.events.log_storage import EventReceipt
from quorate.consistency.guarantees.levels import add_advice
from quorate.consistency.guarantees.session import check_session
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.store import UNCONVERTED, Store
from quorate.consistency.store.writes import wait_for_actor
from quorate.core.calls.caller import unrecorded
from quorate.core.errors import NoQuorum, Unreadable
from quorate.core.group.fenced_commands import refuse_weak_write
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied
from quorate.core.values.typed.details import DecodedValue


class BaseLogStorage:
    """The part of `LogStorage` that the logs of stores and of agents share."""

    def __init__(self, plane: StoreContext, store: str, group: Group) -> None:
        self._plane = plane
        self.host = plane.host_id
        self.store = store
        self.group = group

    @property
    def actor(self) -> int:
        return self._plane.replica.actor

    async def wait_for_actor(self, timeout: float | None) -> None:
        await wait_for_actor(self._plane, self._plane.until(timeout))

    def stamp(self, floor: int) -> int:
        return self._plane.replica.hlc.now(floor)

    def has_weak_writes(self) -> bool:
        return True

    async def wait_for_strong(self, timeout: float | None) -> None:
        await self.group.read_point("linearizable", timeout)

    def on_problem(self, text: str) -> None:
        self._plane.on_problem(text)

    async def check_write(self, applied: Applied) -> None:
        await self._plane.catalog.check_write(self.store, applied)

    def on_change(self, prefix: str, listener: Callable[[str, str], None]) -> Callable[[], None]:
        return self._plane.listen(self.store, prefix, listener)


class StoreLogStorage(BaseLogStorage):
    """Adapts a store and its keyspace to `LogStorage`."""

    def __init__(self, store: Store, keyspace: Keyspace, acks_locally: bool) -> None:
        super().__init__(keyspace.plane, keyspace.name, keyspace.plane.group)
        self._store = store
        self._acks_locally = acks_locally
        self._keyspace = keyspace

    @property
    def actor(self) -> int:
        self._keyspace.refuse_deleted()  # every append reads `actor`, so check here
        return super().actor

    def is_whole(self) -> bool:
        return self._keyspace.whole

    def has_weak_writes(self) -> bool:
        return self._plane.has_weak_writes(self.store)

    async def wait_for_strong(self, timeout: float | None) -> None:
        try:
            await super().wait_for_strong(timeout)
        except NoQuorum as error:
            add_advice(error)
            raise

    def acks_locally(self) -> bool:
        return self._acks_locally

    async def wait_readable(self, level: Any, session: Any, timeout: float | None) -> None:
        if not self._keyspace.is_deleted and (level != "local" or session is not None):
            # The value is unused: the read waits until the replica meets the level and session.
            await self._store.get("\0cover", level=level, session=session, timeout=timeout)
        self._keyspace.refuse_deleted()

    def peek(self, key: str) -> Any:
        return decoded(self._keyspace.view(key).value)

    async def fetch(self, key: str, level: Any, session: Any, timeout: float | None) -> Any:
        if self._keyspace.whole and (level == "local" or session is not None):
            return self.peek(key)  # the caller has awaited `wait_readable`
        try:
            with unrecorded():
                row = await self._store.get(
                    key, type=UNCONVERTED, level=level, session=session, timeout=timeout
                )
        except Unreadable as error:
            return decoded(error.data or None)
        return decoded(row.data) if isinstance(row, DecodedValue) else row

    def put_now(self, key: str, value: Any, timeout: float | None) -> Awaitable[EventReceipt]:
        plane = self._plane
        plane.check()
        refuse_weak_write(plane.group, self.store)
        deadline = plane.until(timeout)
        update = plane.replica.put(self._keyspace.name, key, encode_row(value))
        return self._wait_durable(update, deadline)

    async def _wait_durable(self, update: Update, deadline: float) -> EventReceipt:
        """Wait until the update is on this host's disk, and return its receipt."""
        plane = self._plane
        await plane.durable.wait(update.seq, deadline)
        past = Past({plane.replica.actor: update.seq}, 0, update.stamp)
        return EventReceipt(True, plane.me, lambda: plane.keyring.token(past))

    async def put(self, key: str, value: Any, options: dict[str, Any]) -> EventReceipt:
        receipt = await self._store.put(key, value, **options)
        return EventReceipt(receipt.durable, receipt.replicas, lambda: receipt.token)

    async def siblings(self, key: str, session: Any, timeout: float | None) -> list[Any]:
        if self._keyspace.whole and session is None:
            return [decoded(value) for value in self._keyspace.view(key).siblings]
        level = "local" if session is None else "session"
        with unrecorded():
            return await self._store.siblings(key, level=level, session=session, timeout=timeout)

    async def elements(self, key: str, session: Any, timeout: float | None) -> list[str]:
        level = "local" if session is None else "session"
        with unrecorded():
            elements = await self._store.read_crdt(
                key, "g_set", level=level, session=session, timeout=timeout
            )
        return [element for element in elements or () if isinstance(element, str)]

    async def add(self, key: str, element: str, options: dict[str, Any]) -> None:
        await self._store.g_set(key).add(element, **options)

    def saw(self, event: Event, session: Any) -> None:
        checked = check_session(session, f"log {event.log!r}")
        if checked and event.strand == STRONG:
            checked.saw({}, self._plane.strong.applied_index, event.stamp)
