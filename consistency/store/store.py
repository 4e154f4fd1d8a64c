"""A store as a program uses it: keys that hold plain values or CRDTs, each call at its own level.

The law of this file: the face only. Options are checked and values encoded once, here; what then
happens is in `writes.py` and `reads.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar, Unpack, overload

from quorate.consistency.events.log import EventLog
from quorate.consistency.events.logs import Logs
from quorate.consistency.events.port import LogPort
from quorate.consistency.layers.local import LocalLayer
from quorate.consistency.layers.views import Layer, persistent, shared
from quorate.consistency.replica.states import RegisterState
from quorate.consistency.store.conflicts import Conflicts
from quorate.consistency.store.context import Listener
from quorate.consistency.store.keyspace import Among, Keyspace, check_key
from quorate.consistency.store.levels import StartFrom, UpdateLevel, starts_from_newest
from quorate.consistency.store.listing import Listing
from quorate.consistency.store.members import check_session, needs_check
from quorate.consistency.store.options import (
    Defaults,
    ReadOptions,
    UpdateOptions,
    requested,
    wanted,
    wanted_read,
)
from quorate.consistency.store.reads import Reads, Seen
from quorate.consistency.store.receipts import Entry, Receipt, new_past, new_receipt, new_version
from quorate.consistency.store.session import Session
from quorate.consistency.store.typed_keys import TypedKeys
from quorate.consistency.store.views import siblings_error
from quorate.consistency.store.writes import Writes
from quorate.core import codec, typed
from quorate.core.errors import UsageError, WrongType
from quorate.core.fitting import check_text
from quorate.core.pages import Pages, paged
from quorate.core.retry import Retry
from quorate.core.typed import V

T = TypeVar("T")
LOCALLY: ReadOptions = {"level": "local"}


class Parts:
    """What does a store's work; one per store and host, shared by all `Store` objects of it.
    `log_port(store, core, plain)`: what an event log asks of the store it lives in."""

    def __init__(
        self,
        core: Keyspace,
        writes: Writes,
        reads: Reads,
        listing: Listing,
        log_port: Callable[[Store, Keyspace, bool], LogPort],
    ) -> None:
        self.core = core
        self.writes = writes
        self.reads = reads
        self.listing = listing
        self.log_port = log_port
        self.local = LocalLayer()
        self.logs = Logs()
        self.agreed = False
        """The group knows the store as it is here."""
        self.ready: Callable[[float], Any] = _nothing
        """Awaited by every call until `agreed`: raises `ConfigError`."""


async def _nothing(until: float) -> None:
    return None


class Store(TypedKeys, Generic[V]):
    """`store = host.store("carts")`. Every call ends by its `timeout` (seconds).

    Updates take the options of `UpdateOptions` and give a `Receipt`; reads take those of
    `ReadOptions`. Values are what `quorate.core.codec.encode_value` can hold."""

    def __init__(self, parts: Parts, defaults: Defaults) -> None:
        self._parts = parts
        self._core = core = parts.core
        self._plane = plane = core.plane
        self._writes = parts.writes
        self._reads = parts.reads
        self._defaults = defaults
        self.name = core.name
        self._what = f"store {core.name!r}, key"
        self._level: UpdateLevel = defaults.consistency
        self._plain = (
            defaults.consistency in ("eventual", "session")
            and defaults.on_partition == "continue"
            and defaults.durable
        )
        self._crdt_level: UpdateLevel = "session" if self._level == "session" else "crdt"
        self._timeout_s = plane.group.timeout_s
        self._replica = plane.replica
        self._writer = plane.replica.writer
        """For the short way: everything as usual, and this host owns every key."""

    # --- updates ----------------------------------------------------------------------------------

    async def put(self, key: str, value: V, **options: Unpack[UpdateOptions]) -> Receipt:
        """Write a value in place of all that this host (strong: the group) has under the key.

        Raises `UsageError`, `WrongType`, `LimitExceeded`, and `Unavailable` with its outcome."""
        check_key(key)
        data = codec.encode_value(value)
        if not options and self._is_direct():
            if self._plane.group.broken is not None:
                raise self._plane.group.broken
            update = self._writer.put(self.name, key, data, None, self._core.floor(key))
            return await self._receipt(update.seq, update.stamp, self._level)
        return await self._writes.put(key, data, self._wanted(key, await self._ready(options)))

    def _is_direct(self) -> bool:
        """Whether an update without options can go straight to the writer."""
        usual = self._plain and self._parts.agreed and self._core.whole
        return usual and self._writer.before_first_update is None

    async def _receipt(self, seq: int, stamp: int, level: UpdateLevel) -> Receipt:
        """Once this host's disk has it."""
        plane, actor = self._plane, self._writer.actor
        await plane.durable.wait(seq, plane.clock.monotonic() + self._timeout_s)
        version, past = new_version((actor, seq, stamp)), new_past(({actor: seq}, 0, stamp))
        return new_receipt(
            (level, level, version, None, None, plane.me, True, plane.epoch, past, plane.keyring)
        )

    async def update(
        self,
        key: str,
        fn: Callable[[Any], Any],
        *,
        default: Any = None,
        start_from: StartFrom = "strong",
        **options: Unpack[UpdateOptions],
    ) -> Receipt:
        """Read, apply `fn` (a plain function; `default` where there is no value), write.

        strong: linearizable, tried again when others write, until the deadline. Other levels:
        nothing comes in between on this host; an update elsewhere at the same time is a
        conflict, which the store's resolver resolves.

        `start_from`: what a strong update reads. "strong" is the last strong write; a newer write
        of another level goes to the conflict feed. "newest" is the newest on any reachable owner.
        """
        wanted = self._wanted(check_key(key), await self._ready(options))
        wanted = wanted._replace(from_newest=starts_from_newest(start_from))
        return await self._writes.update(key, fn, default, wanted)

    async def delete(self, key: str, **options: Unpack[UpdateOptions]) -> Receipt:
        """Delete a plain value, or everything seen here of a CRDT."""
        options = await self._ready(options)
        state = self._core.crdt(key)
        if state is None:
            return await self._writes.put(key, None, self._wanted(key, options))
        return await self.operate(key, state.kind, "reset", [], **options)

    async def cas(
        self,
        key: str,
        value: Any,
        *,
        version: int,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Write strongly, only if the key has this version: `seq` of the `Version` that a
        linearizable `get_entry` or a strong receipt shows; 0: it does not exist.

        Raises `Refused` if it has another one; nothing was written then."""
        data = codec.encode_value(value)
        if type(version) is not int or version < 0:
            raise UsageError(f"version= must be an int of 0 or more, not {version!r}")
        options: UpdateOptions = {"consistency": "strong", "timeout": timeout, "session": session}
        wanted = self._wanted(check_key(key), await self._ready(options))
        return await self._writes.cas(key, data, version, requested(wanted, request_id, retry))

    async def promote(
        self,
        key: str,
        *,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Write strongly what a local read shows; nothing is written where the group has the
        newest value already. Raises `Siblings` while several values are in conflict."""

        async def attempt(left_s: float) -> Receipt:
            how: UpdateOptions = {"consistency": "strong", "timeout": left_s, "session": session}
            wanted = self._wanted(check_key(key), await self._ready(how))
            return await self._writes.promote(key, wanted)

        return await self._plane.group.once.again(
            attempt, timeout=timeout, request_id=request_id, retry=retry
        )

    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], **options: Unpack[UpdateOptions]
    ) -> Receipt:
        """One operation of a CRDT; the typed handles call it."""
        check_key(key)
        if not options and self._is_direct():
            if self._plane.group.broken is not None:
                raise self._plane.group.broken
            core = self._core
            floor = core.floor(key)
            if floor:
                core.refuse_strong(key, kind)
            update = self._writer.operate(self.name, key, kind, op, args, None, floor)
            return await self._receipt(update.seq, update.stamp, self._crdt_level)
        asked = wanted(self._core, self._defaults, key, await self._ready(options), crdt=True)
        return await self._writes.operate(key, kind, op, args, asked)

    # --- reads ------------------------------------------------------------------------------------

    @overload
    async def get(
        self, key: str, *, type: type[T], default: Any = None, **options: Unpack[ReadOptions]
    ) -> T: ...
    @overload
    async def get(self, key: str, *, default: Any = None, **options: Unpack[ReadOptions]) -> V: ...
    async def get(
        self,
        key: str,
        *,
        type: type[Any] | None = None,
        default: Any = None,
        **options: Unpack[ReadOptions],
    ) -> Any:
        """The value, or `default`.

        Raises `StaleReplica` rather than serve less than the level promises, `Siblings` where
        several values are in conflict and the store keeps them (see `siblings`), and `Unreadable`
        for a value that a later version wrote.

        `type`: what it comes back as; raises `WrongType` for a value that is none."""
        if type is not None:
            found = await self.get(key, default=typed.MISSING, **options)
            if found is typed.MISSING:
                return default
            return typed.read(found, type, self._core.what(key))
        if (
            (options == LOCALLY or (not options and self._level != "strong"))
            and self._parts.agreed
            and self._core.whole
        ):
            check_key(key)
            if not self._plane.strong.has_any(self.name):
                state = self._replica.read(self.name, key)
                if state is None and not self._replica.unread.rows:
                    return default
                if isinstance(state, RegisterState) and len(state.entries) == 1:
                    value = state.entries[0].value
                    return default if value is None else codec.read_value(value, self._what, key)
            view = self._core.view(key)
        else:
            if options and self._parts.agreed:
                entry = self._reads.at_once(key, options)
                if entry is not None:
                    return self._shown(key, entry.value, default)
            view = (await self._read(key, options)).view
        if view.conflict:
            raise siblings_error(self._core.what(key), view, self._defaults.siblings_max)
        return self._shown(key, view.value, default)

    async def get_entry(self, key: str, **options: Unpack[ReadOptions]) -> Entry:
        """The key with its version and siblings; never raises for a conflict: it then shows the
        newest value."""
        seen = await self._read(key, options)
        view = seen.view
        return Entry(
            key,
            view.exists,
            None if view.value is None else codec.show_value(view.value, self._what, key),
            view.version,
            view.type,
            str(self._wanted_read(key, options).level),
            seen.degraded,
            tuple(codec.show_value(value, self._what, key) for value in view.siblings),
            seen.host,
        )

    async def siblings(self, key: str, **options: Unpack[ReadOptions]) -> list[Any]:
        """All concurrent values, the newest first; writing the key puts one in their place."""
        view = (await self._read(key, options)).view
        return [codec.show_value(value, self._what, key) for value in view.siblings]

    async def read_crdt(
        self, key: str, kind: str, among: Among = None, **options: Unpack[ReadOptions]
    ) -> Any:
        """The value of a CRDT, None if there is none; the typed handles call it."""
        view = (await self._read(key, options, crdt=True, among=among)).view
        if view.version is not None and view.type != kind and view.exists:
            raise WrongType(f"{self._core.what(key)} is a {view.type}, not a {kind}")
        return self._shown(key, view.value, None)

    def keys(
        self, prefix: str = "", *, after: str = "", limit: int = 1000, timeout: float | None = None
    ) -> Pages[str]:
        """The keys that begin with `prefix` and come after `after`, in order, `limit` to a page: of
        this host, and where it has not all of them of every host that can be reached."""
        return paged(lambda at: self._keys_behind(prefix, at, limit, timeout), after, limit)

    async def _keys_behind(
        self, prefix: str, after: str, limit: int, timeout: float | None
    ) -> list[str]:
        check_text(prefix, "a prefix")
        check_text(after)
        until = self._plane.until(timeout)
        await self._ready({"timeout": timeout})
        return await self._parts.listing.keys(prefix, after, limit, until)

    def conflicts(self, *, after: bytes = b"", follow: bool = True) -> Conflicts:
        """The conflicts that met on this host: an async iterator of `ConflictEntry`, from the
        oldest (or behind position `after`), then as they come; `follow=False`: only what is."""
        return Conflicts(self._core, after, follow=follow)

    def versions_seen(self, key: str) -> dict[int, int]:
        """The updates of the key that this host has seen: actor -> sequence."""
        return self._core.versions_seen(key)

    def on_change(self, listener: Listener) -> Callable[[], None]:
        """Have `listener(store, key)` called after every change of a key's local state here;
        returns what ends it. It must be quick and must not update the store."""
        return self._plane.listen(self.name, "", listener)

    # --- layers and logs --------------------------------------------------------------------------

    @property
    def local(self) -> LocalLayer:
        """State of this host only: in memory, not replicated, survives nothing."""
        return self._parts.local

    @property
    def shared(self) -> Layer:
        """The same keys on all owners, acknowledged from memory; `durable=True`: from disk."""
        return shared(self)

    @property
    def persistent(self) -> Layer:
        """The same keys, on disk before an update is acknowledged."""
        return persistent(self)

    def events(
        self, name: str, *, consistency: str | None = None, snapshot_every: int = 100
    ) -> EventLog:
        """The log of this name: `append`, `read`, `rebuild`, `watch`. `consistency`: of appends
        that name none; the store's own by default."""
        port = self._parts.log_port(self, self._core, self._plain)
        level = consistency or self._level
        return self._parts.logs.open(name, port, consistency=level, snapshot_every=snapshot_every)

    # --- inside -----------------------------------------------------------------------------------

    def _shown(self, key: str, value: bytes | None, default: Any) -> Any:
        return default if value is None else codec.read_value(value, self._what, key)

    async def _ready(self, options: Any) -> Any:
        """Wait for what the group says of store and session: the options, with the time left."""
        self._plane.check()
        session = options.get("session")
        pending = isinstance(session, Session) and needs_check(self._plane, session)
        if self._parts.agreed and not pending:
            return options
        until = self._plane.until(options.get("timeout"))
        await self._parts.ready(until)
        if pending:
            await check_session(self._plane, session, until)
        return {**options, "timeout": self._plane.left(until)}

    def _wanted(self, key: str, options: Any) -> Any:
        return wanted(self._core, self._defaults, key, options, crdt=False)

    def _wanted_read(self, key: str, options: Any, *, crdt: bool = False) -> Any:
        return wanted_read(self._core, self._defaults, key, options, crdt=crdt)

    async def _read(
        self, key: str, options: Any, *, crdt: bool = False, among: Among = None
    ) -> Seen:
        check_key(key)
        asked = self._wanted_read(key, options, crdt=crdt)
        await self._ready(options)
        reads = self._reads if among is None else self._reads.asked_for(among)
        return await reads.read(key, asked.level, asked.session, asked.on_partition, asked.until)

    def __repr__(self) -> str:
        return f"<Store {self.name!r} at {self._plane.host_id!r}>"
