"""Opens and closes the states of one host's agents, and deletes those of dead agents."""

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from quorate.core.group.agent_commands import Bindings
from quorate.core.structures.dicts import drop_oldest
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.agents.state.backup_barrier import BackupBarrier
from quorate.hosts.agents.state.cleanup import Cleanup, StateSweeper
from quorate.hosts.agents.state.deduplication import IsUnfinished
from quorate.hosts.agents.state.failover_report import RecoveryReport
from quorate.hosts.agents.state.host_resources import SharedState
from quorate.hosts.agents.state.keys import STORE, Keys, Usage, scope_of
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.recovery import StateRecovery
from quorate.hosts.agents.state.unknown_commits import CommitResolver

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

LEFT_AGENTS_MAX: Final = 100_000
OPEN_S: Final = 5.0


class AgentStates:
    """The state components that all agents of one host share."""

    def __init__(
        self, context: AgentContext, bindings: Bindings, is_unfinished: IsUnfinished
    ) -> None:
        self._bindings = bindings
        self.shared = SharedState(context)
        self.pause = BackupBarrier(context)
        self.recovery = StateRecovery(self.shared, context)
        self.cleanup = Cleanup(self.shared, context)
        self.sweeping = StateSweeper(self.shared, context, self.cleanup.add, is_unfinished)
        self._left: OrderedDict[str, int] = OrderedDict()
        """Scope -> epoch, for activations that recently ended on this host."""
        self._doubtful: OrderedDict[str, int] = OrderedDict()
        """The same, for activations that ended while the outcome of a commit was unknown."""

    async def open(
        self,
        holder: ActivationProtocol,
        *,
        keep_state: bool,
        consistency: str | None,
        bytes_max: int,
        timeout_s: float = OPEN_S,
    ) -> AgentState:
        """Open an activation's state, recovering all reachable updates and finishing pending
        commits.

        Raises `Fenced`, `NotCommitted` or a subclass.
        """
        shared = self.shared
        until = shared.request_handler.plane.clock.monotonic() + timeout_s
        parts = await shared.ready(until)
        keys = Keys(holder.name, scope_of(holder.name, holder.life, kept=keep_state))
        progress = Progress(
            holder,
            keys,
            parts.core,
            parts.core.plane,
            self._bindings,
            shared.request_handler.forward.fetch,
            Usage(bytes_max),
        )
        parts.core.refuse_orphaned(keys.turns)
        resolver = CommitResolver(progress)
        was_here = self._left.get(keys.scope) == holder.epoch
        first = holder.epoch == holder.life and not keep_state
        if holder.degraded or (progress.is_home and (was_here or first)):
            self.recovery.find(progress, first=first)
        else:
            await self.recovery.recover(progress, until)
        if not holder.degraded:
            if self._doubtful.pop(keys.scope, 0) == holder.epoch:
                progress.on_outcome_unknown()
            await resolver.settle(until)
        shared.open_here[keys.scope] = progress
        # A turn builds on the keys that earlier turns have fetched from the owners.
        progress.plane.replica.key_states.store(STORE).pin(keys.turns)
        return AgentState(
            progress,
            resolver,
            parts,
            consistency=consistency,
            pause=self.pause,
            cache=shared.cache,
            on_closed=self._on_closed,
        )

    def _on_closed(self, progress: Progress) -> None:
        scope = progress.keys.scope
        open_here = self.shared.open_here
        if open_here.get(scope) is progress:
            del open_here[scope]
            progress.plane.replica.key_states.store(STORE).unpin(progress.keys.turns)
        if progress.holder.degraded:
            return
        self._left[scope] = progress.holder.epoch
        self._left.move_to_end(scope)
        if progress.is_outcome_unknown:
            self._doubtful[scope] = progress.holder.epoch
        for kept in (self._left, self._doubtful):
            drop_oldest(kept, LEFT_AGENTS_MAX)

    # --- dead agents ------------------------------------------------------------------------------

    def on_died(self, name: str, life: int, *, keep_state: bool) -> None:
        """Delete a dead agent's state in the background, unless `keep_state` is set."""
        scope = scope_of(name, life, kept=keep_state)
        self._left.pop(scope, None)
        self._doubtful.pop(scope, None)
        if not keep_state:
            self.cleanup.add(scope)

    def on_beat(self, now: float) -> None:
        """Start a sweep if one is due. `now` is monotonic."""
        if self.shared.is_open:
            self.sweeping.on_beat(now)

    def reports(self) -> list[RecoveryReport]:
        """Return the reports of missing and late turns in failovers to this host."""
        return self.recovery.reports()

    def stop(self) -> None:
        """Stop all background work. Safe to call twice."""
        self.cleanup.stop()
        self.sweeping.stop()
        self.recovery.stop()

    async def wait_stopped(self) -> None:
        await self.cleanup.wait_stopped()
        await self.sweeping.wait_stopped()
        await self.recovery.wait_stopped()

    def statistics(self) -> dict[str, object]:
        return {
            "open": len(self.shared.open_here),
            "recovery": self.recovery.statistics(),
            "cleanup": {**self.cleanup.statistics(), **self.sweeping.statistics()},
        }
