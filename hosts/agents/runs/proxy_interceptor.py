"""A proxy's calls in a body or a step: child runs, and asks and tells that are sent once."""

from __future__ import annotations

from collections.abc import Generator
from contextvars import Context, copy_context
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.core.background_calls import until_answered
from quorate.core.errors import RunStarted
from quorate.core.retry import OutcomeTracker
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.messaging.invocation import Invocation, StartChild, To
from quorate.hosts.agents.messaging.proxy_types import (
    KNOWN,
    Args,
    Named,
    ProxyTypeInfo,
    split_type_info,
)
from quorate.hosts.agents.runs.call_scopes import (
    BodyScope,
    StepScope,
    content_of,
    current_scope,
    current_step,
)
from quorate.hosts.agents.runs.call_scopes import note_delay as note_delay
from quorate.hosts.agents.runs.children import Child, Tell
from quorate.hosts.agents.runs.recorded_ask import RecordedAsk
from quorate.hosts.agents.runs.result_metadata import read_result
from quorate.hosts.agents.runs.steps import current_run
from quorate.hosts.agents.runs.steps import is_in_run as is_in_run
from quorate.hosts.model.durable import PROBE, manner_of
from quorate.hosts.model.envelope import decode_call, encode_call
from quorate.hosts.model.names import check_durable
from quorate.hosts.model.turn import current_turn
from quorate.hosts.user_code.value_validation import check_id

if TYPE_CHECKING:
    from quorate.hosts.model.classes import Method

_UNKNOWN: Final = ProxyTypeInfo(None, None)
_numbers: Final = count()


def _is_foreign(scope: StepScope | BodyScope, to: To) -> bool:
    """Return whether a call goes through a client or another host, so it cannot start a child."""
    return scope.children is not None and not scope.children.is_own(to.calls)


def _needs_position_id(options: Named | None) -> bool:
    """Return whether each replay of a body would make this call under another request ID."""
    return current_run.get() is not None and "request_id" not in (options or ())


def is_recorded_ask(options: Named | None) -> bool:
    """Return whether the journal keeps an ask's result, which its agent forgets after an hour."""
    return (options or {}).get("delivery") == "exactly_once" and _needs_position_id(options)


def _scope_of(to: To, label: str, *, must_record: bool) -> StepScope | BodyScope | None:
    """Return the scope that records a call, or None if the call is an ordinary one."""
    scope = current_scope()
    if scope is None or (
        _is_foreign(scope, to) and not (must_record and _needs_position_id(to.options))
    ):
        return None
    return scope if scope.records(label) else None


def _with_id(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Add a request ID that an unrecorded call has in every replay or attempt."""
    if (scope := current_scope()) is None or "request_id" in options:
        return options
    content = content_of(f"{method!r} of agent {agent!r}", [], encode_call(args, kwargs, method))
    name = scope.name("ask" if isinstance(scope, StepScope) else content, content)
    return {**options, "request_id": scope.request_id(name)}


def ask_options(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Return the options of an ask. In a run, an `exactly_once` one waits until it is answered."""
    if options.get("delivery") != "exactly_once" or current_scope() is None:
        return options
    options = _with_id(agent, method, args, kwargs, options)
    return options if "timeout" in options else {**options, GUARANTEED: 1}


def _parts(to: To, args: Args, kwargs: Named) -> tuple[bytes, ProxyTypeInfo]:
    known = split_type_info(to.options, args, kwargs)[1]
    return encode_call(args, kwargs, to.method), known


def _once_options(to: To, known: ProxyTypeInfo, **more: Any) -> Named:
    """Return the options for sending arguments that are checked already."""
    plain = known._replace(signature=None)
    return {**(to.options or {}), KNOWN: plain, "delivery": "exactly_once", **more}


def ask_once(to: To, args: Args, kwargs: Named, *, durable: bool) -> RecordedAsk | None:
    """Send a body's `proxy.ask` once, if it is `exactly_once` or starts a run.

    Returns:
        None if the caller must send it as usual.
    """
    calls, agent, method, options = to
    is_once = _needs_position_id(options) if durable else is_recorded_ask(options)
    if not is_once or not isinstance(scope := _scope_of(to, "ask", must_record=True), BodyScope):
        return None
    body, known = _parts(to, args, kwargs)
    content = content_of(f"{method!r} of agent {agent!r}", [], body)
    name = scope.name("ask", content)
    options = _once_options(to, known, request_id=scope.request_id(name))
    return RecordedAsk(scope, name, content, To(calls, agent, method, options), body, known)


def tell_once(to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
    """Send a tell of a run once, if it is `exactly_once` or a body starts a run with it.

    Returns:
        False if the caller must send it as usual. A step that is a turn commits its own tells.
    """
    is_in_body, step = current_run.get() is not None, current_step.get()
    is_once = (to.options or {}).get("delivery") == "exactly_once" or (durable and is_in_body)
    if not is_once or current_turn.get() is not None:
        return False
    tell = partial(copy_context().run, partial(_tell_once, to, args, kwargs))
    return tell() if is_in_body or step is None else step[0].own_loop.call(tell)  # from any thread


def _tell_once(to: To, args: Args, kwargs: Named) -> bool:
    calls, agent, method, options = to.calls, to.agent, to.method, to.options or {}
    if (scope := _scope_of(to, "tell", must_record=True)) is None:
        return False
    body, known = _parts(to, args, kwargs)
    content = content_of(f"{method!r} of agent {agent!r}", [options.get("request_id", "")], body)
    name, options = scope.name("tell", content), _once_options(to, known)
    if is_foreign := _is_foreign(scope, to):
        options["request_id"] = scope.request_id(name)
    send = partial(calls.tell, agent, method, *decode_call(body), options)
    if "request_id" in options:  # a turn's commit would drop the ID
        send = partial(Context().run, send)
    scope.tell(name, content, Tell(agent, None if is_foreign else known.starts, send))
    return True


class ChildCall(Invocation):
    """A call inside a run that may start a child, or that is a body's `exactly_once` ask."""

    __slots__ = ("_body", "_detached", "_method", "number")

    def __init__(
        self, to: To, args: Args, kwargs: Named, method: Method | None, *, detached: bool
    ) -> None:
        super().__init__(to, args, kwargs)
        self._method, self._body = method, current_run.get()
        self._detached = detached or (to.options or {}).get("on_cancel") == "finish"
        self.number = next(_numbers)
        """Orders the calls that `asyncio.as_completed` takes from a set."""

    def __del__(self) -> None:
        # A body that was stopped had no chance to await the call.
        if self._args is None or self._body is None or not self._body.calls.is_stopped:
            super().__del__()

    def _scope(self, *, must_record: bool) -> StepScope | BodyScope | None:
        if self._args is None:  # it was sent already
            return None
        return _scope_of(self._to, self._to.method, must_record=must_record)

    def _add_id(self) -> None:
        """Keep a replay from starting another run through a client or another host."""
        calls, agent, method, options = self._to
        scope, args = current_scope(), self._args
        if args is not None and isinstance(scope, BodyScope) and _is_foreign(scope, self._to):
            options = _with_id(agent, method, args, self._kwargs, options or {})
            self._to = To(calls, agent, method, options)

    def _child(self, args: Args, id_: str = "") -> Child:
        calls, agent, method, options = (
            self._to.calls,
            self._to.agent,
            self._to.method,
            self._to.options or {},
        )
        body, known = _parts(self._to, args, self._kwargs)
        method = calls.common_name(agent, method, options)
        asked_id = str(options.get("request_id", ""))
        content = content_of(f"agent {agent!r}", [method, asked_id], body)
        id_ = asked_id and check_id(id_ or asked_id)
        child = Child(agent, method, body, content, known.starts, asked_id, id_, kind=known.kind)
        return child._replace(detached=self._detached, timeout_s=options.get("timeout"))

    def _name(self, scope: StepScope | BodyScope, child: Child, asked_id: str = "") -> str:
        """Name the call in the journal, now that it is known to start a child."""
        _, agent, method, _ = self._to
        check_durable(agent, method)
        return scope.name(method, child.content, asked_id)

    def _probes(self, scope: StepScope | BodyScope) -> bool:
        """Prepare to ask the agent whether the method is durable, or which ID the run gets."""
        calls, agent, method, options = (
            self._to.calls,
            self._to.agent,
            self._to.method,
            self._to.options or {},
        )
        own_ids = self._method and manner_of(self._method.function).own_ids
        is_clear = self._method is not None and not (own_ids and "request_id" in options)
        if is_clear or scope.has_child(method, agent):
            return False
        self._to = To(calls, agent, method, {**options, PROBE: True})
        return True

    def __await__(self) -> Generator[Any, Any, Any]:
        scope = self._scope(
            must_record=self._method is not None or is_recorded_ask(self._to.options)
        )
        return (yield from super().__await__() if scope is None else self._call(scope).__await__())

    async def _call(self, scope: StepScope | BodyScope) -> Any:
        args, options = self._begin(), self._to.options or {}
        is_ask = is_recorded_ask(options) and not (self._method and self._method.durable)
        if isinstance(scope, BodyScope) and (is_ask or _is_foreign(scope, self._to)):
            value = await self._ask_in_step(scope, args)
        else:
            id_ = ""
            if self._probes(scope):
                probe = partial(self._ask, args)
                # An unknown method may be an ordinary one, which must not be repeated.
                repeats = self._method is not None and "timeout" not in options
                try:
                    return await (until_answered(probe) if repeats else probe())
                except RunStarted as started:
                    id_ = _probed_id(started)
            child = self._child(args, id_)
            name = self._name(scope, child, child.asked_id)
            with OutcomeTracker(may_be_applied=True):  # the child may have started
                value = await scope.call(name, child)
        known = cast("ProxyTypeInfo | None", options.get(KNOWN))
        return read_result(value, known.signature.made if known and known.signature else None)

    async def _ask_in_step(self, scope: BodyScope, args: Args) -> Any:
        """Record an ask under the name of a child call, since only some hosts may know which."""
        to, child = self._to, self._child(args)
        known = cast(ProxyTypeInfo, (to.options or {}).get(KNOWN, _UNKNOWN))
        name = scope.name(to.method, child.content)

        async def ask(step: StepScope) -> Any:
            await step.link_ask(name, child.content)
            options = _once_options(to, known, request_id=scope.request_id(name))
            if self._method is not None or _is_foreign(scope, to):
                return await Invocation(to._replace(options=options), *decode_call(child.body))
            self._to = to._replace(options={**options, PROBE: True})
            plain_args, self._kwargs = decode_call(child.body)
            try:
                return await self._ask(plain_args)
            except RunStarted as started:
                _probed_id(started)
            with OutcomeTracker(may_be_applied=True):
                return await step.call(name, child)

        return await scope.call(name, child, ask)

    async def __anext__(self) -> Any:
        args, id_ = self._args, ""
        if self._method is not None:
            self._add_id()
        if args is None or (scope := self._scope(must_record=False)) is None:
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
        self._add_id()
        scope = self._scope(must_record=False)
        to, args, kwargs, _ = super().taken()
        if scope is None:
            return to, args, kwargs, None
        child = self._child(args)._replace(timeout_s=None)
        options, name = dict(to.options or {}), ""
        if isinstance(scope, BodyScope):
            name = self._name(scope, child)
            options.setdefault("request_id", scope.child_id(name, child))

        async def start(id_: str, delay_s: float, key: str, limit: int, independent: bool) -> str:
            if isinstance(scope, StepScope) and not scope.owns(id_):
                if id_:  # it identifies the run in every attempt
                    return ""
                independent = True
            whole = child._replace(id=id_, delay_s=delay_s, key=key, key_limit_runs=limit)
            whole = whole._replace(independent=independent and not child.detached)
            return await scope.start(name or self._name(scope, child, id_), whole)

        return to._replace(options=options), args, kwargs, start


def _probed_id(started: RunStarted) -> str:
    if not started.run.startswith(PROBE):
        raise started  # an ordinary method has passed on the error of its own call
    return started.run.removeprefix(PROBE)
