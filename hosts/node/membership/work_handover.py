"""Lets a host finish its running work and move its agents before it is removed.

work.hand_over [seconds for the work, seconds until the removal is abandoned] -> None
work.stay [] -> None
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.group.rpc import Reply, answer
from quorate.core.group.task_set import TaskSet
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.agents.migration.quiesce import work_time_s
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.workers.departure import Phase

HAND_OVER: Final = "work.hand_over"
STAY: Final = "work.stay"
STAY_TIMEOUT_S: Final = 5.0
WATCH_S: Final = 0.5


class WorkHandOver:
    """Hands over this host's work, and asks other hosts to hand over theirs.

    `stay_for_clients` is called when a removal of this host is abandoned.
    """

    def __init__(self, runtime: Runtime, stay_for_clients: Callable[[], None]) -> None:
        self._runtime = runtime
        self._stay_for_clients = stay_for_clients
        self._tasks = TaskSet(runtime.group.own_loop, "hand over work")
        self._timer = NO_TIMER
        self._work: asyncio.Future[Any] | None = None
        runtime.group.requests.handle(HAND_OVER, self._on_request)
        runtime.group.requests.handle(STAY, lambda _, __, reply: reply(self.stay()))

    async def run(self, timeout_s: float) -> None:
        """Take no more work, let the handlers finish, and move the agents within the timeout."""
        runtime = self._runtime
        runtime.departure.expects_removal = True
        runtime.departure.advance(Phase.FINISHING_WORK)
        move = runtime.agents.shutdown.move(timeout_s)
        work = self._work = asyncio.gather(runtime.drain_handlers(), move)
        try:
            await work
        except asyncio.CancelledError:
            if self._work is work:  # otherwise `stay` has cancelled it
                raise

    def stay(self) -> None:
        """Take clients, keys and work again, because the removal was abandoned."""
        runtime = self._runtime
        if not runtime.group.is_removed() and runtime.departure.abandon():
            self._timer.cancel()
            work, self._work = self._work, None
            if work is not None:
                work.cancel()  # a drain that began later would be taken for a stop
            self._stay_for_clients()
            runtime.stores.stay()
            runtime.queues.workers.resume()
            runtime.topics.wake_groups()
            runtime.agents.shutdown.stay()

    async def before_removing(self, host_id: str, work_s: float, removal_s: float) -> None:
        """Ask a host to hand over its work. A host that is down or too old is skipped."""
        runtime = self._runtime
        # `Host.leave` has handed over its work already.
        if host_id != runtime.host_id or not runtime.departure.expects_removal:
            await self._ask(host_id, HAND_OVER, [work_s, removal_s], work_s)

    def after_failed_removal(self, host_id: str) -> None:
        """Tell a host to take work again. Without this notice it does so at the timeout."""
        self._tasks.spawn(self._ask(host_id, STAY, [], STAY_TIMEOUT_S))

    async def _ask(self, host_id: str, method: str, args: list[float], timeout_s: float) -> None:
        if self._runtime.reaches(host_id):
            with suppress(QuorateError):
                await self._runtime.group.requests.ask(host_id, method, args, timeout_s)

    def _on_request(self, peer: str, args: list[Any], reply: Reply) -> None:
        work_s, removal_s = map(float, args)
        self._watch_removal(self._runtime.clock.monotonic() + removal_s)
        self._tasks.spawn(answer(self._run_within(work_s), reply))

    def _watch_removal(self, until: float) -> None:
        """Take work again if this host is a member at `until`, or again after its removal."""
        runtime = self._runtime
        self._timer.cancel()
        if runtime.group.is_removed():
            until = 0.0
        elif runtime.clock.monotonic() >= until:
            self.stay()
            return
        if runtime.departure.phase <= Phase.FINISHING_WORK:
            self._timer = runtime.loop.call_later(WATCH_S, self._watch_removal, until)

    async def _run_within(self, timeout_s: float) -> None:
        # Handlers must be handed back while this host is a member, whatever their grace period.
        runtime = self._runtime
        timer = runtime.loop.call_later(work_time_s(timeout_s), runtime.interrupt_handlers)
        try:
            await self.run(timeout_s)
        finally:
            timer.cancel()
