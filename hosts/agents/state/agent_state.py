"""`self.state`: the private key-value store of an agent."""

from collections import Counter
from collections.abc import Awaitable, Callable
from enum import Enum
from functools import cached_property, partial
from typing import Any, Final, TypeForm, Unpack, overload

from quorate.consistency.cache.cache import Cache
from quorate.consistency.crdt.values import exactly
from quorate.consistency.events.log import EventLog
from quorate.consistency.guarantees.levels import (
    PlainLevel,
    StartFrom,
    check_start_from,
    refuse_weak_option,
    weak_option,
)
from quorate.consistency.store.adoption import is_weak
from quorate.consistency.store.crdt_factories import TypedKeys
from quorate.consistency.store.keyspace import Among
from quorate.consistency.store.receipts import Entry
from quorate.consistency.store.store import StoreComponents
from quorate.consistency.store.store_views import Layer, persistent, shared
from quorate.core.calls.background_calls import wait_for_earlier_turns
from quorate.core.calls.caller import Resource, current_caller, read_value, recorded
from quorate.core.calls.pagination import Pages, paged
from quorate.core.calls.public_api import PublicApi
from quorate.core.coordination.read_modify_write import modified
from quorate.core.errors import CompareFailed, NoQuorum, Siblings, UsageError, WrongType
from quorate.core.structures.type_guards import is_int
from quorate.core.values import codec, typed
from quorate.core.values.stored_values import decode_as, encode_for_key, forget_unread
from quorate.core.values.typed.defaults import own_copy
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.state.backup_barrier import BackupBarrier
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.cluster_cache import AgentCache
from quorate.hosts.agents.state.commit import Committer
from quorate.hosts.agents.state.deduplication import StoredResults
from quorate.hosts.agents.state.event_logs import AgentLogs, Turns
from quorate.hosts.agents.state.host_resources import token_of
from quorate.hosts.agents.state.memory import AgentMemory, Undo
from quorate.hosts.agents.state.options import (
    ReadOptions,
    WriteOptions,
    WriteSpec,
    parse_write,
    read_level,
)
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.reads import StateListing, StateReads, decoded, version_for_cas
from quorate.hosts.agents.state.receipts import TurnReceipt
from quorate.hosts.agents.state.unknown_commits import CommitResolver

SETTLE_S: Final = 5.0


class AgentState(PublicApi, TypedKeys):
    """The private key-value store of an agent, available as `self.state`.

    Writes belong to the current turn, and are committed atomically when it ends. A read returns the
    newest write, whatever its level. Writing outside a turn, or in a `@shared` method, raises
    `UsageError`. Keys are strings, and values are the plain values that `docs/reference/values.md`
    describes.

    A write without `consistency=` uses the level from the caller's `options(consistency=)`, or else
    the class's `consistency`. If neither names one, it is strong.

    Example:
        ```python
        class Counter(quorate.Agent):
            async def add(self, amount: int) -> int:
                await self.state.update("total", lambda total: total + amount, default=0)
                await self.state.put("last", amount)
                return await self.state.get("total")
        ```
    """

    _quorate_hidden = (
        "begin can_share close in_doubt is_strong once read_before_turn read_crdt read_hidden "
        "settled used_bytes write_hidden"
    )

    name = "state"
    _resource = Resource("self.state", is_own=False)

    def __init__(
        self,
        progress: Progress,
        resolver: CommitResolver,
        parts: StoreComponents,
        *,
        consistency: str | None,
        pause: BackupBarrier,
        cache: Callable[[], Cache],
        on_closed: Callable[[Progress], None],
    ) -> None:
        self._progress = progress
        self._holder = progress.holder
        self._keys = progress.keys
        self._plane = progress.plane
        self._resolver = resolver
        self._committer = Committer(progress, resolver, pause)
        self._results: StoredResults | None = None
        self._reads = StateReads(progress, resolver, parts.reads)
        self._listing = parts.listing
        self._consistency = consistency
        self._cache = cache
        self._on_closed = on_closed
        self.local = AgentMemory(self._undo)
        """Values in this host's memory. Call `get`, `put` and `delete` without `await`."""

    # --- writing ----------------------------------------------------------------------------------

    async def put(self, key: str, value: Any, **options: Unpack[WriteOptions]) -> TurnReceipt:
        """Set the value of a key.

        Args:
            key: The key.
            value: The new value. A strong write takes up to 32 MiB.
            **options: `consistency`, `wait_for`, `durable`, `session` and `timeout`. See
                `WriteOptions`.

        Returns:
            The receipt of the whole turn, which is filled in when the turn commits.

        Raises:
            UsageError: The call is outside a turn or in a `@shared` method, or an argument is
                invalid.
            LimitExceeded: The key, the value or the turn is too large.
            WrongType: The key holds a CRDT.
            NoQuorum: The write is strong, and the host cannot reach a majority.
        """
        return await self._put(key, encode_for_key(value, self._keys, key), options)

    async def delete(self, key: str, **options: Unpack[WriteOptions]) -> TurnReceipt:
        """Delete a key, or reset it if it holds a CRDT.

        A delete at any level also frees a strong value of 4 KiB or more, in the background.

        Args:
            key: The key.
            **options: `consistency`, `wait_for`, `durable`, `session` and `timeout`. See
                `WriteOptions`.

        Returns:
            The receipt of the whole turn, which is filled in when the turn commits.

        Raises:
            UsageError: The call is outside a turn or in a `@shared` method, or an argument is
                invalid.
            LimitExceeded: The key, the value or the turn is too large.
            NoQuorum: The write is strong, and the host cannot reach a majority.
        """
        full = self._keys.full(key)
        buffer = self._writing(key)
        await self._reads.bring(full, self._plane.until(options.get("timeout")))
        forget_unread(self._keys, key)
        state = buffer.draft_of(full) or self._progress.keyspace.crdt(full)
        if state is None:
            return await self._put(key, None, options)
        return await self.operate(key, state.kind, "reset", [], **options)

    async def _put(self, key: str, value: bytes | None, options: Any) -> TurnReceipt:
        full = self._keys.full(key)
        buffer = self._writing(key)
        requested = parse_write(options, self._write_level(options), key, crdt=False)
        if requested.level == "strong":
            self._refuse_degraded(key)
        if not self._progress.keyspace.whole or self._progress.in_doubt:
            await self._reads.bring(full, self._plane.until(options.get("timeout")))
        self._reads.refuse_crdt(full, buffer)
        return buffer.put_any_size(full, value, requested)

    async def update(
        self,
        key: str,
        fn: Callable[[Any], Any],
        *,
        type: Any = None,
        default: Any = None,
        start_from: StartFrom | None = None,
        **options: Unpack[WriteOptions],
    ) -> TurnReceipt:
        """Read a key, apply a function, and write the result. No other writer can interleave.

        Args:
            key: The key.
            fn: A plain (not async) function from the old value to the new value.
            type: The type of the value, such as a dataclass. Stored fields that it lacks are kept.
            default: The old value to use if the key does not exist.
            start_from: By default, and with `"newest"`, `fn` gets the newest write of any level.
                With `"strong"`, a strong update ignores the writes that are not strong.
            **options: `consistency`, `wait_for`, `durable`, `session` and `timeout`. See
                `WriteOptions`.

        Returns:
            The receipt of the whole turn, which is filled in when the turn commits.

        Raises:
            UsageError: The call is outside a turn or in a `@shared` method, or an argument is
                invalid.
            LimitExceeded: The key, the value or the turn is too large.
            WrongType: The key holds a CRDT, or its value does not match `type`.
            NoQuorum: The write is strong, and the host cannot reach a majority.
        """
        full = self._keys.full(key)
        buffer = self._writing(key)
        requested = parse_write(options, self._write_level(options), key, crdt=False)
        if requested.level == "strong":
            self._refuse_degraded(key)
        until = self._plane.until(options.get("timeout"))
        await self._reads.bring(full, until)
        self._reads.refuse_crdt(full, buffer)
        strong_only = check_start_from(start_from) == "strong" and requested.level == "strong"
        level = "linearizable" if strong_only else read_level({}, requested.level, key, crdt=False)
        view = await self._reads.view(full, level, buffer, None, until)
        what = self._keys.what(full)
        if type is None and isinstance(default, (Counter, Enum)):
            decoded(view.value, default, what)  # it refuses the plain form of such a default
        data = modified(fn, default, typed.check_type(type), what, view.value)
        if strong_only:
            self._reads.report_hidden(full, buffer, view.value, data)
        return buffer.put_any_size(full, data, requested)

    async def cas(self, key: str, value: Any, *, version: int) -> TurnReceipt:
        """Compare and swap: make a strong write only if the key has the given version.

        Turns do not overlap, so this is needed only to compare with what an earlier turn read.

        Args:
            key: The key.
            value: The new value.
            version: The `version.seq` from `get_entry`, or 0 if the key must not exist. A write of
                any level changes it.

        Returns:
            The receipt of the whole turn, which is filled in when the turn commits.

        Raises:
            UsageError: The call is outside a turn or in a `@shared` method, or an argument is
                invalid.
            LimitExceeded: The key, the value or the turn is too large.
            CompareFailed: The key has another version. This is raised by the call, not at commit.
            WrongType: The key holds a CRDT.
            NoQuorum: The host cannot reach a majority.
        """
        data = encode_for_key(value, self._keys, key)
        if not is_int(version):
            raise UsageError(f"version= must be an int of 0 or more, not {version!r}")
        full = self._keys.full(key)
        await wait_for_earlier_turns()
        buffer = self._writing_alone(key)
        self._refuse_degraded(key)
        until = self._plane.until(None)
        await self._reads.bring(full, until)
        self._reads.refuse_crdt(full, buffer)
        view = await self._reads.view(full, "latest", buffer, None, until)
        current = version_for_cas(view)
        present = current.seq if current is not None and view.exists else 0
        strong = self._progress.keyspace.record(full)
        # A linearizable read shows the strong version, which is as good while the value is equal.
        is_hidden = version == strong.version and view.exists and is_weak(view)
        if version != present and not (is_hidden and view.value == strong.value):
            mismatch = f"{self._keys.what(full)} has version {present}, not {version}"
            if is_hidden and version:
                mismatch += " (a weak write is newer, which a linearizable read does not show)"
            raise CompareFailed(f"{mismatch}; nothing was written", present)
        return buffer.put_any_size(full, data, WriteSpec("strong"))

    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], **options: Unpack[WriteOptions]
    ) -> TurnReceipt:
        """Apply one CRDT operation. Prefer the typed handles, such as `pn_counter(key)`.

        Args:
            key: The key.
            kind: The CRDT type.
            op: The name of the operation.
            args: The arguments of the operation.
            **options: `consistency`, `wait_for`, `durable`, `session` and `timeout`. See
                `WriteOptions`.

        Returns:
            The receipt of the whole turn, which is filled in when the turn commits.

        Raises:
            UsageError: The call is outside a turn or in a `@shared` method, or an argument is
                invalid.
            LimitExceeded: The key, the value or the turn is too large.
            WrongType: The key holds another type.
        """
        full = self._keys.full(key)
        buffer = self._writing(key)
        level = self._level()
        is_weak_call = options and weak_option(options)
        if level == "strong" and (is_weak_call or not self.is_strong):
            level = "crdt"
        requested = parse_write(options, level, key, crdt=True)
        if (earlier := buffer.earlier) is not None:
            draft = earlier.drafts.get(full)
            has_other_type = earlier.shown(full)[0] or (draft and draft.kind != kind)
            if has_other_type or requested.level != "strong":
                await wait_for_earlier_turns()
        if not self._progress.keyspace.whole or self._progress.in_doubt:
            await self._reads.bring(full, self._plane.until(options.get("timeout")))
        return buffer.operate(full, kind, op, args, self._reads.state_of(full, kind), requested)

    # --- reading ----------------------------------------------------------------------------------

    @overload
    async def get[V = Any](
        self, key: str, *, type: TypeForm[V], **options: Unpack[ReadOptions]
    ) -> V | None: ...
    @overload
    async def get[V = Any, D = None](
        self, key: str, *, type: TypeForm[V], default: D, **options: Unpack[ReadOptions]
    ) -> V | D: ...
    @overload
    async def get(self, key: str, **options: Unpack[ReadOptions]) -> Any | None: ...
    @overload
    async def get(self, key: str, *, default: Any, **options: Unpack[ReadOptions]) -> Any: ...
    async def get(
        self,
        key: str,
        *,
        type: Any = None,
        default: Any = None,
        **options: Unpack[ReadOptions],
    ) -> Any:
        """Read the value of a key, including the current turn's own writes.

        Args:
            key: The key.
            type: Convert the value to this type. By default it is returned in its plain form.
            default: The result if the key does not exist.
            **options: `level`, `session` and `timeout`. See `ReadOptions`.

        Returns:
            The value, or `default`.

        Raises:
            WrongType: The value does not fit `type`.
            UsageError: The key or an option is invalid, or `default` is an `Enum` or a `Counter`
                and the value would be returned in its plain form.
            Unavailable: The value could not be read at the requested level in time.
        """
        if type is not None:
            typed.check_type(type)
        full = self._keys.full(key)
        if current_caller.get() is None:
            data = await self._encoded(full, key, options)
        else:
            data = await read_value(self, f"get {key}", partial(self._encoded, full, key, options))
        if data is None:
            return own_copy(default)
        return decode_as(data, type, self._keys.what(full), (self._keys, key), default)

    async def _encoded(self, full: str, key: str, options: Any) -> bytes | None:
        view = await self._view(full, key, options, crdt=False)
        if view.conflict:
            raise Siblings(f"{self._keys.what(full)}: {view.conflict}")
        return view.value

    @recorded
    async def get_entry(self, key: str, **options: Unpack[ReadOptions]) -> Entry:
        """Read a key together with its version.

        A key that the current turn wrote shows the version that the commit gives it. A strong
        write has no stamp yet, and a new key gets a higher version if tombstones are collected
        before the commit.

        Args:
            key: The key.
            **options: `level`, `session` and `timeout`. See `ReadOptions`.

        Returns:
            The entry. Its `exists` is false if the key does not exist.

        Raises:
            UsageError: The key or an option is invalid.
            Unavailable: The value could not be read at the requested level in time.
        """
        full = self._keys.full(key)
        level = read_level(options, self._level(), key, crdt=False)
        await wait_for_earlier_turns()
        if (buffer := self._mine()) is not None:  # a commit gives a key only one new version
            buffer.commits_alone = True
            self._reads.reserve_stamp(full, buffer)
        view = await self._view(full, key, options, crdt=False)
        return Entry(
            key,
            view.exists,
            decoded(view.value, None, self._keys.what(full)),
            version_for_cas(view),
            view.type,
            str(level),
            self._holder.degraded,
            tuple(codec.decode_value(value) for value in view.siblings),
            self._plane.host_id,
        )

    @recorded
    async def read_crdt(
        self, key: str, kind: str, among: Among = None, **options: Unpack[ReadOptions]
    ) -> Any:
        """Return the value of a CRDT, or None if it is missing. The typed handles call this."""
        full = self._keys.full(key)
        view = await self._view(full, key, options, crdt=True, among=among and exactly(among))
        if view.type != kind and view.exists:
            raise WrongType(f"{self._keys.what(full)} is a {view.type}, not a {kind}")
        return None if view.type != kind else decoded(view.value, None, self._keys.what(full))

    async def _view(
        self, full: str, key: str, options: Any, *, crdt: bool, among: Among = None
    ) -> Any:
        level = read_level(options, self._level(), key, crdt=crdt)
        until = self._plane.until(options.get("timeout"))
        return await self._reads.view(
            full, level, self._mine(), options.get("session"), until, among=among
        )

    def keys(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Pages[str]:
        """List the agent's keys in order, including the current turn's own changes.

        Args:
            prefix: Only keys with this prefix.
            after: Only keys that sort after this one.
            limit: Return one page of at most this many keys, from 1 to 10,000.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The listing, as for `kv.range`. Await it, or use `async for`.

        Raises:
            UsageError: An argument is invalid.
            Unavailable: The keys could not be read in time.
        """
        listing = StateListing(self._progress, self._listing, self._reads)
        keys = partial(listing.keys, is_strong=self._level() == "strong")
        until = self._plane.until

        def read(at: str, size: int) -> Awaitable[list[str]]:
            query = f"keys {(prefix, at, size)!a}"
            return read_value(
                self, query, lambda: keys(prefix, at, size, self._mine(), until(timeout))
            )

        return paged(read, after, limit, method="state.keys")

    # --- layers, logs, caches ---------------------------------------------------------------------

    @property
    def shared(self) -> Layer:
        """A view of the same keys whose writes are replicated without waiting for the disk.

        Such a write is fast, but it is lost if this host dies before it reaches another host.
        """
        return shared(self)

    @property
    def persistent(self) -> Layer:
        """A view of the same keys whose writes are on this host's disk before the reply is sent.

        `persistent(consistency="eventual", wait_for=2)` waits for two disks, and
        `persistent(consistency="strong")` for a majority.
        """
        return persistent(self)

    def events(
        self, name: str, *, consistency: PlainLevel | None = None, snapshot_every: int = 100
    ) -> EventLog:
        """Open one of the agent's event logs. Appends are committed with the turn.

        Args:
            name: The name of the log.
            consistency: The default level of appends. Defaults to the level of other writes.
            snapshot_every: The number of events between the snapshots that `rebuild` takes.

        Returns:
            The log, with `append`, `read`, `rebuild` and `watch`.
        """
        level = consistency or self._named_level() or (None if self._can_be_strong else "eventual")
        return self._logs.open(name, consistency=level, snapshot_every=snapshot_every)

    def cached(
        self,
        name: str,
        *,
        ttl: float | None = None,
        stale: float | None = None,
        error_ttl: float | None = None,
    ) -> AgentCache:
        """Open one of the agent's caches, which the cluster stores.

        The cache is not part of the turn: a computed value stays if the turn is rolled back.

        Args:
            name: The name of the cache, without `/`.
            ttl: Seconds for which a value is served. Defaults to 60.
            stale: Extra seconds for which an expired value is served while it is recomputed.
                Defaults to 0.
            error_ttl: Seconds for which a failure is cached. Defaults to 0.

        Returns:
            The cache, with `get_or_compute`, `get` and `invalidate`.

        Raises:
            UsageError: The name is invalid.
        """
        options = {"ttl": ttl, "stale": stale, "error_ttl": error_ttl}
        return AgentCache(self._cache(), self._progress, name, options)

    # --- for the activation -----------------------------------------------------------------------

    def begin(self, turn: Turn | None) -> TurnBuffer:
        """Return the write buffer of a turn, creating it if necessary."""
        assert turn is not None  # callers pass `current_turn.get()`
        if turn.buffer is None:
            turn.buffer = self._committer.begin()
        assert isinstance(turn.buffer, TurnBuffer)
        return turn.buffer

    @property
    def is_strong(self) -> bool:
        """Whether the current turn is strong, so that all its effects are part of its commit."""
        return self._can_be_strong and self._named_level() in (None, "strong")

    def can_share(self, buffer: TurnBuffer, shared: TurnBuffer | None) -> bool:
        """See `Committer.can_share`."""
        return self._committer.can_share(buffer, shared)

    def once(self) -> StoredResults:
        """Return the results that the agent stores under request IDs."""
        self._results = self._results or StoredResults(self._progress, self._resolver)
        return self._results

    @property
    def used_bytes(self) -> int:
        """The size of the agent's state in bytes, as far as this activation knows."""
        return self._progress.usage.total

    async def read_hidden(self, key: str) -> bytes | None:
        """Read an internal key that is stored next to the agent's own keys."""
        full = self._keys.prefix + key
        until = self._plane.until(None)
        return (await self._reads.view(full, "local", self._mine(), None, until)).value

    async def read_before_turn(self, full: str) -> bytes | None:
        """Read a key, given with its prefix, without the current turn's own writes."""
        earlier = self._writing(full).earlier
        until = self._plane.until(None)
        return (await self._reads.view(full, "latest", earlier, None, until)).value

    async def write_hidden(self, key: str, data: bytes) -> None:
        """Write an internal key with eventual consistency, in the turn's commit."""
        full = self._keys.prefix + key
        buffer = self._writing(key)
        await self._reads.bring(full, self._plane.until(None))
        buffer.put(full, data, WriteSpec("eventual"))

    @property
    def in_doubt(self) -> bool:
        """Whether the outcome of an earlier commit is unknown, and must be resolved first."""
        return self._progress.in_doubt

    async def token(self) -> bytes:
        """Return a token that covers the agent's committed writes.

        During a move, the target host waits until it has everything that the token covers.

        Returns:
            The encoded token.

        Raises:
            NotCommitted: The outcome of an earlier commit could not be determined.
        """
        await wait_for_earlier_turns()
        await self.settled()
        return token_of(self._progress.past)

    async def settled(self) -> None:
        """Resolve any commit whose outcome is unknown. Raises `NotCommitted` if that fails."""
        if self.in_doubt:
            await self._resolver.settle(self._plane.until(SETTLE_S))

    def close(self) -> None:
        """Release the state when its activation ends."""
        if self._committer.is_sending:
            self._progress.on_outcome_unknown()
        self._progress.close()
        self._on_closed(self._progress)

    def statistics(self) -> dict[str, object]:
        """Return the size and the commit counters of this state.

        Returns:
            A dict with `turns`, `local_bytes`, `strong_bytes`, `in_doubt`, `redone_total` and
            `rebound_total`.
        """
        progress = self._progress
        return {
            "turns": progress.mark.number,
            "local_bytes": progress.usage.local,
            "strong_bytes": progress.usage.strong,
            "in_doubt": progress.in_doubt,
            "redone_total": self._resolver.redone,
            "rebound_total": self._resolver.rebound,
        }

    # --- internals --------------------------------------------------------------------------------

    @cached_property
    def _logs(self) -> AgentLogs:
        turns = Turns(self._writing, self._mine)
        return AgentLogs(self._progress, self._resolver, self._reads, turns)

    def _mine(self) -> TurnBuffer | None:
        """Return the write buffer of this agent's current turn, if any."""
        turn = current_turn.get()
        if turn is None or turn.closed or turn.activation is not self._holder:
            return None
        assert turn.buffer is None or isinstance(turn.buffer, TurnBuffer)
        return turn.buffer

    def _undo(self) -> Undo | None:
        turn = current_turn.get()
        if turn is None or turn.closed or turn.shared or turn.activation is not self._holder:
            return None
        return self.begin(turn).undo

    def _named_level(self) -> str | None:
        """Return the level that the turn's caller or the class has chosen, if any."""
        turn = current_turn.get()
        if turn is None or turn.message.level is None or turn.activation is not self._holder:
            return self._consistency
        return turn.message.level

    def _level(self) -> str:
        return self._named_level() or ("strong" if self._can_be_strong else "eventual")

    def _write_level(self, options: Any) -> str:
        if options and not (options.get("consistency") or self._named_level()):
            refuse_weak_option(weak_option(options), f"agent {self._holder.name!r}")
        return self._level()

    @property
    def _can_be_strong(self) -> bool:
        return not self._holder.degraded

    def _writing(self, key: str) -> TurnBuffer:
        """Return the current turn's buffer. Raises `UsageError` if the turn cannot write."""
        turn = current_turn.get()
        if turn is None or turn.closed or turn.activation is not self._holder or turn.shared:
            raise UsageError(self._why_not(turn, key))
        return self.begin(turn)

    def _writing_alone(self, key: str) -> TurnBuffer:
        buffer = self._writing(key)
        buffer.commits_alone = True
        return buffer

    def _refuse_degraded(self, key: str) -> None:
        """Raise `NoQuorum` if this host cannot make a strong write."""
        if self._holder.degraded:
            raise NoQuorum(
                f"agent {self._holder.name!r}, key {key!r:.60}: host {self._plane.host_id!r} "
                "cannot reach a majority, so strong writes are not possible"
            )

    def _why_not(self, turn: Turn | None, key: str) -> str:
        what = f"agent {self._holder.name!r}, key {key!r:.60}"
        if turn is None:
            return f"{what}: state can be written only in a turn: call a method of the agent"
        if turn.activation is not self._holder:
            return (
                f"{what}: this is a turn of agent {turn.activation.name!r}, and an agent can "
                "write only its own state"
            )
        if turn.closed:
            return f"{what}: the turn is over: write state before the method returns"
        return f"{what}: a @shared method cannot write state: remove @shared"

    def __repr__(self) -> str:
        return f"<AgentState of {self._holder.name!r} at {self._plane.host_id!r}>"
