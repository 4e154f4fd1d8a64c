"""The rules for runs that 0.1.0 stored, or that began below command version 9.

A field that an old row lacks has its default in `rows.py`. `History._lacks_path` matches the waits
of old journals, and `schedule_times.py` corrects the times of old schedules.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from quorate.core.machine import commands
from quorate.hosts.runs.retention import DELETES_AT_ONCE, RunCollector, indexing, is_indexed
from quorate.hosts.runs.rows import RUNS, RunRow, page_of, read_run

if TYPE_CHECKING:
    from quorate.hosts.runs.replay.history import History

INDEX_AGAIN_S: Final = 86_400.0
"""The interval of the slow pass of `IndexingRunCollector`."""
INDEX_PAGES_MAX: Final = 50
"""The pages of that pass in one round."""


def made_call_without_row(run: RunRow, history: History) -> bool:
    """Return whether a body has passed its present call before command version 9.

    That call left no row, and a step in its place would not fit the journal.
    """
    return run.predates_links and bool(history.not_reached())


def skips_needless_timers(run: RunRow) -> bool:
    """Return whether `wait_for` sets no timer for a finished future when it has no time left.

    Runs from before command version 9 have numbered their timers in that way.
    """
    return run.predates_links


def parent_matches(parent_id: str, id_: str, run: RunRow) -> bool:
    """Return whether a run was started by this parent.

    0.1.0 stored no parent, but a step's request ID starts with the ID of its run.
    """
    return run.parent[0] == parent_id if run.parent else id_.startswith(f"{parent_id}/")


class IndexingRunCollector(RunCollector):
    """Also indexes the ended runs that 0.1.0 stored without an index, so that they expire."""

    _runs_from = ""
    _index_at = 0.0

    async def _round(self) -> None:
        for _ in range(INDEX_PAGES_MAX):
            if self._now() < self._index_at or not await self._index_page():
                break
            await asyncio.sleep(0)
        await super()._round()

    async def _index_page(self) -> bool:
        machine = self._group.machine
        page, following = page_of(machine, RUNS, self._runs_from, DELETES_AT_ONCE)
        missing = [
            indexing(machine, row.key, run)
            for row in page
            if (run := read_run(row.value)).is_over and not is_indexed(machine, row.key, run)
        ]
        if missing and not await self._propose(commands.txn([], missing)):
            return False
        self._runs_from = following or ""
        if following is None:
            self._index_at = self._now() + INDEX_AGAIN_S
        return True
