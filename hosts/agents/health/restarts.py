"""Restarts failing agents with backoff, and marks them as failed at the limit.

A running agent gets a new epoch before its restart, which
fences its old instance. Its messages wait meanwhile. An agent that exceeds the limit stays `failed`
in the Raft group until a call, due work or an operator restarts it (see `model/failed_agents.py`),
and keeps its name, owners and state.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Final

from quorate.core.calls.retry import backoff_s
from quorate.core.calls.retry_policy import retry_after_s
from quorate.core.errors import (
    CorruptStorage,
    Fenced,
    QuorateError,
    Refused,
    StorageFailed,
    StorageFull,
    Unavailable,
    Unreadable,
    UsageError,
)
from quorate.core.group.agent_commands import Bindings
from quorate.core.structures.dicts import drop_oldest, totals
from quorate.hosts.agents.model import failed_starts
from quorate.hosts.agents.model.failed_agents import end_pause, last_pause, next_pause
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.retries import describe_error
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.message import Work


DELAY_FIRST_S: Final = 0.2
"""The backoff before the second restart in a window. The first restart is immediate."""
DELAY_LONGEST_S: Final = 15.0

CALL_TIMEOUT_S: Final = 5.0
AGAIN_S: Final = 0.2
HAND_BACK_S: Final = 1.0
BROKEN_AGENTS_KEPT: Final = 10_000
RESTARTS_KEPT: Final = 10
REASON_CHARS_MAX: Final = 300

Incarnation = tuple[str, int]
"""(name, life)"""


def _activating(name: str) -> str:
    return f"the activation of agent {name!r}"


def _is_permanent(error: QuorateError) -> bool:
    """Unreadable state is not permanent, because a restart may restore it from a copy."""
    return isinstance(error, UsageError) and not isinstance(error, Unreadable)


@dataclass(eq=False, repr=False)
class Restarts(TaskOwner):
    """Restarts the agents of one host.

    `deactivate(activation)` ends an activation and reroutes its waiting messages.
    `on_left(name, epoch, next_epoch)` keeps the agent's earlier messages valid.
    """

    context: AgentContext
    bindings: Bindings
    this_host: DeliveryHost
    _: KW_ONLY
    deactivate: Callable[[Activation], None]
    on_left: Callable[[str, int, int], None]

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "restart")
        self._times: dict[Incarnation, list[float]] = {}
        self._transient_failures: dict[Incarnation, int] = {}
        self._waiting: dict[str, tuple[int, str]] = {}
        """Name -> (epoch, reason), for agents that wait for a restart."""
        self._repairs: dict[Incarnation, Work] = {}
        self.reasons: dict[Incarnation, tuple[float, str]] = {}
        """The Unix time and the reason of each agent's last failure on this host."""
        self._counts = dict.fromkeys(("restarts", "given_up"), 0)
        self.last: deque[tuple[float, str, str]] = deque(maxlen=RESTARTS_KEPT)
        """(Unix time, agent, reason)"""

    # --- failures ---------------------------------------------------------------------------------

    def _report_error(self, name: str, error: QuorateError) -> None:
        def is_here() -> bool:
            record = self._group.machine.agent(name)
            return record is not None and record.host == self.context.host_id

        self.context.error_log.failed(_activating(name), error, is_pending=is_here)

    def on_failed(self, activation: Activation, error: QuorateError) -> None:
        """Handle a failed activation of an agent that is still bound to this host."""
        self._report_error(activation.name, error)
        has_run = hasattr(activation, "state")  # its constructor runs once the state is open
        wait_s = retry_after_s(error)
        if last_pause(self._group, activation.record):
            wait_s = None  # it is on trial, and a backoff would keep its callers waiting
        elif wait_s is None and self._is_transient(error, has_run=has_run):
            wait_s = self._transient_backoff_s(activation)
        elif wait_s is None and not (has_run and _is_permanent(error)):
            wait_s = self._next_s(activation)
        if wait_s is None:
            # `TooManyCrashes` is permanent too, so a crasher stays in quarantine.
            self._give_up(activation, describe_error(error), is_transient=not _is_permanent(error))
        else:
            self._later(activation, describe_error(error), wait_s, fresh=False)

    def _is_transient(self, error: QuorateError, *, has_run: bool) -> bool:
        """Return whether this host, and not the agent's code, is to blame."""
        if not isinstance(error, Unavailable) or isinstance(error, CorruptStorage):
            return False
        is_disk = isinstance(error, StorageFull | StorageFailed)
        has_majority = self._group.quorum_reachable and self._group.leader is not None
        return is_disk or not has_run or not has_majority

    def restart(self, activation: Activation, why: str, repair: Work | None = None) -> None:
        """End an activation and restart it. `repair(agent)` runs as its first turn until it
        succeeds.
        """
        if activation.name in self._waiting or self._stopped:
            return
        if repair is not None:
            self._repairs[activation.name, activation.life] = repair
        wait_s = self._next_s(activation)
        if wait_s is not None:
            self._later(activation, why, wait_s, fresh=True)
        else:
            self._give_up(activation, why)
        self.deactivate(activation)

    async def restart_now(self, activation: Activation, why: str) -> None:
        """Restart an agent that has not failed itself, so that its own limit does not count it."""
        name = activation.name
        if name not in self._waiting and not self._stopped:
            self._waiting[name] = (activation.epoch, why)
            self.deactivate(activation)
            await self._start_again(name, activation.epoch, 0.0, fresh=True)

    def _next_s(self, activation: Activation) -> float | None:
        """Count a restart and return its backoff, or None if the limit is reached."""
        cls = activation.cls.cls
        now = self._now()
        life = (activation.name, activation.life)
        times = [at for at in self._times.pop(life, ()) if now - at < cls.restart_window_s]
        if len(times) >= cls.restarts_max:
            return None
        self._times[life] = [*times, now]
        drop_oldest(self._times, BROKEN_AGENTS_KEPT)
        return backoff_s(len(times), DELAY_FIRST_S, DELAY_LONGEST_S) if times else 0.0

    def _transient_backoff_s(self, activation: Activation) -> float:
        """Return the backoff after an infrastructure failure, which does not count as a restart."""
        life = (activation.name, activation.life)
        times = self._transient_failures[life] = self._transient_failures.get(life, 0) + 1
        drop_oldest(self._transient_failures, BROKEN_AGENTS_KEPT)
        return backoff_s(times, DELAY_FIRST_S, DELAY_LONGEST_S)

    # --- restarting -------------------------------------------------------------------------------

    def _record_failure(self, activation: Activation, why: str) -> None:
        life = (activation.name, activation.life)
        self._waiting[activation.name] = (activation.epoch, why)
        self.reasons.pop(life, None)
        self.reasons[life] = (self._group.clock.wall(), why[:REASON_CHARS_MAX])
        drop_oldest(self.reasons, BROKEN_AGENTS_KEPT)

    def _end_wait(self, name: str, epoch: int) -> None:
        if self._waiting.get(name, (0,))[0] == epoch:
            del self._waiting[name]

    def _later(self, activation: Activation, why: str, wait_s: float, *, fresh: bool) -> None:
        name = activation.name
        self._record_failure(activation, why)
        self.last.append((self._group.clock.wall(), name, why))
        self._tasks.spawn(self._start_again(name, activation.epoch, wait_s, fresh=fresh))

    async def _start_again(self, name: str, epoch: int, wait_s: float, *, fresh: bool) -> None:
        try:
            await asyncio.sleep(wait_s)
            if fresh:
                await self._rebind(name, epoch)
        finally:
            self._end_wait(name, epoch)
        record = self._group.machine.agent(name)
        if record is None or not self.this_host.placed_here(record) or record.status == "failed":
            return
        self._counts["restarts"] += 1
        try:
            self.this_host.activate(name)
        except QuorateError as error:  # the next message retries the activation
            self._report_error(name, error)

    async def _rebind(self, name: str, epoch: int) -> None:
        """Rebind the agent to this host under a new epoch."""
        while not self._stopped:
            record = self._group.machine.agent(name)
            if record is None or record.epoch != epoch or not self.this_host.placed_here(record):
                return
            try:
                bound = await self.bindings.bind(
                    name, epoch, record.host, record.lease, "move", timeout=CALL_TIMEOUT_S
                )
            except Refused:
                return  # it has moved or died
            except QuorateError as error:
                self._report_error(name, error)
                await asyncio.sleep(AGAIN_S)
                continue
            self.on_left(name, epoch, bound.epoch)
            return

    def check(self, name: str) -> None:
        """Raise `Fenced` while the agent waits for its restart, so that its messages wait too."""
        if (found := self._waiting.get(name)) is not None:
            raise Fenced(f"agent {name!r} is about to restart: {found[1]}")

    def repair_of(self, activation: Activation) -> Work | None:
        """Return the state repair that must run before any other turn, if there is one."""
        return self._repairs.get((activation.name, activation.life))

    def on_started(self, activation: Activation) -> None:
        """Record a successful activation. Earlier restarts still count until their window ends."""
        self.context.error_log.succeeded(_activating(activation.name))
        if self._repairs or self._transient_failures:
            life = (activation.name, activation.life)
            self._repairs.pop(life, None)
            self._transient_failures.pop(life, None)

    # --- marking as failed ------------------------------------------------------------------------

    def _give_up(self, activation: Activation, why: str, *, is_transient: bool = False) -> None:
        """Mark the agent as failed. If its cause `is_transient`, it is restarted after a pause."""
        self._counts["given_up"] += 1
        name = activation.name
        epoch = activation.epoch
        # A restart would skip an unfinished repair.
        needs_repair = self._repairs.pop((name, activation.life), None)
        is_supervised = failed_starts.is_supervised(self._group.machine, activation.record)
        if is_transient and not needs_repair:
            pause = next_pause(self._group, activation.record, is_supervised=is_supervised)
            outlook = "until a later call or due work restarts it"
        else:
            pause = end_pause(activation.life)
            outlook = "until it is restarted" if is_supervised else "and will not be restarted"
        self.context.on_problem(f"agent {name!r} is marked as failed {outlook}: {why}")
        self.context.error_log.succeeded(_activating(name))
        self._record_failure(activation, why)

        async def tell() -> None:
            try:
                if is_transient or last_pause(self._group, activation.record):
                    await self._group.propose(pause, 1000, CALL_TIMEOUT_S)
                await self.bindings.update(name, epoch, status="failed", timeout=CALL_TIMEOUT_S)
            except QuorateError as error:
                self.context.on_problem(f"agent {name!r} could not be marked as failed: {error}")
            finally:
                self._end_wait(name, epoch)

        self._tasks.spawn(tell())

    # --- shutdown ---------------------------------------------------------------------------------

    async def hand_back(self, live: Iterable[Activation]) -> None:
        """End unfinished starts of supervised children, so that an orderly stop does not count."""

        async def end(one: Activation) -> None:
            with suppress(QuorateError):  # then it counts like the death of this host
                await self.bindings.stop(
                    one.name,
                    epoch=one.epoch,
                    reason=failed_starts.HOST_STOPPED,
                    timeout=HAND_BACK_S,
                )

        machine = self._group.machine
        starting = [one for one in live if failed_starts.is_supervised_start(machine, one.record)]
        await asyncio.gather(*map(end, starting))

    def statistics(self) -> dict[str, object]:
        return {
            "restarts_waiting": len(self._waiting),
            **totals(self._counts),
        }
