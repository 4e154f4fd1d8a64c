"""`Invocation`: the unsent call that `proxy.method(...)` returns."""

import asyncio
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.calls.background_calls import BackgroundWork, call_context, resend
from quorate.core.calls.caller import read_refusal
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import RunStarted, UsageError
from quorate.core.system.fence import current_fence, fenced_by, unfenced
from quorate.hosts.agents.messaging.ask_retry import is_repeated, through_failovers, with_timeout
from quorate.hosts.agents.messaging.deferred_tells import wait_for_deferred_tell
from quorate.hosts.agents.messaging.proxy_types import Args, Named, ProxyTypeInfo, split_type_info
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.messaging.streams import Stream
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.repeated_attempts import (
    IdempotentAttempt,
    ask_of,
    idempotent_attempt,
    note_named_message,
)
from quorate.hosts.agents.model.turn import current_turn

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.calls import Calls

WAIT_MIN_S: Final = 0.001
"""A timeout must be positive."""
StartChild = Callable[[str, float, str, int, bool], Awaitable[str]]
"""Takes a run's given ID, delay, key and key limit, and whether it is independent. Returns its ID,
or "" if the calling run does not record this start."""


class To(NamedTuple):
    """Where and how a proxy sends the calls of one method."""

    calls: Calls
    """The sender: that of this host, or of a client."""
    agent: str
    method: str
    options: Named | None


def checked_body(to: To, args: Args, kwargs: Named) -> tuple[bytes, ProxyTypeInfo]:
    """Check and encode the arguments, and return them with the proxy's class information."""
    _, known = split_type_info(to.options, args, kwargs)
    return encode_call(args, kwargs, to.method), known


class Invocation(Coroutine[Any, Any, Any], AsyncIterator[Any]):
    """A call of an agent method that has not been sent yet.

    `await` sends it and returns the result. `async for` sends it and yields the items of a stream.
    asyncio treats it as a coroutine, so a task can run it, and it runs only once. A call of a
    durable method starts a run, and can be both iterated and awaited.
    """

    _may_start_run = False

    __slots__ = (
        "__weakref__",
        "_args",
        "_kwargs",
        "_pieces",
        "_running",
        "_started",
        "_to",
        "flags",
    )

    def __init__(self, to: To, args: Args, kwargs: Named) -> None:
        self._to = to
        self._args: Args | None = args
        """None once it was sent, or closed."""
        self._kwargs = kwargs
        self._running: Generator[Any, Any, Any] | Stream | None = None
        self._started: RunStarted | None = None
        self._pieces: Any = None
        """The iterator over the items of the started run, once reading has begun."""
        self.flags = 0
        """The flags of the reply."""

    def _begin(self) -> Args:
        args = self._args
        self._args = None
        if args is None:
            raise RuntimeError(
                f"cannot reuse this call of {self._to.method!r}: it was sent already"
            )
        return args

    def taken(self) -> tuple[To, Args, Named, StartChild | None]:
        """Consume the call and return its parts, so that the caller can send it differently."""
        calls, name, method, options = self._to
        to = To(calls, name, calls.common_name(name, method, options), options)
        return to, self._begin(), self._kwargs, None

    # --- single result ----------------------------------------------------------------------------

    def __await__(self) -> Generator[Any, Any, Any]:
        options = self._to.options
        deadline = deadline_in(options) if options else None
        if self._started is None:
            args = self._begin()
            if (turn := current_turn.get()) is not None and turn.recipients:
                yield from self._follow_tells().__await__()
                if turn.delayed_calls is not None:
                    self._to = self._to._replace(options=with_time_left(options, deadline))
            try:
                return (yield from self._ask(args).__await__())
            except RunStarted as started:
                self._started = started.with_traceback(None)
        options = with_time_left(options, deadline)
        return (yield from self._to.calls.runs.answer_of(self._started, options).__await__())

    def _follow_tells(self) -> Awaitable[None]:
        timeout_s = (self._to.options or {}).get("timeout")
        return wait_for_deferred_tell(current_turn.get(), self._to.agent, timeout_s)

    def _ask(self, args: Args) -> Awaitable[Any]:
        options = self._to.options
        if (work := idempotent_attempt(options)) is not None:
            return self._ask_in_attempt(work, args)
        if options and "delivery" in options:
            note_named_message(ask_of(self._to.agent, self._to.method, options))
        return self._resend(args, options)

    async def _ask_in_attempt(self, work: IdempotentAttempt, args: Args) -> Any:
        _, name, method, options = to = self._to
        if isinstance(work, RecordingCaller):
            options, recorded = work.name_ask(to, args, self._kwargs)
            if recorded is not None:
                return await recorded.result()
        if options and is_repeated(options):
            return await self._ask_once(args, options)
        recipient = ask_of(name, method, options)
        sent = work.begin_ask(recipient, args, self._kwargs, options or {})
        if work.storing:
            await work.wait_stored()

        def attempt(timeout: float | None) -> Awaitable[Any]:
            return self._resend(args, sent if timeout is None else {**sent, "timeout": timeout})

        answer = through_failovers(attempt, sent.get("timeout"))
        return await work.follow_ask(recipient, sent, answer, self)

    def _resend(self, args: Args, options: Named | None) -> Awaitable[Any]:
        work = call_context.get()
        if type(work) is not BackgroundWork or (options and is_repeated(options)):
            return self._ask_once(args, options)  # `AskRetries` resends repeated asks

        async def attempt(timeout: float | None) -> Any:
            with fenced_by(fence):
                return await self._ask_once(args, with_timeout(options, timeout, work))

        fence = current_fence.get()
        send = resend if fence is None else unfenced(resend)  # a release waits for no ask
        return send(attempt, timeout=(options or {}).get("timeout"))

    async def _ask_once(self, args: Args, options: Named | None) -> Any:
        calls, name, method, _ = self._to
        message = calls.ask(name, method, args, self._kwargs, options)
        assert message.future is not None
        try:
            return await message.future
        except asyncio.CancelledError:
            await message.give_up()
            raise
        finally:
            self.flags = message.flags

    def _steps(self) -> Generator[Any, Any, Any]:
        if self._running is None:
            self._running = self.__await__()
        assert not isinstance(self._running, Stream)
        return self._running

    def send(self, value: Any) -> Any:
        """See `Coroutine.send`."""
        return self._steps().send(value)

    def throw(self, *error: Any) -> Any:
        """See `Coroutine.throw`."""
        self._args = None  # a task that is cancelled before it starts has not forgotten the call
        return self._steps().throw(*error)

    def close(self) -> None:
        """See `Coroutine.close`."""
        self._args = None
        if self._running is not None:
            self._steps().close()

    # --- streams ----------------------------------------------------------------------------------

    async def __anext__(self) -> Any:
        if self._started is None:
            stream = self._running
            if stream is None:
                if not self._may_start_run:
                    self._check_stream()
                await self._follow_tells()
                if work := idempotent_attempt():
                    await work.wait_stored()
                stream = self._running = self._open()
            assert isinstance(stream, Stream)
            try:
                return await self._next_item(stream)
            except RunStarted as started:
                self._started = started.with_traceback(None)
                self._running = None
        calls, _, _, options = self._to
        if self._pieces is None:
            self._pieces = calls.runs.known(self._started.run, options).pieces(after=self.cursor)
        return await wait_for_run(anext(self._pieces), self._started, options)

    async def _next_item(self, stream: Stream) -> Any:
        item = await stream.next()
        self._check_stream()  # only an item shows that a method of an unknown class is not durable
        return item

    def _check_stream(self) -> None:
        error = read_refusal("the stream of a method that is not durable")
        if error is not None and "delivery" not in (self._to.options or ()):
            self._args = None  # or it warns that it was never awaited
            raise error

    def _open(self) -> Stream:
        calls, name, method, proxy_options = self._to
        options = dict(proxy_options or {})
        if "retry" in options:  # a stream resumes automatically if it has a request ID
            options = calls.named(options)
        after: int = options.pop("after", 0)
        again = "request_id" in options
        if after and not again:
            raise UsageError("after= resumes a stream, so it needs that stream's request_id too")
        args = self._begin()
        kwargs = self._kwargs
        return Stream(
            lambda read: calls.ask_pieces(name, method, args, kwargs, {**options, STREAM: read}),
            after=after,
            again=again,
        )

    @property
    def cursor(self) -> int:
        """The number of items read. `options(request_id=, after=cursor)` resumes from there."""
        if self._pieces is not None:
            return self._pieces.cursor
        if isinstance(self._running, Stream):
            return self._running.cursor
        return (self._to.options or {}).get("after", 0)

    async def aclose(self) -> None:
        """Stop reading: roll back the turn if it has more items. A run is not affected."""
        self._args = None
        if isinstance(self._running, Stream):
            await self._running.close()

    def __del__(self) -> None:
        if self._args is not None:
            text = f"the call of {self._to.method!r} was never awaited"
            warnings.warn(text, RuntimeWarning, stacklevel=2, source=self)
        elif isinstance(self._running, Stream):
            self._running.drop()


def deadline_in(options: dict[str, Any]) -> float | None:
    """Return the event loop's time at which a call that begins now times out, if it says so."""
    timeout = options.get("timeout")
    return timeout and asyncio.get_running_loop().time() + timeout


def with_time_left(options: dict[str, Any] | None, deadline: float | None) -> dict[str, Any] | None:
    """Return the options of the wait for a run, whose start has used some of the call's time."""
    if not (options and deadline):
        return options
    return {**options, "timeout": max(WAIT_MIN_S, deadline - asyncio.get_running_loop().time())}


async def wait_for_run(
    work: Awaitable[Any], started: RunStarted, options: dict[str, Any] | None
) -> Any:
    """Wait for the output of a run. Raises `started` at the call's timeout."""
    limit = asyncio.timeout((options or {}).get("timeout"))
    try:
        with OutcomeTracker(may_be_applied=True):  # the run has started
            async with limit:
                return await work
    except TimeoutError:
        if limit.expired():
            raise started from None
        raise
