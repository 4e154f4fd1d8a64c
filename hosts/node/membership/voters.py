"""Decides, on the leader, which hosts vote as hosts join, leave and fall silent.

members.join [host ID, address, ticket] -> None, once that host is a member
members.leave [] -> None, once the sender is removed

Invariants:
- One decision is made at a time, on the latest committed members.
- A voter is demoted or leaves only if the wanted number of voters remains.
- A ticket admits its host once, and an operator's removal revokes that of an unfinished leave. So a
  host that an operator has removed stays removed.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from quorate.consistency.catalog import stored_value
from quorate.core.coordination.kv import KV
from quorate.core.errors import MembershipRefused, NotCommitted, StorageFull
from quorate.core.group.command_versions import NAMESPACE
from quorate.core.group.rpc import Reply, answer
from quorate.core.raft.members import Change
from quorate.hosts.node.bootstrap.addresses import check_dialled
from quorate.hosts.node.membership.former_members import LEAVING, REPLACED_BY, forget_host
from quorate.hosts.node.membership.leader_requests import ask_change
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.settings.config import check_host_id

JOIN: Final = "members.join"
LEAVE: Final = "members.leave"
RULE_KEY: Final = "voters"
TICKETS_KEY: Final = "tickets"
TICKETS_MAX: Final = 256
"""How many used tickets are remembered. Only a host that never got the log presents one again."""
DEFAULT_VOTERS: Final = 3
STEP_TIMEOUT_S: Final = 3.0


class Voters:
    """Keeps the number of voters, and answers the hosts that ask to join or to leave."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._group = runtime.group
        self._turn = asyncio.Lock()
        runtime.group.requests.handle(JOIN, self._on_join)
        runtime.group.requests.handle(LEAVE, self._on_leave)

    def stored(self, key: str) -> Any:
        """Return a record about the members from this host's copy of the state, or None."""
        return stored_value(self._group.machine, key)

    @property
    def rule(self) -> tuple[int, float]:
        """The `count` and `silent_s` of `Members.keep_voters`, as this host has stored them."""
        count, silent_s, *_ = self.stored(RULE_KEY) or (0, 0.0)
        return count, silent_s

    @property
    def wanted(self) -> int:
        """The number of voters that joining and leaving hosts aim for."""
        return self.rule[0] or DEFAULT_VOTERS

    @asynccontextmanager
    async def _deciding(self) -> AsyncGenerator[None]:
        async with self._turn:
            await self._group.read_point("linearizable", STEP_TIMEOUT_S)
            self._check_leads()
            yield

    def _check_leads(self) -> None:
        self._group.check_running()
        if not self._group.leads:  # another leader makes its own decisions
            raise NotCommitted(f"host {self._runtime.host_id!r} is not the leader")

    async def _change(self, change: Change) -> None:
        await ask_change(self._group, change, STEP_TIMEOUT_S, self._check_leads)

    def _answering(self, role: str, within_s: float) -> list[str]:
        silent_s = self._runtime.raft.node.membership.silent_s
        members = self._runtime.configuration.members
        return [m.id for m in members if m.role == role and silent_s(m.id) < within_s]

    def _spare(self, among: Sequence[str] = ()) -> str | None:
        """Return a learner that can vote at once, if there is one. `among` limits the choice."""
        runtime = self._runtime
        learners = (m.id for m in runtime.configuration.members if m.role == "learner")
        caught_up = filter(runtime.raft.node.membership.is_caught_up, among or learners)
        return next(filter(runtime.mesh.is_up, caught_up), None)

    # --- keeping the number of voters -------------------------------------------------------------

    async def keep(self) -> None:
        """Make the changes that the rule asks for now, if this host leads."""
        with self._group.error_log.attempt("keeping the number of voters"):
            while self._next_change() is not None:
                async with self._deciding():
                    if change := self._next_change():
                        if change.kind == "demote":
                            await self._close_replacement(change.id)
                        await self._change(change)

    def _is_replacing(self, host_id: str) -> bool:
        return isinstance(self.stored(REPLACED_BY + host_id), str)

    async def _close_replacement(self, voter: str) -> None:
        """Record that a successor has had its vote, so that it is not preferred as a learner."""
        if self._is_replacing(voter):
            key = REPLACED_BY + voter
            with suppress(StorageFull):
                await KV(self._group, NAMESPACE).put(
                    key, [self.stored(key)], timeout=STEP_TIMEOUT_S
                )

    def _next_change(self) -> Change | None:
        count, silent_s = self.rule
        if not (count and self._group.leads):
            return None
        voters = self._runtime.configuration.voters
        answering = self._answering("voter", silent_s)
        if len(voters) > count and len(answering) < len(voters):
            return Change("demote", min(set(voters).difference(answering)))
        coming = self._answering("staging", silent_s)
        if len(answering) + len(coming) >= count:
            return None
        # `Members.replace` is about to promote its successor, so no other learner gets that vote.
        learners = self._answering("learner", silent_s)
        spare = self._spare(list(filter(self._is_replacing, learners)))
        return None if spare is None else Change("promote", spare)

    # --- joining ----------------------------------------------------------------------------------

    def _on_join(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._runtime.tasks.spawn(answer(self._admit(*map(str, args[:3])), reply))

    async def _admit(self, host_id: str, address: str, ticket: str) -> None:
        check_host_id(host_id)
        check_dialled(address)
        async with self._deciding():
            configuration = self._runtime.configuration
            tickets: list[str] = self.stored(TICKETS_KEY) or []
            if host_id not in configuration:
                revoked = {"ticket": ticket, "removed": True}
                if ticket in tickets or self.stored(LEAVING + host_id) == revoked:
                    raise MembershipRefused(
                        f"it was removed from the cluster: run `quorate member add {host_id} "
                        f"{address}` to add it again"
                    )
                voters = sum(member.role != "learner" for member in configuration.members)
                role = "staging" if voters < self.wanted else "learner"
                await self._change(Change("add", host_id, address, role))
            if ticket not in tickets:
                used = [*tickets, ticket][-TICKETS_MAX:]
                await KV(self._group, NAMESPACE).put(TICKETS_KEY, used, timeout=STEP_TIMEOUT_S)

    # --- leaving ----------------------------------------------------------------------------------

    def _on_leave(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._runtime.tasks.spawn(answer(self._release(peer), reply))

    async def _release(self, host_id: str) -> None:
        async with self._deciding():
            while self._lacks_voters_without(host_id):
                if (spare := self._spare()) is None:
                    raise MembershipRefused(
                        f"fewer than {self.wanted} voters would remain, and no learner is ready"
                    )
                await self._change(Change("promote", spare))
            await self._change(Change("remove", host_id))
        await forget_host(self._runtime, host_id, STEP_TIMEOUT_S, has_left=True)

    def _lacks_voters_without(self, host_id: str) -> bool:
        runtime = self._runtime
        answering = self._answering("voter", runtime.settings.election_max_s)
        remaining = filter(runtime.is_linked, answering)
        is_voter = runtime.configuration.is_voter(host_id)
        return is_voter and len(set(remaining) - {host_id}) < self.wanted
