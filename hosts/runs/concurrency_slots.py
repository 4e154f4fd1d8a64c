"""Frees the slots of ended runs, and gives them to the runs that wait for the same key.

The leader's host does this when a run or its place changes. A new leader first reviews all places,
a page at a time. Keys take turns, and each gets one bounded transaction per turn.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Coroutine, Iterable
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.machine.watches import changed_keys
from quorate.hosts.agents.model.transactions import transact
from quorate.hosts.runs import concurrency_keys
from quorate.hosts.runs.rows import RUNS, page_of
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

KEYS_AT_ONCE: Final = 16
REVIEW_ROWS: Final = 200
COMMAND_BYTES: Final = 16 * 1024
CALL_S: Final = 5.0


class Admissions(LeaderTask):
    """The leader task that starts the runs which wait for a slot."""

    def __init__(self, context: AgentContext) -> None:
        super().__init__(context.group, "admit runs")
        self._changed: OrderedDict[str, OrderedDict[str, None]] = OrderedDict()
        """The keys to look at, in turn, each with its runs that may have ended."""
        self._term = 0
        self._review_from: str | None = None
        """The ID at which the review of all places continues; None if it is complete."""

    def on_applied(self) -> None:
        """Note the runs with a key that the applied entry has changed."""
        if not self._group.leads:
            return
        events = self._group.machine.entry_events
        was_idle = not self._changed
        self._note(changed_keys(events, RUNS) + changed_keys(events, concurrency_keys.PLACES))
        if was_idle and self._changed:
            self._group.scheduler.call_soon(self.on_beat)

    def _note(self, ids: Iterable[str]) -> None:
        for id_ in ids:
            if (place := concurrency_keys.place_of(self._group.machine, id_)) is not None:
                self._changed.setdefault(place.key, OrderedDict())[id_] = None

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._changed.clear()
        self._term = 0

    def _round(self) -> Coroutine[Any, Any, None] | None:
        if self._term != self._group.term:
            has_places = self._group.machine.kv_range(ns=concurrency_keys.PLACES, limit=1)
            self._term = self._group.term
            self._review_from = "" if has_places else None
        return self._admit_all() if self._has_work() else None

    def _has_work(self) -> bool:
        is_active = self._group.leads and not self._stopped
        return is_active and (bool(self._changed) or self._review_from is not None)

    async def _admit_all(self) -> None:
        while self._has_work():
            if self._review_from is not None:
                page, self._review_from = page_of(
                    self._group.machine, concurrency_keys.PLACES, self._review_from, REVIEW_ROWS
                )
                self._note(row.key for row in page)
            turns = [self._admit(key) for key in islice(self._changed, KEYS_AT_ONCE)]
            if not all(await asyncio.gather(*turns)):
                return  # until the next tick
            await asyncio.sleep(0)

    async def _admit(self, key: str) -> bool:
        """Give a key one turn. Returns False if the cluster did not answer."""
        later = self._changed.pop(key, None) or OrderedDict[str, None]()
        ids = [
            later.popitem(last=False)[0]
            for _ in range(min(len(later), concurrency_keys.CHANGES_AT_ONCE))
        ]
        if later:
            self._changed[key] = later
        command = concurrency_keys.admission(self._group.machine, key, ids)
        if command is None:
            return True
        admitted = transact(
            self._group, command, COMMAND_BYTES, CALL_S, "start runs that wait for a key"
        )
        is_done = await self._attempt("the start of runs that wait for a key", admitted)
        self._changed.setdefault(key, OrderedDict()).update(dict.fromkeys(() if is_done else ids))
        return is_done is not None
