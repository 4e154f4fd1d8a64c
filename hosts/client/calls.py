"""Sends the messages of a client's agent proxies, in place of a host's `Calls`.

Each attempt is one request to the connected host, which sends the message as its own. Type
conversion, retries and stream resumption happen in the client, with the same code that hosts use.
"""

import asyncio
import math
from collections import deque
from contextlib import suppress
from functools import partial
from itertools import count, islice, starmap
from typing import Any, Final, cast

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.calls.retry import Backoff, Retry
from quorate.core.errors import (
    MailboxFull,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    Unsupported,
    UsageError,
)
from quorate.core.group import fingerprints
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.system.fence import Fence
from quorate.core.telemetry import tracing
from quorate.core.values.value_checks import writable
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.activation.priority_mailbox import rank_in
from quorate.hosts.agents.messaging.ask_retry import AskHandle, AskRetries, is_repeated
from quorate.hosts.agents.messaging.cancellation import renewed
from quorate.hosts.agents.messaging.fenced_asks import begin_ask, follow_ask
from quorate.hosts.agents.messaging.options import KEPT_HERE
from quorate.hosts.agents.messaging.proxy_types import (
    KNOWN,
    NO_TYPE_INFO,
    Args,
    Named,
    ProxyTypeInfo,
    is_stoppable,
    split_type_info,
)
from quorate.hosts.agents.messaging.run_protocols import StartedRuns
from quorate.hosts.agents.messaging.tell_queues import (
    SENT,
    UNDELIVERED_FIRST_S,
    UNDELIVERED_MAX_S,
    PendingTell,
    TellQueues,
)
from quorate.hosts.agents.model.durable_message import RETRY, WHY_CHARS_MAX, retry_fields
from quorate.hosts.agents.model.envelope import decode_call, encode_call
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import (
    MIN_VERSION,
    PATIENT,
    POOL_SIZE,
    RECEIPT,
    TELL_KEPT_S,
    UNKNOWN_OUTCOME,
    WAIT_S,
    WAITING_BYTES_MAX,
)
from quorate.hosts.agents.model.signatures import Signature, read_answer
from quorate.hosts.client.connection import log
from quorate.hosts.client.frames import PATIENT_OPTION, PassedTell, checks_pool_size
from quorate.hosts.client.passed_tells import PassedTells
from quorate.hosts.client.pending_call import PendingCall
from quorate.hosts.client.start_options import StartOptions
from quorate.hosts.client.transport import RemoteTransport

Call = tuple[str, str, Args, Named, "Named | None"]
"""(agent, method, args, kwargs, options)"""
NO_RETRY: Final = Retry(1)
LETTERS_AT_ONCE: Final = 64
RETRIED_OPTIONS: Final = ("consistency", "priority", MIN_VERSION)
"""The options that the retry of a dead letter repeats."""


class RemoteAsk:
    """The client's implementation of `AskHandle`."""

    def __init__(self, exchange: PendingCall, signature: Signature | None, call: Call) -> None:
        self._exchange = exchange
        self._signature = signature
        self.target, self.method = call[:2]
        self._options = call[4] or {}
        self.future: asyncio.Future[Any] | None = exchange.answer
        self.flags = 0
        exchange.made = self._made

    def _made(self, answer: tuple[Any, int]) -> Any:
        value, self.flags = answer
        return read_answer(self._signature, value)

    @property
    def is_stoppable(self) -> bool:
        return is_stoppable(self._options, self._options.get(KNOWN))

    def cancel(self) -> bool:
        return self._exchange.cancel(needs_outcome=self.is_stoppable)

    async def give_up(self) -> None:
        if self.is_stoppable and not self._exchange.over.done():
            self.future = self._exchange.answer = renewed(self.future)
        self.cancel()
        await asyncio.wait([self._exchange.over])


class RemoteStreamAsk:
    """Provides the parts of `StreamAsk` that `Stream` uses."""

    def __init__(
        self, exchange: PendingCall, signature: Signature | None, after: int, wait_s: float
    ) -> None:
        self._exchange = exchange
        self._signature = signature
        self.cursor = after
        self.wait_s = wait_s
        self.future = exchange.over

    @property
    def ended(self) -> bool:
        return self.future.done()

    async def next(self) -> Any:
        piece = await self._exchange.next()
        self.cursor += 1
        return read_answer(self._signature, piece)

    def leave(self, why: str) -> None:
        self._exchange.cancel()


class RemoteCalls:
    """Sends the agent messages of one client. `Calls` documents the methods."""

    def __init__(self, transport: RemoteTransport, runs: StartedRuns) -> None:
        link = self._link = transport.link
        self.cluster = transport
        self._now = transport.clock.monotonic
        self.runs = runs
        self._retries = AskRetries(link.loop, link.rng, link.timeout_s, self.ask, transport.release)
        self.named = self._retries.named
        self.own_loop = link.own_loop
        self.release = transport.release
        self._failures = transport.failures
        self._queues = TellQueues(
            transport,
            self._attempt,
            self._on_ended,
            lambda work: self._follow(link.spawn(work)),
            link.rng.getrandbits(62),
        )
        self._passed = PassedTells(link)
        self._letter_numbers = count(link.rng.getrandbits(119))
        """They increase, because dead letters of the same millisecond are sorted by ID."""
        self._tell_bytes = self._unlogged_losses = 0
        self._telling: set[asyncio.Future[Any]] = set()
        self._lost: deque[tuple[PendingTell, QuorateError]] = deque()
        """The plain tells that have yet to be stored as dead letters, oldest first."""

    def method_of(self, target: str, method: str) -> None:
        """Return None, because a client knows only the classes that were passed to its proxies."""

    def common_name(self, target: str, method: str, options: dict[str, Any] | None = None) -> str:
        """Return the name unchanged: the host that gets the call chooses among former names."""
        return method

    def ask(
        self,
        target: str,
        method: str,
        args: Args,
        kwargs: Named,
        options: Named | None,
        sender: object = None,
    ) -> AskHandle:
        options = options or {}
        call = target, method, args, kwargs, options
        if is_repeated(options):
            return self._retries.ask(target, method, args, kwargs, options)
        self._queues.send_ahead("", target, rank_in(options))
        return self._ask(call)

    def _ask(self, call: Call) -> RemoteAsk:
        options = call[4] or {}
        timeout_s = options.get("timeout", self._link.timeout_s)
        # the agent's host may extend the timeout
        lasts = "timeout" not in options or GUARANTEED in options
        fence = begin_ask(self.cluster, options)
        ask = RemoteAsk(*self._send("agents.ask", call, timeout_s, fence, lasts=lasts), call)
        if fence:
            follow_ask(fence, ask)
        return ask

    def ask_pieces(self, *call: *Call) -> RemoteStreamAsk:
        options = call[4] or {}
        wait_s = options.get("timeout", self._link.timeout_s)
        self._queues.send_ahead("", call[0], rank_in(call[4]))
        sent = self._send(
            "agents.stream", call, wait_s, begin_ask(self.cluster, options), lasts=True
        )
        return RemoteStreamAsk(*sent, options[STREAM], wait_s)

    def _send(
        self, name: str, call: Call, timeout_s: float, fence: Fence | None = None, *, lasts: bool
    ) -> tuple[PendingCall, Signature | None]:
        target, method, args, kwargs, options = call
        options, known = split_type_info(options, args, kwargs)
        travel = {key: value for key, value in options.items() if key not in KEPT_HERE}
        wait_s = travel.pop(WAIT_S, 0)
        if travel.pop(PATIENT, False):
            travel[PATIENT_OPTION] = int(1000 * min(max(0, wait_s), TIMEOUT_MAX_S))
        if POOL_SIZE in travel and not checks_pool_size(self._link.host_release):
            del travel[POOL_SIZE]
        if known.timeout_s:
            travel["method_s"] = known.timeout_s
        body = encode_call(args, kwargs, method)
        message = target, method, body, travel
        exchange = self._link.make(name, timeout_s, changes=True, lasts=lasts)
        exchange.fence = fence.claims if fence else b""
        exchange.what = f"agent {target!r}, {method}"
        exchange.request_id = options.get("request_id", "")
        starting = cast("StartOptions | None", known.starts)
        words = starting and starting.at_once()
        exchange.caller = travel.pop(fingerprints.CALLER, fingerprints.UNKNOWN_CALLER)
        if name == "agents.tell":
            exchange.until = math.inf
        if starting is None or words is not None:
            self._link.send(exchange, ((*message, words),))
        else:
            self._link.spawn(self._send_owned(exchange, message, starting))
        if name == "agents.tell":
            has_own_id = "request_id" in travel
            kept = travel if starting is None else {**travel, KNOWN: known}
            tell = PendingTell("", target, method, body, kept, NO_RETRY, None, has_own_id)
            self._watch(exchange, tell, is_plain=not ("delivery" in options or RECEIPT in options))
        return exchange, known.signature

    async def _send_owned(
        self, exchange: PendingCall, message: Args, starting: StartOptions
    ) -> None:
        try:
            words = await starting(self._now() + self._link.timeout_s)
            self._link.send(exchange, ((*message, words),))
        except QuorateError as error:
            exchange.fail(error)

    # --- tells ------------------------------------------------------------------------------------

    def tell(self, *call: *Call) -> None:
        once = (call[4] or {}).get("delivery", "at_most_once") == "at_most_once"
        if self._tell_bytes >= WAITING_BYTES_MAX:
            raise Overloaded(
                f"agent {call[0]!r}, {call[1]}: {self._tell_bytes} bytes of this client's tells "
                "are already waiting to be acknowledged; it was not sent",
                retry_after=FULL_RETRY_AFTER_S,
            )
        self._link.own_loop.call(partial(self._tell if once else self._hold, call))

    def _tell(self, call: Call) -> None:
        self._queues.send_ahead("", call[0], rank_in(call[4]))
        self._follow(self._send("agents.tell", call, TELL_KEPT_S, lasts=True)[0].answer)

    async def store_tell(self, *call: *Call) -> bool | None:
        """Return whether the tell is new, or None from a host of 0.5.0."""
        return await self._send("agents.tell", call, self._link.timeout_s, lasts=True)[0].answer

    def _watch(self, exchange: PendingCall, tell: PendingTell, *, is_plain: bool) -> None:
        """Count a tell until the host has accepted it. Keep a plain one until it has ended."""
        self._tell_bytes += tell.size_bytes

        def on_accepted(is_reported: object) -> object:
            if is_plain and is_reported:
                self._tell_bytes += tell.size_bytes
                self._link.await_report(exchange, partial(self._on_reported, tell))
            return is_reported

        def on_answer(answer: asyncio.Future[Any]) -> None:
            error = None if answer.cancelled() else answer.exception()
            is_listed = isinstance(error, MailboxFull)  # by the host
            if is_plain and isinstance(error, QuorateError) and not is_listed:
                self._lose(tell, error)
            else:
                self._release(tell.size_bytes)

        exchange.made = on_accepted
        exchange.answer.add_done_callback(on_answer)

    def _on_reported(self, tell: PendingTell, report: str | PassedTell) -> None:
        if isinstance(report, PassedTell):
            self._passed.follow(report, partial(self._on_reported, tell))
        elif report:
            self._lose(tell, OutcomeUnknown(report))
        else:
            self._release(tell.size_bytes)

    def _lose(self, tell: PendingTell, error: QuorateError) -> None:
        """Make a dead letter of a plain tell that no host is known to have."""
        if self._link.closed:
            return
        if error.outcome == "unknown":
            error = OutcomeUnknown(f"{UNKNOWN_OUTCOME}: {error}")
        if not self._lost:
            self._follow(self._link.spawn(self._store_lost()))
        self._lost.append((tell, error))

    async def _store_lost(self) -> None:
        while some := list(islice(self._lost, LETTERS_AT_ONCE)):
            await asyncio.gather(*starmap(self._on_ended, some))
            for _ in some:
                self._lost.popleft()

    def _release(self, size_bytes: int) -> None:
        self._tell_bytes -= size_bytes

    def _follow(self, telling: asyncio.Future[Any]) -> None:
        self._telling.add(telling)
        telling.add_done_callback(self._on_tell_done)

    def _on_tell_done(self, telling: asyncio.Future[Any]) -> None:
        self._telling.discard(telling)
        why = "the client is closed" if telling.cancelled() else telling.exception()
        if why is not None:
            if not self._unlogged_losses:  # the tells that fail together get one line
                self._link.loop.call_soon(self._log_losses, why)
            self._unlogged_losses += 1

    def _log_losses(self, why: object) -> None:
        losses, self._unlogged_losses = self._unlogged_losses, 0
        what = "a tell" if losses == 1 else f"{losses:,} tells"
        log.warning("%s may not have arrived: %s", what, why)

    def _hold(self, call: Call) -> None:
        """Keep a guaranteed tell in this client until the agent has acknowledged it."""
        self._link.check()
        target, method, args, kwargs, options = call
        options, known = split_type_info(options, args, kwargs)
        body = encode_call(args, kwargs, method)
        sent: Named = {name: options[name] for name in SENT if name in options}
        sent[KNOWN] = ProxyTypeInfo(None, known.starts)
        if options["delivery"] == "exactly_once":
            made = f"{self._link.rng.getrandbits(120):030x}"
            sent["request_id"] = options.get("request_id", made)
        retry: Retry = options.get("retry") or RETRY
        carried, has_own_id = tracing.capture(), "request_id" in options
        tell = PendingTell("", target, method, body, sent, retry, carried, has_own_id)
        self._tell_bytes += tell.size_bytes
        self._queues.add(tell)

    def _attempt(self, tell: PendingTell, options: Named) -> AskHandle:
        call = tell.target, tell.method, *decode_call(tell.body), options
        with tracing.resumed(tell.carried, ""):
            return self._ask(call)

    async def _on_ended(self, tell: PendingTell, error: QuorateError | None) -> None:
        if error is not None:
            text = f"tell {tell.method} to agent {tell.target!r} was dead-lettered"
            self._failures.failed("messages", text, error)
            await self._keep_dead(tell, error)
        self._release(tell.size_bytes)

    async def _keep_dead(self, tell: PendingTell, error: QuorateError) -> None:
        """Hand the message to the cluster's list of dead letters."""
        link, target = self._link, tell.target
        id_ = f"{next(self._letter_numbers):030x}"
        why = writable(str(error)[:WHY_CHARS_MAX])
        backoff = Backoff(
            UNDELIVERED_FIRST_S, max_s=UNDELIVERED_MAX_S, gives_up=lambda _: link.closed
        )
        try:
            while True:
                async with backoff:
                    with tracing.resumed(tell.carried, ""):
                        await self._send_dead(id_, tell, why)
                    return
        except QuorateError as refusal:
            log.warning(
                "the message to agent %r could not be stored as a dead letter: %s", target, refusal
            )

    async def _send_dead(self, id_: str, tell: PendingTell, why: str) -> None:
        link = self._link
        options = {name: tell.options[name] for name in RETRIED_OPTIONS if name in tell.options}
        if tell.has_own_id:
            options["request_id"] = tell.options["request_id"]
        starting: StartOptions | None = tell.options.get(KNOWN, NO_TYPE_INFO).starts
        retry = retry_fields(tell.retry)
        words = None
        with suppress(UsageError):  # invalid start options must not cost the letter
            until = self._now() + link.timeout_s
            words = starting and (starting.at_once() or await starting(until))
        message = tell.target, tell.method, tell.body, options, words
        try:
            await link.change("agents.keep_dead_tell", link.timeout_s, id_, message, retry, why)
        except Unsupported:  # the host has not announced that call
            call = tell.method, tell.body, options.get("consistency"), retry
            request_id = options.get("request_id", "")
            await link.change(
                "agents.keep_dead", link.timeout_s, id_, tell.target, call, why, request_id
            )

    # --- shutdown ---------------------------------------------------------------------------------

    async def stop(self) -> None:
        """Wait for pending tells until a call timeout brings no progress, and stop all retries."""
        before_bytes = before_count = math.inf
        while self._telling and (
            self._tell_bytes < before_bytes or len(self._telling) < before_count
        ):
            before_bytes = self._tell_bytes
            before_count = len(self._telling)
            await asyncio.wait(self._telling, timeout=self._link.timeout_s)
        self._retries.stop()
        await self._retries.wait_stopped()
