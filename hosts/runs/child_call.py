"""`ChildCall`: a call that a run's body or step awaits, and that may start a child run.

A body is replayed and a step is retried, so the call gets a name in the run's journal, from which
its request ID or its child's ID is derived.
"""

from collections.abc import Generator
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import RunStarted
from quorate.core.system.fence import refuse_if_lost
from quorate.hosts.agents.messaging.invocation import Invocation, StartChild, To, checked_body
from quorate.hosts.agents.messaging.proxy_types import (
    KNOWN,
    NO_TYPE_INFO,
    Args,
    Named,
    ProxyTypeInfo,
)
from quorate.hosts.agents.model.durable import PROBE, manner_of
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import MIN_VERSION, POOL_SIZE
from quorate.hosts.agents.model.names import check_durable
from quorate.hosts.runs.call_scopes import BodyScope, StepScope, content_of, current_scope
from quorate.hosts.runs.children import Child
from quorate.hosts.runs.proxy_call_recording import (
    Scope,
    exactly_once_options,
    is_foreign,
    is_recorded_ask,
    recording_scope,
    with_stable_id,
)
from quorate.hosts.runs.result_metadata import read_result
from quorate.hosts.runs.steps import current_run
from quorate.hosts.user_code.value_validation import check_id

if TYPE_CHECKING:
    from quorate.hosts.agents.model.classes import Method

_call_numbers: Final = count()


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

    _may_start_run = True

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
        return recording_scope(self._to, self._to.method, even_if_foreign=even_if_foreign)

    def _add_id_if_foreign(self) -> None:
        """Keep a replay from starting another run through a client or another host."""
        to = self._to
        scope = current_scope()
        if self._args is not None and isinstance(scope, BodyScope) and is_foreign(scope, to):
            options = with_stable_id(to.agent, to.method, self._args, self._kwargs, self._options)
            self._to = to._replace(options=options)

    def _as_child(self, args: Args, probed_id: str = "") -> Child:
        """Describe the call as a child run. `probed_id` is the ID that a probe has reported."""
        to = self._to
        refuse_if_lost(to.calls.cluster)
        body, known = checked_body(to, args, self._kwargs)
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
        if self._declared is not None and POOL_SIZE not in self._options:  # a turn checks the size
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
        if isinstance(scope, BodyScope) and (is_ask or is_foreign(scope, self._to)):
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
            options = exactly_once_options(to, known, request_id=scope.request_id(name))
            if self._declared is not None or is_foreign(scope, to):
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
                return await self._next_item(stream)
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
