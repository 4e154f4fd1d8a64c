"""Decides, on the leader, which hosts vote as hosts join, leave and fall silent.

members.join [host ID, address, ticket] -> None, once that host is a member
members.leave [] -> None, once the sender is removed

Invariants:
- One decision is made at a time, on the latest committed members.
- A voter is demoted or leaves only if the target number of voters remains.
- A learner is promoted only up to the target. One that an operator has chosen only ever replaces a
  silent voter.
- A ticket admits its host once, and an operator's removal revokes that of an unfinished leave. So a
  host that an operator has removed stays removed.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from quorate.core.errors import MembershipRefused, NotCommitted, StorageFull
from quorate.core.group.rpc import Reply, answer
from quorate.core.raft.members import Change
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.bootstrap.addresses import check_dialled
from quorate.hosts.node.membership.former_members import LEAVING, REPLACED_BY, forget_host
from quorate.hosts.node.membership.leader_requests import ask_change
from quorate.hosts.node.membership.voter_records import (
    HAS_REMOVED_VOTER,
    LEARNER,
    VOTED,
    ZONE,
    VoterRecords,
)
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.settings.config import check_host_id
from quorate.hosts.settings.default_timeouts import SILENT_S

JOIN: Final = "members.join"
LEAVE: Final = "members.leave"
TICKETS_KEY: Final = "tickets"
TICKETS_MAX: Final = 256
"""How many used tickets are remembered. Only a host that never got the log presents one again."""
STEP_TIMEOUT_S: Final = 3.0


class Voters:
    """Keeps the number of voters, and answers the hosts that ask to join or to leave."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._group = runtime.group
        self._turn = asyncio.Lock()
        self.records = VoterRecords(runtime.group)
        runtime.group.requests.handle(JOIN, self._on_join)
        runtime.group.requests.handle(LEAVE, self._on_leave)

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

    def _spare(
        self, among: Sequence[str] = (), replaced: Sequence[str] = (), *, takes_chosen: bool = False
    ) -> str | None:
        """Return a learner that can vote at once, from a zone with the fewest voters.

        Args:
            among: Limits the choice, unless it is empty.
            replaced: The voters that are about to lose their votes.
            takes_chosen: Whether a learner that an operator has chosen is the last resort.
        """
        runtime = self._runtime
        record = self.records.get
        learners = among or [m.id for m in runtime.configuration.members if m.role == "learner"]
        ready = [
            learner
            for learner in filter(runtime.raft.node.membership.is_caught_up, learners)
            if runtime.mesh.is_up(learner) and (takes_chosen or not record(LEARNER + learner))
        ]
        if by_zone := self.records.voters_by_zone(runtime.configuration):
            by_zone.subtract(filter(None, (record(ZONE + voter) for voter in replaced)))

        def rank(learner: str) -> tuple[bool, int, bool]:
            zone = record(ZONE + learner)
            return bool(record(LEARNER + learner)), by_zone[zone], bool(by_zone) and not zone

        return min(ready, key=rank, default=None)

    async def publish_zone(self) -> None:
        """Record this host's zone if it has changed, so that it is known while the host is down."""
        runtime = self._runtime
        if self._group.leader is not None and runtime.host_id in runtime.configuration:
            labels = host_overrides.read(self._group, runtime.host_id, ["labels"]).get("labels")
            zone = (runtime.settings.labels if labels is None else labels).get("zone")
            if zone != self.records.get(key := ZONE + runtime.host_id):
                with self._group.error_log.attempt("the announcement of this host's zone"):
                    await self.records.set(key, zone, STEP_TIMEOUT_S)

    # --- keeping the number of voters -------------------------------------------------------------

    async def keep(self) -> None:
        """Make the changes that the target and the rule ask for now, if this host leads."""
        with self._group.error_log.attempt("keeping the number of voters"):
            while self._next_change() is not None:
                async with self._deciding():
                    if change := self._next_change():
                        if change.kind == "demote":
                            await self._close_replacement(change.id)
                        await self._change(change)

    def _is_replacing(self, host_id: str) -> bool:
        return isinstance(self.records.get(REPLACED_BY + host_id), str)

    async def _close_replacement(self, voter: str) -> None:
        """Record that a successor has had its vote, so that it is not preferred as a learner."""
        if self._is_replacing(voter):
            key = REPLACED_BY + voter
            with suppress(StorageFull):
                await self.records.set(key, [self.records.get(key)], STEP_TIMEOUT_S)

    def _next_change(self) -> Change | None:
        if not self._group.leads:
            return None
        count, silent_s = self.records.rule
        if not count and not self.records.get(HAS_REMOVED_VOTER):
            return None
        silent_s = silent_s or math.inf  # without a rule, every voter counts
        voters = self._runtime.configuration.voters
        silent = sorted(set(voters).difference(self._answering("voter", silent_s)))
        if len(voters) > count and silent:
            return Change("demote", silent[0])
        coming = self._answering("staging", silent_s)
        if len(voters) - len(silent) + len(coming) >= self.records.target:
            return None
        # `Members.replace` is about to promote its successor, so no other learner gets that vote.
        learners = self._answering("learner", silent_s if count else SILENT_S)
        successors = list(filter(self._is_replacing, learners))
        spare = self._spare(successors, silent, takes_chosen=bool(silent))
        return None if spare is None else Change("promote", spare)

    # --- joining ----------------------------------------------------------------------------------

    def _on_join(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._runtime.tasks.spawn(answer(self._admit(*map(str, args[:3])), reply))

    async def _admit(self, host_id: str, address: str, ticket: str) -> None:
        check_host_id(host_id)
        check_dialled(address)
        async with self._deciding():
            configuration = self._runtime.configuration
            tickets: list[str] = self.records.get(TICKETS_KEY) or []
            if host_id not in configuration:
                revoked = {"ticket": ticket, "removed": True}
                if ticket in tickets or self.records.get(LEAVING + host_id) == revoked:
                    raise MembershipRefused(
                        f"it was removed from the cluster: run `quorate member add {host_id} "
                        f"{address}` to add it again"
                    )
                voters = sum(member.role != "learner" for member in configuration.members)
                is_needed = voters < self.records.target and not self.records.get(LEARNER + host_id)
                gets_vote_back = self.records.get(VOTED + host_id) and not self.records.rule[0]
                role = "staging" if is_needed or gets_vote_back else "learner"
                await self._change(Change("add", host_id, address, role))
            if ticket not in tickets:
                used = [*tickets, ticket][-TICKETS_MAX:]
                await self.records.set(TICKETS_KEY, used, STEP_TIMEOUT_S)

    # --- leaving ----------------------------------------------------------------------------------

    def _on_leave(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._runtime.tasks.spawn(answer(self._release(peer), reply))

    async def _release(self, host_id: str) -> None:
        async with self._deciding():
            if member := self._runtime.configuration.get(host_id):
                keeps_vote = member.role != "learner" and not self._lacks_voters_without(host_id)
                await self.records.set(VOTED + host_id, keeps_vote or None, STEP_TIMEOUT_S)
            while self._lacks_voters_without(host_id):
                if (spare := self._spare(replaced=[host_id])) is None:
                    target = self.records.target
                    raise MembershipRefused(
                        f"fewer than {target} voters would remain, and no learner is ready"
                    )
                await self._change(Change("promote", spare))
            await self._change(Change("remove", host_id))
        await forget_host(self._runtime, host_id, STEP_TIMEOUT_S, has_left=True)

    def _lacks_voters_without(self, host_id: str) -> bool:
        runtime = self._runtime
        answering = self._answering("voter", runtime.settings.election_max_s)
        remaining = filter(runtime.is_linked, answering)
        is_voter = runtime.configuration.is_voter(host_id)
        return is_voter and len(set(remaining) - {host_id}) < self.records.target
