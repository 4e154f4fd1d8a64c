"""The public API of an event log, as returned by `store.events(name)`."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import partial
from typing import Any, Literal, NamedTuple, TypeForm

from quorate.consistency.events import event as named
from quorate.consistency.events.event import STRONG, Event, Keys, Version, VersionConflict
from quorate.consistency.events.fold_runner import FoldRunner
from quorate.consistency.events.local_writer import LocalEventWriter
from quorate.consistency.events.log_storage import LogStorage
from quorate.consistency.events.notifier import ChangeNotifier
from quorate.consistency.events.reader import (
    END_STAMP,
    EventIdIndex,
    EventReadOptions,
    LogReader,
    RecentIds,
)
from quorate.consistency.events.snapshot_policy import FoldFunction, Target
from quorate.consistency.events.strong import StrongStrand
from quorate.consistency.guarantees import levels
from quorate.consistency.guarantees.levels import PlainLevel, ReadLevel
from quorate.consistency.guarantees.session import check_session
from quorate.core.calls.acting_instance import refuse_if_replaced
from quorate.core.calls.caller import (
    Resource,
    check_read,
    digest,
    read_listing,
    take_over_read,
    write,
)
from quorate.core.calls.pagination import ALL_ROWS, PageBudget, check_limit, too_long
from quorate.core.calls.retry import Retry
from quorate.core.errors import Unreadable, UsageError
from quorate.core.group import fingerprints
from quorate.core.group.namespaces import named_resource
from quorate.core.machine.request_ids import DIGEST_BYTES, is_repeat
from quorate.core.structures.dicts import totals
from quorate.core.structures.type_guards import is_int
from quorate.core.system.clock import countdown
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.core.values.stored_values import read_as
from quorate.core.values.typed import UNTYPED, check_type

_READ = "EventLog.read"
READ_EVENTS_MAX = 10_000
SNAPSHOT_EVERY_EVENTS = 100
STRONG_READ_LEVEL: ReadLevel = "latest"
LOOKUP_RATIO = 0.1
"""The share of a strong append's timeout that each lookup of its event ID may take."""
_NO_EFFECT = {"durable": (True,), "on_partition": ("continue", "pause")}
"""The options that say what a strong append does anyway."""
Place = int | Mapping[str, int] | None
"""A position in a log: a version number for strong reads, otherwise a stamp or a version dict."""


class AppendReceipt(NamedTuple):
    """The receipt of `EventLog.append`.

    Attributes:
        event: The stored event.
        level: The consistency level of the append.
        index: The Raft log index of a strong append, or None at other levels.
        durable: Whether the event was on disk when it was acknowledged.
        replicas: The hosts known to have the event. Empty for a strong append.
    """

    event: Event
    level: str
    term: int | None
    """The Raft term of a strong append (0 if it was already stored), or None at other levels."""
    index: int | None  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    durable: bool
    replicas: tuple[str, ...]
    repeated: bool
    """Whether the log already had an event with this ID. If so, `event` is that event."""
    make_token: Callable[[], bytes] | None

    @property
    def version(self) -> int:
        """The log's version after a strong append, and otherwise 0."""
        return self.event.version

    @property
    def position(self) -> tuple[str, int]:
        """The event's (strand, number)."""
        return self.event.position

    @property
    def token(self) -> bytes | None:
        """A session token that covers the event. None for strong and repeated appends."""
        return None if self.make_token is None else self.make_token()


class _TypedEvents[V = Any](AsyncGenerator[Event[V]]):
    """Converts the values of a watch. A plain generator would end at the first wrong one."""

    def __init__(self, events: AsyncGenerator[Event], kind: type[V] | None) -> None:
        self._events = events
        self._kind = kind

    async def asend(self, value: None) -> Event[V]:
        check_read("the watch of an event log")
        event = await anext(self._events)
        if isinstance(event.value, Unreadable):
            if self._kind is None:
                return event
            raise event.value
        stored = named.value_with_marks(event)
        if self._kind is None and stored is event.value:
            return event
        position = f"{event.log}/{event.strand}/{event.number}"
        return event._replace(value=read_as(stored, self._kind, f"the value of {position!r}"))

    async def athrow(self, *error: Any) -> Event[V]:
        return await self._events.athrow(*error)


class LogParts:
    """The writers of one log on one host. There must be only one instance per log and host."""

    def __init__(self, storage: LogStorage, name: str) -> None:
        self.keys = Keys(named.check_log_name(name))
        self.strong = StrongStrand(storage, self.keys)
        self.copies = EventIdIndex(storage, self.keys, self.strong)
        self.own = LocalEventWriter(storage, self.keys, self.copies)
        self.seen: Version = {}
        """The version of the log that callers on this host have seen."""


class EventLog:
    """An append-only log of events in a store. Open it with `store.events(name)`.

    Strong events have consecutive versions and one total order, and can be appended conditionally.
    Session and eventual events can also be appended in a minority, and a late event is ordered by
    its timestamp. A linearizable read returns only strong events, and other reads return events of
    all levels.

    Example:
        ```python
        log = host.store("orders").events("order:7")
        await log.append({"paid": 350})
        total = await log.rebuild(lambda total, event: total + event.value["paid"], 0)
        ```
    """

    def __init__(
        self,
        port: LogStorage,
        name: str,
        *,
        parts: LogParts | None = None,
        consistency: str | None,
        snapshot_every: int = SNAPSHOT_EVERY_EVENTS,
        weak_option: str = "",
    ) -> None:
        if snapshot_every < 1:
            raise UsageError(f"snapshot_every must be at least 1, not {snapshot_every!r}")
        self.name = named.check_log_name(name)
        self._storage = port
        self._level = "eventual" if consistency == "crdt" else consistency
        """None if neither the log nor its store names a level."""
        self._weak_option = weak_option
        """An option of the store that only weak writes have."""
        self._parts = parts = parts or LogParts(port, name)
        self._keys = parts.keys
        self._strong = parts.strong
        self._reading = LogReader(port, self._keys, self._strong)
        self._fold_runner = FoldRunner(port, self._keys, self._reading, snapshot_every)
        self._seen = parts.seen
        self._counts = dict.fromkeys(("appended", "repeated"), 0)

    # --- appending -------------------------------------------------------------------------------

    @write("append")
    async def append(
        self,
        event: Any,
        *,
        consistency: PlainLevel | None = None,
        correlation_id: str | None = None,
        by: str | None = None,
        event_id: str | None = None,
        expected_version: int | Mapping[str, int] | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
        **options: Any,
    ) -> AppendReceipt:
        """Append an event.

        Args:
            event: A storable value.
            consistency: `"strong"`, `"session"` or `"eventual"`. Defaults to the log's level.
            correlation_id: Stored with the event. Defaults to the current correlation ID.
            by: The author to store with the event.
            event_id: Makes the append idempotent at any level. If hosts append the same ID
                concurrently, each reader sees one copy.
            expected_version: Append only if `version()` would return this. Only for strong appends.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.
            request_id: Used as `event_id` if that is omitted.
            retry: A `Retry` policy or a number of attempts. All attempts use the same event ID.
            **options: See `UpdateOptions`. `wait_for`, `replicas` and `durable=False` need a
                weak level, from the call, the log or its store.

        Returns:
            A receipt with the stored event.

        Raises:
            VersionConflict: The log is not at `expected_version`.
            UsageError: The event cannot be stored, or an option is invalid.
            Unavailable: The append was not acknowledged. The error's `outcome` says whether it may
                have been applied.
        """
        refuse_if_replaced()
        if request_id is not None or retry is not None:
            once = self._storage.group.once
            name = once.name(request_id if event_id is None else event_id, retry)

            def attempt(left_s: float) -> Awaitable[AppendReceipt]:
                return self.append(
                    event,
                    consistency=consistency,
                    correlation_id=correlation_id,
                    by=by,
                    event_id=name,
                    expected_version=expected_version,
                    timeout=left_s,
                    **options,
                )

            receipt = await once.again(attempt, timeout=timeout, request_id=name, retry=retry)
            if event_id is None and request_id is not None:
                self._refuse_reuse(request_id, event, receipt)
            return receipt
        if not (level := consistency or self._level):
            option = self._weak_option or levels.weak_option(options)
            levels.refuse_weak_option(option, f"log {self.name!r}")
            level = "strong"
        if level not in ("strong", "session", "eventual"):
            raise UsageError(f"consistency is strong, session or eventual, not {level!r}")
        made = Event(
            self.name,
            STRONG,
            0,
            0,
            self._storage.host,
            self._storage.actor,
            event,
            named.check_text("correlation_id", correlation_id) or tracing.checked_id() or None,
            named.check_text("by", by),
            named.check_text("event_id", event_id),
            dict(self._seen),
        )
        made = named.in_trace(made, tracing.trace()[0])
        if level == "strong":
            is_named = bool(consistency or self._level)
            return await self._append_strong(made, expected_version, is_named, timeout, options)
        if expected_version is not None:
            raise UsageError(
                "expected_version is for strong appends only; pass consistency='strong'"
            )
        codec.encode_value(event)  # fail before a number is assigned
        given = {**options, "consistency": level, "timeout": timeout}
        done = await self._parts.own.append(made, given, self._storage)
        self._note(done.event, done.repeated)
        durable, replicas, token = done.kept
        return AppendReceipt(done.event, level, None, None, durable, replicas, done.repeated, token)

    async def _append_strong(
        self,
        made: Event,
        expected: Place,
        is_named: bool,
        timeout: float | None,
        options: dict[str, Any],
    ) -> AppendReceipt:
        for name, value in sorted(options.items()):
            if name != "session" and value not in _NO_EFFECT.get(name, ()):
                raise UsageError(f"a strong append has no option {name}={value!r:.60}")
        is_whole = isinstance(expected, Mapping)
        if not is_whole and expected is not None and not is_int(expected):
            raise UsageError(f"expected_version is an int of 0 or more, not {expected!r}")
        session = check_session(options.get("session"), f"log {self.name!r}")
        first = None
        group = self._storage.group
        seconds = group.seconds(timeout)
        left_s = countdown(group.clock, seconds)
        weak = named.check_version(expected) if is_whole else {}
        number = weak.pop(STRONG, 0) if is_whole else expected
        if self._storage.has_weak_writes() or weak:
            if made.event_id is not None:
                first = await self._parts.copies.find(
                    made.event_id, session, seconds * LOOKUP_RATIO
                )
            if first is None and (is_whole or (number is not None and not is_named)):
                await self._compare_weak_events(weak, timeout)
            timeout = left_s()
        # The strong strand gets a copy of an earlier event: the caller asked for its guarantees.
        done = await self._strong.append(first or made, number, timeout)
        repeated = done.repeated or first is not None
        self._note(done.event, repeated)
        self._storage.saw(done.event, session)
        return AppendReceipt(done.event, "strong", done.term, done.index, True, (), repeated, None)

    def _refuse_reuse(self, request_id: str, value: Any, receipt: AppendReceipt) -> None:
        """Raise `UsageError` if the ID's event has another value, unless this may be a retry."""
        intent = codec.canonical(codec.encode_value(value))
        fingerprint = self._storage.group.once.fingerprint(self._keys.prefix, request_id, intent)
        if receipt.repeated and not isinstance(receipt.event.value, Unreadable):
            first = digest(codec.canonical(codec.encode_value(receipt.event.value)))
            # An event does not say which work appended it, so any earlier attempt may have.
            if not is_repeat(first + fingerprint[DIGEST_BYTES : 2 * DIGEST_BYTES], fingerprint):
                raise fingerprints.reuse_error(f"log {self.name!r}", request_id)

    async def _compare_weak_events(self, expected: Version, timeout: float | None) -> None:
        """Raise `VersionConflict` unless the strands of weak events have these lengths."""
        version = await self._reading.before_stamp(END_STAMP, self._how("latest", None, timeout))
        if {**version, STRONG: 0} != {**expected, STRONG: 0}:
            raise VersionConflict(
                f"log {self.name!r} is at version {version}: pass the result of version() as "
                "expected_version",
                version.get(STRONG, 0),
            )

    def _note(self, event: Event, repeated: bool) -> None:
        self._counts["repeated" if repeated else "appended"] += 1
        self._saw(event)

    def _saw(self, event: Event) -> None:
        """Record an event as seen, so that later events from this host depend on it."""
        if event.number > self._seen.get(event.strand, 0):
            self._seen[event.strand] = event.number

    # --- reading ---------------------------------------------------------------------------------

    async def read(
        self,
        from_: Place = 0,
        to: Place = None,
        *,
        after: Place = None,
        level: ReadLevel | None = None,
        session: Any = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> list[Event]:
        """Read a range of events in order.

        A position is a version dict (`{strand: number}`), a stamp or, in a `latest` or
        linearizable read, the version of a strong event, starting at 1.

        Args:
            from_: The first position to include. Defaults to the start of the log.
            to: The last position to include. Defaults to the end of the log.
            after: Instead of `from_`, read the events that are not in this version, including late
                arrivals. `version_of` computes the version for the next page.
            level: The read level. Defaults to `session` if a session is given, `latest` for a
                strong log, and `local` otherwise.
            session: The session to read in.
            limit: Return only the first this many events, from 1 to 10,000.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.

        Returns:
            The events of the range.

        Raises:
            UsageError: A position or the limit is invalid.
            LimitExceeded: There is no `limit`, and the events exceed 14 MiB.
            Unavailable: The read level could not be satisfied before the deadline.
        """
        check_limit(limit, READ_EVENTS_MAX)
        how = self._how(level, session, timeout)

        async def fetch() -> list[Event]:
            start = await (self._start(from_, how) if after is None else self._after(after, how))
            target = await self._target(to, how)
            found = list[Event]()
            budget = PageBudget(ALL_ROWS)
            async with aclosing(self._reading.walk(start, target, how)) as walk:
                async for event, counts in walk:
                    self._saw(event)
                    if counts:
                        if limit is None and not budget.take(event):
                            raise too_long(_READ, "`async for` over watch()")
                        found.append(event)
                    if len(found) == limit:
                        break
            return found

        return await read_listing(self, (from_, to, after, limit), fetch)

    async def version(
        self, *, level: ReadLevel | None = None, session: Any = None, timeout: float | None = None
    ) -> int | Version:
        """Read the current version of the log.

        Args:
            level: The read level, as for `read`.
            session: The session to read in.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.

        Returns:
            The number of strong events for a `latest` or linearizable read, and otherwise
            `{strand: number}`. If no level is named anywhere, it is that dict whenever the log has
            weak events.

        Raises:
            Unavailable: The read level could not be satisfied before the deadline.
        """
        how = self._how(level, session, timeout)

        async def fetch() -> int | Version:
            if how.is_numbered and (level or self._level):
                await self._storage.wait_for_strong(timeout)
                return self._strong.length()
            version = await self._reading.before_stamp(END_STAMP, how)
            is_count = how.is_numbered and version.keys() <= {STRONG}
            return version.get(STRONG, 0) if is_count else version

        return await read_listing(self, "version", fetch)

    @staticmethod
    def version_of(events: list[Event], before: Mapping[str, int] | None = None) -> Version:
        """Compute the version from which to continue after a read.

        Args:
            events: The events that were read.
            before: The version that was passed as `after` to that read, if any.

        Returns:
            A version to pass as `after` to `read` or `watch`.
        """
        version = dict(before or {})
        for event in events:
            version[event.strand] = max(event.number, version.get(event.strand, 0))
        return version

    def watch[V = Any](
        self,
        from_: Place = None,
        *,
        type: TypeForm[V] = UNTYPED,
        after: Place = None,
        level: ReadLevel | None = None,
        session: Any = None,
    ) -> AsyncGenerator[Event[V]]:
        """Iterate over events, and wait for new ones.

        Each event is delivered once. A late event is delivered when it arrives, even if events with
        later stamps came before it.

        Args:
            from_: The first position to include, as for `read`. By default, only new events are
                delivered.
            type: The type to convert each value to.
            after: Instead of `from_`, resume after this version. See `version_of`.
            level: The read level, as for `read`.
            session: The session to read in.

        Returns:
            An async generator of the events.

        Raises:
            WrongType: A value does not match `type`, or holds an enum member and needs one.
                Iterating again continues after it.
            Unreadable: With `type`, this host cannot decode a value.
            Stopped: The host has stopped.
            Unavailable: The read level could not be satisfied.
        """
        kind = check_type(type)
        return _TypedEvents(self._watch(from_, after, level, session), kind)

    async def _watch(
        self, from_: Place, after: Place, level: ReadLevel | None, session: Any
    ) -> AsyncGenerator[Event]:
        how = self._how(level, session, None)
        if after is not None:
            seen = await self._after(after, how)
        elif from_ is not None:
            seen = await self._start(from_, how)
        else:
            await self._reading.strands(how)
            seen = await self._reading.before_stamp(END_STAMP, how)
        shown = RecentIds()
        with ChangeNotifier(self._storage, self._keys.prefix) as notification:
            while True:
                notification.clear()
                length = self._strong.length()
                async with aclosing(self._reading.walk(dict(seen), Target(), how, shown)) as walk:
                    async for event, counts in walk:
                        seen[event.strand] = event.number
                        self._saw(event)
                        if counts:
                            yield event
                await self._wait(notification, length)

    # --- rebuilding ------------------------------------------------------------------------------

    async def rebuild(
        self,
        fold: FoldFunction,
        initial: Any = None,
        *,
        at: Place | Literal["latest"] = "latest",
        level: ReadLevel | None = None,
        session: Any = None,
        name: str | None = None,
        fold_version: int | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Compute a state by folding the events in order.

        With both `name` and `fold_version`, the log saves snapshots of the state, so that later
        rebuilds fold only the newer events. A state that cannot be stored is recomputed each time.
        Unreadable events are skipped and reported.

        Args:
            fold: A synchronous function from (state, event) to the next state.
            initial: The state before the first event, a storable value.
            at: The last position to include, as for `read`, or `"latest"`.
            level: The read level, as for `read`.
            session: The session to read in.
            name: Identifies the fold among those of this log.
            fold_version: Identifies what the fold computes. Increase it whenever a change to its
                code, or to anything that it uses, could change a result.
            timeout: Seconds to wait. Defaults to the host's `timeout_s`.

        Returns:
            The state after the last included event.

        Raises:
            UsageError: `initial` cannot be stored, `at` is invalid, or `fold_version` has no
                `name`.
            Unavailable: The read level could not be satisfied before the deadline.
        """
        if fold_version is not None and not name:
            raise UsageError(
                f"fold_version={fold_version!r} needs name=, which identifies the fold"
            )
        how = self._how(level, session, timeout)
        latest = partial(self.version, level=level, session=session, timeout=timeout)
        if at == "latest" and (version := take_over_read(self, "rebuild", latest)):
            at = await version  # a body's replay folds the same events
        target = await self._target(None if at == "latest" else at, how)
        return await self._fold_runner.rebuild(
            fold, initial, target, how, name=name, fold_version=fold_version
        )

    # --- positions and levels ---------------------------------------------------------------------

    def _how(self, level: Any, session: Any, timeout: float | None) -> EventReadOptions:
        if level is None:
            strong = self._level in ("strong", None) and session is None
            weak_level = "local" if session is None else "session"
            level = STRONG_READ_LEVEL if strong else weak_level
        return EventReadOptions(level, session, timeout)

    async def _version(self, place: Place, how: EventReadOptions) -> Version:
        if isinstance(place, int) and how.is_number(place):
            return await self._reading.up_to(place, how)
        if isinstance(place, int) or place is None:
            raise UsageError("after= takes a version of the log (log.version_of), not a number")
        return named.check_version(place)

    async def _after(self, place: Place, how: EventReadOptions) -> Version:
        """Like `_version`, for a cursor. A number must not skip the weak events unnoticed."""
        version = await self._version(place, how)
        is_ahead = isinstance(place, int) and place > self._strong.length()
        if is_ahead and self._level is None and version.keys() - {STRONG}:
            raise UsageError(
                f"log {self.name!r} has no strong event {place}, and its other events have no "
                "numbers: pass after= the result of version() or version_of()"
            )
        return version

    async def _start(self, place: Place, how: EventReadOptions) -> Version:
        """Return the version of the log just before a position."""
        if place is None or place == 0:
            return {}
        if isinstance(place, int) and how.is_number(place):
            version = await self._version(place - 1, how)
            # In a log with only weak events, no position is a number.
            if self._level or self._strong.length() or not version.keys() - {STRONG}:
                return await self._after(place - 1, how)
        if isinstance(place, int):
            return await self._reading.before_stamp(place, how)
        return {s: number - 1 for s, number in named.check_version(place).items()}

    @property
    def _resource(self) -> Resource:
        return named_resource(self.name)

    async def _target(self, place: Place, how: EventReadOptions) -> Target:
        if place is None:
            return Target()
        if isinstance(place, int) and not how.is_number(place):
            return Target(stamp=place)
        return Target(version=await self._version(place, how))

    # --- waiting and shutdown ---------------------------------------------------------------------

    async def _wait(self, notification: ChangeNotifier, length: int) -> None:
        """Wait until the log may have new events. `length` is the last known strong version."""
        while not notification.is_set() and self._strong.length() == length:
            self._storage.group.check_running()
            with self._strong.changes() as strong:
                await notification.wait_or(strong.wait)

    async def close(self) -> None:
        """Cancel this host's pending strong appends to the log. This method does not raise."""
        await self._strong.close()

    def statistics(self) -> dict[str, object]:
        """Return this host's statistics for the log.

        Returns:
            `strong_version`, and counters such as `appended_total` and `snapshots_used_total`.
        """
        return {
            "strong_version": self._strong.length(),
            "strong_batches": self._strong.batches,
            **totals(self._counts),
            **totals(self._fold_runner.counts),
        }
