"""Proxies, which turn method calls into messages to an agent."""

import asyncio
from collections.abc import Generator
from functools import cached_property
from typing import Any

from quorate.consistency.guarantees.levels import PlainLevel
from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import current_caller
from quorate.core.errors import RunStarted, UsageError
from quorate.core.system.fence import refuse_if_lost
from quorate.core.values.typed.results import ANSWER
from quorate.hosts.agents.messaging.attempt_tells import tell_once
from quorate.hosts.agents.messaging.invocation import Invocation, To, deadline_in, with_time_left
from quorate.hosts.agents.messaging.options import RESEND_REFUSALS, with_options
from quorate.hosts.agents.messaging.proxy_types import KnownClass
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.model.durable import PROXY_METHOD, manner_of
from quorate.hosts.agents.model.message import DEGRADED, POOL_SIZE
from quorate.hosts.agents.model.turn import current_turn
lazy from quorate.core.calls.retry import Retry
lazy from quorate.hosts.agents.messaging.ask_retry import AskHandle
lazy from quorate.hosts.agents.messaging.calls import Calls
lazy from quorate.hosts.agents.model.classes import Method
lazy from quorate.hosts.agents.model.hooks import Delivery, OnCancel, Priority


class Pending:
    """The result of `proxy.ask.method(...)`. Await it, repeatedly if you like, for the reply.

    With `on_cancel="stop"`, cancelling a task that awaits it also stops the call.
    """

    __slots__ = ("_message",)

    def __init__(self, message: AskHandle) -> None:
        self._message = message

    def __await__(self) -> Generator[Any, None, Any]:
        try:
            return (yield from self.future.__await__())
        except asyncio.CancelledError:
            if self._message.is_stoppable:  # any other call was sent to be handled
                yield from self._message.give_up().__await__()
            raise

    @property
    def future(self) -> asyncio.Future[Any]:
        assert self._message.future is not None
        return self._message.future

    def done(self) -> bool:
        """Return whether the reply or an error has arrived."""
        return self.future.done()

    def cancel(self) -> bool:
        """Stop waiting for the reply. By default, a turn that has started still completes.

        With `on_cancel="stop"`, await this object afterwards to learn the outcome. It raises
        `Cancelled`, or returns the reply if that had already been sent.

        Returns:
            Whether the call was still pending.
        """
        return self._message.cancel()

    @property
    def degraded(self) -> bool:
        """Whether the reply came from an agent whose host could not reach a majority."""
        return bool(self._message.flags & DEGRADED)

    def __repr__(self) -> str:
        return f"<Pending {self._message.target!r}.{self._message.method}>"


def _declared(to: To, cls: KnownClass | None) -> Method | None:
    """Return the method, if the proxy or this host knows the agent's class."""
    return (cls and cls.methods.get(to.method)) or to.calls.method_of(to.agent, to.method)


def _is_durable(to: To, cls: KnownClass | None) -> bool:
    return (known := _declared(to, cls)) is not None and known.durable is not None


class _Names:
    """Creates an attribute for each agent method on first use."""

    def __init__(
        self,
        calls: Calls,
        name: str,
        options: dict[str, Any] | None,
        cls: KnownClass | None = None,
    ) -> None:
        self._calls = calls
        self._name = name
        self._options = options
        self._cls = cls

    def _asked(self, method: str) -> dict[str, Any] | None:
        """Return the options for calls of this method."""
        cls = self._cls
        return self._options if cls is None else cls.options(method, self._options)

    def _method(self, method: str) -> Any:
        """Return the function for a method. It must not refer to `self`: that would be a cycle."""
        raise NotImplementedError

    def __getattr__(self, method: str) -> Any:
        if method.startswith("_"):
            raise AttributeError(method)
        made = self._method(method)
        self.__dict__[method] = made
        return made


class Tells(_Names):
    """`proxy.tell.method(...)` sends a one-way message and returns None immediately."""

    def _method(self, method: str) -> Any:
        calls = self._calls
        name = self._name
        options = self._asked(method)
        cls = self._cls

        def send(*args: Any, **kwargs: Any) -> None:
            refuse_if_lost(calls.cluster)
            if caller := current_caller.get():
                to = To(calls, name, method, options)
                if tell_once(caller, to, args, kwargs, durable=_is_durable(to, cls)):
                    return
            calls.tell(name, method, args, kwargs, options)

        return send


class Asks(_Names):
    """`proxy.ask.method(...)` sends a call immediately and returns a `Pending`."""

    def _method(self, method: str) -> Any:
        calls = self._calls
        name = self._name
        options = self._asked(method)
        cls = self._cls

        def send(*args: Any, **kwargs: Any) -> Pending:
            if isinstance(caller := current_caller.get(), RecordingCaller):
                to = To(calls, name, method, options)
                handle = caller.record_ask(to, args, kwargs, durable=_is_durable(to, cls))
                if handle:
                    return Pending(handle)
            # Nobody may await this call, so `AskRetries` must resend it.
            is_background = caller or call_context.get()
            sent = {**RESEND_REFUSALS, **(options or {})} if is_background else options
            return Pending(calls.ask(name, method, args, kwargs, sent))

        return send


class AgentProxy(_Names):
    """A handle for calling an agent: `await proxy.method(...)` sends a call and awaits the reply.

    A proxy holds only a name and options. It is cheap to create, stays valid when the agent moves,
    and can be created before the agent exists. Get one from `agents.start` or `agents.get`.
    """

    _detached = False

    def _method(self, method: str) -> Any:
        to = To(self._calls, self._name, method, self._asked(method))
        cls = self._cls
        is_detached = self._detached

        def either(*args: Any, **kwargs: Any) -> Invocation:
            caller = current_caller.get()
            if isinstance(caller, RecordingCaller) and (known is None or known.durable is not None):
                return caller.invoke(to, args, kwargs, known, detached=is_detached)
            return Invocation(to, args, kwargs)

        async def call(*args: Any, **kwargs: Any) -> Any:  # faster than an `Invocation`
            calls, name, method, options = to
            turn = current_turn.get()
            if (caller := current_caller.get()) or call_context.get() or (turn and turn.recipients):
                if isinstance(caller, RecordingCaller) and caller.awaits_in_step(options):
                    return await caller.invoke(to, args, kwargs, known, detached=False)
                return await Invocation(to, args, kwargs)
            deadline = deadline_in(options) if options else None
            message = calls.ask(name, method, args, kwargs, options)
            future = message.future
            assert future is not None
            try:
                return await future
            except RunStarted as started:
                return await calls.runs.answer_of(started, with_time_left(options, deadline))
            except asyncio.CancelledError:
                await message.give_up()
                raise

        async def another(*args: Any, **kwargs: Any) -> AgentProxy:
            unstarted = cls and cls._replace(starts=None)
            return AgentProxy(to.calls, await either(*args, **kwargs), None, unstarted)

        vars(either)[PROXY_METHOD] = True
        known = _declared(to, self._cls)
        is_typed = self._cls is not None and method in self._cls.methods
        if is_typed and known and known.signature:  # for `quorate.step(name, method)`
            vars(call)[ANSWER] = vars(either)[ANSWER] = known.signature.answer
        if self._detached and known is not None and known.durable is None:
            raise UsageError(f"detached=True is for durable methods, and {method!r} is not one")
        if known is not None and manner_of(known.function).gives_agent:
            return another
        return call if known is not None and known.answers_once else either

    @property
    def name(self) -> str:
        """The name of the agent."""
        return self._name

    @cached_property
    def tell(self) -> Tells:
        """The agent's methods as one-way messages: `proxy.tell.add(1)` does not wait."""
        return Tells(self._calls, self._name, self._options, self._cls)

    @property
    def ask(self) -> Asks:
        """The agent's methods as calls that are sent immediately and return a `Pending`."""
        return Asks(self._calls, self._name, self._options, self._cls)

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
    ) -> AgentProxy:
        """Return a proxy for the same agent with different call options.

        Options that are omitted keep their current values.

        Args:
            timeout: The deadline of each call in seconds. Defaults to the method's own timeout, or
                else to the host's `timeout_s`.
            consistency: The level of the turn's writes that specify none: `"strong"`, `"session"`
                or `"eventual"`.
            delivery: `"at_most_once"`, `"at_least_once"` or `"exactly_once"`. By default, a strong
                turn's tell is handled once if the turn commits, and the call of a handler or a run
                takes effect once across its attempts.
            priority: `"high"`, `"normal"` (the default) or `"low"`.
            request_id: Makes a call idempotent. A repeat within an hour gets the first result.
            retry: The number of attempts, or a `Retry`. An ask is retried after transient failures,
                under one request ID. A guaranteed tell becomes a dead letter after this many
                failures.
            on_cancel: `"stop"` rolls the turn back if the call is cancelled or times out.
                `"finish"` (the default) lets the turn complete.
            after: The number of items already read, to resume the stream with this `request_id`.
            detached: If True, a child run is neither cancelled nor retried with its parent.
            min_version: The lowest `version` of the agent's class that may handle the call or
                execute its run. The agent moves to a host with that version, or the work waits.

        Returns:
            A new proxy. This proxy is unchanged.

        Raises:
            UsageError: An option is invalid.
        """
        overrides = {
            "timeout": timeout,
            "consistency": consistency,
            "delivery": delivery,
            "priority": priority,
            "request_id": request_id,
            "retry": retry,
            "on_cancel": on_cancel,
            "after": after,
            "min_version": min_version,
        }
        merged = with_options(self._options, overrides)
        proxy = AgentProxy(self._calls, self._name, merged, self._cls)
        proxy._detached = self._detached if detached is None else bool(detached)
        return proxy

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AgentProxy) and other._name == self._name

    def __hash__(self) -> int:
        return hash(("agent", self._name))

    def __repr__(self) -> str:
        return f"<agent {self._name!r}>"


def knows(proxy: AgentProxy, method: str) -> bool:
    """Return whether the proxy was created with a class that has this method."""
    cls = proxy._cls  # pyright: ignore[reportPrivateUsage]
    return cls is not None and method in cls.methods


def in_pool(proxy: Any, size: int) -> AgentProxy:
    """Return a copy whose calls a member refuses unless its pool has this size."""
    options: dict[str, Any] = {**(proxy._options or {}), POOL_SIZE: size}
    return AgentProxy(proxy._calls, proxy._name, options, proxy._cls)


def without_start(proxy: Any) -> Any:
    """Return a copy that never starts the agent, or None if the proxy has no class to start."""
    cls = proxy._cls
    return cls and AgentProxy(proxy._calls, proxy._name, proxy._options, cls._replace(starts=None))
