"""Retries asks under one request ID until they are answered.

Invariants: all attempts carry the same ID, so the agent handles the call once. The caller sees one
call with one outcome, by its deadline. The first attempt is sent immediately, in order with other
messages.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final, Protocol

from quorate.core.calls.background_calls import BackgroundWork, call_context, resend, until_answered
from quorate.core.calls.caller import current_caller
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.errors import Cancelled, OutcomeUnknown, Overloaded, Unavailable
from quorate.core.overload_errors import RAISED_IN
from quorate.core.system.fence import current_fence, fenced_by
from quorate.core.system.tasks import resolve, settle, start_task
from quorate.core.values.value_checks import are_simple
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, was_attempt
from quorate.hosts.agents.messaging.cancellation import renewed
from quorate.hosts.agents.messaging.options import KEPT_HERE
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named, is_stoppable
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.model.envelope import decode_call, encode_call
from quorate.hosts.agents.model.message import IMPLICIT, OWNER, PATIENT, RETRY_ID, WAIT_S
from quorate.hosts.agents.model.repeated_attempts import (
    IdempotentAttempt,
    ask_of,
    idempotent_attempt,
    note_named_message,
)
from quorate.hosts.agents.state.deduplication import release_name

if TYPE_CHECKING:
    from quorate.hosts.agents.model.message import Sender

KEPT_AFTER_S: Final = 60.0
"""The agent remembers a generated request ID for at most this long after the call's deadline."""


ALWAYS: Final = Retry(1_000_000, delay=0.05, delay_max=1)
"""The policy of an ask with `delivery=` but no `retry=`: retry until the deadline."""
HOST_LOST: Final = "_quorate_host_lost"
"""An attribute of the error of an ask whose agent's host was lost before it answered."""
FAILOVERS_MAX: Final = 3


def is_repeated(options: dict[str, Any]) -> bool:
    """Return whether an ask with these options is retried, or has `RESEND_REFUSALS`."""
    return "retry" in options or options.get("delivery", "at_most_once") != "at_most_once"


def _sent_options(options: Named) -> Named:
    return {name: value for name, value in options.items() if name not in KEPT_HERE}


def with_timeout(options: Named | None, timeout: float | None, work: BackgroundWork) -> Named:
    """Return the options for one attempt of a background ask."""
    if timeout is not None:
        return {**(options or {}), "timeout": timeout, WAIT_S: 0}
    return {
        **(options or {}),
        PATIENT: True,
        WAIT_S: work.until - asyncio.get_running_loop().time(),
    }


async def through_failovers(
    attempt: Callable[[float | None], Awaitable[Any]], timeout: float | None
) -> Any:
    """Make the ask of a step, a handler or a body, and repeat it if its agent's host is lost.

    Its request ID makes that safe. Otherwise the run would fail with the effect unknown.
    """
    now = asyncio.get_running_loop().time
    began = now()
    left_s = timeout
    failovers = 0
    with OutcomeTracker(converts=True) as outcome:
        while True:
            try:
                return await attempt(left_s)
            except OutcomeUnknown as error:
                left_s = timeout and began + timeout - now()
                failovers += 1
                is_own = HOST_LOST in vars(error) and RAISED_IN not in vars(error)
                if not is_own or failovers > FAILOVERS_MAX or (left_s is not None and left_s <= 0):
                    raise
                outcome.record(error)


class AskHandle(Protocol):
    """The caller's handle for an ask that was sent."""

    target: str
    method: str
    future: asyncio.Future[Any] | None

    @property
    def flags(self) -> int:
        """The flags of the reply: see `DEGRADED`."""
        ...

    @property
    def is_stoppable(self) -> bool:
        """Whether cancelling the call stops its turn."""
        ...

    def cancel(self) -> bool:
        """Cancel the call, and return whether it was pending. If stoppable, see `future`."""
        ...

    async def give_up(self) -> None:
        """Handle the cancellation of the task that was waiting for the call."""
        ...


class Ask(Protocol):
    """Sends one attempt of an ask."""

    def __call__(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any] | None,
        sender: Sender | None = None,
        /,
    ) -> AskHandle: ...


@dataclass(eq=False, repr=False)
class AskRetry:
    """One call, across all its attempts."""

    target: str
    method: str
    options: Named
    future: asyncio.Future[Any] | None

    def __post_init__(self) -> None:
        self.id: str = self.options.get("request_id", "")
        self.sent: AskHandle | None = None
        """The latest attempt."""
        self.task: asyncio.Task[None] | None = None
        self.stopping = False
        """Whether the caller has cancelled, and is waiting to learn the outcome."""
        self.is_backing_off = False
        self.has_failed_in_method = False
        self.outcome = OutcomeTracker()
        """For a cancellation between attempts, which `Retry.request` cannot report."""

    @property
    def flags(self) -> int:
        """See `AskHandle`."""
        return 0 if self.sent is None else self.sent.flags

    @property
    def is_stoppable(self) -> bool:
        """See `AskHandle`."""
        if self.sent is None:
            return is_stoppable(self.options, self.options.get(KNOWN))
        return self.sent.is_stoppable

    @property
    def is_releasable(self) -> bool:
        """Whether its ID was generated, and no copy of a failed attempt can still arrive."""
        return "kept_s" in self.options and not self.outcome.may_be_applied

    def cancel(self) -> bool:
        """See `AskHandle`."""
        assert self.future is not None
        if self.sent is not None:
            self.sent.cancel()
        if self.is_stoppable:
            self.stopping, was_pending = True, not self.future.done()
            if self.is_backing_off or self.sent is None:
                self._end_cancelled()
            return was_pending
        self.stop_retrying()
        return self.future.cancel()

    async def give_up(self) -> None:
        """See `AskHandle`."""
        if self.is_stoppable and self.task is not None and not self.task.done():
            outcome = self.future = renewed(self.future)
            self.task.add_done_callback(lambda _: outcome.cancel())
            self.cancel()
            await asyncio.wait([outcome])
            return
        self.stop_retrying()
        if self.sent is not None:
            await self.sent.give_up()

    def on_failed(self, error: Unavailable) -> None:
        """Record an attempt that may be followed by another."""
        self.outcome.record(error)
        self.is_backing_off = True
        self.has_failed_in_method |= was_attempt(error)
        if self.stopping:
            self._end_cancelled()

    def _end_cancelled(self) -> None:
        self.stop_retrying()
        text = f"agent {self.target!r}, {self.method}: it was cancelled"
        is_unknown = self.outcome.may_be_applied
        self.end(OutcomeUnknown(text, request_id=self.id) if is_unknown else Cancelled(text))

    def stop_retrying(self) -> None:
        if self.task is not None:
            self.task.cancel()

    def end(self, error: BaseException | None, value: Any = None) -> None:
        """Report the outcome to the caller. Later calls do nothing."""
        if error is None:
            resolve(self.future, value)
        elif self.future is not None:
            settle(self.future, error)


@dataclass(eq=False, repr=False)
class AskRetries:
    """The retried calls of one host or client.

    `ask` sends one attempt. `release` gets the `release_name` of each ID that is no longer needed.
    """

    _loop: asyncio.AbstractEventLoop
    _rng: Random
    _timeout_s: float
    _ask: Ask
    _release: Callable[[list[str]], None]
    _calls: set[AskRetry] = field(default_factory=set)

    def ask(self, target: str, method: str, args: Args, kwargs: Named, options: Named) -> AskRetry:
        """Send an ask for which `is_repeated` is true. Raises `UsageError`, `Stopped`."""
        is_guaranteed = options.get("delivery", "at_most_once") != "at_most_once"
        retry: Retry | None = options.get("retry") or (ALWAYS if is_guaranteed else None)
        run = current_caller.get()
        run = run if isinstance(run, RecordingCaller) else None
        sent = run.ask_options(target, method, args, kwargs, options) if run else options
        if caller := idempotent_attempt(options):
            sent = caller.begin_ask(ask_of(target, method, sent), args, kwargs, sent)
        elif "delivery" in options:
            note_named_message(ask_of(target, method, options))
        sent = self.named(sent) if retry else _sent_options(sent)
        if type(work := call_context.get()) is BackgroundWork:
            sent = with_timeout(sent, options.get("timeout"), work)
        call = AskRetry(target, method, sent, self._loop.create_future())
        if not (caller and caller.storing):  # it must not overtake those tells
            with suppress(Overloaded):  # the next attempt may find room
                call.sent = self._ask(target, method, args, kwargs, sent)
        first = call.sent
        fence = current_fence.get()
        # The caller may change its arguments before they are sent again.
        body = encode_call(args, kwargs, method) if kwargs or not are_simple(args) else None

        async def attempt(left_s: float | None) -> Any:
            nonlocal first
            present = first
            first = None
            call.is_backing_off = False
            try:
                if present is None:
                    again = {**sent, "timeout": left_s}
                    if type(work) is BackgroundWork:
                        # A repeat of what may have run must not outlast the stored result.
                        is_patient = PATIENT in sent and not call.outcome.may_be_applied
                        again = with_timeout(sent, None if is_patient else left_s, work)
                    arguments = (args, kwargs) if body is None else decode_call(body)
                    with fenced_by(fence):
                        present = self._ask(target, method, *arguments, again)
                    call.sent = present
                assert present.future is not None
                return await present.future
            except Unavailable as error:
                call.on_failed(error)
                raise

        def attempts(timeout: float | None) -> Awaitable[Any]:
            if retry is None:
                return through_failovers(attempt, timeout) if OWNER in sent else attempt(timeout)
            timeout_s = timeout or self._timeout_s
            chance = self._rng.random
            return retry.request(attempt, request_id=call.id, timeout_s=timeout_s, chance=chance)

        answer = partial(resend, attempts, timeout=options.get("timeout"))
        if GUARANTEED in sent:  # see `ask_options`
            answer = partial(
                until_answered,
                answer,
                on_delay=run.note_delay if run else lambda _: None,
                failed_in_method=lambda: call.has_failed_in_method,
            )
        call.task = start_task(
            self._loop, self._repeat(call, answer, caller), name=f"{method} of {target}"
        )
        self._calls.add(call)
        call.task.add_done_callback(lambda _: self._calls.discard(call))
        return call

    def named(self, options: dict[str, Any]) -> dict[str, Any]:
        """Return the options to send with each attempt, adding a request ID if one is needed."""
        sent = _sent_options(options)
        if "request_id" not in sent and options.get("delivery") != "at_least_once":
            sent["request_id"] = f"{self._rng.getrandbits(120):030x}"
            sent["kept_s"] = (options.get("timeout") or self._timeout_s) + KEPT_AFTER_S
        elif IMPLICIT in sent:
            sent[RETRY_ID] = f"{self._rng.getrandbits(120):030x}"
        return sent

    async def _repeat(
        self, call: AskRetry, answer: Callable[[], Awaitable[Any]], caller: IdempotentAttempt | None
    ) -> None:
        try:
            if caller and call.sent is None:
                await caller.wait_stored()
            if caller is None:
                value = await answer()
            else:
                recipient = ask_of(call.target, call.method, None)
                value = await caller.follow_ask(recipient, call.options, answer(), call)
        except Exception as error:
            call.end(error)
        else:
            call.end(None, value)
            if call.is_releasable:
                self._release([release_name(call.id)])

    def stop(self) -> None:
        """Stop retrying, and fail the pending calls. Safe to call twice."""
        for call in list(self._calls):
            call.stop_retrying()
            text = f"agent {call.target!r}, {call.method}: the host stopped before it was answered"
            call.end(OutcomeUnknown(text, request_id=call.id))

    async def wait_stopped(self) -> None:
        tasks = [call.task for call in self._calls if call.task is not None]
        await asyncio.gather(*tasks, return_exceptions=True)
