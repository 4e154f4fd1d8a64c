"""The options and lifecycle hooks that an agent class can override.

The host uses an agent only through these names. `api/agent.py` adds the services that an agent can
call.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Literal, Never

from quorate.core.calls.retry import Retry
from quorate.core.errors import UsageError
from quorate.hosts.agents.model.method_latency import Goal

SHARED = "__quorate_shared__"
OPTIONS = "__quorate_options__"
OnCancel = Literal["stop", "finish"]
Delivery = Literal["at_most_once", "at_least_once", "exactly_once"]
Priority = Literal["high", "normal", "low"]

PartitionPolicy = Literal["pause_minority", "degraded", "split_brain"]
Strategy = Literal["checkpoint_restore", "state_transfer", "cold_start"]


def shared[F: Callable[..., Any]](method: F) -> F:
    """Mark a read-only method of an agent, whose turns may overlap with other turns.

    A call waits for its place in the mailbox, and then runs concurrently with later messages.
    Writing state in the method raises `UsageError`.

    Args:
        method: The method.

    Returns:
        The same method.
    """
    setattr(method, SHARED, True)
    return method


def options[F: Callable[..., Any]](
    *, timeout: float | None = None, on_cancel: OnCancel | None = None, goal: Goal | None = None
) -> Callable[[F], F]:
    """Set options for every call of an agent method.

    Args:
        timeout: Seconds that the method may take. It replaces `turn_timeout_s`, and is the default
            deadline of its callers.
        on_cancel: `"stop"` rolls back the turn, and stops the calls that it waits for, when its
            caller cancels or times out. `"finish"` always lets the turn complete. By default the
            caller decides.
        goal: A latency target from `quorate.within`.

    Returns:
        A decorator for the method.

    Raises:
        UsageError: An argument is invalid.
    """
    if timeout is not None and not 0 < timeout < math.inf:
        raise UsageError(f"timeout= must be a positive number of seconds, not {timeout!r}")
    if on_cancel not in (None, "stop", "finish"):
        raise UsageError(f'on_cancel={on_cancel!r}: use one of "stop", "finish"')
    if goal is not None and type(goal) is not Goal:
        raise UsageError(f"goal= takes quorate.within(ms=...), not {goal!r:.60}")
    declared = {"timeout": timeout, "on_cancel": on_cancel, "goal": goal}

    def mark(method: F) -> F:
        before: dict[str, Any] = getattr(method, OPTIONS, {})
        now = {name: value for name, value in declared.items() if value is not None}
        setattr(method, OPTIONS, {**before, **now})
        return method

    return mark


class AgentHooks:
    """The options and hooks of an agent. Applications subclass `quorate.Agent` instead."""

    _activation: Any
    """The agent's activation, which is attached before `__init__` runs."""

    # --- options of the class ---------------------------------------------------------------------

    kind: ClassVar[str] = ""
    """The name that identifies the class in the cluster; `module:Class` if empty."""
    former_kinds: ClassVar[Sequence[str]] = ()
    """The kinds that the class had before it was renamed or moved, such as "shop:Cart". Agents
    that were started under one of them continue with this class and keep their state."""
    version: ClassVar[int] = 1
    """An agent runs only on hosts whose class has at least the version it was started with."""
    partition: ClassVar[PartitionPolicy] = "pause_minority"
    """What the agent does on a host that cannot reach a majority.

    `pause_minority` starts no turns. `degraded` answers from the state it has, and cannot write.
    `split_brain` continues on both sides without strong writes, and merges the state afterwards.
    """
    consistency: ClassVar[Never] = None  # pyright: ignore[reportAssignmentType]
    """`Agent` declares the valid levels. Without `Never` here, mypy would narrow the type to the
    level that a subclass sets, and forbid another level in that class's subclasses.
    """
    share_commits: ClassVar[bool | None] = None
    """Whether a waiting turn may start before the previous one is committed, and share its commit.
    By default it may only during a flood of calls. What it sends through quorate waits for that
    commit, but its outside effects could rest on a lost write.
    """
    keep_state: ClassVar[bool] = False
    """Whether a new agent inherits the state of a dead agent with the same name."""
    idle_after_s: ClassVar[float | None] = 600.0
    """Idle seconds before the agent is unloaded from memory (passivated); None disables it."""
    eager: ClassVar[bool] = False
    """Whether to activate the agent immediately after a failover, instead of at its first
    message.
    """
    mailbox_messages_max: ClassVar[int] = 1024
    """The capacity of the mailbox, if the class sets it. Otherwise 256 MiB more can wait."""
    mailbox_full: ClassVar[Literal["refuse", "wait"]] = "refuse"
    """An ask to a full mailbox raises `MailboxFull`. With `"wait"`, it waits until its deadline."""
    turn_timeout_s: ClassVar[float | None] = 30.0
    """Seconds after which a turn is interrupted and rolled back; None disables the limit."""
    down_retry: ClassVar[Retry | int | None] = None
    """The retry policy of `on_down`. By default it gets 8 attempts in about a minute."""
    restarts_max: ClassVar[int] = 5
    """After this many restarts within `restart_window_s`, the agent is marked as failed."""
    restart_window_s: ClassVar[float] = 60.0
    crashes_max: ClassVar[int] = 5
    """A step, run, guaranteed message, reminder or hook that crashes or freezes its host this many
    times fails with `TooManyCrashes`, whatever its `Retry` allows. At least 3.
    """
    migration: ClassVar[Strategy] = "checkpoint_restore"
    state_bytes_max: ClassVar[int] = 64 * 1024 * 1024
    memory_mb: ClassVar[float | None] = None
    """The agent's memory limit, which is reserved on its host. `on_cleanup` is called near it."""
    backup_s: ClassVar[float | None] = None
    """Seconds between copies of the state, which are taken only if the state has changed.

    The host restores the last copy if the state is corrupted. See
    `docs/reference/agent-placement.md`.
    """

    # --- hooks: override what is needed -----------------------------------------------------------

    async def on_start(self) -> None:
        """Initialize the agent. Called once per incarnation, in a turn, before the first message.

        If this hook raises, the start fails.
        """

    async def on_activate(self) -> None:
        """Called in a turn whenever the agent is loaded: after a start, failover, move or
        passivation.
        """

    async def on_passivate(self) -> None:
        """Called in a turn before an idle agent is unloaded from memory."""

    async def on_stop(self, reason: str) -> None:
        """Called after the agent has died, for at most 5 seconds. It cannot write its state.

        Args:
            reason: Why the agent was stopped.
        """

    async def on_checkpoint(self) -> Any:
        """Save in-memory attributes. Called before a move, and before a copy of the state.

        Returns:
            Plain values for `on_restore`, or None if there is nothing to save.
        """
        return None

    async def on_restore(self, value: Any) -> None:
        """Restore in-memory attributes after a move, or when a copy of the state is restored.

        Args:
            value: The result of `on_checkpoint`.
        """

    async def on_reminder(self, id: str, data: Any) -> None:
        """Handle a reminder that is due. Called in a turn.

        Args:
            id: The ID that was passed to `remind`.
            data: The data that was passed to `remind`.
        """

    async def on_down(self, name: str, reason: str) -> None:
        """Handle the death of an agent that this agent monitors. Called in a turn.

        Args:
            name: The name of the dead agent.
            reason: Why it died.
        """

    async def on_cleanup(self) -> None:
        """Free whatever can be recomputed. Called when the agent is near its memory limit."""

    async def check_state(self) -> str | None:
        """Validate the agent's state. Called periodically, and before a copy of the state.

        If the state is invalid, the host restores the last copy. The default implementation accepts
        any state and does not raise.

        Returns:
            A description of the problem, or None if the state is valid.
        """
        return None
