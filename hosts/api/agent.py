"""`Agent`, the base class of user-defined agents.

Its methods delegate to the agent's activation and to the host's services. The activation is
attached before `__init__` runs, and stays until the agent leaves this host.
"""

from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Self, cast

from quorate.consistency.guarantees.levels import PlainLevel
from quorate.core.calls.background_calls import wait_for_earlier_turns
from quorate.core.calls.caller import check_read
from quorate.core.calls.retry import Retry
from quorate.hosts.agents.model.blocking import THREADS, refuse_in_thread
from quorate.hosts.agents.model.hooks import AgentHooks, Delivery, OnCancel, Priority
from quorate.hosts.agents.model.start_spec import meta_of
from quorate.hosts.agents.model.turn import current_turn
lazy from quorate.hosts.agents.activation.activation import Activation
lazy from quorate.hosts.agents.model.classes import CodeNeed, Method
lazy from quorate.hosts.agents.model.fence import Fence
lazy from quorate.hosts.agents.model.message import Sender
lazy from quorate.hosts.agents.ownership.ownership import Ownership
lazy from quorate.hosts.agents.reminders.reminders import Fired, Reminders, Waiting
lazy from quorate.hosts.agents.reminders.timers import Timers
lazy from quorate.hosts.agents.state.agent_state import AgentState
lazy from quorate.hosts.api.agents import Agents
lazy from quorate.hosts.queues.outbox import JobOutbox
lazy from quorate.hosts.runs.local_runs import LocalRuns
lazy from quorate.hosts.runs.runs import Runs
lazy from quorate.hosts.topics.topics import Topics


@dataclass(frozen=True, slots=True)
class AgentServices:
    """The services that a host provides to its agents."""

    agents: Agents
    reminders: Reminders
    timers: Timers
    ownership: Ownership
    runs: LocalRuns
    all_runs: Runs
    topics: Topics
    job_outbox: JobOutbox
    method_of: Callable[[str, str], Method | None]
    """Looks up a method by (agent, method name), if this host knows the agent's class."""
    common_name: Callable[[str, str], str]
    """Maps (agent, method) to the method name that every host accepts."""
    check_class: Callable[[str, str, float], Awaitable[None]]
    """See `Directory.check_class`."""
    find_code: Callable[[Activation, CodeNeed], Awaitable[bool]]
    """See `CodeSearch.find`."""


def _services(activation: Activation) -> AgentServices:
    if THREADS:
        refuse_in_thread("this Agent API")
    return activation.host.services


async def _stop(activation: Activation, reason: str) -> None:
    await wait_for_earlier_turns()
    activation.request_stop(reason)


class Agent(AgentHooks):
    """The base class of agents (actors). Subclass it, add methods, and start it under a name.

    Any host can call the public methods (those without a leading underscore). An agent handles one
    message at a time, each in a *turn*. When the method returns, its writes to `self.state` are
    committed atomically, and then the reply is sent. If the method raises, its writes are rolled
    back and the caller gets `AgentError`.

    Ordinary attributes exist only in memory. They are lost in a failover or a passivation, and
    survive a move only through `on_checkpoint`. See `docs/reference/agents.md`.

    Example:
        ```python
        class Cart(quorate.Agent):
            async def add(self, sku: str, qty: int) -> int:
                total = await self.state.get(sku, default=0) + qty
                await self.state.put(sku, total)
                return total


        async def shop(host: quorate.Host) -> None:
            cart = await host.agents.start(Cart, "cart:7")
            print(await cart.add("apple", 2))
        ```
    """

    consistency: ClassVar[PlainLevel | None] = None  # pyright: ignore[reportIncompatibleVariableOverride]
    """The default level of writes to `self.state`: `strong`, `session` or `eventual`. None means
    `strong`, except under `split_brain`.
    """

    # --- identity and context ---------------------------------------------------------------------

    _activation: Activation

    @property
    def name(self) -> str:
        """The name under which the agent was started."""
        return self._activation.name

    @property
    def host_id(self) -> str:
        """The ID of the host that currently runs the agent."""
        return self._activation.host_id

    @property
    def epoch(self) -> int:
        """A number that grows with each placement. It fences the agent's writes and messages."""
        return self._activation.epoch

    @property
    def life(self) -> int:
        """The incarnation: a number that changes each time an agent is started under this name."""
        return self._activation.life

    @property
    def args(self) -> Mapping[str, Any]:
        """The values that were passed to `start(args=)`."""
        return self._activation.spec.args

    @property
    def meta(self) -> Any:
        """The agent's metadata, from this host's local copy."""
        return meta_of(self._activation.record.meta)

    @property
    def fence(self) -> Fence:
        """The fencing token for side effects outside the cluster.

        Send `fence.token` with each request. The receiver must reject any token lower than the
        highest that it has seen.
        """
        return self._activation.fence

    @property
    def state(self) -> AgentState:
        """The agent's private key-value store. It can be written only during a turn."""
        if THREADS:
            refuse_in_thread("self.state")
        return self._activation.state

    @property
    def agents(self) -> Agents:
        """Access to all agents of the cluster, like `host.agents`."""
        return _services(self._activation).agents

    @property
    def me(self) -> Self:
        """A proxy for this agent, for sending messages to itself. Give other agents its name."""
        return cast(Self, self.agents.get(self.name))

    @property
    def caller(self) -> Sender | None:
        """The sender of the current message: its `host`, and its `name` if it is an agent."""
        turn = current_turn.get()
        return turn.message.sender if turn and turn.activation is self._activation else None

    @property
    def degraded(self) -> bool:
        """Whether the agent is running on a host that cannot reach a majority."""
        return self._activation.degraded

    # --- actions ----------------------------------------------------------------------------------

    # These are not `async def`, so that a call from the thread of a blocking method fails
    # immediately.

    def remind(
        self,
        id: str,
        *,
        after: float | None = None,
        at: float | None = None,
        every: float | None = None,
        data: Any = None,
        retry: Retry | int | None = None,
    ) -> Coroutine[Any, Any, None]:
        """Schedule a durable call of `on_reminder(id, data)`. It is committed with this turn.

        The reminder survives failovers and passivation. It fires once per due time, even if late.

        Args:
            id: The ID of the reminder. An existing reminder with this ID is replaced.
            after: Seconds until it is first due.
            at: When it is first due, as a Unix timestamp.
            every: Its period in seconds. By default it fires once.
            data: Passed to `on_reminder`.
            retry: The retry policy for a failed firing. By default a firing gets 8 attempts in
                about a minute. It then becomes a dead letter.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: An argument is invalid or too large, or the turn may not write.
        """
        own = self._activation
        reminders = _services(own).reminders
        return reminders.remind(own, id, after=after, at=at, every=every, data=data, retry=retry)

    def forget(self, id: str) -> Coroutine[Any, Any, None]:
        """Cancel a reminder, if it exists. The cancellation is committed with this turn.

        Args:
            id: The ID that was passed to `remind`.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: The ID is invalid, or the turn may not write.
        """
        return _services(self._activation).reminders.forget(self._activation, id)

    def reminders(self) -> list[Waiting]:
        """List the agent's reminders, including the changes made in this turn.

        Returns:
            The `id`, `due`, `every` and `data` of each reminder, sorted by ID.
        """
        check_read("self.reminders()")
        return _services(self._activation).reminders.of(self._activation)

    @property
    def reminder(self) -> Fired | None:
        """The current firing in `on_reminder`, with its `due` time and `missed` count; else
        None.
        """
        return _services(self._activation).reminders.firing(self._activation)

    def timer(
        self,
        work: Callable[[], Awaitable[object]],
        *,
        after: float | None = None,
        every: float | None = None,
    ) -> Any:
        """Run a function later, as a separate turn. The timer exists only in this host's memory.

        A timer prevents passivation. It is lost in a failover or a move, so set it in
        `on_activate`. A turn that fails neither sets nor cancels a timer, unless it is the turn of
        a timer.

        Args:
            work: A function without arguments.
            after: Seconds until the first call. Defaults to `every`.
            every: The period in seconds. By default the timer fires once.

        Returns:
            A handle whose `cancel()` stops the timer.

        Raises:
            UsageError: An argument is invalid, or neither `after` nor `every` is given.
            LimitExceeded: The agent already has 1,024 timers.
            Fenced: The agent is leaving this host, or has left it.
        """
        own = self._activation
        return _services(own).timers.timer(own, work, after=after, every=every)

    def link(self, name: str) -> Coroutine[Any, Any, None]:
        """Link this agent to another one: if either dies, so does the other.

        The link takes effect immediately. It is not part of the turn's commit.

        Args:
            name: The name of the other agent.

        Returns:
            A coroutine that must be awaited.

        Raises:
            AgentNotFound: The other agent does not exist.
            UsageError: This agent is unnamed, or `name` is its own name.
            Unavailable: The cluster did not answer in time.
        """
        return _services(self._activation).ownership.link(self._activation, name, on=True)

    def unlink(self, name: str) -> Coroutine[Any, Any, None]:
        """Remove a link that `link` created. The change takes effect immediately.

        Args:
            name: The name of the other agent.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: This agent is unnamed, or `name` is its own name.
            Unavailable: The cluster did not answer in time.
        """
        return _services(self._activation).ownership.link(self._activation, name, on=False)

    def monitor(self, name: str) -> Coroutine[Any, Any, None]:
        """Have `on_down(name, reason)` called once when another agent dies.

        If that agent is already dead, `on_down` is called right away. The monitor takes effect
        immediately. It is not part of the turn's commit.

        Args:
            name: The name of the agent to monitor.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: This agent is unnamed, or `name` is its own name.
            Unavailable: The cluster did not answer in time.
        """
        return _services(self._activation).ownership.monitor(self._activation, name, on=True)

    def demonitor(self, name: str) -> Coroutine[Any, Any, None]:
        """Remove a monitor that `monitor` created. The change takes effect immediately.

        Args:
            name: The name of the monitored agent.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: This agent is unnamed, or `name` is its own name.
            Unavailable: The cluster did not answer in time.
        """
        return _services(self._activation).ownership.monitor(self._activation, name, on=False)

    def stop(self, reason: str = "stopped itself") -> Coroutine[Any, Any, None]:
        """Stop this agent once the current turn has committed. If the turn fails, the agent stays.

        Args:
            reason: Passed to `on_stop` and to the agent's monitors.

        Returns:
            A coroutine that must be awaited.

        Raises:
            UsageError: The call comes from the thread of a `@blocking` method.
        """
        if THREADS:
            refuse_in_thread("self.stop()")
        return _stop(self._activation, reason)

    # --- for type checkers: a proxy is typed as its agent's class, and has these members ----------

    if TYPE_CHECKING:

        @property
        def tell(self) -> Any:
            """On a proxy: the methods as one-way messages, as in `cart.tell.add(1)`."""
            ...

        @property
        def ask(self) -> Any:
            """On a proxy: the methods as calls that are sent at once and return a `Pending`."""
            ...

        def options(
            self,
            *,
            timeout: float | None = None,
            consistency: PlainLevel | None = None,
            delivery: Delivery | None = None,
            priority: Priority | None = None,
            request_id: str | None = None,
            retry: Retry | int | None = None,
            on_cancel: OnCancel | None = None,
            after: int | None = None,
            detached: bool | None = None,
            min_version: int | None = None,
        ) -> Self:
            """On a proxy: return a proxy with different call options. See `AgentProxy.options`.

            Args:
                timeout: The deadline of each call in seconds.
                consistency: The level of the turn's writes that specify none.
                delivery: `"at_most_once"`, `"at_least_once"` or `"exactly_once"`.
                priority: `"high"`, `"normal"` or `"low"`.
                request_id: Makes a call idempotent for an hour.
                retry: The number of attempts, or a `Retry`.
                on_cancel: Whether to `"stop"` or `"finish"` the turn of a cancelled call.
                after: The number of items already read, to resume a stream.
                detached: If True, a child run is neither cancelled nor retried with its parent.
                min_version: The lowest `version` of the class that may handle the call or its run.

            Returns:
                A new proxy for the same agent.

            Raises:
                UsageError: An option is invalid.
            """
            ...
