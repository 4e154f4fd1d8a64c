"""Leases for the sessions and tasks that own agents.

Each such owner has one lease, from its first agent until it ends. The command that ends the lease
also ends its agents. The lease is revoked as soon as the owner ends, and expires if the process
dies. An owner that has ended cannot own new agents.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.consistency.guarantees.session import Session
from quorate.core.calls.caller import unrecorded
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.leases import Lease, Leases
from quorate.core.errors import OwnerDead, QuorateError, Timeout
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands
from quorate.core.machine.agents.ownership import lease_owner
from quorate.core.machine.machine import Machine
from quorate.core.structures.dicts import drop_oldest
from quorate.core.system.tasks import shield
from quorate.core.values import codec
from quorate.hosts.agents.model.transactions import propose_or_raise
from quorate.hosts.agents.ownership import stop_reasons
from quorate.hosts.agents.ownership.owner_links import lose_agent, run_link
from quorate.hosts.workers.task_owner import TaskOwner

Owner = Session | asyncio.Task[Any]

OWNER_LEASE_S: Final = 3.0
REVOKE_TIMEOUT_S: Final = 2.0
STRINGS_KEPT: Final = 10_000
NAMESPACE: Final = "quorate"
PREFIX: Final = "owner/"
"""The prefix of the rows, attached to the leases, that describe each owner."""


@dataclass(eq=False, repr=False, slots=True)
class _Holding:
    """The lease and the description of one owner."""

    text: str
    lease: Lease | None = None
    granting: asyncio.Task[Lease] | None = None
    links: dict[str, asyncio.Task[None]] = field(default_factory=dict)


class OwnerLeases(TaskOwner[GroupTransport]):
    """The owner leases of one host or client."""

    def __init__(self, group: GroupTransport, host_id: str, ttl_s: float = OWNER_LEASE_S) -> None:
        super().__init__(group, "owner lease")
        self._host_id = host_id
        self._ttl_s = ttl_s
        self.granted = Leases(group, session_ttl_s=ttl_s)
        self._held: dict[Owner, _Holding] = {}
        self._strings: OrderedDict[int, str] = OrderedDict()
        """Lease -> the description of its owner, if this host has seen it."""
        self._sessions = 0

    # --- one owner --------------------------------------------------------------------------------

    async def lease_of(self, owner: Owner, until: float) -> Lease:
        """Return a live owner's lease, granting one if necessary. Raises `OwnerDead`,
        `Unavailable`.
        """
        self._check(owner)
        holding = self._held.get(owner) or self._follow(owner)
        if holding.lease is not None and not holding.lease.lost:
            return holding.lease
        if holding.granting is None or holding.granting.done():
            left_s = until - self._now()
            if left_s <= 0:
                raise Timeout(f"{holding.text} got no lease in time; nothing was changed")
            holding.granting = self._spawn_quietly(self._grant(holding, left_s))
        lease = await shield(holding.granting)
        self._check(owner)  # the owner may have ended, and revoked the lease, meanwhile
        return lease

    async def link(self, agents: Any, name: str, session: Session, until: float) -> None:
        """Make the death of an agent that has started end its owner's block. See `run_link`."""
        with OutcomeTracker(may_be_applied=True):
            with unrecorded():
                page = await agents.list(prefix=name, limit=1)
            lease = await self.lease_of(session, until)
        if name not in (links := self._held[session].links):
            # An owner that is cut off cannot hear of the death that its expired lease causes.
            lease.when_lost(
                lambda why: lose_agent(session, name, f"its owner's lease ended: {why}")
            )
            links[name] = self._spawn_quietly(
                run_link(agents, name, session, lease_owner(lease.id), page)
            )

    def _check(self, owner: Owner) -> None:
        over = owner.closed if isinstance(owner, Session) else owner.done()
        if over or self._stopped:
            what = "session" if isinstance(owner, Session) else f"task {owner.get_name()!r}"
            raise OwnerDead(f"the {what} has ended, so it cannot own an agent")

    def _follow(self, owner: Owner) -> _Holding:
        """Register a new owner, whose end revokes its lease."""
        if isinstance(owner, Session):
            self._sessions += 1
            text = stop_reasons.session_text(self._sessions, self._host_id)
            owner.when_closed(lambda: self._end(owner))
        else:
            text = stop_reasons.task_text(owner.get_name(), self._host_id)
            owner.add_done_callback(self._on_task_done)
        return self._held.setdefault(owner, _Holding(text))

    async def _grant(self, holding: _Holding, timeout_s: float) -> Lease:
        lease = await self.granted.grant(self._ttl_s, timeout=timeout_s)
        holding.lease = lease
        try:
            data = codec.encode_value(holding.text)
            command = commands.put(f"{PREFIX}{lease.id}", data, lease.id, NAMESPACE)
            await propose_or_raise(
                self._group, command, len(data) + 32, timeout_s, f"row of {holding.text}"
            )
        except QuorateError:
            pass  # ownership still works, but stop reasons show only the lease ID
        self._remember(lease.id, holding.text)
        return lease

    # --- ending an owner --------------------------------------------------------------------------

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        holding = self._held.get(task)
        if holding is None or self._stopped:
            return
        error = None if task.cancelled() else task.exception()
        holding.text = stop_reasons.task_end(holding.text, error, cancelled=task.cancelled())
        if holding.lease is not None:
            self._remember(holding.lease.id, holding.text)
        self._spawn_quietly(self._end(task))

    async def _end(self, owner: Owner) -> None:
        """Revoke the owner's lease, so that its agents lose this owner immediately."""
        holding = self._held.pop(owner, None)
        if holding is None:
            return
        for link in holding.links.values():
            link.cancel()
        lease = holding.lease
        with suppress(QuorateError):  # the lease is no longer renewed, so it expires
            if lease is None and holding.granting is not None:
                lease = await shield(holding.granting)
            if lease is not None and not lease.lost:
                await lease.revoke(timeout=REVOKE_TIMEOUT_S)

    # --- descriptions -----------------------------------------------------------------------------

    def learn(self, leases: Iterable[int], machine: Machine) -> None:
        """Cache the descriptions of leases that own agents of this host."""
        for lease in leases:
            if lease not in self._strings:
                row = machine.kv_get(f"{PREFIX}{lease}", NAMESPACE)
                if row is not None:
                    self._remember(lease, str(codec.decode_value(row.value)))

    def _remember(self, lease: int, text: str) -> None:
        self._strings[lease] = text
        drop_oldest(self._strings, STRINGS_KEPT)

    def text_of(self, lease: int) -> str | None:
        """Return the description of a lease's owner, if this host has seen it."""
        return self._strings.get(lease)

    # --- shutdown ---------------------------------------------------------------------------------

    async def leave(self, timeout_s: float) -> None:
        """Revoke all owner leases in a graceful shutdown."""
        leases = [one.lease for one in self._held.values() if one.lease is not None]
        self._stopped = True
        self._held.clear()
        work = [lease.revoke(timeout=timeout_s) for lease in leases if not lease.lost]
        await asyncio.gather(*work, return_exceptions=True)  # failed ones expire

    async def wait_stopped(self) -> None:
        await self._tasks.wait()
        await self.granted.stop()

    def statistics(self) -> dict[str, Any]:
        return {"owners": len(self._held), **self.granted.statistics()}
