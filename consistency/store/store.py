"""The public API of a store. It validates options and encodes values for `Writes` and `Reads`."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, TypeForm, Unpack, overload

from quorate.consistency.cache.host_local_map import LocalLayer
from quorate.consistency.events.log import EventLog
from quorate.consistency.events.log_storage import LogStorage
from quorate.consistency.events.logs import Logs
from quorate.consistency.guarantees.levels import (
    PlainLevel,
    StartFrom,
    UpdateLevel,
    add_advice,
    check_start_from,
)
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.definitions import check_key
from quorate.consistency.replica.states import RegisterState
from quorate.consistency.store.conflicts import Conflicts
from quorate.consistency.store.context import Listener
from quorate.consistency.store.crdt_factories import TypedKeys
from quorate.consistency.store.keyspace import Among, Keyspace, UpdateRequest
from quorate.consistency.store.listing import Listing
from quorate.consistency.store.options import (
    Defaults,
    ReadOptions,
    UpdateOptions,
    wanted,
    wanted_read,
)
from quorate.consistency.store.reads import ReadResult, Reads
from quorate.consistency.store.receipts import Entry, Receipt
from quorate.consistency.store.rpc import packed
from quorate.consistency.store.session_repair import check_session, needs_check
from quorate.consistency.store.store_views import Layer, persistent, shared
from quorate.consistency.store.visible_state import REGISTER, siblings_error
from quorate.consistency.store.writes import CUT_OFF, OPTION_NAMES, DirectWrites, Writes
from quorate.consistency.strong_plane import thing_of
from quorate.core.calls.acting_instance import acting_instance, refuse_if_replaced
from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import (
    Effect,
    Read,
    Resource,
    check_read,
    current_caller,
    perform,
    read_listing,
    recorded,
    write,
)
from quorate.core.calls.pagination import ALL_ROWS, Page, Pages, cut, following, too_long
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry
from quorate.core.coordination.read_modify_write import modified
from quorate.core.errors import NoQuorum, NotFound, UsageError, WrongType
from quorate.core.group.namespaces import named_resource
from quorate.core.structures.type_guards import is_int
from quorate.core.system.fence import fenced_by, write_in_flight
from quorate.core.values import codec, typed
from quorate.core.values.stored_values import decode_as, encode_for_key, forget_unread, read_key
from quorate.core.values.value_checks import check_text

log = logging.getLogger("quorate.stores")

UNCONVERTED: Any = object()
"""The `type=` with which `get` returns a result of `codec.decode_with_bytes`."""
LOCALLY: ReadOptions = {"level": "local"}
Write = Callable[[Writes, UpdateRequest], Awaitable[Receipt]]


@dataclass(eq=False, repr=False)
class StoreComponents:
    """The implementation of one store on one host, shared by all its `Store` objects.

    `log_storage(store, core, plain)` creates the adapter through which event logs use the store.
    """

    core: Keyspace
    writes: Writes
    reads: Reads
    listing: Listing
    log_storage: Callable[[Store, Keyspace, bool], LogStorage]

    def __post_init__(self) -> None:
        self.direct = DirectWrites(self.core)
        self.local = LocalLayer()
        self.logs = Logs()
        self.agreed = False
        """Whether the group has confirmed this host's definition, and no refill is running."""
        self.ready: Callable[[float], Any] = _nothing
        """Every call awaits this until `agreed` is set. Raises `ConfigError`, `StaleReplica`."""


async def _nothing(until: float) -> None:
    return None


class Store[V = Any](PublicApi, TypedKeys):
    """A replicated map of plain values and CRDTs, with a consistency level for each call.

    Open a store with `host.store(name)`. Updates take the keywords of `UpdateOptions`, and reads
    take those of `ReadOptions`. An invalid key, value or option raises `UsageError`, and nothing is
    written.

    Example:
        ```python
        store = host.store("carts")
        await store.put("ann", {"qty": 2})
        cart = await store.get("ann")
        await store.pn_counter("visits").increment()
        ```
    """

    _quorate_hidden = "read_crdt"
    _kind: Any = None

    def __init__(
        self,
        parts: StoreComponents,
        defaults: Defaults,
        open_parts: Callable[[], StoreComponents] | None = None,
    ) -> None:
        self._open_parts = open_parts
        self._parts = parts
        self._core = core = parts.core
        self._plane = plane = core.plane
        self._writes = parts.writes
        self._reads = parts.reads
        self._defaults = defaults
        self.name = plane.catalog.public_name(core.name)
        self._what = core.called
        self._level: UpdateLevel = defaults.consistency
        self._usual = defaults.on_partition == "continue" and defaults.durable
        """Whether the defaults allow direct updates."""
        self._crdt_level: UpdateLevel = "session" if self._level == "session" else "crdt"
        self._replica = plane.replica
        self._direct = parts.direct

    # --- updates ----------------------------------------------------------------------------------

    @property
    def _resource(self) -> Resource:
        return named_resource(self.name)

    async def put(self, key: str, value: V, **options: Unpack[UpdateOptions]) -> Receipt:
        """Write a value.

        A strong write replaces the value in the Raft group. At other levels, the write replaces
        every value that the writing host has seen for the key.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            value: A storable value of up to 1 MiB.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds a CRDT.
            LimitExceeded: The key or the value is too large.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        if call_context.get():
            return await perform(Effect("put", self._resource, (key, value), options, self.put))
        if acting_instance.get():
            refuse_if_replaced()
        key = check_key(key)
        data = encode_for_key(value, self._what, key)
        if self._usual and self._parts.agreed and (not options or OPTION_NAMES.issuperset(options)):
            level = options.get("consistency") or self._level
            timeout = options.get("timeout")
            if level != "strong":
                if started := self._direct.put(key, data, level, timeout):
                    return await started
            elif not self._defaults.weak_option and (
                proposed := (direct := self._direct).put_strongly(key, data, timeout)
            ):
                began = self._plane.now()
                try:
                    return direct.strong_receipt(key, await proposed)
                except NoQuorum, NotFound:  # not applied: the general path retries or reports it
                    until = began + self._plane.group.seconds(timeout)
                    options["timeout"] = self._plane.left(until)
        return await self._put(key, data, options)

    async def _put(self, key: str, data: bytes, options: UpdateOptions) -> Receipt:
        """The general path. In `put`, its closures would slow down the direct one."""
        with write_in_flight():
            return await self._write(
                key,
                options,
                lambda writes, asked: writes.put(key, data, asked),
                lambda: [codec.canonical(data)],
            )

    @write("update")
    async def update(
        self,
        key: str,
        fn: Callable[[Any], V],
        *,
        default: Any = None,
        start_from: StartFrom | None = None,
        **options: Unpack[UpdateOptions],
    ) -> Receipt:
        """Read a value, apply a function to it, and write the result.

        A strong update takes its turn like `kv.update`, so `fn` may run more than once. At other
        levels, the update is atomic on this host only, and the store's resolver handles
        concurrent updates from other hosts.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            fn: A synchronous function from the current value to the new value. If it raises an
                exception or returns None, nothing is written.
            default: The argument of `fn` if the key does not exist. Each call gets a copy.
            start_from: What a strong update reads. By default, it reads like `level="latest"`.
                `"newest"` asks every reachable owner. `"strong"` reads the last strong write, and
                a newer write of another level then goes to the conflict feed.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            Siblings: The key has unresolved concurrent values.
            WrongType: The key holds a CRDT.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        key = check_key(key)
        has_timeout = options.get("timeout") is not None

        def write(writes: Writes, asked: UpdateRequest) -> Awaitable[Receipt]:
            asked = asked._replace(start_from=check_start_from(start_from), has_timeout=has_timeout)
            modify = partial(modified, fn, default, self._kind, self._describe(key))
            return writes.update(key, modify, asked)

        return await self._write(key, options, write, lambda: "update")

    @write("delete")
    async def delete(self, key: str, **options: Unpack[UpdateOptions]) -> Receipt:
        """Delete a plain value, or reset a CRDT. Deleting a missing key is not an error.

        Args:
            key: The key to delete.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update, which is true only if the key had a value.

        Raises:
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        key = check_key(key)
        forget_unread(self._what, key)
        options = await self._ready(options)
        state = self._core.crdt(key)
        is_weak = (options.get("consistency") or self._level) != "strong"
        if state and (is_weak or not state.is_dead):
            return await self.operate(key, state.kind, "reset", [], **options)
        try:
            return await self._write(
                key, options, lambda writes, asked: writes.put(key, None, asked), lambda: "delete"
            )
        except WrongType:  # only the key's owners have its CRDT
            if options.get("consistency"):
                raise
            entry = await self.get_entry(key, level="local", timeout=options.get("timeout"))
            if entry.type == REGISTER:
                raise
        return await self.operate(key, entry.type, "reset", [], **options)

    @write("cas")
    async def cas(
        self,
        key: str,
        value: V,
        *,
        version: int,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Write a value at the strong level if the key has the expected version (compare-and-set).

        A write of any level changes the version.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            value: The new value.
            version: The `version.seq` of a strong receipt, or of a `get_entry` at the level
                `latest`. Pass 0 to require that the key does not exist.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.
            session: The session that records the write.
            request_id: Makes the call idempotent: a repeated call with this ID returns the first
                result.
            retry: A `Retry` policy or a number of attempts. By default the call is not retried.

        Returns:
            The receipt of the update.

        Raises:
            Refused: The key has another version. Nothing was written.
            Siblings: The key has unresolved concurrent values.
            WrongType: The key holds a CRDT.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        key = check_key(key)
        data = encode_for_key(value, self._what, key)
        if not is_int(version):
            raise UsageError(f"version= must be an int of 0 or more, not {version!r}")
        options: UpdateOptions = {
            "consistency": "strong",
            "timeout": timeout,
            "session": session,
            "request_id": request_id,
            "retry": retry,
        }
        return await self._write(
            key,
            options,
            lambda writes, asked: writes.cas(key, data, version, asked),
            lambda: [codec.canonical(data), version],
        )

    async def promote(
        self,
        key: str,
        *,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Write the result of a local read as a strong value.

        Nothing is written if the strong value is already the newest.

        Args:
            key: The key to promote.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.
            session: The session that records the write.
            request_id: Identifies the request across retries.
            retry: A `Retry` policy or a number of attempts. By default the call is not retried.

        Returns:
            A receipt with the key's strong version.

        Raises:
            Siblings: The key has unresolved concurrent values.
            WrongType: The key holds a CRDT.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """

        key = check_key(key)

        async def attempt(left_s: float) -> Receipt:
            how: UpdateOptions = {"consistency": "strong", "timeout": left_s, "session": session}
            return await self._write(key, how, lambda writes, asked: writes.promote(key, asked))

        with write_in_flight():
            return await self._plane.group.once.again(
                attempt, timeout=timeout, request_id=request_id, retry=retry
            )

    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], **options: Unpack[UpdateOptions]
    ) -> Receipt:
        """Apply a CRDT operation by name. Typed handles such as `pn_counter()` call this method.

        Args:
            key: The key, 1 to 448 bytes of UTF-8.
            kind: The CRDT type, such as `"pn_counter"`.
            op: The operation, such as `"increment"`.
            args: The arguments of the operation.
            **options: See `UpdateOptions`.

        Returns:
            The receipt of the update.

        Raises:
            WrongType: The key holds another type.
            Unavailable: The update was not acknowledged. The error's `outcome` says whether it may
                have been applied.
            UsageError: The type, the operation or an argument is invalid.
        """
        if call_context.get():
            content = key, kind, op, args
            return await perform(Effect("operate", self._resource, content, options, self.operate))
        refuse_if_replaced()
        key = check_key(key)
        if self._usual and self._parts.agreed and (not options or OPTION_NAMES.issuperset(options)):
            level = options.get("consistency") or self._crdt_level
            if started := self._direct.operate(key, kind, op, args, level, options.get("timeout")):
                return await started

        def intent() -> object:
            # `delete` resets a CRDT, and its repeat no longer finds one.
            if op == "reset":
                return "delete"
            return codec.canonical(codec.encode_value([op, packed(args, keeps_tuples=False)]))

        return await self._write(
            key,
            options,
            lambda writes, asked: writes.operate(key, kind, op, args, asked),
            intent,
            crdt=True,
        )

    # --- reads ------------------------------------------------------------------------------------

    @overload
    async def get(self, key: str, **options: Unpack[ReadOptions]) -> V | None: ...
    @overload
    async def get(self, key: str, *, default: V, **options: Unpack[ReadOptions]) -> V: ...
    @overload
    async def get[D = None](
        self, key: str, *, default: D, **options: Unpack[ReadOptions]
    ) -> V | D: ...
    @overload
    async def get[W = Any](
        self, key: str, *, type: TypeForm[W], **options: Unpack[ReadOptions]
    ) -> W | None: ...
    @overload
    async def get[W = Any, D = None](
        self, key: str, *, type: TypeForm[W], default: D, **options: Unpack[ReadOptions]
    ) -> W | D: ...
    async def get(
        self,
        key: str,
        *,
        type: Any = None,
        default: Any = None,
        **options: Unpack[ReadOptions],
    ) -> Any:
        """Read the value of a key.

        Args:
            key: The key to read.
            type: The type to convert the value to, such as a dataclass.
            default: The result if the key does not exist.
            **options: See `ReadOptions`.

        Returns:
            The value, or `default`.

        Raises:
            Siblings: The key has unresolved concurrent values. Read them with `siblings`.
            TooManySiblings: There are more than `siblings_max` such values.
            WrongType: The value does not match `type`.
            Unreadable: The value is damaged, or a later version of quorate wrote it.
            StaleReplica: No reachable host could satisfy the read level before the deadline.
            Unavailable: A `latest` or linearizable read could not reach a majority.
        """
        if type is not UNCONVERTED and (type is not None or current_caller.get() is not None):
            return await self._get_as(key, type, default, options)
        if (
            (options == LOCALLY or (not options and self._level != "strong"))
            and self._parts.agreed
            and self._core.whole
        ):
            check_key(key)
            if not self._plane.strong.has_any(self._core.name):
                state = self._replica.read(self._core.name, key)
                if state is None and not self._replica.quarantine.rows:
                    return default
                if isinstance(state, RegisterState) and len(state.entries) == 1:
                    return self._shown(key, state.entries[0].value, default, type)
            view = self._core.view(key)
        else:
            if options and self._parts.agreed and (entry := self._reads.at_once(key, options)):
                return self._shown(key, entry.value, default, type)
            view = (await self._read(key, options)).view
        if view.conflict:
            raise siblings_error(self._core.what(key), view, self._defaults.siblings_max)
        return self._shown(key, view.value, default, type)

    @recorded
    async def get_entry(self, key: str, **options: Unpack[ReadOptions]) -> Entry[V]:
        """Read a key with its version and its concurrent values.

        Unlike `get`, this method returns the newest value if there is a conflict.

        Args:
            key: The key to read.
            **options: See `ReadOptions`.

        Returns:
            An `Entry`, whose `exists` is False for a missing key.

        Raises:
            StaleReplica: No reachable host could satisfy the read level before the deadline.
            Unavailable: A `latest` or linearizable read could not reach a majority.
        """
        seen = await self._read(key, options, needs_version=True)
        view = seen.view
        return Entry(
            key,
            view.exists,
            None if view.value is None else self._entry_value(key, view.value),
            view.version,
            view.type,
            str(wanted_read(self._core, self._defaults, key, options, crdt=False).level),
            seen.degraded,
            tuple(self._entry_value(key, value) for value in view.siblings),
            seen.host,
        )

    @recorded
    async def siblings(self, key: str, **options: Unpack[ReadOptions]) -> list[V]:
        """Read all concurrent values of a key. The next write of the key replaces them.

        Args:
            key: The key to read.
            **options: See `ReadOptions`.

        Returns:
            The values, newest first. The list is empty if the key does not exist.

        Raises:
            StaleReplica: No reachable host could satisfy the read level before the deadline.
            Unavailable: A `latest` or linearizable read could not reach a majority.
        """
        view = (await self._read(key, options)).view
        return [self._entry_value(key, value) for value in view.siblings]

    @recorded
    async def read_crdt(
        self, key: str, kind: str, among: Among = None, **options: Unpack[ReadOptions]
    ) -> Any:
        """Return the value of a CRDT, or None if it does not exist. Typed handles call this."""
        view = (await self._read(key, options, crdt=True, among=among)).view
        if view.exists and view.type != kind:
            raise WrongType(f"{self._core.what(key)} is a {view.type}, not a {kind}")
        return self._shown(key, view.value, None, None)

    def keys(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Pages[str]:
        """List keys in sorted order.

        A strong store lists the keys that `get` finds, and reads its strong data at one revision.
        At other levels, the listing can lack recent writes, like a `get`.

        Args:
            prefix: List only keys that start with this string.
            after: List only keys that sort after this one.
            limit: Return one page of at most this many keys, from 1 to 10,000.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The listing, as for `kv.range`. Await it, or use `async for`.

        Raises:
            UsageError: An argument is invalid.
            LimitExceeded: The listing is awaited without `limit`, and exceeds 14 MiB.
            Unavailable: Some keys have no reachable owner, or a strong store could not reach a
                majority.
        """

        async def read(at: str, size: int) -> Page[str]:
            fetch = partial(self._keys_behind, prefix, at, size, timeout)
            keys = await read_listing(self, (prefix, at, size), fetch)
            if size == ALL_ROWS and cut(keys, size)[1]:
                raise too_long("Store.keys")
            return Page(keys, following(keys, size, str))

        return Pages(read, after, limit, "Store.keys", is_snapshot=True)

    async def _keys_behind(
        self, prefix: str, after: str, limit: int, timeout: float | None
    ) -> list[str]:
        check_text(prefix, "a prefix")
        check_text(after)
        until = self._plane.until(timeout)
        await self._ready({"timeout": timeout})
        keys = partial(self._parts.listing.keys, prefix, after, limit, until)
        try:
            return await keys(is_strong=self._level == "strong")
        except CUT_OFF as error:
            if self._defaults.on_partition != "degraded":
                add_advice(error)
                raise
        return await keys(is_strong=False, is_degraded=True)

    def conflicts(self, *, after: bytes = b"", follow: bool = True) -> Conflicts:
        """Read the feed of conflicts that this host has detected.

        Args:
            after: Resume after this `ConflictEntry.position`. By default, start at the oldest
                entry.
            follow: Whether to wait for new conflicts at the end of the feed.

        Returns:
            An async iterator of `ConflictEntry` values.
        """
        return Conflicts(self._current().core, after, follow=follow)

    def versions_seen(self, key: str) -> dict[int, int]:
        """Return the version vector of a key on this host.

        Args:
            key: The key to look up.

        Returns:
            For each writer, the highest sequence number that this host has seen for the key.
        """
        return self._current().core.versions_seen(key)

    def on_change(self, listener: Listener) -> Callable[[], None]:
        """Subscribe to every strong write, and to the other writes of keys that this host owns.

        Args:
            listener: Called with the store name and the key after each change. It must return
                quickly and must not update the store.

        Returns:
            A function that cancels the subscription.

        Raises:
            UsageError: `listener` is async.
        """
        check_read("store.on_change()")
        if iscoroutinefunction(listener):
            raise UsageError("on_change() takes a plain function, which may start a task")

        def report(key: str) -> None:
            try:
                with fenced_by(None):  # it may be called in the writer's context
                    listener(self.name, key)
            except Exception:  # it must not stop the replication that has called it
                log.exception("a listener of store %r failed for key %.60r", self.name, key)

        def cancel() -> None:
            plane.strong_changes.forget(report)
            cancel_weak()

        plane = self._plane
        cancel_weak = plane.listen(self._storage_name, "", lambda _, key: report(key))
        plane.strong_changes.listen(self._storage_name, report)
        return cancel

    # --- layers and logs --------------------------------------------------------------------------

    @property
    def local(self) -> LocalLayer:
        """An in-memory map on this host. It is not replicated and is lost when the host stops."""
        return self._current().local

    @property
    def shared(self) -> Layer[V]:
        """A view of the store whose updates are eventual and are acknowledged from memory."""
        return shared(self, is_implicit=self._defaults.is_implicit)

    @property
    def persistent(self) -> Layer[V]:
        """A view of the store whose updates are on disk before they are acknowledged."""
        return persistent(self, is_implicit=self._defaults.is_implicit)

    def events(
        self, name: str, *, consistency: PlainLevel | None = None, snapshot_every: int = 100
    ) -> EventLog:
        """Open an event log in this store.

        Args:
            name: The name of the log, up to 256 bytes.
            consistency: The default level of appends. Defaults to the store's level.
            snapshot_every: The number of events that `rebuild` folds before it saves a snapshot.

        Returns:
            The event log.
        """
        storage = self._current().log_storage(self, self._core, self._usual)
        level = consistency or (None if self._defaults.is_implicit else self._level)
        return self._parts.logs.open(
            name,
            storage,
            consistency=level,
            snapshot_every=snapshot_every,
            weak_option=self._defaults.weak_option,
        )

    # --- internals --------------------------------------------------------------------------------

    def _copy_from(self, store: Store) -> None:
        """Initialise a subclass as a copy of another handle, which is a host's or a client's."""
        vars(self).update(vars(store))

    def _current(self) -> StoreComponents:
        """Return the components. If the store was deleted, open it again as `host.store` would."""
        if self._core.is_deleted:
            if self._open_parts is None:
                raise NotFound(f"store {self.name!r} was deleted")
            Store.__init__(self, self._open_parts(), self._defaults, self._open_parts)
        return self._parts

    @property
    def _storage_name(self) -> str:
        return self._current().core.name

    def _describe(self, key: str) -> str:
        return f"store {self.name!r}, key {key!r:.60}"

    def _shown(self, key: str, value: bytes | None, default: Any, kind: Any) -> Any:
        """Decode the result of a read whose `kind` is None or `UNCONVERTED`."""
        if value is None:
            return default
        if kind is None:
            return decode_as(value, None, self._describe(key))
        return codec.read_value(value, self._what, key, keeps_bytes=True)

    def _entry_value(self, key: str, value: bytes) -> Any:
        return codec.show_value(value, self._what, key, keeps_bytes=self._kind is not None)

    async def _get_as(self, key: str, kind: Any, default: Any, options: Any) -> Any:
        """Convert the value after the read, so that a replay of a run can name another type."""
        typed.check_type(kind)
        fetch = partial(self.get, key, type=UNCONVERTED, default=typed.MISSING, **options)
        caller = current_caller.get()
        record = caller and caller.read_key(Read(self._resource, key, fetch), typed.MISSING)
        if (stored := await (record or fetch())) is typed.MISSING:
            return default
        return read_key(stored, kind, self._describe(key), self._what, key)

    async def _ready(self, options: Any) -> Any:
        """Confirm the store and the session. Return the options with the remaining timeout."""
        self._plane.check()
        session = options.get("session")
        pending = isinstance(session, Session) and needs_check(self._plane, session)
        if self._parts.agreed and not pending:
            return options
        until = self._plane.until(options.get("timeout"))
        while True:
            parts = self._current()
            await parts.ready(until)
            if not parts.core.is_deleted:
                break
        if pending:
            await check_session(self._plane, session, until)
        return {**options, "timeout": self._plane.left(until)}

    async def _write(
        self,
        key: str,
        options: Any,
        write: Write,
        intent: Callable[[], object] = tuple,
        *,
        crdt: bool = False,
    ) -> Receipt:
        """Make an update. If the store's deletion comes first, make it in the successor.

        `intent` returns what a repeat under the same request ID cannot change.
        """
        refuse_if_replaced()
        while True:
            options = await self._ready(options)
            # Between two attempts, another call may bind this handle to a successor.
            core = self._core
            writes = self._writes
            asked = wanted(core, self._defaults, key, options, crdt=crdt)
            if asked.request_id:
                scope = thing_of(core.name, key)
                arguments = intent()
                fingerprint = self._plane.group.once.fingerprint(scope, asked.request_id, arguments)
                asked = asked._replace(intent=arguments, fingerprint=fingerprint)
            try:
                if asked.retry is None:
                    return await write(writes, asked)
                return await writes.requests.request(asked, partial(write, writes))
            except NoQuorum as error:
                add_advice(error)
                raise
            except NotFound:
                if not core.is_deleted:
                    raise
            options = {**options, "timeout": self._plane.left(asked.until)}

    async def _read(
        self,
        key: str,
        options: Any,
        *,
        crdt: bool = False,
        among: Among = None,
        needs_version: bool = False,
    ) -> ReadResult:
        key = check_key(key)
        asked = wanted_read(self._core, self._defaults, key, options, crdt=crdt)
        await self._ready(options)
        core = self._core  # another call may bind this handle to a successor meanwhile
        reads = self._reads if among is None else self._reads.asked_for(among)
        try:
            seen = await reads.read(key, *asked, needs_version=needs_version)
        except NoQuorum as error:
            add_advice(error)
            raise
        if not core.is_deleted:
            return seen
        options = {**options, "timeout": self._plane.left(asked.until)}
        return await self._read(key, options, crdt=crdt, among=among, needs_version=needs_version)

    def __repr__(self) -> str:
        return f"<Store {self.name!r} at {self._plane.host_id!r}>"
