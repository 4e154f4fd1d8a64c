"""`host.agents`: the API for starting, finding, moving and stopping the agents of a cluster.

This module validates arguments. The Raft group decides every change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    TypedDict,
    TypeVar,
    Unpack,
    cast,
    overload,
)

from quorate.core.calls.background_calls import resends_refusals, wait_for_earlier_turns
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page, check_limit, cut, following, size_of
from quorate.core.calls.public_api import PublicApi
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
    UsageError,
)
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.watch import Watch, first_revision
from quorate.core.machine import patterns
from quorate.core.machine.commands import Policy
from quorate.core.system.fence import unfenced
from quorate.core.values.typed import UNTYPED, TypeForm, V
from quorate.hosts.agents.directory.directory import PLACEMENT_WAIT_S, Location
from quorate.hosts.agents.directory.history import AgentHistory
from quorate.hosts.agents.messaging.dead_letters import DeadLetter, oldest_first
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.messaging.proxy_types import KnownClass
from quorate.hosts.agents.model import failed_starts
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.failed_agents import end_pause, last_pause
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.names import check_name, home_of
from quorate.hosts.agents.model.start_spec import Spec, encode_meta, meta_of
from quorate.hosts.agents.ownership.owner_links import check_link
from quorate.hosts.agents.placement import requirements
from quorate.hosts.agents.placement.requirements import Requirements
from quorate.hosts.api import listing
from quorate.hosts.api.ignored_args import IgnoredArgsCheck
from quorate.hosts.api.listing import AgentInfo, AgentPages
from quorate.hosts.api.start_plans import START_S, Blueprint
from quorate.hosts.api.stored_starts import encode_start
from quorate.hosts.queues.handler_runner import Stage
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.queue import Queue, QueueOptions, Work
from quorate.hosts.topics.topic import Topic
from quorate.hosts.topics.topic_service import TopicService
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
    from quorate.hosts.runs.runs import Runs

A = TypeVar("A", bound=AgentHooks)
C = TypeVar("C", bound=type[AgentHooks])

POLICIES: Final = ("fail", "use_existing", "replace")
ORPHANS: Final = ("stop", "continue", "adopt")
PARTITIONS: Final = ("pause_minority", "degraded", "split_brain")
LIST_AGENTS_MAX: Final = 10_000
AGAIN_S: Final = 0.25
NO_LEASE: Final = 1
"""An ID that no lease has, so the start fails if the name turns out to be free after all."""
STOP_PAGE_AGENTS: Final = 500
STOPS_AT_ONCE: Final = 64
REASON_CHARS_MAX: Final = 300
PROXIES_KEPT: Final = 10_000


class Start(TypedDict, total=False):
    """The options for starting an agent that does not exist yet. See `Agents.start`."""

    owner: Any
    on_orphan: str
    resources: Mapping[str, float] | None
    hints: Mapping[str, Any] | None
    needs: Mapping[str, str] | None
    partition: str | None
    meta: Any
    args: Mapping[str, Any] | None
    place_within: float | None


class Agents(PublicApi):
    """Starts, finds, moves and stops the agents (actors) of the cluster.

    Use it as `host.agents`, or as `self.agents` inside an agent. Every host gives the same view. A
    call that you await reflects everything that was acknowledged earlier on any host. A call that
    you do not await reads this host's local copy, which may lag slightly. All timeouts are in
    seconds.

    Example:
        ```python
        class Cart(quorate.Agent):
            async def add(self, sku: str) -> None:
                await self.state.put(sku, 1)


        async def shop(host: quorate.Host) -> None:
            await host.agents.start(Cart, "cart:7")
            await host.agents.get("cart:7").add("apple")
            async for agent in host.agents.list("cart:*"):
                print(agent.name, agent.host)
            await host.agents.stop("cart:7")
        ```
    """

    _quorate_hidden = "given given_now"

    def __init__(
        self,
        context: AgentContext,
        parts: AgentParts,
        *,
        calls: Calls,
        dead_letters: Callable[[str | None], list[DeadLetter | None]],
        anonymous: AnonymousAgents,
        ownership: Ownership,
        placement: Placement,
        migration: MigrationSource,
        remote: AgentRpc,
        topics: Topics,
        reports: Callable[[], list[Any]],
        statistics: Callable[[], dict[str, Any]],
        jobs: Jobs,
    ) -> None:
        self._host_id = context.host_id
        self._group = context.group
        self._now = context.group.clock.monotonic
        self._classes = parts.classes
        self._bindings = parts.bindings
        self._hosts = parts.hosts
        self._directory = parts.directory
        self._lease = parts.lease
        self._calls = calls
        self._dead_letters = dead_letters
        self._anonymous = anonymous
        self._ownership = ownership
        self._placement = placement
        self._migration = migration
        self._remote = remote
        self._topics = topics
        self._drain_timeout_s = context.settings.drain_timeout_s
        self._reports = reports
        self._queue = partial(Queue[Any], context.group, jobs)
        self._topic: Callable[..., Topic[Any]] = partial(Topic, context.group, TopicService(topics))
        self._statistics = statistics
        self._proxies: dict[object, AgentProxy] = {}
        self._given_args = IgnoredArgsCheck(context.group.own_loop, self.get)
        self._history = AgentHistory(context.group)

    def _until(self, timeout: float | None) -> float:
        """Return the deadline of a call that starts now. Raises `UsageError` on another loop."""
        self._group.own_loop.check()
        return self._now() + self._group.seconds(timeout)

    # --- classes ----------------------------------------------------------------------------------

    @overload
    def register(self, cls: C) -> C: ...
    @overload
    def register(self, cls: str) -> str: ...
    def register(self, cls: Any) -> Any:
        """Allow this host to run agents of a class, and announce that to the other hosts.

        This method also works as a class decorator.

        Args:
            cls: A subclass of `Agent`, or its import path as `"module:Class"`.

        Returns:
            `cls`, unchanged.

        Raises:
            UsageError: The class definition is invalid.
            UnknownClass: The import path cannot be loaded.
        """
        self._group.own_loop.call(lambda: self._classes.register(cls))
        return cls

    def register_any(self) -> None:
        """Let users of the admin API start agents of any class that this host can import.

        Importing a class runs the code of its module, so enable this only for trusted users.
        """
        self._classes.any = True

    def given(self, text: str) -> str:
        """Resolve a class name from an external caller to a registered kind.

        Args:
            text: A kind, or `"module:Class"`.

        Returns:
            The kind of the class.

        Raises:
            UnknownClass: No host of the cluster has registered the class.
        """
        if (found := self._classes.given(text)) is not None:
            return found.kind
        if text not in (known := self.classes()):
            raise UnknownClass(
                f"no host of this cluster has registered the class {text!r} (registered: "
                f"{', '.join(known) or 'none'}): start a host with --agents module:Class, or call "
                "host.agents.register(...) there"
            )
        return text

    async def given_now(self, text: str, *, timeout: float | None = None) -> str:
        """Like `given`, but also sees the classes that any host registered before this call."""
        try:
            return self.given(text)
        except UnknownClass:
            await self._remote.hear_hosts(self._until(timeout))
        return self.given(text)

    def kinds(self) -> list[str]:
        """List the agent classes that this host can run.

        Returns:
            The kind of each class, sorted.
        """
        return sorted({one.kind for one in self._classes.all()} - {BUILT_IN})

    def classes(self) -> dict[str, dict[str, int]]:
        """List the agent classes that are registered in the cluster.

        Returns:
            For each kind, a mapping from host ID to the version of the class on that host.
        """
        found: dict[str, dict[str, int]] = {}
        for row in self._hosts.rows.values():
            for kind, version in sorted(row.classes.items()):
                found.setdefault(kind, {})[row.id] = version
        found.pop(BUILT_IN, None)
        return dict(sorted(found.items()))

    # --- starting ---------------------------------------------------------------------------------

    @unfenced
    @resends_refusals
    async def start(
        self,
        cls: type[A] | A | str,
        name: str,
        *,
        owner: Any = None,
        link: bool = False,
        on_conflict: Policy = "fail",
        on_orphan: str = "stop",
        resources: Mapping[str, float] | None = None,
        hints: Mapping[str, Any] | None = None,
        needs: Mapping[str, str] | None = None,
        partition: str | None = None,
        meta: Any = None,
        args: Mapping[str, Any] | None = None,
        place_within: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> A:
        """Start a named agent on a host with enough capacity, and wait for its `on_start`.

        Args:
            cls: The agent class, its kind, `"module:Class"`, a `Pool` or a `Supervisor`. A class is
                registered on this host if necessary.
            name: A name that is unique in the cluster: up to 256 bytes of printable characters,
                without `*`, a leading `~`, or leading or trailing whitespace.
            owner: An agent (proxy or name), a lease (or its ID), a session, an asyncio task, or a
                list of these. The agent dies with its last owner. By default it has no owner.
            link: Whether the agent's death cancels its owner's block, which then raises
                `AgentLost`. The owner must be a session whose `async with` block is running.
            on_conflict: What to do if the name is in use. `"fail"` raises `NameTaken`.
                `"use_existing"` adds the owners to the existing agent and returns its proxy.
                `"replace"` stops the existing agent, which deletes its state unless its class sets
                `keep_state`.
            on_orphan: What to do when the last owner is gone: `"stop"` the agent, let it
                `"continue"`, or have its owner's owners `"adopt"` it.
            resources: The amounts to reserve on its host, such as `{"memory_mb": 64}`.
            hints: Placement preferences: `host`, `near`, `avoid` and `spread`.
            needs: The labels that its host must have, such as `{"zone": "eu"}`.
            partition: Overrides the class's partition policy: `"pause_minority"`, `"degraded"` or
                `"split_brain"`.
            meta: Metadata that `list` and `find` show; at most 4 KiB.
            args: The values for `self.args`; at most 64 KiB together with the other options.
            place_within: Seconds to wait for capacity. By default the call fails immediately.
            timeout: Seconds to wait for the start. Defaults to the host's `timeout_s`, or to 60 for
                a `Pool` or a `Supervisor`.
            request_id: Makes the call idempotent: a repeat starts no second incarnation.
            retry: The number of attempts, or a `Retry`, for transient failures. All attempts share
                one request ID.

        Returns:
            A proxy for the agent.

        Raises:
            NameTaken: The name is in use and `on_conflict` is `"fail"`.
            OwnerDead: An owner no longer exists.
            ClusterAtCapacity: No host satisfies `resources` and `needs`.
            UnknownClass: The class is not registered and cannot be loaded.
            StartFailed: The agent's constructor, `on_start` or `on_activate` failed.
            UsageError: An argument is invalid.
            Unavailable: The cluster did not answer in time.
        """
        check_name(name)
        check_link(link, owner)
        _one_of("on_conflict", on_conflict, POLICIES)
        _one_of("on_orphan", on_orphan, ORPHANS)
        if partition is not None:
            _one_of("partition", partition, PARTITIONS)
        what: Any = cls
        if isinstance(cls, Blueprint):
            what, args, timeout = BUILT_IN, cls.as_args(self._classes, args), timeout or START_S
        try:
            args = dict(args or {})
        except TypeError, ValueError:
            raise UsageError(
                f"args= must be a dict, which the agent reads as self.args, not {args!r:.60}"
            ) from None
        until = self._until(timeout)
        kind, version, starting = await self._class_now(what, until)
        known = self._classes.get(kind)
        if isinstance(owner, AgentHooks) and owner.kind == BUILT_IN:
            # A failing constructor also fails the start.
            starting = starting or (known is not None and known.cls.__init__ is not object.__init__)
        await self._topics.declared.wait(until)
        memory_mb = None if known is None else known.cls.memory_mb
        demand = requirements.demand(
            kind, version, memory_mb=memory_mb, resources=resources, hints=hints, needs=needs
        ).to_plain()
        place_until = 0.0
        if place_within is not None:
            await self._group.read_time_ms(max(0.0, until - self._now()))
            place_until = self._group.time.now_ms() / 1000 + place_within
        spec = Spec(version, args, demand, partition or "", place_until)
        data, meta_data = spec.encoded(), encode_meta(meta)
        owners = await self._ownership.owners_of(owner, until)
        intent = [kind, args, meta] if request_id else None
        once = self._group.once
        request = once.name(request_id, retry)

        async def attempt(left_s: float) -> None:
            until, tries = self._now() + left_s, 0
            if request is not None:
                await self._group.read_point("linearizable", left_s)
            while True:
                tries += 1
                thing = f"agent\0{name}\0start\0{tries}"
                host, lease = "", 0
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
                        orphan=on_orphan,
                        policy=on_conflict,
                        timeout=left_s,
                        once=None if request is None else (thing, request, intent),
                    )
                    break
                except LeaseExpired:  # the chosen host has just lost its lease
                    self._hosts.refresh()
                    await self._directory.wait(name, min(until, self._now() + 0.05))
            if record.status != "placed":
                # A failed start does not bring back the agent that it replaced.
                with OutcomeTracker(may_be_applied=on_conflict == "replace"):
                    await self._started(record, until)

        left_s = max(0.0, until - self._now())
        await once.again(attempt, timeout=left_s, request_id=request, retry=retry)
        if link:
            await self._ownership.leases.link(self, name, cast(Any, owner), until)
        if on_conflict == "use_existing":
            self._check_args(cls, name, args)
        return cast(A, self._known(cls, name, None))

    async def _class_now(self, cls: type[AgentHooks] | str, until: float) -> tuple[str, int, bool]:
        """Like `_class`, but also sees classes that any host registered before this call."""
        try:
            return self._class(cls)
        except UnknownClass:
            if not isinstance(cls, str):
                raise
        await self._remote.hear_hosts(until)
        return self._class(cls)

    def _class(self, cls: type[AgentHooks] | str) -> tuple[str, int, bool]:
        """Return (kind, version, whether the start runs user code).

        A kind that is unknown here is accepted if another host has registered it.
        """
        if isinstance(cls, str) and self._classes.get(cls) is None:
            for row in self._hosts.rows.values():
                if cls in row.classes:
                    return cls, 1, True
        found: AgentClass = self._classes.of(cls)
        return found.kind, found.cls.version, "on_start" in found.overrides

    async def _place(
        self, name: str, spec: Spec, on_conflict: str, until: float
    ) -> tuple[str, int]:
        """Choose a host. Returns (host, lease), or ("", 0) if the agent must wait for capacity."""
        present = self._directory.lookup(name)
        if present is not None and on_conflict != "replace" and present.host:
            return present.host, NO_LEASE  # the Raft group decides whether the name is taken
        while not self._hosts.rows:  # the cluster has just started
            if not await self._directory.wait(name, min(until, self._now() + AGAIN_S)):
                self._hosts.refresh()
            if self._now() >= until:
                raise NotCommitted("no host of the cluster runs agents yet; nothing was changed")
        if (demand := Requirements.from_plain(spec.demand)).host:
            await self._remote.hear_host(demand.host, demand.kind, demand.version, until)
        try:
            row = self._placement.choose(name, spec)
        except ClusterAtCapacity:  # a class or capacity may have just been added
            await self._remote.hear_hosts(until)
            try:
                row = self._placement.choose(name, spec)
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
                why = self._ownership.why_ended(name) or "it was stopped meanwhile"
                if why.startswith("no capacity"):
                    raise ClusterAtCapacity(f"agent {name!r}: {why}")
                raise failed_starts.error_of(name, why)
            if now.status == "placed":
                return
            if now.status == "failed":
                error = StartFailed(f"agent {name!r} did not start: it is marked as failed")
                error.outcome = "unknown"  # its name stays taken
                raise error
            if failed_starts.is_lost_start(self._group.machine, now):
                raise failed_starts.host_lost(name)
            with OutcomeTracker(may_be_applied=True):
                has_changed = await self._directory.wait(name, until)
            if not has_changed and self._now() >= until:
                text = f"agent {name!r} is still {now.status} at the deadline"
                why = self._directory.why_unplaced(name)
                raise Timeout(f"{text}: {why}" if why else text, outcome="unknown")

    async def spawn(self, cls: type[A], *, args: Mapping[str, Any] | None = None) -> A:
        """Create an unnamed, short-lived agent on this host.

        The agent is not in the directory and has no `self.state`. It ends with the turn or task
        that created it.

        Args:
            cls: The agent class.
            args: The values for `self.args`.

        Returns:
            A proxy for the agent.

        Raises:
            StartFailed: The agent's constructor or one of its start hooks failed.
            Refused: This host already has 100,000 unnamed agents.
            UsageError: The class definition is invalid.
        """
        self._group.own_loop.check()
        await wait_for_earlier_turns()
        return cast(A, await self._anonymous.spawn(cls, dict(args or {})))

    # --- stopping ---------------------------------------------------------------------------------

    async def stop(
        self,
        name: str,
        reason: str = "stopped",
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> bool:
        """Stop an agent, together with the agents that depend on it as owner or through a link.

        When the call returns, the name is free and the agent's host accepts no more messages for
        it.

        Args:
            name: The name of the agent.
            reason: Passed to `on_stop` and to monitors. It is truncated to 300 characters.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: Makes the call idempotent: a repeat does not stop a later incarnation.
            retry: The number of attempts, or a `Retry`, for transient failures. All attempts share
                one request ID.

        Returns:
            Whether the agent existed.

        Raises:
            UsageError: An argument is invalid.
            Unavailable: The cluster did not answer in time.
        """
        return await self._stop(
            name, reason, 0, timeout=timeout, request_id=request_id, retry=retry
        )

    async def _stop(
        self, name: str, reason: str, life: int, **change: Unpack[WriteKeywords]
    ) -> bool:
        """Like `stop`, but raise `NotFound` if `life` is given and the agent has another."""
        self._until(change.get("timeout"))
        request = self._group.once.name(change.get("request_id"), change.get("retry"))
        change["request_id"] = request

        async def attempt(left_s: float) -> bool:
            until = self._now() + left_s
            await self._calls.guaranteed.release_before_stop(name, until)
            record = self._directory.lookup(check_name(name))
            if record is None:  # it may have been started elsewhere a moment ago
                await self._remote.catch_up(until)
                record = self._directory.lookup(name)
            left_s = max(0.0, until - self._now())
            once = None if request is None else (f"agent\0{name}\0stop", request, None)
            died = await self._bindings.stop(
                name, life=life, reason=reason[:REASON_CHARS_MAX], timeout=left_s, once=once
            )
            present = self._directory.lookup(name)
            if present is not None and record is not None and present.life == record.life:
                return died > 0  # the request was applied before this incarnation started
            ended = self._directory.ended(name)
            if ended is not None and record is not None and ended.life == record.life:
                record = ended  # it may have moved since
            if record is not None:
                await self._remote.wait_gone(record, until)
            return died > 0

        return await self._group.once.again(attempt, **change)

    async def stop_matching(
        self,
        text: str,
        reason: str = "stopped",
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> int:
        """Stop all agents whose names match a pattern: those that `list` returns for it.

        Args:
            text: A pattern with at least one `*`, which matches any characters, as in "user:7:*".
            reason: Passed to `on_stop` and to monitors.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: Makes the call idempotent: a repeat stops the remaining agents, but none
                that were started after the first call.
            retry: The number of attempts, or a `Retry`, for transient failures. All attempts share
                one request ID.

        Returns:
            The number of agents that were stopped.

        Raises:
            UsageError: `text` has no `*`.
            Unavailable: The cluster did not answer in time. Some agents may have been stopped.
        """
        if "*" not in text:
            raise UsageError(
                f"the pattern {text!r:.60} has no '*', so nothing was stopped: use stop() for one "
                "agent, or a pattern such as 'user:7:*'"
            )
        self._until(timeout)
        once = self._group.once
        request = once.name(request_id, retry)
        attempt = partial(self._stop_matching, text, reason, request=request)
        return await once.again(attempt, timeout=timeout, request_id=request, retry=retry)

    async def _stop_matching(
        self, text: str, reason: str, left_s: float, request: str | None
    ) -> int:
        until = self._now() + left_s
        await self._remote.catch_up(until)
        newest = self._group.machine.revision
        if request is not None:
            thing = f"agents\0{text}\0stop"
            newest = await self._group.once.first(thing, request, newest, until - self._now())
        after, stopped = "", 0
        while page := self.list(text, limit=STOP_PAGE_AGENTS, after=after):
            left_s = max(0.0, until - self._now())
            old = [one.name for one in page if request is None or one.life <= newest]
            work = [self.stop(name, reason, timeout=left_s) for name in old]
            with OutcomeTracker(may_be_applied=stopped > 0 or len(work) > 1):
                stopped += sum(await _all(work))
            after = page[-1].name
        return stopped

    async def restart(self, name: str, **change: Unpack[WriteKeywords]) -> bool:
        """Restart an agent that is marked as failed. It keeps its state, owners and reminders.

        This also ends the quarantine of an agent that has crashed its hosts.

        Args:
            name: The name of the agent.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Returns:
            Whether the agent was marked as failed. If it was not, nothing is changed.

        Raises:
            AgentNotFound: The agent does not exist.
            Unavailable: The cluster did not answer in time.
        """
        self._until(change.get("timeout"))

        async def attempt(left_s: float) -> bool:
            until = self._now() + left_s
            await self._remote.catch_up(until)
            record = self._directory.lookup(check_name(name))
            if record is None:
                raise AgentNotFound(f"agent {name!r} does not exist")
            if is_failed := record.status == "failed":
                if last_pause(self._group, record):  # its callers wait for it, as for a new agent
                    await self._group.propose(end_pause(record.life), 64, left_s)
                await self._bindings.restart(record, max(0.0, until - self._now()))
            return is_failed

        return await self._group.once.again(attempt, **change)

    # --- moving -----------------------------------------------------------------------------------

    async def move(
        self, name: str, to: str, strategy: str | None = None, **change: Unpack[WriteKeywords]
    ) -> Location:
        """Migrate an agent to another host. Callers notice a pause, and messages stay in order.

        The agent's running steps finish first, unless they outlast the timeout. If the move cannot
        be completed, the agent continues on its old host.

        Args:
            name: The name of the agent.
            to: The ID of the target host.
            strategy: `"checkpoint_restore"` and `"state_transfer"` also transfer `self.state.local`
                and the result of `on_checkpoint`. `"cold_start"` transfers only `self.state`.
                Defaults to the class's `migration`.
            **change: `timeout` in seconds, `request_id` and `retry`. The timeout defaults to the
                `drain_timeout_s` setting.

        Returns:
            The agent's new location.

        Raises:
            AgentNotFound: The agent does not exist.
            NotFound: The target host does not exist or does not run agents.
            Refused: The target host cannot run this agent.
            UsageError: The name or the strategy is invalid.
            Timeout: The current turn did not finish in time.
            Unavailable: The cluster did not answer in time.
        """
        check_name(name)
        self._group.own_loop.check()
        if change.get("timeout") is None:
            change["timeout"] = max(self._drain_timeout_s, self._group.seconds(None))
        return await self._group.once.again(
            lambda left_s: self._migration.move(name, to, strategy, left_s), **change
        )

    async def drain(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> int:
        """Move all agents off a host, and place no agents there until `undrain`.

        The drain is stored in the cluster, so it outlasts restarts. The host may be down.

        Args:
            host: The ID of the host. Defaults to this host.
            **change: `timeout` in seconds, `request_id` and `retry`. The timeout defaults to the
                `drain_timeout_s` setting.

        Returns:
            The number of agents that were moved.

        Raises:
            NotFound: The host is not a member.
            Timeout: Some agents could not be moved in time, for example for lack of capacity.
        """
        self._group.own_loop.check()
        if change.get("timeout") is None:
            change["timeout"] = self._drain_timeout_s
        return await self._group.once.again(
            lambda left_s: self._remote.drain(host or self._host_id, left_s), **change
        )

    async def undrain(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> None:
        """Allow agents to be placed on a drained host again.

        Args:
            host: The ID of the host. Defaults to this host.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: The host is not a member.
            Unavailable: The cluster did not answer in time.
        """
        await self._set(host, {"draining": False}, change)

    async def _set(self, host: str | None, settings: dict[str, Any], change: WriteKeywords) -> None:
        await self._group.once.again(
            lambda left_s: self._remote.settings(host or self._host_id, settings, left_s), **change
        )

    async def set_labels(
        self, labels: Mapping[str, str], host: str | None = None, **change: Unpack[WriteKeywords]
    ) -> None:
        """Replace the labels of a host, which `start(needs=)` selects on.

        They take precedence over the `labels` setting, also after restarts, until `reset_host`.

        Args:
            labels: Up to 64 labels, such as `{"zone": "eu"}`.
            host: The ID of the host. Defaults to this host.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: There are too many labels, or one is not a string.
            NotFound: The host is not a member.
            Unavailable: The cluster did not answer in time.
        """
        await self._set(host, {"labels": dict(labels)}, change)

    async def set_capacity(
        self,
        capacity: Mapping[str, float],
        host: str | None = None,
        **change: Unpack[WriteKeywords],
    ) -> None:
        """Replace the capacity of a host, from which `start(resources=)` reserves.

        It takes precedence over the `capacity` setting, also after restarts, until `reset_host`.

        Args:
            capacity: Up to 64 amounts: `memory_mb`, `cpu`, `slots`, or any resource of your own.
            host: The ID of the host. Defaults to this host.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: There are too many entries, or an amount is negative or not a number.
            NotFound: The host is not a member.
            Unavailable: The cluster did not answer in time.
        """
        await self._set(host, {"capacity": dict(capacity)}, change)

    async def reset_host(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> None:
        """Undo `set_labels` and `set_capacity`, so that the host's own settings apply again.

        Args:
            host: The ID of the host. Defaults to this host.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: The host is not a member.
            Unavailable: The cluster did not answer in time.
        """
        await self._set(host, {"labels": None, "capacity": None}, change)

    # --- lookup -----------------------------------------------------------------------------------

    @overload
    def get(self, name: str, /) -> Any: ...
    @overload
    def get(self, *, name: str) -> Any: ...
    @overload
    def get(self, cls: type[A] | A, name: str, **start: Unpack[Start]) -> A: ...
    @overload
    def get(self, cls: str, name: str, **start: Unpack[Start]) -> Any: ...
    def get(self, cls: Any = "", name: str = "", **start: Unpack[Start]) -> Any:
        """Return a proxy for an agent, without checking that the agent exists.

        `get("cart:7")` returns an untyped proxy. `get(Cart, "cart:7")` returns a typed proxy: it
        checks arguments and converts results according to the annotations of the methods, and its
        first message starts the agent if necessary. Its calls raise `WrongType` if the name belongs
        to an agent of another class.

        Args:
            cls: The class, its kind, a `Pool` or a `Supervisor`. If this is the only argument, it
                is the agent's name.
            name: The name of the agent.
            **start: The options of `start` to use if the agent must be started, except `link`.

        Returns:
            A proxy, which stays valid when the agent moves.

        Raises:
            UsageError: The name or the class definition is invalid.
        """
        if "link" in start:
            raise UsageError("get() takes no link=: use start() to link an agent to its owner")
        if cls and name:
            proxy = self._known(cls, check_name(name), start)
            self._check_args(cls, name, start.get("args"))
            return proxy
        name = cls or name
        if (found := self._proxies.get(name)) is None:
            if isinstance(cls, type):
                raise UsageError(
                    f'the name of the agent is missing: write agents.get({cls.__name__}, "name")'
                )
            if home_of(name) is None:
                check_name(name)
            found = AgentProxy(self._calls, name, None)
            if len(self._proxies) > PROXIES_KEPT:
                self._proxies.clear()
            self._proxies[name] = found
        return found

    def _check_args(self, cls: Any, name: str, args: Mapping[str, Any] | None) -> None:
        if args and not isinstance(cls, Blueprint):
            self._given_args.check(self._classes.loaded(cls), name, args)

    def _known(self, cls: Any, name: str, start: Start | None) -> Any:
        """Return a typed proxy. If `start` is None, the proxy never starts the agent."""
        if isinstance(cls, Blueprint):
            return cls.found_as(self._known, self._classes, name, start)
        found = self._classes.loaded(cls)
        kind, methods = (cls, {}) if found is None else (found.kind, found.methods)
        if start is None:
            if not any(method.signature for method in methods.values()):
                return self.get(name)
            return AgentProxy(self._calls, name, None, KnownClass(methods))
        key = cls, name, id(methods)  # a kind may be registered again, with other methods
        if not start and (proxy := self._proxies.get(key)) is not None:
            return proxy

        async def starts(until: float) -> None:
            left_s = max(0.0, until - self._now())
            await self.start(cls, name, on_conflict="use_existing", timeout=left_s, **start)

        known = KnownClass(methods, starts, kind, partial(encode_start, kind, start))
        proxy = AgentProxy(self._calls, name, None, known)
        # Evicting typed proxies would cost more garbage collection than the cache saves.
        if found and not start and len(self._proxies) < PROXIES_KEPT // 4:
            self._proxies[key] = proxy
        return proxy

    @property
    def runs(self) -> Runs:
        """Like `host.runs`, but a run that a durable method starts with it is a child run."""
        return cast("Runs", self._calls.runs)

    def queue(
        self, name: str, *, type: TypeForm[V] = UNTYPED, **options: Unpack[QueueOptions]
    ) -> Queue[V]:
        """Return a handle for a job queue. This is `host.queue` for use inside agents.

        Args:
            name: The name of the queue.
            type: The type of the job payloads.
            **options: The queue options of `host.queue`.

        Returns:
            The queue.
        """
        return self._queue(name, type=type, **options)

    def pipeline(
        self, name: str, *stages: Stage | Work, **options: Unpack[QueueOptions]
    ) -> Queue[Any]:
        """Return a handle for a pipeline. This is `host.pipeline` for use inside agents.

        Args:
            name: The name of the pipeline.
            *stages: The stages in order, each a `Stage` or a function.
            **options: The queue options of `host.pipeline`.

        Returns:
            The queue that feeds the first stage.
        """
        return self._queue(name, stages, **options)

    def look(self, name: str) -> Location | None:
        """Look up an agent's location in this host's local copy, which may lag slightly.

        Args:
            name: The name of the agent.

        Returns:
            The location, or None if this host knows no live agent with the name.
        """
        record = self._directory.lookup(name)
        return None if record is None else self._directory.location(record)

    async def whereis(self, name: str, *, timeout: float | None = None) -> Location:
        """Ask an agent's host for the agent's location and status.

        If that host cannot be reached, the result comes from the local copy, as with `look`.

        Args:
            name: The name of the agent.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The agent's host, epoch and status.

        Raises:
            AgentNotFound: The agent does not exist.
            Unavailable: The cluster did not answer in time, and the agent is unknown locally.
        """
        until, known = self._until(timeout), self.look(name)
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
                shown = await self._remote.describe(name, record, until)
            if shown is not None and shown["status"] != "recovering":
                return record, shown
        try:
            await self._remote.catch_up(until)
        except QuorateError:
            if record is None or shown is None:
                raise
            return record, shown
        record = self._directory.lookup(name)
        if record is None:
            raise AgentNotFound(f"agent {name!r} does not exist")
        return record, await self._remote.describe(name, record, until)

    def list(
        self,
        pattern: str | None = None,
        *,
        prefix: str = "",
        kind: type[Any] | str | tuple[type[Any] | str, ...] | None = None,
        host: str | None = None,
        status: str | None = None,
        meta: Any = None,
        limit: int | None = None,
        after: str = "",
    ) -> AgentPages:
        """List live agents, sorted by name.

        Args:
            pattern: Only names that match this pattern, in which `*` matches any characters.
            prefix: Only names with this prefix.
            kind: Only agents of this class, of this kind, or of any in this tuple. A class also
                matches its `former_kinds`, but not its subclasses.
            host: Only agents on the host with this ID.
            status: Only agents with this `AgentInfo.status`.
            meta: Only agents with this metadata. A dict matches metadata that has all its items.
            limit: Return one page of at most this many agents, from 1 to 10,000.
            after: Only names that sort after this one.

        Returns:
            A list of `AgentInfo` from this host's local copy. Await it for an up-to-date list, or
            use `async for` for any number of agents. With `limit` and a filter, a page that is not
            awaited covers only the next 10,000 names, so it can be empty and have an `after`.

        Raises:
            UsageError: `limit` is out of range, or a filter is invalid.
            LimitExceeded: There is no `limit`, and the list exceeds 14 MiB.
            Unavailable: The result was awaited or iterated, and the cluster did not answer in time.
        """
        check_limit(limit, LIST_AGENTS_MAX)
        wanted = listing.filter_of(kind, host, status, meta)

        def read(after: str, limit: int) -> Page[AgentInfo]:
            size = limit if wanted.is_empty else listing.SCAN_AGENTS
            records = self._group.machine.agents(prefix, pattern=pattern, limit=size, after=after)
            rows, more = cut(
                (one for one in records if wanted.is_empty or wanted.matches(self._info(one))),
                limit,
                size=lambda r: size_of((r.name, r.kind, r.host, r.meta, r.owners)),
            )
            last = rows[-1].name if more else following(records, size, lambda row: row.name)
            return Page(map(self._info, rows), last, self._group.machine.revision + 1)

        def catch_up() -> Awaitable[None]:
            return self._remote.catch_up(self._until(None))

        async def scan(after: str, limit: int) -> Page[AgentInfo]:
            """Read a page, once the dormant agents of a host that has gone have a new one."""
            if status != "recovering" and self._directory.has_ended_leases():
                machine, anywhere = self._group.machine, wanted._replace(host=None, status=None)
                size = limit if wanted.is_empty else listing.SCAN_AGENTS
                records = machine.agents(prefix, pattern=pattern, limit=size, after=after)
                names = [record.name for record in records if anywhere.matches(self._info(record))]
                await self._directory.wait_placed(names, self._until(None))
            return read(after, limit)

        is_all = wanted.is_empty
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

    def find(self, text: str, *, limit: int | None = None, after: str = "") -> AgentPages:
        """List the live agents whose names contain a string, sorted by name.

        Args:
            text: The substring to look for.
            limit: Return one page of at most this many agents, from 1 to 10,000.
            after: Only names that sort after this one.

        Returns:
            A list of `AgentInfo`, as from `list`.

        Raises:
            UsageError: `text` is empty or contains `*`, or `limit` is out of range.
        """
        if not text or "*" in text:
            raise UsageError(
                f"invalid search string {text!r}: use a non-empty string without '*', or "
                "list(pattern) for patterns"
            )
        return self.list(patterns.containing(text), limit=limit, after=after)

    def count(self, prefix: str = "") -> int:
        """Count live agents in this host's local copy.

        Args:
            prefix: Only count names with this prefix.

        Returns:
            The number of agents.
        """
        return self._group.machine.agents_count(prefix)

    def watch(
        self, prefix: str = "", *, after: int | None = None, from_revision: int | None = None
    ) -> Watch:
        """Watch agents as they start, move, change and stop.

        Args:
            prefix: Only watch names with this prefix.
            after: The `cursor` of an earlier watch to resume from. By default the watch starts with
                the next change.
            from_revision: The first revision to deliver. Prefer `after`, its synonym.

        Returns:
            An async iterator of `Event`.

        Raises:
            UsageError: Both `after` and `from_revision` are given.
        """
        return self._group.watch("agent", prefix, None, first_revision(after, from_revision))

    def history(self, name: str, *, limit: int | None = None) -> list[dict[str, Any]]:
        """Return an agent's lifecycle events, as far back as this host retains events.

        Args:
            name: The name of the agent.
            limit: Return only this many of the most recent events.

        Returns:
            The events, oldest first, as dicts with `revision`, `what`, `epoch`, `host` and `why`.
        """
        return self._history.of(name, limit)

    # --- inspection -------------------------------------------------------------------------------

    async def describe(self, name: str, *, timeout: float | None = None) -> dict[str, Any]:
        """Ask an agent's host for the agent's status and statistics.

        Args:
            name: The name of the agent.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            A dict with `name`, `kind`, `host`, `status`, `epoch`, `life`, `mailbox` (the number of
            waiting messages) and `queued`. For an agent in memory, it also describes the turns, the
            running method, the health and the state size.

        Raises:
            AgentNotFound: The agent does not exist.
            Unavailable: The agent's host did not answer in time.
        """
        return (await self._found(name, self._until(timeout)))[1]

    async def inspect(
        self, name: str, *, limit: int = 1000, timeout: float | None = None
    ) -> dict[str, Any]:
        """Read an agent's stored state. The read runs as a turn on the agent's host.

        Args:
            name: The name of the agent.
            limit: The maximum number of keys.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            A dict with `keys` (the values by key), `statistics` and `more`. `more` is true if keys
            were omitted because of `limit` or the size of the values.

        Raises:
            AgentNotFound: The agent does not exist.
            Unavailable: The agent's host did not answer in time.
        """
        until = self._until(timeout)
        while True:
            record, _ = await self._found(name, until)
            try:
                return await self._remote.state(name, record, limit, until)
            except NotCommitted:  # it may be moving
                has_moved = self._directory.lookup(name) != record
                deadline = min(until, self._now() + PLACEMENT_WAIT_S)
                if not (has_moved or await self._directory.wait(name, deadline)):
                    raise

    async def update_meta(
        self,
        name: str,
        meta: Any,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> None:
        """Replace the metadata of a live agent.

        Args:
            name: The name of the agent.
            meta: The new metadata; at most 4 KiB.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: Makes the call idempotent.
            retry: The number of attempts, or a `Retry`, for transient failures. All attempts share
                one request ID.

        Raises:
            AgentNotFound: The agent does not exist.
            UsageError: `meta` is too large or cannot be encoded.
            Unavailable: The cluster did not answer in time.
        """
        self._group.own_loop.check()
        data, request = encode_meta(meta), self._group.once.name(request_id, retry)
        once = None if request is None else (f"agent\0{name}\0meta", request, [meta])
        await self._group.once.again(
            lambda left_s: self._bindings.update(name, meta=data, timeout=left_s, once=once),
            timeout=timeout,
            request_id=request,
            retry=retry,
        )

    def hosts(self) -> list[dict[str, Any]]:
        """List the hosts that run agents.

        Returns:
            One dict for each host, with its ID, labels, capacity, load and number of agents.
        """
        return self._placement.candidates.hosts()

    def dead_letters(self, name: str | None = None) -> list[DeadLetter]:
        """List dead letters: messages, reminders and notices that were not handled.

        The list combines the dead letters in this host's memory with those that the Raft group
        stores. `await letter.retry()` delivers one again.

        Args:
            name: Only list dead letters for this agent.

        Returns:
            The dead letters, oldest first.
        """
        return oldest_first(self._dead_letters(name), name)

    def reports(self) -> list[Any]:
        """List what was lost or reconciled in failovers, partition healing and restores.

        Returns:
            The reports that this host has recorded.
        """
        return self._reports()

    def monitor(self, name: str) -> Any:
        """Wait for an agent to die, as in `reason = await host.agents.monitor(name)`.

        Args:
            name: The name of the agent.

        Returns:
            An awaitable that gives the reason, or `"not_found"` if the agent does not exist.
        """
        return self._group.own_loop.call(lambda: self._ownership.watch_exit(name))

    async def ready(self, timeout: float | None = None) -> None:
        """Wait until this host holds its lease and can run agents.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Raises:
            Timeout: The host was not ready in time.
        """
        until = self._until(timeout)
        if not await self._lease.wait_valid(until):
            raise Timeout(f"host {self._host_id!r} is not ready to run agents yet")
        await self._topics.declared.wait(until)

    def topic(
        self,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        ttl: float | None = None,
        messages_max: int | None = None,
        bytes_max: int | None = None,
    ) -> Topic[V]:
        """Return a handle for a topic. This is `host.topic` for use inside agents.

        Args:
            name: The name of the topic.
            type: The type of the message values.
            ttl: Seconds for which messages are retained. A new topic defaults to 7 days.
            messages_max: The number of messages to retain. A new topic defaults to 100,000.
            bytes_max: The total size to retain. A new topic defaults to 64 MiB.

        Returns:
            The topic.

        Raises:
            UsageError: The name or an option is invalid.
        """
        return self._topic(name, type, ttl=ttl, messages_max=messages_max, bytes_max=bytes_max)

    def statistics(self) -> dict[str, Any]:
        """Return this host's counters for agents, runs, queues and topics.

        Returns:
            Plain values, grouped by component.
        """
        return self._statistics()


async def _all(work: Iterable[Coroutine[Any, Any, bool]]) -> list[bool]:
    """Await the coroutines with limited concurrency. Raise the first error after all have ended."""
    limit = asyncio.Semaphore(STOPS_AT_ONCE)

    async def one(each: Coroutine[Any, Any, bool]) -> bool:
        async with limit:
            return await each

    results = await asyncio.gather(*map(one, work), return_exceptions=True)
    if errors := [result for result in results if isinstance(result, BaseException)]:
        raise errors[0]
    return [result for result in results if isinstance(result, bool)]


def _one_of(what: str, value: object, choices: tuple[str, ...]) -> None:
    if value not in choices:
        raise UsageError(f"{what}={value!r}: use one of {', '.join(choices)}")
