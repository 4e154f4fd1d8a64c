"""The entry point for owners, links and monitors on one host.

The Raft group stores these relationships and decides the consequences of a death. The host adds
leases for sessions and tasks, delivers `on_down` notices, and notifies waiting programs.
"""

from collections import OrderedDict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import UsageError
from quorate.core.group.agent_commands import Bindings
from quorate.core.structures.dicts import drop_oldest
from quorate.hosts.agents.ownership import stop_reasons
from quorate.hosts.agents.ownership.agent_monitors import DownNotices
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.ownership.owners import leases_in, name_of, owners_of
from quorate.hosts.agents.ownership.program_monitors import Monitor, Monitors
from quorate.hosts.agents.reminders.host_interface import DeliveryHost

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentDown
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.context import AgentContext

REASONS_KEPT: Final = 10_000


class Ownership:
    """The ownership components of one host."""

    def __init__(self, context: AgentContext, bindings: Bindings, this_host: DeliveryHost) -> None:
        self._group = context.group
        self._bindings = bindings
        self._reasons: OrderedDict[str, str] = OrderedDict()
        self._this_host = this_host
        self.leases = OwnerLeases(context.group, context.host_id)
        self.downs = DownNotices(context, this_host)
        self.monitors = Monitors(context)
        self.downs.explain = self.monitors.explain = self.explain

    # --- owners -----------------------------------------------------------------------------------

    async def owners_of(self, owner: Any, until: float) -> tuple[str, ...]:
        """Convert `owner=` into owner IDs; see `owners.py`."""
        return await owners_of(owner, self.leases, until)

    def explain(self, reason: str) -> str:
        """Replace the lease IDs in a stop reason with the names of their sessions and tasks."""
        return stop_reasons.explained(reason, self.leases.text_of)

    def why_ended(self, name: str) -> str:
        """Return why the last agent with this name ended, or "" if that is no longer known."""
        return self.explain(self._reasons.get(name, ""))

    # --- calls from agents ------------------------------------------------------------------------

    async def link(self, activation: Activation, name: Any, *, on: bool) -> None:
        """Add or remove a link immediately, outside the turn's commit.

        Raises `AgentNotFound`, `Fenced`, `Unavailable`.
        """
        other = self._other(activation, name, "link()")
        await self._bindings.link(activation.name, other, on)

    async def monitor(self, activation: Activation, name: Any, *, on: bool) -> None:
        """Add or remove a monitor immediately, outside the turn's commit."""
        other = self._other(activation, name, "monitor()")
        await self._bindings.monitor(activation.name, other, on)

    def _other(self, activation: Activation, name: Any, what: str) -> str:
        if activation.anonymous:
            raise UsageError(f"{what} requires a named agent; use start() instead of spawn()")
        other = name_of(name, what)
        if other == activation.name:
            raise UsageError(f"{what}: agent {other!r} cannot link to or monitor itself")
        activation.fence.check()
        return other

    def watch_exit(self, name: Any) -> Monitor:
        """`await host.agents.monitor(name)`; see `program_monitors.py`."""
        return self.monitors.watch(name_of(name, "monitor()"))

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Sequence[Change], downs: Sequence[AgentDown]) -> None:
        """Handle the binding changes and the notices of an applied log entry."""
        if changes:
            for name, record, why in changes:
                if record is None:
                    self._reasons[name] = why.partition(" ")[2]
                    self._reasons.move_to_end(name)
                elif record.owners and self._this_host.placed_here(record):
                    self.leases.learn(leases_in(record.owners), self._group.machine)
            drop_oldest(self._reasons, REASONS_KEPT)
            self.monitors.on_applied(changes)
        self.downs.on_applied(changes, downs)

    def on_snapshot_installed(self) -> None:
        self.leases.granted.on_snapshot_installed(self._group.machine)
        self.downs.on_snapshot_installed()
        self.monitors.on_snapshot_installed()

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self) -> None:
        """Stop all background work. Safe to call twice."""
        self.downs.stop()
        self.monitors.stop()
        self.leases.stop()

    async def wait_stopped(self) -> None:
        await self.leases.wait_stopped()

    def statistics(self) -> dict[str, Any]:
        return {
            "owners": self.leases.statistics(),
            "downs": self.downs.statistics(),
            "monitors": len(self.monitors),
        }
