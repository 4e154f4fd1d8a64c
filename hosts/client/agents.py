"""Implements `client.agents` by forwarding calls to the `Agents` of a host.

`Agents` documents the methods. Clients and hosts use the same proxy class.
"""

from __future__ import annotations

import builtins
from functools import partial
from typing import Any, Unpack, cast

from quorate.core.calls.background_calls import resends_refusals
from quorate.core.calls.pagination import Page, Pages
from quorate.core.calls.retry import Retry
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine.commands import Policy
from quorate.core.system.fence import unfenced
from quorate.hosts.agents.directory.directory import Location
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.dead_letters import DeadLetter, RetryableLetter
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.messaging.proxy_types import KnownClass
from quorate.hosts.agents.model.classes import BUILT_IN, AgentBaseTypes, Classes, Method
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.ownership.owner_links import check_link
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Agents, Start
from quorate.hosts.api.ignored_args import IgnoredArgsCheck
from quorate.hosts.api.listing import AgentInfo, AgentPages, fill, filter_of
from quorate.hosts.api.start_plans import START_S, Blueprint
from quorate.hosts.client.calls import RemoteCalls
from quorate.hosts.client.consumer_groups import RemoteGroups
from quorate.hosts.client.host_only import refuses_the_rest
from quorate.hosts.client.queues import RemoteJobs
from quorate.hosts.client.start_options import StartOptions
from quorate.hosts.client.topics import RemoteTopicService
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.queues.queue import Queue
from quorate.hosts.settings.default_timeouts import DRAIN_TIMEOUT_S
from quorate.hosts.topics.topic import Topic


@refuses_the_rest("agents", "get", "find", "queue", "pipeline", "topic", "runs", "watch")
class RemoteAgents(Agents):
    """Starts, finds, calls and stops agents through a connected host. See `Agents`."""

    def __init__(
        self,
        transport: RemoteTransport,
        calls: RemoteCalls,
        owners: OwnerLeases,
        jobs: RemoteJobs,
        groups: RemoteGroups,
    ) -> None:
        self._transport = transport
        self._group = cast(Any, transport)  # it has the method that `watch` uses
        self._owners = owners
        self._calls = cast(Calls, calls)  # it has the methods that proxies use
        self._classes = Classes(AgentBaseTypes(Agent, AgentProxy))
        self._proxies = {}
        self._given_args = IgnoredArgsCheck(transport.own_loop, self.get)
        self._queue = partial(Queue[Any], transport, cast(Any, jobs))
        self._topic = partial(Topic, transport, cast(Any, RemoteTopicService(groups)))

    def _kind(self, cls: Any) -> tuple[str, dict[str, Method]]:
        """Return a class's kind and methods."""
        found = self._classes.loaded(cls)
        return (cls, {}) if found is None else (found.kind, found.methods)

    def _known(self, cls: Any, name: str, start: Start | None) -> Any:
        if isinstance(cls, Blueprint):
            return cls.found_as(self._known, self._classes, name, start)
        kind, methods = self._kind(cls)
        starts = None if start is None else StartOptions(kind, start, self._owners)
        return AgentProxy(self._calls, name, None, KnownClass(methods, starts))

    @unfenced
    @resends_refusals
    async def start(
        self,
        cls: Any,
        name: str,
        *,
        link: bool = False,
        on_conflict: Policy = "fail",
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
        **start: Any,
    ) -> Any:
        check_name(name)
        check_link(link, start.get("owner"))
        what, now = cls, self._transport.clock.monotonic
        if isinstance(cls, Blueprint):
            what, timeout = BUILT_IN, timeout or START_S
            start["args"] = cls.as_args(self._classes, start.get("args"))
        until = now() + self._transport.seconds(timeout)
        words = await StartOptions(self._kind(what)[0], start, self._owners).words(until)
        change = WriteKeywords(timeout=max(0.0, until - now()), request_id=request_id, retry=retry)
        await self._transport.order("agents.start", name, words, on_conflict, **change)
        if link:
            await self._owners.link(self, name, start["owner"], until)
        if on_conflict == "use_existing":
            self._check_args(cls, name, start.get("args"))
        return self._known(cls, name, None)

    async def stop(
        self, name: str, reason: str = "stopped", **change: Unpack[WriteKeywords]
    ) -> bool:
        return await self._transport.order("agents.stop", name, reason, **change)

    async def stop_matching(
        self, text: str, reason: str = "stopped", **change: Unpack[WriteKeywords]
    ) -> int:
        return await self._transport.order("agents.stop_matching", text, reason, **change)

    async def restart(self, name: str, **change: Unpack[WriteKeywords]) -> bool:
        return await self._transport.order("agents.restart", name, **change)

    async def move(
        self, name: str, to: str, strategy: str | None = None, **change: Unpack[WriteKeywords]
    ) -> Location:
        if change.get("timeout") is None:
            change["timeout"] = max(DRAIN_TIMEOUT_S, self._transport.seconds(None))
        return await self._transport.order("agents.move", name, to, strategy, **change)

    async def update_meta(self, name: str, meta: Any, **change: Unpack[WriteKeywords]) -> None:
        await self._transport.order("agents.update_meta", name, meta, **change)

    async def whereis(self, name: str, *, timeout: float | None = None) -> Location:
        return await self._transport.ask("agents.whereis", timeout, name)

    async def describe(self, name: str, *, timeout: float | None = None) -> dict[str, Any]:
        return await self._transport.ask("agents.describe", timeout, name)

    async def inspect(
        self, name: str, *, limit: int = 1000, timeout: float | None = None
    ) -> dict[str, Any]:
        return await self._transport.ask("agents.inspect", timeout, name, limit)

    async def dead_letters(  # pyright: ignore[reportIncompatibleMethodOverride]
        self, name: str | None = None
    ) -> builtins.list[DeadLetter]:
        """List the dead letters of the group and the connected host.

        Unlike on a host, await this.
        """
        link, letters = self._transport.link, builtins.list[DeadLetter]()
        rows = await link.read("agents.dead_letters", link.timeout_s, name)
        while rows and (
            older := await link.read("agents.older_dead_letters", link.timeout_s, name, len(rows))
        ):
            rows = [*older, *rows]
        # A letter is on two pages if others were added between the reads.
        for *fields, id_, body in {row[-2] or at: row for at, row in enumerate(rows)}.values():
            letter = DeadLetter(*fields)
            again = partial(link.change, "agents.retry_dead", link.timeout_s, id_)
            letters.append(RetryableLetter.of(letter, id_, body, again) if id_ else letter)
        return letters

    def list(
        self,
        pattern: str | None = None,
        *,
        prefix: str = "",
        kind: Any = None,
        host: str | None = None,
        status: str | None = None,
        meta: Any = None,
        limit: int | None = None,
        after: str = "",
    ) -> AgentPages:
        link, wanted = self._transport.link, filter_of(kind, host, status, meta)

        async def scan(after: str, limit: int) -> Page[AgentInfo]:
            names = (pattern, prefix, limit, after)
            return Page(*await link.read("agents.scan", link.timeout_s, names, tuple(wanted)))

        async def read(after: str, size: int) -> Page[AgentInfo]:
            if not wanted.is_empty:
                return await fill(scan, after, size)
            page = await link.read("agents.list", link.timeout_s, pattern, prefix, size, after)
            return Page(*page)

        pages = Pages(read, after, limit, "agents.list", is_snapshot=wanted.is_empty)
        return cast(AgentPages, pages)
