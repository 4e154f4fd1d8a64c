"""In-memory timers of agents, which end when the agent leaves this host's memory.

Invariants: each firing is a turn that waits in the mailbox, so it is fenced and committed like any
other turn. A timer has at most one turn pending. Firings that fall due meanwhile are skipped.
"""

import inspect
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import Fenced, LimitExceeded, QuorateError, UsageError
from quorate.core.structures.dicts import totals
from quorate.core.system import clock
from quorate.core.telemetry import tracing
from quorate.core.telemetry.usage_warnings import is_library, warn_once
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.agents.model.lifecycle import Status
from quorate.hosts.agents.model.log_context import working
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.reminders.due_times import check_seconds
from quorate.hosts.agents.reminders.retries import describe_error

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.hooks import AgentHooks

EVERY_MIN_S: Final = 0.001
TIMERS_PER_AGENT_MAX: Final = 1024
LABEL: Final = "timer"

Work = Callable[[], Awaitable[object] | object]


@dataclass(eq=False, repr=False, slots=True)
class Timer:
    """A handle for one timer."""

    _timers: Timers
    activation: Activation
    work: Work
    at: float
    """When it is due (monotonic)."""
    every_s: float | None
    carried: tracing.Carried = None
    planned: clock.Timer | None = None
    turns: int = 0
    over: bool = False
    can_be_restored: bool = True
    """False once it was cancelled by code that no rollback takes back."""

    def cancel(self) -> None:
        """Stop the timer, so that none of its turns starts afterwards. Safe to call twice."""
        self._timers.cancel(self)

    def __repr__(self) -> str:
        how = "once" if self.every_s is None else f"every {self.every_s:g} s"
        return f"<Timer of {self.activation.name!r} {how}{', over' if self.over else ''}>"


class Timers:
    """The timers of all agents on one host."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._now = context.group.clock.monotonic
        self._of: dict[Activation, dict[Timer, None]] = {}
        self._stopped = False
        self._counts = dict.fromkeys(("set", "turns", "failed"), 0)

    def timer(
        self,
        activation: Activation,
        work: Work,
        *,
        after: float | None = None,
        every: float | None = None,
    ) -> Timer:
        """Run `work` after `after` seconds, and then every `every` seconds.

        Raises `UsageError`, `LimitExceeded`, or `Fenced` if the agent has left this host.
        """
        if not callable(work):
            raise UsageError(f"timer(work): give it a function without arguments, not {work!r:.60}")
        if after is None and every is None:
            raise UsageError("timer() needs after= or every=")
        after = zero_if_passed(after)
        _check("after", after, 0.0)
        _check("every", every, EVERY_MIN_S)
        if self._stopped or activation.is_fenced:
            raise Fenced(f"agent {activation.name!r} is leaving this host, or has left it")
        carried = tracing.capture()
        own = self._of.setdefault(activation, {})
        if len(own) >= TIMERS_PER_AGENT_MAX:
            raise LimitExceeded(
                f"agent {activation.name!r} has {TIMERS_PER_AGENT_MAX} timers: cancel some"
            )
        first_s = after if after is not None else every
        assert first_s is not None
        made = Timer(self, activation, work, self._now() + first_s, every, carried)
        own[made] = None
        self._counts["set"] += 1
        if turn := _undoing_turn(activation):
            turn.on_rollback(partial(self._take_back, made))
        turn = current_turn.get()
        if turn is not None and turn.activation is activation and turn.commit_ahead is not None:
            activation.outbox.put(turn, partial(self._release, made))
        else:
            self._plan(made)
        return made

    def _release(self, timer: Timer, _: QuorateError | None) -> None:
        """Start a timer that has waited for an earlier commit, unless it was taken back."""
        if not timer.over:
            self._plan(timer)

    def _take_back(self, timer: Timer) -> None:
        self.end(timer)
        activation = timer.activation
        is_users = not is_library(activation.cls.cls.__module__)
        if is_users and activation.status is Status.ACTIVE:  # otherwise all its timers end anyway
            warn_once(
                ("timer before an error", activation.cls.kind),
                f"agent {activation.name!r}: a turn failed after self.timer(), so that timer was "
                "cancelled; only a turn that returns and commits keeps its timers",
            )

    def cancel(self, timer: Timer) -> None:
        """End a timer, which continues if the running turn of its agent fails."""
        turn = _undoing_turn(timer.activation)
        if turn is None:
            timer.can_be_restored = False
        elif not timer.over:
            turn.on_rollback(partial(self._restore, timer, is_planned=timer.planned is not None))
        self.end(timer)

    def _restore(self, timer: Timer, *, is_planned: bool) -> None:
        """Undo `cancel`. A timer that was not planned has a turn that is waiting or running."""
        if self._stopped or timer.activation.is_fenced or not timer.can_be_restored:
            return
        timer.over = False
        self._of.setdefault(timer.activation, {})[timer] = None
        if is_planned:
            self._plan(timer)

    def has(self, activation: Activation) -> bool:
        """Return whether the agent has timers, which prevent its passivation."""
        return activation in self._of

    # --- firing -----------------------------------------------------------------------------------

    def _plan(self, timer: Timer) -> None:
        delay_s = max(0.0, timer.at - self._now())
        timer.planned = self._context.group.scheduler.call_later(
            delay_s, partial(self._fire, timer)
        )

    def on_woke(self) -> None:
        """Reschedule all timers after this process was suspended, or the cluster was paused."""
        for timer in [timer for own in self._of.values() for timer in own]:
            if timer.planned is not None:
                timer.planned.cancel()
                self._plan(timer)

    def _fire(self, timer: Timer) -> None:
        if self._context.group.is_paused:
            return  # it stays planned, for `on_woke`
        timer.planned = None
        if timer.over or self._stopped:
            return

        async def turn(_: AgentHooks) -> None:
            if timer.over:
                return
            timer.turns += 1
            self._counts["turns"] += 1
            carried = timer.carried
            timer.carried = tracing.without_trace(timer.carried)
            with working(timer.activation, "timer", carried):
                result = timer.work()
                if inspect.isawaitable(result):
                    await result

        try:
            timer.activation.post(turn, label=LABEL, done=partial(self._on_done, timer))
        except QuorateError:
            self.end(timer)  # the activation has ended or is leaving

    def _on_done(self, timer: Timer, error: BaseException | None) -> None:
        if error is not None and not (isinstance(error, Fenced) and timer.activation.is_fenced):
            self._counts["failed"] += 1
            self._context.on_problem(
                f"agent {timer.activation.name!r}: a timer raised {describe_error(error)}"
            )
        if timer.over:
            return
        if timer.every_s is None or not timer.activation.alive:
            self.end(timer)
            return
        passed = math.floor((self._now() - timer.at) / timer.every_s)
        timer.at += timer.every_s * max(1, passed + 1)
        self._plan(timer)

    # --- shutdown ---------------------------------------------------------------------------------

    def end(self, timer: Timer) -> None:
        """Cancel a timer. Safe to call twice."""
        timer.over = True
        if timer.planned is not None:
            timer.planned.cancel()
            timer.planned = None
        own = self._of.get(timer.activation)
        if own is not None:
            own.pop(timer, None)
            if not own:
                del self._of[timer.activation]

    def on_gone(self, activation: Activation) -> None:
        """Cancel the timers of an activation that has ended."""
        for timer in list(self._of.get(activation, ())):
            self.end(timer)

    def stop(self) -> None:
        """Cancel all timers. Safe to call twice."""
        self._stopped = True
        for activation in list(self._of):
            self.on_gone(activation)

    def statistics(self) -> dict[str, Any]:
        return {
            "timers": sum(map(len, self._of.values())),
            **totals(self._counts),
        }


def _undoing_turn(activation: Activation) -> Turn | None:
    """Return the turn whose failure undoes a change of the timers. A timer's turn undoes none.

    Nobody repeats such a turn, so one failure would end a timer that sets itself again.
    """
    turn = activation.undoing_turn()
    return turn if turn and (turn.message.kind, turn.message.method) != ("call", LABEL) else None


def _check(what: str, value: float | None, least_s: float) -> None:
    if value is not None and check_seconds(what, value) < least_s:
        raise UsageError(f"{what}= must be at least {least_s:g} seconds, not {value!r}")
