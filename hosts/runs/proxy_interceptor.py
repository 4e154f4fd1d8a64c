"""Intercepts the calls that a run's body or step makes through a proxy.

A body is replayed and a step is retried, so their calls must not take effect again. Each such call
therefore gets a name in the run's journal, from which its request ID or its child's ID is derived.
The module itself implements `Interceptor`.

A call is *foreign* if its proxy belongs to a client or to another host. It cannot start a child.
"""

from collections.abc import Awaitable, Generator
from contextvars import Context, copy_context
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.caller import note_error_handling
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import RunStarted
from quorate.core.system.fence import refuse_if_lost
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.messaging.invocation import Invocation, StartChild, To
from quorate.hosts.agents.messaging.options import RESEND_REFUSALS
from quorate.hosts.agents.messaging.proxy_types import (
    KNOWN,
    NO_TYPE_INFO,
    Args,
    Named,
    ProxyTypeInfo,
    split_type_info,
)
from quorate.hosts.agents.model.durable import PROBE, manner_of
from quorate.hosts.agents.model.envelope import decode_call, encode_call
from quorate.hosts.agents.model.message import IMPLICIT, MIN_VERSION, OWNER, RECEIPT
from quorate.hosts.agents.model.names import check_durable, home_of
from quorate.hosts.agents.model.repeated_attempts import (
    IdempotentAttempt,
    Recipient,
    arguments_digest,
    ask_of,
    idempotent_attempt,
    is_plain,
)
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.deduplication import RELEASED
from quorate.hosts.runs.body_calls import BodyCalls
from quorate.hosts.runs.call_scopes import (
    BodyScope,
    StepScope,
    content_of,
    current_scope,
    current_step,
)
from quorate.hosts.runs.call_scopes import note_delay as note_delay
from quorate.hosts.runs.child_links import Link
from quorate.hosts.runs.children import Child, Tell
from quorate.hosts.runs.recorded_ask import RecordedAsk
from quorate.hosts.runs.result_metadata import read_result
from quorate.hosts.runs.steps import current_run
from quorate.hosts.runs.steps import is_in_run as is_in_run
from quorate.hosts.user_code.value_validation import check_id

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.ask_retry import AskHandle
    from quorate.hosts.agents.model.classes import Method

Scope = StepScope | BodyScope
_call_numbers: Final = count()


# --- which calls are recorded ---------------------------------------------------------------------


def _is_foreign(scope: Scope, to: To) -> bool:
    return scope.children is not None and not scope.children.is_own(to.calls)


def _is_exactly_once(options: Named | None) -> bool:
    return (options or {}).get("delivery") == "exactly_once"


def _needs_position_id(options: Named | None) -> bool:
    """Return whether each replay of a body would make this call under another request ID."""
    return current_run.get() is not None and "request_id" not in (options or ())


def is_recorded_ask(options: Named | None) -> bool:
    """Return whether the journal keeps an ask's result, which its agent forgets after an hour."""
    return _is_exactly_once(options) and _needs_position_id(options)


def _recording_scope(to: To, label: str, *, even_if_foreign: bool) -> Scope | None:
    """Return the scope that records a call, or None if the call is an ordinary one.

    Call it only once for each call: see `StepScope.records`.

    Args:
        to: The recipient.
        label: What the call's name in the journal starts with.
        even_if_foreign: Also record a body's foreign call, unless it has its own request ID.
    """
    scope = current_scope()
    if scope is None:
        return None
    if _is_foreign(scope, to) and not (even_if_foreign and _needs_position_id(to.options)):
        return None
    return scope if scope.records(label) else None


# --- what is sent ---------------------------------------------------------------------------------


def _checked_body(to: To, args: Args, kwargs: Named) -> tuple[bytes, ProxyTypeInfo]:
    """Check and encode the arguments, and return them with the proxy's class information."""
    _, known = split_type_info(to.options, args, kwargs)
    return encode_call(args, kwargs, to.method), known


def _exactly_once_options(to: To, known: ProxyTypeInfo, **more: Any) -> Named:
    """Return the options for sending arguments that `_checked_body` has checked already."""
    relayed = known._replace(signature=PASS_THROUGH)
    return {**(to.options or {}), KNOWN: relayed, "delivery": "exactly_once", **more}


def _with_stable_id(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Add a request ID that an unrecorded call has in every replay or attempt."""
    scope = current_scope()
    if scope is None or "request_id" in options:
        return options
    content = content_of(f"{method!r} of agent {agent!r}", [], encode_call(args, kwargs, method))
    label = "ask" if isinstance(scope, StepScope) else content
    return {**options, "request_id": scope.request_id(scope.name(label, content))}


# --- asks and tells -------------------------------------------------------------------------------


def _was_in_doubt(recipient: Recipient, args: Args, kwargs: Named) -> bool:
    work = idempotent_attempt()
    content = partial(arguments_digest, args, kwargs, recipient.method)
    return work is not None and work.was_in_doubt(recipient, content)


def ask_options(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Return the options of an ask. In a run, an `exactly_once` one waits until it is answered."""
    if options.get("delivery") != "exactly_once" or current_scope() is None:
        return options
    if not _was_in_doubt(ask_of(agent, method, options), args, kwargs):
        options = _with_stable_id(agent, method, args, kwargs, options)
    return options if "timeout" in options else {**options, GUARANTEED: 1}


def body_ask(
    work: IdempotentAttempt | None, to: To, args: Args, kwargs: Named
) -> tuple[Named | None, RecordedAsk | None]:
    """Name a plain ask if a body makes it. Returns its options, or the ask that was sent."""
    given = to.options or {}
    if not isinstance(work, BodyCalls) or (PROBE in given and "request_id" in given):
        return to.options, None
    body, known = _checked_body(to, args, kwargs)
    arguments = given.get("request_id") or arguments_digest(args, kwargs, to.method)
    name, link = work.name(f"ask {to.method} of {to.agent}", arguments)
    options: Named = {**RESEND_REFUSALS, **given, OWNER: work.owner}
    if "request_id" not in given:
        options["request_id"] = work.scope.request_id(name)
        options[IMPLICIT] = RELEASED if link else 1
    if link is None:
        return options, None
    options[KNOWN] = known._replace(signature=PASS_THROUGH)
    return None, RecordedAsk(work.scope, link, to._replace(options=options), body, known)


def ask_once(to: To, args: Args, kwargs: Named, *, durable: bool) -> AskHandle | None:
    """Send a body's `proxy.ask` once.

    Returns:
        None if the caller must send it as usual.
    """
    is_once = durable or _is_exactly_once(to.options)
    if not is_once or not _needs_position_id(to.options):
        options, recorded = body_ask(idempotent_attempt(to.options), to, args, kwargs)
        if recorded is None and options is not to.options:
            return to.calls.ask(to.agent, to.method, args, kwargs, options)
        return recorded and recorded.start()
    scope = _recording_scope(to, "ask", even_if_foreign=True)
    if not isinstance(scope, BodyScope):
        return None
    body, known = _checked_body(to, args, kwargs)
    content = content_of(f"{to.method!r} of agent {to.agent!r}", [], body, given=(args, kwargs))
    name = scope.name("ask", content)
    options = _exactly_once_options(to, known, request_id=scope.request_id(name))
    link = Link(name, content, 0)
    return RecordedAsk(scope, link, to._replace(options=options), body, known).start()


def tell_once(to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
    """Send a tell of a run or a handler once.

    Returns:
        False if the caller must send it as usual. A step that is a turn commits its own tells.
    """
    is_in_body = current_run.get() is not None
    note_error_handling()
    if to.options and to.options.get("delivery") and (attempt := idempotent_attempt()):
        to.calls.own_loop.call(partial(attempt.on_named_message, _recipient_of_tell(to)))
    is_once = _is_exactly_once(to.options) or (durable and is_in_body)
    is_once = is_once and not _was_in_doubt(_recipient_of_tell(to), args, kwargs)
    if not (is_once and is_in_run()) or current_turn.get() is not None:
        work = idempotent_attempt(to.options)
        if work is None or work.leaves_to_turn() or home_of(to.agent) is not None:
            return False
        context = copy_context()
        to.calls.own_loop.call(lambda: context.run(_store_tell, work, to, args, kwargs))
        return True
    tell = partial(copy_context().run, partial(_tell_once, to, args, kwargs))
    step = current_step.get()
    if is_in_body or step is None:
        return tell()
    children, *_ = step
    return children.own_loop.call(tell)  # a step may run in any thread


def _store_tell(work: IdempotentAttempt, to: To, args: Args, kwargs: Named) -> None:
    if (method := to.calls.method_of(to.agent, to.method)) and method.signature:
        method.signature.check(args, kwargs)
    body, known = _checked_body(to, args, kwargs)
    options: Named = {**(to.options or {}), KNOWN: known._replace(signature=None)}
    name = to.calls.common_name(to.agent, to.method, to.options)

    def store(receipt: str) -> Awaitable[bool | None]:
        sent = {**options, OWNER: work.owner, RECEIPT: receipt}
        return to.calls.store_tell(to.agent, name, *decode_call(body), sent)

    content = options.get("request_id") or arguments_digest(args, kwargs, to.method)
    work.tell(_recipient_of_tell(to), content, store)


def _recipient_of_tell(to: To) -> Recipient:
    label = f"tell {to.method} to {to.agent}"
    return Recipient(label, f"agent {to.agent!r}", to.method, is_plain(to.options))


def _tell_once(to: To, args: Args, kwargs: Named) -> bool:
    """Hand a tell to the scope that records it, and return whether there is one."""
    scope = _recording_scope(to, "tell", even_if_foreign=True)
    if scope is None:
        return False
    body, known = _checked_body(to, args, kwargs)
    options = _exactly_once_options(to, known)
    asked_id = options.get("request_id", "")
    content = content_of(
        f"{to.method!r} of agent {to.agent!r}", [asked_id], body, given=(args, kwargs)
    )
    name = scope.name("tell", content)
    is_foreign = _is_foreign(scope, to)
    if is_foreign:
        options["request_id"] = scope.request_id(name)
    send = partial(to.calls.tell, to.agent, to.method, *decode_call(body), options)
    if "request_id" in options:  # send it outside any turn, whose commit would drop the ID
        send = partial(Context().run, send)
    scope.tell(name, content, Tell(to.agent, None if is_foreign else known.starts, send))
    return True


# --- child runs -----------------------------------------------------------------------------------


class ChildCall(Invocation):
    """A call inside a run that may start a child, or that is a body's `exactly_once` ask.

    If this host does not know the method, the call is first sent as a *probe*. An ordinary method
    answers a probe as usual. A durable one starts nothing, and raises `RunStarted` with the ID that
    its run would have. The scope then starts that run as a child.

    Args:
        to: The recipient.
        args: The positional arguments.
        kwargs: The keyword arguments.
        declared: The method, if the proxy or this host knows the agent's class.
        detached: Whether the child is neither cancelled nor retried with its parent.
    """

    __slots__ = ("_calling_body", "_declared", "_detached", "number")

    def __init__(
        self, to: To, args: Args, kwargs: Named, declared: Method | None, *, detached: bool
    ) -> None:
        super().__init__(to, args, kwargs)
        self._declared = declared
        self._calling_body = current_run.get()
        self._detached = detached or self._options.get("on_cancel") == "finish"
        self.number = next(_call_numbers)
        """Orders the calls that `asyncio.as_completed` takes from a set."""

    def __del__(self) -> None:
        # A body that was stopped had no chance to await the call, so it gets no warning.
        body = self._calling_body
        if self._args is None or body is None or not body.calls.is_stopped:
            super().__del__()

    @property
    def _options(self) -> Named:
        return self._to.options or {}

    def _scope(self, *, even_if_foreign: bool) -> Scope | None:
        if self._args is None:  # it was sent already
            return None
        return _recording_scope(self._to, self._to.method, even_if_foreign=even_if_foreign)

    def _add_id_if_foreign(self) -> None:
        """Keep a replay from starting another run through a client or another host."""
        to = self._to
        scope = current_scope()
        if self._args is not None and isinstance(scope, BodyScope) and _is_foreign(scope, to):
            options = _with_stable_id(to.agent, to.method, self._args, self._kwargs, self._options)
            self._to = to._replace(options=options)

    def _as_child(self, args: Args, probed_id: str = "") -> Child:
        """Describe the call as a child run. `probed_id` is the ID that a probe has reported."""
        to = self._to
        refuse_if_lost(to.calls.cluster)
        body, known = _checked_body(to, args, self._kwargs)
        method = to.calls.common_name(to.agent, to.method, self._options)
        asked_id = str(self._options.get("request_id", ""))
        return Child(
            agent=to.agent,
            method=method,
            body=body,
            content=content_of(
                f"agent {to.agent!r}", [method, asked_id], body, given=(args, self._kwargs)
            ),
            starts=known.starts,
            asked_id=asked_id,
            id=check_id(probed_id or asked_id) if asked_id else "",
            detached=self._detached,
            timeout_s=self._options.get("timeout"),
            kind=known.kind,
            min_version=self._options.get(MIN_VERSION, 0),
        )

    def _journal_name(self, scope: Scope, child: Child, asked_id: str = "") -> str:
        """Name the call in the journal, now that it is known to start a child."""
        check_durable(self._to.agent, self._to.method)
        return scope.name(self._to.method, child.content, asked_id)

    def _needs_probe(self, scope: Scope) -> bool:
        """Return whether only the agent can tell that the method is durable, or the run's ID."""
        if self._declared is not None:
            agent_makes_ids = manner_of(self._declared.function).own_ids
            if not agent_makes_ids or "request_id" not in self._options:
                return False
        return not scope.has_child(self._to.method, self._to.agent)

    def _become_probe(self, options: Named) -> None:
        self._to = self._to._replace(options={**options, PROBE: True})

    # --- await call -------------------------------------------------------------------------------

    def __await__(self) -> Generator[Any, Any, Any]:
        must_record = self._declared is not None or is_recorded_ask(self._options)
        scope = self._scope(even_if_foreign=must_record)
        if scope is None:
            return (yield from super().__await__())
        return (yield from self._call(scope).__await__())

    async def _call(self, scope: Scope) -> Any:
        """Make a call that the scope records, and return its result."""
        args = self._begin()
        known: ProxyTypeInfo = self._options.get(KNOWN, NO_TYPE_INFO)
        to_declared_type = known.signature.made if known.signature else None
        is_durable = self._declared is not None and self._declared.durable is not None
        is_ask = is_recorded_ask(self._options) and not is_durable
        if isinstance(scope, BodyScope) and (is_ask or _is_foreign(scope, self._to)):
            return read_result(await self._ask_in_step(scope, args, known), to_declared_type)
        probed_id = ""
        if self._needs_probe(scope):
            self._become_probe(self._options)
            probe = partial(self._ask, args)
            # An unknown method may be an ordinary one, which must not be repeated.
            may_repeat = self._declared is not None and "timeout" not in self._options
            try:
                return await (until_answered(probe) if may_repeat else probe())
            except RunStarted as started:
                probed_id = _probed_id(started)
        child = self._as_child(args, probed_id)
        name = self._journal_name(scope, child, child.asked_id)
        if isinstance(scope, BodyScope) and self._declared is not None:
            scope.check_call(name, self._declared.durable, None, *args, **self._kwargs)
        with OutcomeTracker(may_be_applied=True):  # the child may have started
            value = await scope.call(name, child)
        return read_result(value, to_declared_type)

    async def _ask_in_step(self, scope: BodyScope, args: Args, known: ProxyTypeInfo) -> Any:
        """Record an ask under the name of a child call, since only some hosts may know which."""
        to = self._to
        child = self._as_child(args)
        name = scope.name(to.method, child.content)

        async def ask(step: StepScope) -> Any:
            await step.link_ask(name, child.content)
            options = _exactly_once_options(to, known, request_id=scope.request_id(name))
            if self._declared is not None or _is_foreign(scope, to):
                return await Invocation(to._replace(options=options), *decode_call(child.body))
            self._become_probe(options)
            plain_args, self._kwargs = decode_call(child.body)
            try:
                return await self._ask(plain_args)
            except RunStarted as started:
                _probed_id(started)  # raises unless the method is durable
            with OutcomeTracker(may_be_applied=True):
                return await step.call(name, child)

        return await scope.call(name, child, ask)

    # --- async for item in call -------------------------------------------------------------------

    async def __anext__(self) -> Any:
        args = self._args
        if self._declared is not None:
            self._add_id_if_foreign()
        scope = self._scope(even_if_foreign=False)
        if args is None or scope is None:
            return await super().__anext__()
        probed_id = ""
        if self._needs_probe(scope):
            self._become_probe(self._options)
            stream = self._running = self._open()
            try:
                return await stream.next()
            except RunStarted as started:
                probed_id = _probed_id(started)
        self._args = self._running = None
        child = self._as_child(args, probed_id)
        run_id = await scope.start(self._journal_name(scope, child, child.asked_id), child)
        # `Invocation` now reads the items of that run.
        self._started = RunStarted(f"the call started run {run_id!r}, which continues", run=run_id)
        return await super().__anext__()

    # --- runs.start(call) -------------------------------------------------------------------------

    def taken(self) -> tuple[To, Args, Named, StartChild | None]:
        """See `Invocation.taken`. `Runs.start` hands the start back to the call's scope."""
        self._add_id_if_foreign()
        scope = self._scope(even_if_foreign=False)
        to, args, kwargs, _ = super().taken()
        if scope is None:
            return to, args, kwargs, None
        child = self._as_child(args)._replace(timeout_s=None)
        options = dict(self._options)
        name = ""
        if isinstance(scope, BodyScope):  # a body's calls are named in the order it makes them
            name = self._journal_name(scope, child)
            options.setdefault("request_id", scope.child_id(name, child))

        async def start(id_: str, delay_s: float, key: str, limit: int, independent: bool) -> str:
            """See `StartChild`."""
            if isinstance(scope, StepScope) and not scope.owns(id_):
                if id_:  # it identifies the run in every attempt, so nothing needs recording
                    return ""
                independent = True
            to_start = child._replace(
                id=id_,
                delay_s=delay_s,
                key=key,
                key_limit_runs=limit,
                independent=independent and not child.detached,
            )
            return await scope.start(name or self._journal_name(scope, child, id_), to_start)

        return to._replace(options=options), args, kwargs, start


def _probed_id(started: RunStarted) -> str:
    """Return the run ID with which a durable method has answered a probe."""
    if not started.run.startswith(PROBE):
        raise started  # an ordinary method has passed on the error of its own call
    return started.run.removeprefix(PROBE)
