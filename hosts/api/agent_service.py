"""The operations behind `Agents`. `hosts/client/agents.py` has the shared ones for a client.

The Raft group decides every change.
"""

import asyncio
import builtins
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Unpack,
)

from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page, cut, following, size_of
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.errors import (
    AgentNotFound,
    ClusterAtCapacity,
    LeaseExpired,
    NotCommitted,
    QuorateError,
    StartFailed,
    Timeout,
    UnknownClass,
    Unsupported,
)
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import GroupTransport
from quorate.core.machine.commands import Policy
from quorate.hosts.agents.directory.directory import PLACEMENT_WAIT_S, Location
from quorate.hosts.agents.directory.history import AgentHistory
from quorate.hosts.agents.messaging.dead_letters import DeadLetter, ListedLetter, oldest_first
from quorate.hosts.agents.messaging.deferred_tells import (
    check_no_deferred_tell,
    wait_for_deferred_tell,
)
from quorate.hosts.agents.messaging.proxy_types import KnownClass, Starts
from quorate.hosts.agents.model import failed_starts
from quorate.hosts.agents.model.classes import BUILT_IN, Method
from quorate.hosts.agents.model.failed_agents import end_pause, last_pause, still_failed
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.model.start_spec import Spec, encode_meta, meta_of
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.placement import requirements
from quorate.hosts.agents.placement.requirements import Requirements
from quorate.hosts.api import listing
from quorate.hosts.api.listing import AgentFilter, AgentInfo, AgentPages
from quorate.hosts.api.stored_starts import encode_start
from quorate.hosts.topics.topics import Topics

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.messaging.anonymous import AnonymousAgents
    from quorate.hosts.agents.messaging.calls import Calls
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.migration.source import MigrationSource
    from quorate.hosts.agents.model.classes import AgentClass
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.ownership.ownership import Ownership
    from quorate.hosts.agents.placement.placement import Placement
    from quorate.hosts.api.peer_requests import AgentRpc

AGAIN_S: Final = 0.25
NO_LEASE: Final = 1
"""An ID that no lease has, so the start fails if the name turns out to be free after all."""
STOP_PAGE_AGENTS: Final = 500
STOPS_AT_ONCE: Final = 64
REASON_CHARS_MAX: Final = 300


class AgentService:
    """Performs the calls of `Agents` on this host. `Agents` documents the methods."""

    def __init__(
        self,
        context: AgentContext,
        parts: AgentParts,
        *,
        calls: Calls,
        read_letters: Callable[[str | None], builtins.list[ListedLetter | None]],
        anonymous: AnonymousAgents,
        ownership: Ownership,
        placement: Placement,
        migration: MigrationSource,
        remote: AgentRpc,
        topics: Topics,
        reports: Callable[[], builtins.list[Any]],
        statistics: Callable[[], dict[str, Any]],
    ) -> None:
        self.classes = parts.classes
        self.calls = calls
        self.owner_leases = ownership.leases
        self.drain_timeout_s = context.settings.drain_timeout_s
        # A client has none of the following.
        self.group = context.group
        self.hosts = parts.hosts
        self.anonymous = anonymous
        self.ownership = ownership
        self.placement = placement
        self.remote = remote
        self.history = AgentHistory(context.group)
        self.reports = reports
        self.statistics = statistics
        self._now = context.group.clock.monotonic
        self._bindings = parts.bindings
        self._directory = parts.directory
        self._lease = parts.lease
        self._read_letters = read_letters
        self._migration = migration
        self._topics = topics
        self._until = partial(deadline_of, context.group)

    @staticmethod
    def known_class(
        kind: str, methods: Mapping[str, Method], start: Mapping[str, Any] | None, starts: Starts
    ) -> KnownClass | None:
        """Return what a typed proxy must know, or None if an untyped one does the same."""
        if start is not None:
            return KnownClass(methods, starts, kind, partial(encode_start, kind, start))
        return KnownClass(methods) if any(method.signature for method in methods.values()) else None

    def _left_s(self, until: float) -> float:
        return max(0.0, until - self._now())

    def dead_letters(self, name: str | None) -> builtins.list[DeadLetter]:
        return [*oldest_first(self._read_letters(name), name)]

    async def start(
        self,
        cls: Any,
        name: str,
        start: dict[str, Any],
        *,
        on_conflict: Policy,
        until: float,
        request_id: str | None,
        retry: Retry | int | None,
    ) -> None:
        """`start` holds every option of `Start`."""
        kind, version, starting = await self._class_now(cls, until)
        known = self.classes.get(kind)
        owner = start["owner"]
        meta = start["meta"]
        args = start["args"]
        if isinstance(owner, AgentHooks) and owner.kind == BUILT_IN:
            # A failing constructor also fails the start.
            starting = starting or (known is not None and known.cls.__init__ is not object.__init__)
        await self._topics.declared.wait(until)
        demand = requirements.demand(
            kind,
            version,
            memory_mb=None if known is None else known.cls.memory_mb,
            resources=start["resources"],
            hints=start["hints"],
            needs=start["needs"],
        ).to_plain()
        place_until = 0.0
        if (place_within := start["place_within"]) is not None:
            await self.group.read_time_ms(self._left_s(until))
            place_until = self.group.time.now_ms() / 1000 + place_within
        spec = Spec(version, args, demand, start["partition"] or "", place_until)
        data = spec.encoded()
        meta_data = encode_meta(meta)
        owners = await self.ownership.owners_of(owner, until)
        intent = [kind, args, meta] if request_id else None
        once = self.group.once
        request = once.name(request_id, retry)

        async def attempt(left_s: float) -> None:
            until = self._now() + left_s
            tries = 0
            if request is not None:
                await self.group.read_point("linearizable", left_s)
            while True:
                tries += 1
                thing = f"agent\0{name}\0start\0{tries}"
                host = ""
                lease = 0
                if request is None or not once.is_done(thing, request):
                    host, lease = await self._place(name, spec, on_conflict, until)
                left_s = until - self._now()
                if left_s <= 0:
                    raise Timeout(f"agent {name!r} was not started in time; nothing was changed")
                status = "unplaced" if not host else "starting" if starting else "placed"
                try:
                    record, _ = await self._bindings.start(
                        name,
                        kind,
                        data,
                        meta_data,
                        host=host,
                        lease=lease,
                        status=status,
                        owners=owners,
                        orphan=start["on_orphan"],
                        policy=on_conflict,
                        timeout=left_s,
                        once=None if request is None else (thing, request, intent),
                    )
                    break
                except LeaseExpired:  # the chosen host has just lost its lease
                    self.hosts.refresh()
                    await self._directory.wait(name, until, 0.05)
            if record.status != "placed":
                # A failed start does not bring back the agent that it replaced.
                with OutcomeTracker(may_be_applied=on_conflict == "replace"):
                    await self._started(record, until)

        left_s = self._left_s(until)
        await once.again(attempt, timeout=left_s, request_id=request, retry=retry)

    async def _class_now(self, cls: type[AgentHooks] | str, until: float) -> tuple[str, int, bool]:
        """Like `_class`, but also sees classes that any host registered before this call."""
        try:
            return self._class(cls)
        except UnknownClass:
            if not isinstance(cls, str):
                raise
        await self.remote.hear_hosts(until)
        return self._class(cls)

    def _class(self, cls: type[AgentHooks] | str) -> tuple[str, int, bool]:
        """Return (kind, version, whether the start runs user code).

        A kind that is unknown here is accepted if another host has registered it.
        """
        if isinstance(cls, str) and self.classes.get(cls) is None:
            for row in self.hosts.rows.values():
                if cls in row.classes:
                    return cls, 1, True
        found: AgentClass = self.classes.of(cls)
        return found.kind, found.cls.version, "on_start" in found.overrides

    async def _place(
        self, name: str, spec: Spec, on_conflict: str, until: float
    ) -> tuple[str, int]:
        """Choose a host. Returns (host, lease), or ("", 0) if the agent must wait for capacity."""
        present = self._directory.lookup(name)
        if present is not None and on_conflict != "replace" and present.host:
            return present.host, NO_LEASE  # the Raft group decides whether the name is taken
        while not self.hosts.rows:  # the cluster has just started
            if not await self._directory.wait(name, until, AGAIN_S):
                self.hosts.refresh()
            if self._now() >= until:
                raise NotCommitted("no host of the cluster runs agents yet; nothing was changed")
        if (demand := Requirements.from_plain(spec.demand)).host:
            await self.remote.hear_host(demand.host, demand.kind, demand.version, until)
        try:
            row = self.placement.choose(name, spec)
        except ClusterAtCapacity:  # a class or capacity may have just been added
            await self.remote.hear_hosts(until)
            try:
                row = self.placement.choose(name, spec)
            except ClusterAtCapacity:
                if not spec.place_until:
                    raise
                return "", 0
        return row.id, row.lease

    async def _started(self, record: AgentRecord, until: float) -> None:
        """Wait until the start has succeeded or failed."""
        name = record.name
        while True:
            now = self._directory.lookup(name)
            if now is None or now.life != record.life:
                why = self.ownership.why_ended(name) or "it was stopped meanwhile"
                if why.startswith("no capacity"):
                    raise ClusterAtCapacity(f"agent {name!r}: {why}")
                raise failed_starts.error_of(name, why)
            if now.status == "placed":
                return
            if now.status == "failed":
                error = StartFailed(f"agent {name!r} did not start: it is marked as failed")
                error.outcome = "unknown"  # its name stays taken
                raise error
            if failed_starts.is_lost_start(self.group.machine, now):
                raise failed_starts.host_lost(name)
            with OutcomeTracker(may_be_applied=True):
                has_changed = await self._directory.wait(name, until)
            if not has_changed and self._now() >= until:
                text = f"agent {name!r} is still {now.status} at the deadline"
                why = self._directory.why_unplaced(name)
                raise Timeout(f"{text}: {why}" if why else text, outcome="unknown")

    def _begin_write(self, change: WriteKeywords) -> str | None:
        """Give all attempts of a write one request ID, in `change`, and return it.

        Raises `UsageError` on another event loop.
        """
        self.group.own_loop.check()
        request = self.group.once.name(change.get("request_id"), change.get("retry"))
        change["request_id"] = request
        return request

    async def stop(
        self,
        name: str,
        reason: str,
        life: int = 0,
        epoch: int = 0,
        /,
        **change: Unpack[WriteKeywords],
    ) -> bool:
        """Raises `NotFound` if `life` or `epoch` is given and the agent has another."""
        await wait_for_deferred_tell(current_turn.get(), name, change.get("timeout"))
        check_no_deferred_tell(current_turn.get(), name, "stop()")
        request = self._begin_write(change)

        async def attempt(left_s: float) -> bool:
            until = self._now() + left_s
            record = self._directory.lookup(check_name(name))
            if record is None:  # it may have been started elsewhere a moment ago
                await self.remote.catch_up(until)
                record = self._directory.lookup(name)
            left_s = self._left_s(until)
            once = None if request is None else (f"agent\0{name}\0stop", request, None)
            died = await self._bindings.stop(
                name,
                epoch=epoch,
                life=life,
                reason=reason[:REASON_CHARS_MAX],
                timeout=left_s,
                once=once,
            )
            present = self._directory.lookup(name)
            if present is not None and record is not None and present.life == record.life:
                return died > 0  # the request was applied before this incarnation started
            ended = self._directory.ended(name)
            if ended is not None and record is not None and ended.life == record.life:
                record = ended  # it may have moved since
            if record is not None:
                await self.remote.wait_gone(record, until)
            return died > 0

        return await self.group.once.again(attempt, **change)

    async def stop_matching(self, text: str, reason: str, **change: Unpack[WriteKeywords]) -> int:
        attempt = partial(self._stop_matching, text, reason, self._begin_write(change))
        return await self.group.once.again(attempt, **change)

    async def _stop_matching(
        self, text: str, reason: str, request: str | None, left_s: float
    ) -> int:
        until = self._now() + left_s
        await self.remote.catch_up(until)
        newest = self.group.machine.revision
        if request is not None:
            thing = f"agents\0{text}\0stop"
            newest = await self.group.once.first(thing, request, newest, until - self._now())
        after = ""
        stopped = 0
        while page := self.list(text, "", AgentFilter(), after, STOP_PAGE_AGENTS):
            left_s = self._left_s(until)
            old = [one.name for one in page if request is None or one.life <= newest]
            work = [self.stop(name, reason, timeout=left_s) for name in old]
            with OutcomeTracker(may_be_applied=stopped > 0 or len(work) > 1):
                stopped += sum(await _all(work))
            after = page[-1].name
        return stopped

    async def restart(self, name: str, **change: Unpack[WriteKeywords]) -> bool:
        self._begin_write(change)

        async def attempt(left_s: float) -> bool:
            until = self._now() + left_s
            await self.remote.catch_up(until)
            record = self._directory.lookup(check_name(name))
            if record is None:
                raise AgentNotFound(f"agent {name!r} does not exist")
            if is_failed := record.status == "failed":
                if last_pause(self.group, record):  # its callers wait for it, as for a new agent
                    await self.group.propose(end_pause(record.life), 64, left_s)
                await self._bindings.restart(record, self._left_s(until))
            return is_failed

        return await self.group.once.again(attempt, **change)

    async def restart_in_place(self, name: str, old_epoch: int, why: str, timeout: float) -> None:
        """Replace a failed or running instance of `old_epoch`, and wait for `on_activate`.

        The agent keeps its life and state. The call is idempotent. Raises `QuorateError`.
        """
        until = self._until(timeout)
        while True:
            record = self._directory.lookup(name)
            if record is None:
                raise AgentNotFound(f"agent {name!r} does not exist")
            if record.status == "failed":
                if record.epoch > old_epoch:
                    raise still_failed(name)
                await self.restart(name, timeout=self._left_s(until))
            elif self._directory.runs(record):
                # A host of 0.5.0 keeps a running instance, and activates any other on demand.
                with suppress(Unsupported):
                    await self.remote.restart(record, old_epoch, why, until)
                return
            if self._directory.lookup(name) == record:
                await self._directory.wait(name, until, AGAIN_S)
            if self._now() >= until:
                raise Timeout(f"agent {name!r} has not restarted yet")

    async def move(
        self, name: str, to: str, strategy: str | None, **change: Unpack[WriteKeywords]
    ) -> Location:
        self._begin_write(change)
        return await self.group.once.again(
            partial(self._migration.move, name, to, strategy), **change
        )

    async def update_meta(self, name: str, meta: Any, **change: Unpack[WriteKeywords]) -> None:
        data = encode_meta(meta)
        request = self._begin_write(change)
        record = None if request is None else (f"agent\0{name}\0meta", request, [meta])
        await self.group.once.again(
            lambda left_s: self._bindings.update(name, meta=data, timeout=left_s, once=record),
            **change,
        )

    def look(self, name: str) -> Location | None:
        record = self._directory.lookup(name)
        return None if record is None else self._directory.location(record)

    async def whereis(self, timeout: float | None, name: str) -> Location:
        until = self._until(timeout)
        known = self.look(name)
        try:
            _, shown = await self._found(name, until)
        except AgentNotFound:
            raise
        except QuorateError:
            place = self.look(name) or known
            if place is None:
                raise
            return place
        return Location(str(shown["host"]), int(shown["epoch"]), str(shown["status"]))

    async def _found(self, name: str, until: float) -> tuple[AgentRecord, dict[str, Any]]:
        """Return the agent's record and its host's description of it.

        If the host does not confirm the record, the record may be stale, so this host catches up
        and asks again. Raises `AgentNotFound`, `Unavailable`.
        """
        await self._directory.wait_placed([name], (self._now() + until) / 2)
        record = self._directory.lookup(name)
        shown: dict[str, Any] | None = None
        if record is not None and self._directory.runs(record):
            with suppress(QuorateError):
                shown = await self.remote.describe(name, record, until)
            if shown is not None and shown["status"] != "recovering":
                return record, shown
        try:
            await self.remote.catch_up(until)
        except QuorateError:
            if record is None or shown is None:
                raise
            return record, shown
        record = self._directory.lookup(name)
        if record is None:
            raise AgentNotFound(f"agent {name!r} does not exist")
        return record, await self.remote.describe(name, record, until)

    async def describe(self, timeout: float | None, name: str) -> dict[str, Any]:
        return (await self._found(name, self._until(timeout)))[1]

    async def inspect(
        self, timeout: float | None, name: str, limit: int, hold_s: int = 0
    ) -> dict[str, Any]:
        until = self._until(timeout)
        while True:
            record, _ = await self._found(name, until)
            try:
                return await self.remote.state(name, record, limit, until, hold_s)
            except NotCommitted:  # it may be moving
                has_moved = self._directory.lookup(name) != record
                if not (has_moved or await self._directory.wait(name, until, PLACEMENT_WAIT_S)):
                    raise

    def list(
        self, pattern: str | None, prefix: str, wanted: AgentFilter, after: str, limit: int | None
    ) -> AgentPages:
        is_all = wanted.is_empty
        agents = partial(self.group.machine.agents, prefix, pattern=pattern)

        def scan_size(limit: int) -> int:
            return limit if is_all else listing.SCAN_AGENTS

        def read(after: str, limit: int) -> Page[AgentInfo]:
            size = scan_size(limit)
            records: builtins.list[AgentRecord] = []

            def candidates() -> Iterator[AgentRecord]:
                """Read in growing batches, because the page may be full after the first."""
                while count := min(size - len(records), limit + 1 + len(records)):
                    batch = agents(limit=count, after=records[-1].name if records else after)
                    records.extend(batch)
                    yield from batch
                    if len(batch) < count:
                        return

            rows, more = cut(
                (one for one in candidates() if is_all or wanted.matches(self._info(one))),
                limit,
                size=lambda r: size_of((r.name, r.kind, r.host, r.meta, r.owners)),
            )
            last = rows[-1].name if more else following(records, size, lambda row: row.name)
            return Page(map(self._info, rows), last, self.group.machine.revision + 1)

        def catch_up() -> Awaitable[None]:
            return self.remote.catch_up(self._until(None))

        async def scan(after: str, limit: int) -> Page[AgentInfo]:
            """Read a page, once the dormant agents of a host that has gone have a new one."""
            if wanted.status != "recovering" and self._directory.has_ended_leases():
                anywhere = wanted._replace(host=None, status=None)
                records = agents(limit=scan_size(limit), after=after)
                names = [record.name for record in records if anywhere.matches(self._info(record))]
                await self._directory.wait_placed(names, self._until(None))
            return read(after, limit)

        current = scan if is_all else partial(listing.fill, scan)
        return LocalPages(read, catch_up, current, after, limit, "agents.list", is_snapshot=is_all)

    def _info(self, record: AgentRecord) -> AgentInfo:
        place = self._directory.location(record)
        return AgentInfo(
            record.name,
            record.kind,
            record.host,
            record.epoch,
            record.life,
            place.status,
            meta_of(record.meta),
            record.owners,
        )

    async def ready(self, until: float) -> None:
        if not await self._lease.wait_valid(until):
            raise Timeout(f"host {self.group.host_id!r} is not ready to run agents yet")
        await self._topics.declared.wait(until)


def deadline_of(group: GroupTransport, timeout: float | None) -> float:
    """Return the deadline of a call that starts now. Raises `UsageError` on another loop."""
    group.own_loop.check()
    return group.clock.monotonic() + group.seconds(timeout)


async def _all(work: Iterable[Coroutine[Any, Any, bool]]) -> list[Any]:
    """Await the coroutines with limited concurrency. Raise the first error after all have ended."""
    limit = asyncio.Semaphore(STOPS_AT_ONCE)

    async def one(each: Coroutine[Any, Any, bool]) -> bool:
        async with limit:
            return await each

    results = await asyncio.gather(*map(one, work), return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return results
