"""Resolves a commit whose outcome is unknown, before the agent does anything else.

Rebinding the agent to its own host gives it a new epoch, so a commit still in flight under the old
epoch can never be applied. Any commit that was applied is then in this host's copy of the Raft
group. Next, the entries of `~redo` that are ahead of `~turn` are applied in order, each in one
step. None is applied twice, because its marker is written with it.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from quorate.core.errors import Fenced, NotCommitted, QuorateError, Refused
from quorate.hosts.agents.state import apply, deleted_values
from quorate.hosts.agents.state.markers import Redo
from quorate.hosts.agents.state.progress import Progress

TRY_S: Final = 2.0
PAUSE_S: Final = 0.02


@dataclass(eq=False, repr=False, slots=True)
class CommitResolver:
    """Resolves the commits of one activation."""

    _progress: Progress
    _one: asyncio.Lock = field(default_factory=asyncio.Lock)
    rebound: int = 0
    redone: int = 0

    async def settle(self, until: float) -> None:
        """Resolve every pending commit.

        Raises `Fenced` if this activation was replaced, and `NotCommitted` if the outcome is still
        unknown at `until` (monotonic).
        """
        progress = self._progress
        async with self._one:
            if progress.is_outcome_unknown:
                await self._rebind(until)
                progress.on_rebound()
            await self.redo(until)
            progress.on_redone()

    async def _rebind(self, until: float) -> None:
        progress = self._progress
        plane = self._progress.plane
        holder = progress.holder
        epoch = holder.epoch
        last = None
        while holder.epoch == epoch:
            left_s = until - plane.clock.monotonic()
            if left_s <= 0:
                raise NotCommitted(
                    f"agent {holder.name!r}: it is not known yet whether an earlier turn was "
                    f"committed, and the group does not answer ({last or 'no time was left'})"
                )
            record = holder.record
            try:
                bound = await progress.bindings.bind(
                    *(holder.name, epoch, record.host, record.lease, "move"),
                    timeout=min(left_s, TRY_S),
                )
            except Refused as error:
                if holder.epoch == epoch:
                    raise Fenced(f"agent {holder.name!r} under epoch {epoch}: {error}") from error
            except QuorateError as error:
                plane.check()
                last = error
                await asyncio.sleep(PAUSE_S)
            else:
                self.rebound += 1
                if bound.epoch > holder.epoch:
                    holder.adopt_binding(bound)

    async def redo(self, until: float) -> None:
        """Apply the entries of `~redo` that are ahead of `~turn`."""
        progress = self._progress
        for one in sorted(progress.read_redo(), key=lambda redo: redo.mark.place):
            if one.mark.place > progress.mark.place:
                await self._do(one, until)

    async def _do(self, one: Redo, until: float) -> None:
        progress = self._progress
        plane = self._progress.plane
        part = apply.from_redo(progress.keyspace, one, progress.keys.prefix)
        if not progress.is_home:
            for key in (*(put.key for put in part.puts), *(d.key for d in part.deltas)):
                await progress.fetch_current(key, until)
        while True:
            if not progress.holder.holds:
                raise Fenced(f"agent {progress.holder.name!r}: this host does not run it any more")
            try:
                progress.admit(part)
                break
            except QuorateError:
                plane.check()
                if plane.clock.monotonic() >= until:
                    raise
                await asyncio.sleep(PAUSE_S)
        update = progress.apply(part, None)
        deleted_values.on_applied(progress, part.puts)
        self.redone += 1
        progress.on_redo_applied(one.mark, update.seq)
