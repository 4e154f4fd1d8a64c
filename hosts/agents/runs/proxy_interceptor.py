"""The calls of a proxy inside a body or a step: child runs, and messages that are sent once."""

from __future__ import annotations

from collections.abc import Generator
from contextvars import Context, copy_context
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.core.errors import RunStarted, UsageError
from quorate.core.retry import OutcomeTracker
from quorate.hosts.agents.messaging.invocation import Invocation, StartChild, To
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named, ProxyTypeInfo, taken_out
from quorate.hosts.agents.runs.call_scopes import (
    BodyScope,
    StepScope,
    content_of,
    current_scope,
    current_step,
)
from quorate.hosts.agents.runs.children import Child
from quorate.hosts.agents.runs.result_metadata import read_result
from quorate.hosts.agents.runs.steps import current_run
from quorate.hosts.agents.runs.steps import is_in_run as is_in_run
from quorate.hosts.model.durable import PROBE, manner_of
from quorate.hosts.model.envelope import decode_call, encode_call
from quorate.hosts.model.names import check_durable
from quorate.hosts.model.turn import current_turn
from quorate.hosts.model.value_validation import check_id

if TYPE_CHECKING:
    from quorate.hosts.model.classes import Method

_USE_PROXY: Final = "call the method on a proxy from self.agents"
_numbers: Final = count()


def _scope_of(to: To, label: str, *, must_record: bool) -> StepScope | BodyScope | None:
    """Return the scope that records a call, or None if the call is an ordinary one."""
    scope = current_scope()
    if scope is not None and scope.children is not None and not scope.children.is_own(to[0]):
        if must_record:
            check_unrecorded(*to[1:], "a call through a client or another host")
        return None
    return scope if scope is not None and scope.records(label) else None


def check_unrecorded(
    agent: str, method: str, options: Named | None, how: str, instead: str = _USE_PROXY
) -> None:
    """Refuse a call that each replay of a body would repeat. Raises `UsageError`."""
    scope = current_scope()
    if isinstance(scope, BodyScope) and "request_id" not in (options or {}) and scope.records(how):
        raise UsageError(
            f"agent {agent!r}, {method}: each replay of a durable method would repeat {how}: "
            f"{instead}, or pass a request_id"
        )


def ask_options(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Return the options of an ask. In a step, an `exactly_once` one has one ID in all attempts.

    Raises:
        UsageError: It is in a body, whose replays can come after the agent has forgotten the ID.
    """
    if options.get("delivery") != "exactly_once" or "request_id" in options:
        return options
    how = 'an ask with delivery="exactly_once"'
    check_unrecorded(agent, method, options, how, "make the call in a step")
    if not isinstance(scope := current_scope(), StepScope):
        return options
    content = content_of(f"{method!r} of agent {agent!r}", [], encode_call(args, kwargs, method))
    return {**options, "request_id": scope.request_id(scope.name("ask", content))}


def _parts(to: To, args: Args, kwargs: Named) -> tuple[bytes, ProxyTypeInfo]:
    known = taken_out({KNOWN: ProxyTypeInfo(None, None), **(to[3] or {})}, args, kwargs)[1]
    return encode_call(args, kwargs, to[2]), known


def tell_once(to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
    """Send a tell of a run once, if it is `exactly_once` or a body starts a run with it.

    Returns:
        False if the caller must send it as usual. A step that is a turn commits its own tells.
    """
    is_in_body, step = current_run.get() is not None, current_step.get()
    is_once = (to[3] or {}).get("delivery") == "exactly_once" or (durable and is_in_body)
    if not is_once or current_turn.get() is not None:
        return False
    tell = partial(copy_context().run, partial(_tell_once, to, args, kwargs))
    return tell() if is_in_body or step is None else step[0].own_loop.call(tell)  # from any thread


def _tell_once(to: To, args: Args, kwargs: Named) -> bool:
    calls, agent, method, options = *to[:3], to[3] or {}
    if (scope := _scope_of(to, "tell", must_record=True)) is None:
        return False
    body, known = _parts(to, args, kwargs)
    options = {**options, KNOWN: known._replace(signature=None), "delivery": "exactly_once"}
    send = partial(calls.tell, agent, method, *decode_call(body), options)
    if asked_id := options.get("request_id", ""):  # a turn's commit would drop the ID
        send = partial(Context().run, send)
    content = content_of(f"{method!r} of agent {agent!r}", [asked_id], body)
    scope.tell(scope.name("tell", content), content, send)
    return True


class ChildCall(Invocation):
    """A call inside a run, of a method that is durable or that this host does not know."""

    __slots__ = ("_body", "_detached", "_method", "number")

    def __init__(
        self, to: To, args: Args, kwargs: Named, method: Method | None, *, detached: bool
    ) -> None:
        super().__init__(to, args, kwargs)
        self._method, self._detached, self._body = method, detached, current_run.get()
        self.number = next(_numbers)
        """Orders the calls that `asyncio.as_completed` takes from a set."""

    def __del__(self) -> None:
        # A body that was stopped had no chance to await the call.
        if self._args is None or self._body is None or not self._body.calls.is_stopped:
            super().__del__()

    def _scope(self) -> StepScope | BodyScope | None:
        if self._args is None:  # it was sent already
            return None
        return _scope_of(self._to, self._to[2], must_record=self._method is not None)

    def _child(self, args: Args, id_: str = "") -> Child:
        calls, agent, method, options = *self._to[:3], self._to[3] or {}
        check_durable(agent, method)
        body, known = _parts(self._to, args, self._kwargs)
        method = calls.common_name(agent, method, options)
        asked_id = str(options.get("request_id", ""))
        content = content_of(f"agent {agent!r}", [method, asked_id], body)
        id_ = asked_id and check_id(id_ or asked_id)
        child = Child(agent, method, body, content, known.starts, asked_id, id_, kind=known.kind)
        return child._replace(detached=self._detached, timeout_s=options.get("timeout"))

    def _name(self, scope: StepScope | BodyScope, child: Child, asked_id: str = "") -> str:
        """Name the call in the journal, now that it is known to start a child."""
        _, _, method, options = self._to
        if options and "on_cancel" in options:
            raise UsageError(f"the child run {method!r} takes no on_cancel=: see detached=")
        return scope.name(method, child.content, asked_id)

    def _probes(self, scope: StepScope | BodyScope) -> bool:
        """Prepare to ask the agent whether the method is durable, or which ID the run gets."""
        calls, agent, method, options = *self._to[:3], self._to[3] or {}
        own_ids = self._method and manner_of(self._method.function).own_ids
        is_clear = self._method is not None and not (own_ids and "request_id" in options)
        if is_clear or scope.has_child(method, agent):
            return False
        self._to = calls, agent, method, {**options, PROBE: True}
        return True

    def __await__(self) -> Generator[Any, Any, Any]:
        scope = self._scope()
        return (yield from super().__await__() if scope is None else self._call(scope).__await__())

    async def _call(self, scope: StepScope | BodyScope) -> Any:
        args, id_ = self._begin(), ""
        if self._probes(scope):
            try:
                return await self._ask(args)
            except RunStarted as started:
                id_ = _probed_id(started)
        child = self._child(args, id_)
        name = self._name(scope, child, child.asked_id)
        with OutcomeTracker(may_be_applied=True):  # the child may have started
            value = await scope.call(name, child)
        known = cast("ProxyTypeInfo | None", (self._to[3] or {}).get(KNOWN))
        return read_result(value, known.signature.made if known and known.signature else None)

    async def __anext__(self) -> Any:
        args, id_ = self._args, ""
        if args is None or (scope := self._scope()) is None:
            return await super().__anext__()
        if self._probes(scope):
            stream = self._running = self._open()
            try:
                return await stream.next()
            except RunStarted as started:
                id_ = _probed_id(started)
        self._args = self._running = None
        child = self._child(args, id_)
        id_ = await scope.start(self._name(scope, child, child.asked_id), child)
        self._started = RunStarted(f"the call started run {id_!r}, which continues", run=id_)
        return await super().__anext__()

    def taken(self) -> tuple[To, Args, Named, StartChild | None]:
        """See `Invocation.taken`. `Runs.start` hands the start back to the call's scope."""
        scope = _scope_of(self._to, self._to[2], must_record=False)
        to, args, kwargs, _ = super().taken()
        if scope is None:
            return to, args, kwargs, None
        child = self._child(args)._replace(timeout_s=None)
        options, name = dict(to[3] or {}), ""
        if isinstance(scope, BodyScope):
            name = self._name(scope, child)
            options.setdefault("request_id", scope.child_id(name, child))
            if KNOWN in options:  # a replay must not start the agent again
                options[KNOWN] = options[KNOWN]._replace(starts=None, kind="")

        async def start(id_: str, delay_s: float, key: str, key_limit_runs: int) -> bool:
            if isinstance(scope, StepScope) and not scope.owns(id_):
                return False
            whole = child._replace(id=id_, delay_s=delay_s, key=key, key_limit_runs=key_limit_runs)
            await scope.start(name or self._name(scope, child, id_), whole)
            return True

        return (*to[:3], options), args, kwargs, start


def _probed_id(started: RunStarted) -> str:
    if not started.run.startswith(PROBE):
        raise started  # an ordinary method has passed on the error of its own call
    return started.run.removeprefix(PROBE)
