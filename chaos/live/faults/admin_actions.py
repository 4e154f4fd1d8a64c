"""Faults made of admin actions: snapshots, leadership transfers, member changes and agent moves.

Workers perform them through the host's API (`quorate.chaos.live.cluster.host_faults`), by the rules
for operators: one change at a time, and a disk is erased only after its host has left.
"""

import asyncio
from contextlib import suppress
from typing import Any

from quorate.chaos.live.faults.fault import ActiveFault, Fault, FaultContext, FaultEffect
from quorate.chaos.process.errors import LabError
from quorate.core.system.tasks import shield

EVERY_S = 0.5
SETTLE_S = 3.0
"""The delay before a removed host is re-added, so that none of its old messages is in flight."""
BACK_TRIES_MAX = 8


class Compaction(ActiveFault):
    name = "compaction"
    does = "Twice a second, every host takes a snapshot and truncates its log to 16 entries."
    cannot = (
        "Only a lagging host needs a snapshot from others, so combine this with kill or isolate."
    )

    async def act(self, context: FaultContext) -> None:
        for host in list(context.cluster.answering):
            try:
                answer = await context.inject_fault(host, "compaction", keep_entries=16)
            except LabError:
                continue  # a busy or partitioned host is tried again next round
            self.acts += int(answer.get("done", 0))
        await context.sleep(EVERY_S)


class Transfer(ActiveFault):
    name = "transfer"
    does = "Transfers the leadership to another host about every second."
    cannot = "The old leader cooperates, so no state is lost."

    async def act(self, context: FaultContext) -> None:
        leader = await context.cluster.leader()
        others = [host for host in context.cluster.answering if host != leader]
        if others:
            to = context.rng.choice(others)
            answer = await context.inject_fault(leader, "transfer", to=to)
            self.acts += int(answer.get("done", 0))
        await context.sleep(context.rng.uniform(0.5, 1.5))


class Membership(ActiveFault):
    """Replaces hosts one at a time.

    A host hands over its keys with `host.leave()`. Simply removing it would lose the eventual
    writes that are only on its disk.
    """

    name = "membership"
    does = (
        "One host at a time, possibly the leader, hands over and leaves, is wiped, and is added "
        "as a new member."
    )
    cannot = "It needs at least three hosts."
    hosts_min = 3

    def __init__(self) -> None:
        super().__init__()
        self._removals = 0
        self._out = ""
        """The host that was, or may have been, removed and has not been re-added."""
        self._removed = False
        self._removal: asyncio.Task[None] | None = None

    async def act(self, context: FaultContext) -> None:
        cluster, host = context.cluster, context.any_host()
        if context.replacing.get(self) != host and host in context.replacing.values():
            return
        self._out = context.replacing[self] = host
        self._removed = False
        # The host goes on leaving if this round is cancelled, so `end` needs the outcome.
        self._removal = asyncio.ensure_future(self._remove(context, self._out))
        await shield(self._removal)
        await cluster.kill(self._out)
        await context.sleep(SETTLE_S)
        await self._bring_back(context)
        self.acts += 1

    async def _remove(self, context: FaultContext, host: str) -> None:
        try:
            await context.inject_fault(host, "leave")
            why = ""
        except LabError as error:  # a host that has left may be gone before it answers
            why = str(error)
        if await self._is_member(context, host):
            self._out = ""
            raise LabError(why or f"host {host!r} is still a member after it was told to leave")
        self._removed = True
        self._removals += 1

    async def _wait_for_removal(self) -> None:
        if self._removal is not None:
            with suppress(LabError):
                await shield(self._removal)

    @staticmethod
    async def _is_member(context: FaultContext, host: str) -> bool:
        """Ask the leader whether `host` is a member, waiting for an election if necessary."""
        for _ in range(BACK_TRIES_MAX):
            try:
                leader = await context.cluster.leader()
            except LabError:
                continue
            counters = await context.cluster.counters()
            if leader in counters:
                return any(row[0] == host for row in counters[leader]["members"])
        raise LabError("cannot read the membership, because there is no leader")

    async def _bring_back(self, context: FaultContext) -> None:
        """Erase, start and re-add the removed host."""
        cluster, host = context.cluster, self._out
        if self._removed:
            await cluster.wipe(host)
        self._removed = False
        await cluster.start_host(host)
        for attempt in range(BACK_TRIES_MAX):
            try:
                if not await self._is_member(context, host):
                    leader = await cluster.leader()
                    await context.inject_fault(
                        leader, "add", member=host, address=cluster.addresses[host]
                    )
                self._out = ""
                return
            except LabError:
                if attempt == BACK_TRIES_MAX - 1:
                    raise
                await context.sleep(EVERY_S)

    async def end(self, context: FaultContext) -> None:
        try:
            await self.stop_acting()
        finally:
            await self._wait_for_removal()
            if self._out:
                if not self._removed:  # there may have been no leader to ask
                    self._removed = not await self._is_member(context, self._out)
                if self._removed:
                    await context.cluster.kill(self._out)
                    await context.sleep(SETTLE_S)
                await self._bring_back(context)
            context.replacing.pop(self, None)

    async def shown(self, context: FaultContext) -> FaultEffect:
        await self._wait_for_removal()
        if self._removals:
            return FaultEffect(True, f"{self._removals} removed, {self.acts} of them re-added")
        return await super().shown(context)


class AgentMoves(ActiveFault):
    name = "agent-moves"
    does = "Repeatedly moves up to four agents from every host while they are being called."
    cannot = "It needs a workload with agents."
    needs = "agents"
    AGENTS_AT_ONCE_MAX = 4

    async def act(self, context: FaultContext) -> None:
        answering = list(context.cluster.answering)
        for host in answering:
            others = [other for other in answering if other != host]
            context.rng.shuffle(others)
            if not others:
                continue
            try:
                answer = await context.inject_fault(
                    host, "agent-moves", to=others, agents_max=self.AGENTS_AT_ONCE_MAX
                )
            except LabError:
                continue
            self.acts += int(answer.get("done", 0))
        await context.sleep(EVERY_S)


class Drain(Fault):
    name = "drain"
    does = "Moves all agents off one host, and places none there until the fault ends."
    cannot = "A host that cannot complete the drain keeps its agents."
    needs = "agents"

    def __init__(self) -> None:
        super().__init__()
        self._draining: asyncio.Task[dict[str, Any]] | None = None

    async def begin(self, context: FaultContext) -> None:
        host = context.any_host()
        self.affected.hosts = [host]
        context.cluster.inside.setdefault(host, set()).add("drain")
        self._draining = asyncio.ensure_future(context.inject_fault(host, "drain"))

    async def shown(self, context: FaultContext) -> FaultEffect:
        task = self._draining
        if task is None or not task.done():
            return FaultEffect(False, "the drain is not done yet")
        if (error := task.exception()) is not None:
            return FaultEffect(False, f"not drained: {error}")
        answer = task.result()
        return FaultEffect(
            True, f"{answer.get('done')} agents moved, {answer.get('here')} were there"
        )

    async def end(self, context: FaultContext) -> None:
        task, self._draining = self._draining, None
        if task is None:
            return
        await asyncio.wait([task])
        [host] = self.affected.hosts
        if answering := context.cluster.answering:  # a drain outlasts the restart of its host
            via = host if host in answering else answering[0]
            await context.inject_fault(via, "undrain", drained=host)
        context.cluster.inside.get(host, set()).discard("drain")
