"""Forwards the calls of `client.agents` to the `Agents` of a host."""

import builtins
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from quorate.core.calls.pagination import Page, Pages
from quorate.core.machine.commands import Policy
from quorate.hosts.agents.messaging.dead_letters import Action, DeadLetter, ListedLetter
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.messaging.proxy_types import KnownClass, Starts
from quorate.hosts.agents.model.classes import AgentBaseTypes, Classes, Method
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Agents, Start
from quorate.hosts.api.listing import AgentFilter, AgentInfo, fill
from quorate.hosts.client.calls import RemoteCalls
from quorate.hosts.client.host_only import refusals
from quorate.hosts.client.start_options import StartOptions
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.settings.default_timeouts import DRAIN_TIMEOUT_S

HOST_ONLY: Final = refusals(
    Agents,
    "agents",
    "start stop stop_matching restart move update_meta whereis describe inspect dead_letters list "
    "find get watch runs queue pipeline topic",
)
"""Replaces the other methods of a client's `Agents`."""


class RemoteAgentService:
    """Provides the methods of `AgentService` that are not reserved for hosts."""

    drain_timeout_s = DRAIN_TIMEOUT_S

    def __init__(self, transport: RemoteTransport, calls: RemoteCalls, owners: OwnerLeases) -> None:
        self._transport = transport
        self.classes = Classes(AgentBaseTypes(Agent, AgentProxy))
        self.calls = calls
        self.owner_leases = owners
        self.stop = partial(transport.write, "agents.stop")
        self.stop_matching = partial(transport.write, "agents.stop_matching")
        self.restart = partial(transport.write, "agents.restart")
        self.move = partial(transport.write, "agents.move")
        self.update_meta = partial(transport.write, "agents.update_meta")
        self.whereis = partial(transport.ask, "agents.whereis")
        self.describe = partial(transport.ask, "agents.describe")
        self.inspect = partial(transport.ask, "agents.inspect")

    def known_class(
        self, kind: str, methods: Mapping[str, Method], start: Start | None, starts: Starts
    ) -> KnownClass:
        """A message carries the start options to the host, so `starts` is not needed."""
        return KnownClass(
            methods, None if start is None else StartOptions(kind, start, self.owner_leases)
        )

    async def start(
        self, cls: Any, name: str, start: Start, *, on_conflict: Policy, until: float, **change: Any
    ) -> None:
        found = self.classes.loaded(cls)
        words = await StartOptions(found.kind if found else cls, start, self.owner_leases).words(
            until
        )
        left_s = max(0.0, until - self._transport.clock.monotonic())
        await self._transport.write(
            "agents.start", name, words, on_conflict, timeout=left_s, **change
        )

    async def dead_letters(self, name: str | None) -> builtins.list[DeadLetter]:
        """List the dead letters of the group and the connected host."""
        link, letters = self._transport.link, builtins.list[DeadLetter]()
        rows = await link.read("agents.dead_letters", link.timeout_s, name)
        while rows and (
            older := await link.read("agents.older_dead_letters", link.timeout_s, name, len(rows))
        ):
            rows = [*older, *rows]

        async def act(id_: str, action: Action) -> None:
            await link.change(f"agents.{action}_dead", link.timeout_s, id_)

        # A letter is on two pages if others were added between the reads.
        unique = {row[-2] or row[-1] or at: row for at, row in enumerate(rows)}
        for *fields, id_, body in unique.values():
            letter = DeadLetter(*fields)
            if handle := id_ or body.decode():
                letter = ListedLetter.of(
                    letter, handle, body if id_ else None, partial(act, handle)
                )
            letters.append(letter)
        return letters

    def list(
        self, pattern: str | None, prefix: str, wanted: AgentFilter, after: str, limit: int | None
    ) -> Pages[AgentInfo]:
        ask = self._transport.ask

        async def scan(after: str, limit: int) -> Page[AgentInfo]:
            names = (pattern, prefix, limit, after)
            return Page(*await ask("agents.scan", None, names, tuple(wanted)))

        async def read(after: str, size: int) -> Page[AgentInfo]:
            if not wanted.is_empty:
                return await fill(scan, after, size)
            return Page(*await ask("agents.list", None, pattern, prefix, size, after))

        return Pages(read, after, limit, "agents.list", is_snapshot=wanted.is_empty)
