"""Work that stands in the group and must be done once, as a turn of an agent of this host.

The law of this file: the turn that does the work also commits that it is done, under the epoch of
the agent's binding; so it is done once however many hosts believe to have the agent. A try that did
not end well leaves everything as it was and is made again, later and later (`retries.py`). Nothing
is begun while the host may not act.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.clock import Timer
from quorate.core.errors import AgentError, Fenced, QuorateError, Unavailable, UsageError
from quorate.hosts.agents.reminders.host import ThisHost
from quorate.hosts.agents.reminders.retries import FAILURES_MAX, gap_ms, said, trouble_ms
from quorate.hosts.agents.reminders.schedule import Delivery, Key, Schedule
from quorate.hosts.agents.state.reading import out_of_reach

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.environment import AgentWorld
    from quorate.hosts.agents.model.hooks import AgentHooks

RUNNING_DELIVERIES_MAX: Final = 256
"""So many tries are on their way at once; the others wait."""
LOOK_MAX_S: Final = 1.0
"""The wall clock may be set; so it is looked at so often while something waits."""
LOADS_PER_LOOK_MAX: Final = 200
SCAN_PAGE_AGENTS: Final = 500


class _Try:
    __slots__ = ("began", "returned")

    def __init__(self) -> None:
        self.began = self.returned = False


class Deliveries:
    """One per host and kind of work. A subclass says what stands in the group (`_standing` and
    `_due`), what is to be done (`_run`), and what happens to work that always fails
    (`_on_failing`)."""

    what: str = "delivery"

    def __init__(self, world: AgentWorld, this_host: ThisHost) -> None:
        self._world = world
        self._group = world.group
        self._this_host = this_host
        self.schedule = Schedule()
        self._changed: dict[str, None] = {}
        """Agents to be looked up again, in order."""
        self._running = 0
        self._seen_ms = 0
        self._timer: Timer | None = None
        self._soon = False
        self._stopped = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._counts = dict.fromkeys(("done", "failed", "put_off", "told"), 0)

    # --- what a kind of work says of itself -------------------------------------------------------

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        """key -> due time (ms) of all that stands in the group for the agent."""
        raise NotImplementedError

    def _due(self, name: str, key: Key) -> int | None:
        """The due time of one piece as it stands in the group; None if it does not."""
        raise NotImplementedError

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        """The turn: the work, and the mark that it is done."""
        raise NotImplementedError

    def _on_failing(self, delivery: Delivery, now_ms: int) -> int:
        """It failed `FAILURES_MAX` times; returns when it is tried again."""
        return now_ms + gap_ms(delivery.failures)

    # --- news -------------------------------------------------------------------------------------

    def on_held(self) -> None:
        """The host may act (again)."""
        self._look_soon()

    def on_snapshot_installed(self) -> None:
        """Entries were skipped: look at all agents that are placed here."""
        self.schedule.clear()
        self._scan("")

    def _scan(self, after: str) -> None:
        lease = self._this_host.lease()
        if self._stopped or not lease:
            return
        page = self._group.machine.agents_on(lease, after=after, limit=SCAN_PAGE_AGENTS)
        self._load_again(record.name for record in page)
        if len(page) == SCAN_PAGE_AGENTS:
            self._group.scheduler.call_soon(partial(self._scan, page[-1].name))

    def _drop_strangers(self, changes: Iterable[Change]) -> None:
        """Agents that are not this host's any more."""
        schedule = self.schedule
        if not schedule:
            return
        for name, record, _ in changes:
            if name in schedule and (record is None or not self._this_host.placed_here(record)):
                schedule.drop(name)

    def _load_again(self, names: Iterable[str]) -> None:
        self._changed.update(dict.fromkeys(names))
        self._look_soon()

    # --- looking ----------------------------------------------------------------------------------

    def now_ms(self) -> int:
        now_ms = int(self._group.clock.wall() * 1000)
        if now_ms < self._seen_ms:
            self.schedule.set_back(self._seen_ms - now_ms)
        self._seen_ms = now_ms
        return now_ms

    def _look_soon(self) -> None:
        if not self._soon and not self._stopped:
            self._soon = True
            self._group.scheduler.call_soon(self._look)

    def _look(self) -> None:
        self._soon = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._stopped:
            return
        for name in list(self._changed)[:LOADS_PER_LOOK_MAX]:
            del self._changed[name]
            self._load(name)
        if self._this_host.valid():
            for delivery in self.schedule.take(
                self.now_ms(), RUNNING_DELIVERIES_MAX - self._running
            ):
                self._begin(delivery)
        if self._changed:
            self._look_soon()
        else:
            self._plan()

    def _load(self, name: str) -> None:
        """What stands in the group for this agent, if it is this host's."""
        record = self._group.machine.agent(name)
        if record is None or not self._this_host.placed_here(record):
            self.schedule.drop(name)
        else:
            self.schedule.set(name, self._standing(record))

    def _plan(self) -> None:
        at_ms = self.schedule.next_at_ms()
        if at_ms is None or self._running >= RUNNING_DELIVERIES_MAX:
            return
        delay_s = min(LOOK_MAX_S, max(0.001, (at_ms - self.now_ms()) / 1000))
        if not self._this_host.valid():
            delay_s = LOOK_MAX_S  # `on_held` comes first
        self._timer = self._group.scheduler.call_later(delay_s, self._look)

    # --- trying -----------------------------------------------------------------------------------

    def _begin(self, delivery: Delivery) -> None:
        record = self._group.machine.agent(delivery.name)
        if record is None or not self._this_host.placed_here(record):
            self.schedule.drop(delivery.name)
            return
        attempt = _Try()
        try:
            self._this_host.bring_up(delivery.name).post(
                partial(self._work, delivery, attempt),
                label=f"{self.what} {delivery.key}",
                done=partial(self._on_done, delivery, attempt),
            )
        except QuorateError:
            self._put_off(delivery)
            return
        self._running += 1

    async def _work(self, delivery: Delivery, attempt: _Try, agent: AgentHooks) -> None:
        if (
            not self.schedule.has(delivery)
            or self._due(delivery.name, delivery.key) != delivery.due_ms
        ):
            return
        attempt.began = True
        await self._run(delivery, agent)
        attempt.returned = True

    def _on_done(self, delivery: Delivery, attempt: _Try, error: BaseException | None) -> None:
        self._running -= 1
        self._refresh(delivery)
        if error is not None and _is_own(error, attempt, delivery.name):
            self._on_failure(delivery, error)
        else:
            self._counts["done"] += error is None and attempt.returned
            self._put_off(delivery)
        self._look_soon()

    def _refresh(self, delivery: Delivery) -> None:
        """What the group says of this piece now."""
        if not self.schedule.has(delivery):
            return
        due_ms = self._due(delivery.name, delivery.key)
        if due_ms is None:
            self.schedule.remove(delivery.name, delivery.key)
        else:
            self.schedule.add(delivery.name, delivery.key, due_ms)

    def _put_off(self, delivery: Delivery) -> None:
        """The world was in the way, if it is still to be done."""
        if self.schedule.has(delivery):
            self._counts["put_off"] += 1
            delivery.troubles += 1
            self.schedule.again(delivery, self.now_ms() + trouble_ms(delivery.troubles))

    def _on_failure(self, delivery: Delivery, error: BaseException) -> None:
        self._counts["failed"] += 1
        delivery.troubles = 0
        delivery.failures += 1
        now_ms = self.now_ms()
        if delivery.failures < FAILURES_MAX:
            self.schedule.again(delivery, now_ms + gap_ms(delivery.failures))
            return
        if not delivery.told:
            delivery.told = True
            self._counts["told"] += 1
            self._world.on_problem(
                f"agent {delivery.name!r}: {self.what} {delivery.key!r} failed "
                f"{delivery.failures} times, the last time with {said(error)}"
            )
        self.schedule.again(delivery, self._on_failing(delivery, now_ms))

    # --- beside the turns -------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = self._world.loop.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # --- the end ----------------------------------------------------------------------------------

    def stop(self) -> None:
        """Begin nothing any more. Safe to call twice."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def statistics(self) -> dict[str, Any]:
        return {
            "waiting": len(self.schedule),
            "running": self._running,
            **{f"{name}_total": count for name, count in self._counts.items()},
        }


def _is_own(error: BaseException, attempt: _Try, agent: str) -> bool:
    """Whether the agent's own code failed, or wrote what cannot be kept; else the world did."""
    if isinstance(error, Fenced) or not attempt.began:
        return False
    if isinstance(error, Unavailable) and out_of_reach.get(error) == agent:
        return False
    return not attempt.returned or isinstance(error, UsageError | AgentError)
