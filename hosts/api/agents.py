"""`host.agents`: the API for starting, finding, moving and stopping the agents of a cluster.

`Agents` checks arguments, and calls a host's `AgentService` or its counterpart on a client.
"""

import builtins
from collections.abc import Callable, Mapping
from functools import partial
from typing import (
    Any,
    Final,
    TypedDict,
    TypeForm,
    Unpack,
    cast,
    overload,
)

from quorate.core.calls.background_calls import resends_refusals, wait_for_earlier_turns
from quorate.core.calls.caller import Resource, check_read, read_value, recorded
from quorate.core.calls.local_pages import recorded_pages
from quorate.core.calls.pagination import check_limit
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry
from quorate.core.errors import (
    AgentNotFound,
    StartFailed,
    UnknownClass,
    UsageError,
)
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, first_revision
from quorate.core.machine import patterns
from quorate.core.machine.commands import Policy
from quorate.core.system.fence import unfenced
from quorate.core.values.typed import UNTYPED
from quorate.core.values.value_checks import check_text
from quorate.hosts.agents.directory.directory import Location
from quorate.hosts.agents.messaging.dead_letters import DeadLetter
from quorate.hosts.agents.messaging.options import check_choice
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.names import check_name, home_of
from quorate.hosts.agents.ownership.owner_links import check_link
from quorate.hosts.api.agent_service import AgentService, deadline_of
from quorate.hosts.api.ignored_args import IgnoredArgsCheck
from quorate.hosts.api.listing import AgentInfo, AgentPages, filter_of
from quorate.hosts.api.start_plans import START_S, Blueprint
from quorate.hosts.queues.handler_runner import Stage
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.queue import Queue, QueueOptions, Work
from quorate.hosts.topics.topic import Topic
from quorate.hosts.topics.topic_service import TopicService
lazy from quorate.hosts.runs.runs import Runs

POLICIES: Final = ("fail", "use_existing", "replace")
ORPHANS: Final = ("stop", "continue", "adopt")
PARTITIONS: Final = ("pause_minority", "degraded", "split_brain")
LIST_AGENTS_MAX: Final = 10_000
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
        self, group: GroupTransport, service: AgentService, jobs: Jobs, topics: TopicService
    ) -> None:
        self._group = group
        self._service = service
        self._classes = service.classes
        self._calls = service.calls
        self._known_class = service.known_class
        self._queue = partial(Queue[Any], group, jobs)
        self._topic: Callable[..., Topic[Any]] = partial(Topic, group, topics)
        self._proxies: dict[object, AgentProxy] = {}
        self._given_args = IgnoredArgsCheck(group.own_loop, self.get)

    # --- classes ----------------------------------------------------------------------------------

    @overload
    def register[C: type[AgentHooks]](self, cls: C) -> C: ...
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
            await self._service.remote.hear_hosts(deadline_of(self._group, timeout))
        return self.given(text)

    def kinds(self) -> builtins.list[str]:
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
        for row in self._service.hosts.rows.values():
            for kind, version in sorted(row.classes.items()):
                found.setdefault(kind, {})[row.id] = version
        found.pop(BUILT_IN, None)
        return dict(sorted(found.items()))

    # --- starting ---------------------------------------------------------------------------------

    @unfenced
    @resends_refusals
    async def start[A: AgentHooks](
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
                `keep_state`. A `Pool` or a `Supervisor` is redefined in place instead, and its
                agents keep their state.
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
            UsageError: An argument is invalid, or the new definition of a `Pool` or a `Supervisor`
                would lose state.
            Unavailable: The cluster did not answer in time.
        """
        name = check_name(name)
        check_link(link, owner)
        check_choice("on_conflict", POLICIES, on_conflict)
        check_choice("on_orphan", ORPHANS, on_orphan)
        if partition is not None:
            check_choice("partition", PARTITIONS, partition)
        what: Any = cls
        if isinstance(cls, Blueprint):
            what = BUILT_IN
            args = cls.as_args(self._classes, args)
            timeout = timeout or START_S
        try:
            args = dict(args or {})
        except TypeError, ValueError:
            raise UsageError(
                f"args= must be a dict, which the agent reads as self.args, not {args!r:.60}"
            ) from None
        until = deadline_of(self._group, timeout)
        is_plan = what == BUILT_IN
        if is_plan and on_conflict == "replace" and await self._redefine(name, args, meta, until):
            on_conflict = "use_existing"
        start = {
            "owner": owner,
            "on_orphan": on_orphan,
            "resources": resources,
            "hints": hints,
            "needs": needs,
            "partition": partition,
            "meta": meta,
            "args": args,
            "place_within": place_within,
        }
        await self._service.start(
            what,
            name,
            start,
            on_conflict=on_conflict,
            until=until,
            request_id=request_id,
            retry=retry,
        )
        if link:
            await self._service.owner_leases.link(self, name, owner, until)
        if on_conflict == "use_existing":
            self._check_args(cls, name, args)
        return cast(A, self._known(cls, name, None))

    async def _redefine(self, name: str, plan: dict[str, Any], meta: Any, until: float) -> bool:
        """Give a pool or a supervisor a new plan. Returns False if the name must be replaced."""

        def left_s() -> float:
            return max(0.0, until - self._group.clock.monotonic())

        first = await self.list(prefix=name, limit=1)
        if any(one.name == name and one.kind != BUILT_IN for one in first):
            return False
        try:
            await self.restart(name, timeout=left_s())  # it may have given up
            if not await self.get(name).options(timeout=left_s()).redefine(plan):
                return False
        except AgentNotFound:
            return True  # a replace could hit the agents of a concurrent start
        try:
            await self.update_meta(name, meta, timeout=left_s())
            await self.get(name).options(timeout=left_s()).start_children()
        except AgentNotFound as error:  # it has given up, and had no child left
            raise StartFailed(f"agent {name!r} stopped before its children had started") from error
        return True

    async def spawn[A: AgentHooks](
        self, cls: type[A], *, args: Mapping[str, Any] | None = None
    ) -> A:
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
        return cast(A, await self._service.anonymous.spawn(cls, dict(args or {})))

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
            UsageError: An argument is invalid, or the running turn has yet to commit a tell to
                this agent.
            Unavailable: The cluster did not answer in time.
        """
        name = check_text(name, "an agent's name")
        return await self._service.stop(
            name, reason, timeout=timeout, request_id=request_id, retry=retry
        )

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
        return await self._service.stop_matching(
            text, reason, timeout=timeout, request_id=request_id, retry=retry
        )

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
        name = check_text(name, "an agent's name")
        return await self._service.restart(name, **change)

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
        name = check_name(name)
        if change.get("timeout") is None:
            change["timeout"] = max(self._service.drain_timeout_s, self._group.seconds(None))
        return await self._service.move(name, to, strategy, **change)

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
            change["timeout"] = self._service.drain_timeout_s
        return await self._group.once.again(
            lambda left_s: self._service.remote.drain(host or self._service.group.host_id, left_s),
            **change,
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
            lambda left_s: self._service.remote.settings(
                host or self._service.group.host_id, settings, left_s
            ),
            **change,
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
    def get[A: AgentHooks](self, cls: type[A] | A, name: str, **start: Unpack[Start]) -> A: ...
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
        key = cls, name, id(methods)  # a kind may be registered again, with other methods
        if start == {} and (proxy := self._proxies.get(key)) is not None:
            return proxy

        async def starts(until: float) -> None:
            left_s = max(0.0, until - self._group.clock.monotonic())
            await self.start(cls, name, on_conflict="use_existing", timeout=left_s, **start or {})

        if (known := self._known_class(kind, methods, start, starts)) is None:
            return self.get(name)
        proxy = AgentProxy(self._calls, name, None, known)
        # Evicting typed proxies would cost more garbage collection than the cache saves.
        if found and start == {} and len(self._proxies) < PROXIES_KEPT // 4:
            self._proxies[key] = proxy
        return proxy

    @property
    def runs(self) -> Runs:
        """Like `host.runs`, but a run that a durable method starts with it is a child run."""
        return cast("Runs", self._calls.runs)

    def queue[V = Any](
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
        name = check_text(name, "an agent's name")
        check_read("agents.look()")
        return self._service.look(name)

    @property
    def _resource(self) -> Resource:
        return Resource("agents", is_own=False)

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
        name = check_text(name, "an agent's name")

        async def fetch() -> tuple[Any, ...]:
            return tuple(await self._service.whereis(timeout, name))

        return Location(*await read_value(self, f"whereis {name}", fetch))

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
        listing = partial(self._service.list, pattern, prefix, filter_of(kind, host, status, meta))
        return recorded_pages(
            self,
            "agents.list",
            (pattern, prefix, host, status),
            listing,
            after,
            limit,
            to_plain=tuple,
            from_plain=AgentInfo._make,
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
        check_read("agents.count()")
        return self._service.group.machine.agents_count(prefix)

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

    def history(self, name: str, *, limit: int | None = None) -> builtins.list[dict[str, Any]]:
        """Return an agent's lifecycle events, as far back as this host retains events.

        Args:
            name: The name of the agent.
            limit: Return only this many of the most recent events.

        Returns:
            The events, oldest first, as dicts with `revision`, `what`, `epoch`, `host` and `why`.
        """
        name = check_text(name, "an agent's name")
        check_read("agents.history()")
        return self._service.history.of(name, limit)

    # --- inspection -------------------------------------------------------------------------------

    @recorded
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
        name = check_text(name, "an agent's name")
        return await self._service.describe(timeout, name)

    @recorded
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
            were omitted because of `limit` or the size of the values. For a class with
            `keep_state`, the dict also has that key.

        Raises:
            AgentNotFound: The agent does not exist.
            Unavailable: The agent's host did not answer in time.
        """
        name = check_text(name, "an agent's name")
        return await self._service.inspect(timeout, name, limit)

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
        name = check_text(name, "an agent's name")
        await self._service.update_meta(
            name, meta, timeout=timeout, request_id=request_id, retry=retry
        )

    def hosts(self) -> builtins.list[dict[str, Any]]:
        """List the hosts that run agents.

        Returns:
            One dict for each host, with its ID, labels, capacity, load and number of agents.
        """
        check_read("agents.hosts()")
        return self._service.placement.candidates.hosts()

    def dead_letters(self, name: str | None = None) -> builtins.list[DeadLetter]:
        """List dead letters: messages, reminders and notices that were not handled.

        Every host and client lists the letters that the Raft group stores. Those of `at_most_once`
        tells are only on the host that noticed them. `await letter.retry()` delivers one again, and
        `await letter.discard()` deletes it. On a client, await this call.

        Args:
            name: Only list dead letters for this agent.

        Returns:
            The dead letters, oldest first.
        """
        check_read("agents.dead_letters()")
        return self._service.dead_letters(name)

    def reports(self) -> builtins.list[Any]:
        """List what was lost or reconciled in failovers, partition healing and restores.

        Returns:
            The reports that this host has recorded.
        """
        check_read("agents.reports()")
        return self._service.reports()

    def monitor(self, name: str) -> Any:
        """Wait for an agent to die, as in `reason = await host.agents.monitor(name)`.

        Args:
            name: The name of the agent.

        Returns:
            An awaitable that gives the reason, or `"not_found"` if the agent does not exist.
        """
        name = check_text(name, "an agent's name")
        check_read("agents.monitor()")
        return self._group.own_loop.call(lambda: self._service.ownership.watch_exit(name))

    async def ready(self, timeout: float | None = None) -> None:
        """Wait until this host holds its lease and can run agents.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Raises:
            Timeout: The host was not ready in time.
        """
        await self._service.ready(deadline_of(self._group, timeout))

    def topic[V = Any](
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
            ttl: Seconds for which messages are retained. By default, only finished messages
                expire, after 7 days.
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
        return self._service.statistics()
