"""A body's ask that takes effect once, and whose result a step records."""

import asyncio
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final, Self

from quorate.core.errors import RunStarted
from quorate.core.system.tasks import retrieve_error, shield
from quorate.core.values import codec
from quorate.core.values.typed.details import DecodedValue, EncodedValue, plain_value
from quorate.hosts.agents.messaging.proxy_types import ProxyTypeInfo, is_stoppable
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import HAS_EFFECT, IMPLICIT, OWNER
from quorate.hosts.agents.model.repeated_attempts import idempotent_attempt
from quorate.hosts.agents.model.signatures import read_answer
from quorate.hosts.agents.state.deduplication import release_name
from quorate.hosts.runs.child_links import Link

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.ask_retry import AskHandle
    from quorate.hosts.agents.messaging.invocation import To
    from quorate.hosts.runs.call_scopes import BodyScope, StepScope
    from quorate.hosts.runs.children import Children

_RESULT_PREFIX: Final = codec.dumps({"result": None})[:-1]
"""What precedes the encoded result in the ask's row."""


class RecordedAsk:
    """Implements `AskHandle`.

    With `exactly_once`, the run neither ends nor is undone before the ask is answered.

    Args:
        scope: The calls of the body.
        link: Has the name of the ask in the journal, and its content.
        to: The recipient, and options with a request ID.
        body: The encoded arguments.
        known: What the proxy knows of the method.
    """

    flags = 0

    def __init__(
        self, scope: BodyScope, link: Link, to: To, body: bytes, known: ProxyTypeInfo
    ) -> None:
        self._calls, self.target, self.method, options = to
        assert options is not None
        self._options = options
        self._name = link.step
        self._link = link
        self._body = body
        self._known = known
        self.is_stoppable = is_stoppable(options, known)
        self._sent: AskHandle | None = None
        self._scope = scope
        self._work = idempotent_attempt()
        self._is_implicit = OWNER in options
        self._is_only_copy = False
        self.future: asyncio.Future[Any] | None = None
        # The body may end without waiting, before the step has started.
        if scope.children and not scope.children.link(link.step) and scope.begin_send(link.step):
            self._is_only_copy = True
            self._send(scope.children)

    def start(self) -> Self:
        """Record the result in a task of the body, for `proxy.ask`."""
        self.future = self._scope.start_task(self.result())
        return self

    def _send(self, children: Children) -> AskHandle:
        """Send the ask, and store its link once it is answered."""
        arguments = decode_call(self._body)
        sent = self._sent = self._calls.ask(self.target, self.method, *arguments, self._options)
        assert sent.future is not None
        if self._is_implicit:
            sent.future.add_done_callback(retrieve_error, context=Context())
            self._scope.link_soon(self._name, self._link)
            return sent
        journal = children.journal
        failures = children.activation.group.failures

        async def settle() -> bool:
            assert sent.future is not None
            await asyncio.wait([sent.future])
            link = self._link._replace(retries=journal.run.retries)
            if isinstance(error := sent.future.exception(), RunStarted):
                link = link._replace(started=error.run)
            elif error and self.future and self.future.cancelled() and not self.is_stoppable:
                text = f"ask {self.method} of run {journal.id!r}, which nobody awaited, failed"
                failures.failed("messages", text, error)
            await children.keep_link(self._name, link)
            return True

        # If this execution stops, the next one sends the ask again.
        settled = children.enqueue(self._name, settle)
        settled.add_done_callback(lambda _: sent.cancel(), context=Context())
        return sent

    async def result(self) -> Any:
        """Return the recorded result."""
        is_implicit = self._is_implicit
        try:
            recorded = await self._scope.record(
                self._name, self._answer, is_implicit=is_implicit, keeps_bytes=True
            )
        except asyncio.CancelledError:
            if is_implicit and self._sent and not self.future:  # a `proxy.ask` need not be awaited
                self._sent.cancel()
            raise
        if self._is_only_copy and IMPLICIT in self._options:
            self._calls.release([release_name(self._options["request_id"])])
        answer = plain_value(recorded)
        if "run" in answer:
            if self.future:  # it need not be awaited
                self.future.add_done_callback(retrieve_error)
            raise RunStarted(
                f"the call started run {answer['run']!r}, which continues", run=answer["run"]
            )
        result = answer["result"]
        if recorded is not answer and recorded.load_marks:
            result = codec.decode_with_bytes(recorded.data.removeprefix(_RESULT_PREFIX))
        return read_answer(self._known.signature, result)

    async def _answer(self, step: StepScope) -> object:
        if (link := step.children.link(self._name)) and link.started:
            return {"run": link.started}
        if self._sent is None and self._work:
            await self._work.wait_stored()
        sent = self._sent or self._send(step.children)
        assert sent.future is not None
        try:
            result = await shield(sent.future)
        except RunStarted as started:
            return {"run": started.run}
        if IMPLICIT in self._options and not sent.flags & HAS_EFFECT:
            step.note_read()
        if type(result) is DecodedValue:
            return EncodedValue(_RESULT_PREFIX + result.data)
        return {"result": result}

    def cancel(self) -> bool:
        """See `AskHandle`."""
        assert self.future is not None
        if not self.is_stoppable:
            return self.future.cancel()
        if self._sent is not None:
            self._sent.cancel()
        return not self.future.done()

    async def give_up(self) -> None:
        """See `AskHandle`."""
        self.cancel()
