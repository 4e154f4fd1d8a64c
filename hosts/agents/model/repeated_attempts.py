"""Makes the calls of a handler or a step take effect once across its attempts.

An attempt may take another path than the last one, so a call is identified by its content, and by
the number of equal calls that had an effect before it in the same attempt, since a step last saved
its progress. The agent stores the result of an ask under that ID. Any other call leaves a receipt.
Both name their *owner*, the job, message or run, and are kept until it is done: see
`agents/state/deduplication.py`.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, Protocol, Self

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.caller import Caller, Effect, calling_as, current_caller
from quorate.core.errors import QuorateError, RunStarted
from quorate.core.group.fingerprints import UNKNOWN_CALLER, reuse_error
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.system.fence import unfenced
from quorate.core.system.tasks import start_task
from quorate.core.values import codec
from quorate.core.values.value_checks import are_simple
from quorate.hosts.agents.model.argument_digests import CallContent
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.message import HAS_EFFECT, IMPLICIT, IS_REPEAT, OWNER
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.model.write_results import pack, unpack

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport

log = logging.getLogger("quorate.agents")

DISTINCT_CALLS_MAX: Final = 1_000_000
"""The calls of an attempt that goes on beyond this are ordinary ones, or it would fill the disk."""
RELEASE_AFTER_S: Final = 15.0
"""How long a request ID outlasts its receipt, in case an earlier attempt's copy is on its way."""

Options = dict[str, Any]
UnderId = Callable[[str], Awaitable[Any]]
"""Makes a call under the given request ID."""


class Recipient(NamedTuple):
    """Where a call goes."""

    label: str
    """Stored IDs are derived from it."""
    target: str = ""
    """Names the agent, queue or topic, or is "" if the call is not a message."""
    method: str = ""
    is_plain: bool = False
    """Whether it is a message that names neither a `delivery` nor a `request_id`."""
    kind: Literal["ask", "tell", "put", "publish", ""] = ""
    """How a message is sent. Records of doubts store it."""

    def __str__(self) -> str:
        return f"{self.method:.60}() of {self.target:.100}"


def is_plain(options: Mapping[str, Any] | None) -> bool:
    """See `Recipient.is_plain`."""
    return not (options and (options.get("delivery") or options.get("request_id")))


def target_of(agent: str) -> str:
    """Return the `Recipient.target` of an agent."""
    return f"agent {agent!r}"


def ask_of(agent: str, method: str, options: Mapping[str, Any] | None) -> Recipient:
    """Return the recipient of an ask with these options."""
    label = f"ask {method} {agent}"
    return Recipient(label, target_of(agent), method, is_plain(options), "ask")


def tell_to(agent: str, method: str, options: Mapping[str, Any] | None) -> Recipient:
    """Return the recipient of a tell with these options."""
    label = f"tell {method} to {agent}"
    return Recipient(label, target_of(agent), method, is_plain(options), "tell")


def stem_of(id_: str) -> str:
    """Return the part of a call's ID that all equal calls share."""
    return id_.rpartition("-")[0]


class _Ask(Protocol):
    @property
    def flags(self) -> int: ...


def arguments_digest(args: tuple[Any, ...], kwargs: Mapping[str, Any], method: str) -> str:
    """Return a text that equal arguments have in every process. Raises `UsageError`."""
    if not kwargs and are_simple(args):
        return CallContent.of(repr(args), args)
    text = blake2b(codec.canonical(encode_call(args, dict(kwargs), method))).hexdigest()
    return CallContent.of(text, args, kwargs)


def idempotent_attempt(options: Mapping[str, Any] | None = None) -> IdempotentAttempt | None:
    """Return the attempt that makes a call, unless the call's options name a weaker delivery."""
    work = current_caller.get()
    if not isinstance(work, IdempotentAttempt) or not work.is_current():
        return None
    return None if options and options.get("delivery") not in (None, "exactly_once") else work


def note_named_message(recipient: Recipient) -> None:
    """Show the running attempt a message whose `delivery` keeps it from handling it."""
    if work := idempotent_attempt():
        work.on_named_message(recipient)


class IdempotentAttempt(Caller):
    """One attempt. Within its `with` block, it is the `current_caller`.

    Args:
        owner: See `OWNER`.
        part: Tells apart the pieces of work with that owner, such as the steps of a run.
    """

    has_effect = False
    """Whether one of its calls has had an effect, in this attempt or an earlier one."""
    is_over = False
    """Its calls are then ordinary ones. A failed attempt is not over, because its thread may go
    on beside the next attempt."""
    _outer: Caller | None = None
    _progress = ""

    def __init__(self, owner: str, part: object) -> None:
        super().__init__(owner, part)
        self.owner = owner
        self._part = part
        self.storing: list[asyncio.Task[None]] = []
        """The tells and records that may not be stored yet."""
        self._turn = current_turn.get()
        self._counts: dict[str, int] = {}
        self._contents: dict[tuple[str, str], str] = {}

    def __enter__(self) -> Self:
        self._outer = current_caller.get()
        current_caller.set(self)
        return self

    def __exit__(self, error_class: object, *_: object) -> None:
        self.is_over |= error_class is None
        if current_caller.get() is self:  # a coroutine can be closed from another context
            current_caller.set(self._outer)

    def is_current(self) -> bool:
        """Return False in a task that has outlived the attempt, or belongs to another turn."""
        return not self.is_over and current_turn.get() is self._turn

    def leaves_to_turn(self) -> bool:
        """Return whether a turn decides about the tell, put or publish that is being made."""
        is_in_turn = self._turn is not None and not self._turn.closed
        self.has_effect |= is_in_turn
        return is_in_turn

    def retry_id(self) -> str:
        """Return the request ID with which to retry a failed job of an earlier attempt, or ""."""
        return self.identify().hex()

    def continue_from(self, progress: bytes) -> None:
        """Count the following calls from this encoded value, at which an attempt can resume."""
        self._progress = blake2b(codec.canonical(progress)).hexdigest()

    def on_named_message(self, recipient: Recipient) -> None:
        """Note a message that names a `delivery` or a `request_id`."""

    def was_plain(self, recipient: Recipient, content: Callable[[], str]) -> bool:
        """Return whether an attempt that left a doubt has sent this call without a `delivery`.

        If a deploy then names `exactly_once`, the call must keep its ID.
        """
        return False

    def _stem(self, recipient: Recipient, content: str) -> str:
        text = f"{self.owner}\0{self._part}\0{self._progress}\0{recipient.label}\0{content}"
        return blake2b(text.encode(errors="surrogatepass"), digest_size=12).hexdigest()

    def _claim(self, recipient: Recipient, content: str) -> str:
        stem = self._stem(recipient, content)
        count = self._counts[stem] = self._counts.get(stem, 0) + 1
        if max(count, len(self._counts)) >= DISTINCT_CALLS_MAX:
            self.is_over = True
            log.warning("a handler or a step has made too many calls: a retry may repeat the rest")
        return f"{stem}-{count}"

    async def _on_effect(self, recipient: Recipient, id_: str, *, is_repeat: bool) -> None:
        """Note the effect of a call, before its caller gets the result."""

    def _on_no_effect(self, recipient: Recipient, id_: str, error: Exception | None) -> None:
        """Let the next equal call have the ID of one without effect, as when a handler polls."""
        stem, _, number = id_.rpartition("-")
        if str(self._counts.get(stem)) == number and (count := self._counts.pop(stem) - 1):
            self._counts[stem] = count

    # --- asks -------------------------------------------------------------------------------------

    def begin_ask(
        self, recipient: Recipient, args: tuple[Any, ...], kwargs: Options, options: Options
    ) -> Options:
        """Return the options with which to send an ask."""
        sent = {**options, OWNER: self.owner}
        if "request_id" in options:
            self.on_named_message(recipient)
            return sent
        content = arguments_digest(args, kwargs, recipient.method)
        sent["request_id"] = self._claim(recipient, content)
        if "delivery" not in options:
            sent[IMPLICIT] = 1
        return sent

    async def follow_ask(
        self, recipient: Recipient, options: Options, answer: Awaitable[Any], ask: _Ask
    ) -> Any:
        """Return the answer to an ask that has these options, and note whether it had an effect."""
        id_ = options["request_id"]
        has_effect = True
        failure = None
        try:
            value = await answer
            has_effect = IMPLICIT not in options or bool(ask.flags & HAS_EFFECT)
        except Exception as error:
            has_effect = isinstance(error, RunStarted)
            failure = error
            raise
        finally:
            self.has_effect |= has_effect
            if not has_effect:
                self._on_no_effect(recipient, id_, failure)
        if has_effect and IMPLICIT in options:
            await self._on_effect(recipient, id_, is_repeat=bool(ask.flags & IS_REPEAT))
        return value

    # --- tells ------------------------------------------------------------------------------------

    def tell(self, recipient: Recipient, content: str, store: UnderId) -> None:
        """Start to store a tell. `store` gets the key of its receipt, and says if it was new."""
        id_ = self._claim(recipient, content)

        async def store_and_note() -> None:
            await self._on_effect(recipient, id_, is_repeat=await store(id_) is False)

        self._start_storing(store_and_note)

    def _start_storing(self, store: Callable[[], Awaitable[object]]) -> None:
        async def repeat() -> None:
            await unfenced(until_answered)(store)

        def forget(task: asyncio.Task[None]) -> None:
            if task.cancelled() or task.exception() is None:
                self.storing.remove(task)

        self.storing.append(task := start_task(asyncio.get_running_loop(), repeat()))
        task.add_done_callback(forget)

    async def wait_stored(self) -> None:
        """Wait until the tells so far are stored, and raise the error of one that cannot be."""
        for task in list(self.storing):
            if (loop := task.get_loop()) is not asyncio.get_running_loop():  # a sync client's
                await asyncio.wrap_future(
                    asyncio.run_coroutine_threadsafe(asyncio.wait([task]), loop)
                )
            elif not task.done():
                await asyncio.wait([task])
            task.result()

    # --- puts and publishes -----------------------------------------------------------------------

    async def once(
        self, transport: GroupTransport, recipient: Recipient, content: str, effect: UnderId
    ) -> Any:
        """Make a call, unless an earlier attempt has, and return its first result."""
        id_ = self._claim(recipient, content)
        try:
            result, is_repeat = await self._with_receipt(transport, id_, effect)
        except Exception as error:
            self._on_no_effect(recipient, id_, error)
            raise
        await self._on_effect(recipient, id_, is_repeat=is_repeat)
        return result

    async def once_under(
        self,
        request_id: str | None,
        transport: GroupTransport,
        recipient: Recipient,
        content: str,
        effect: UnderId,
    ) -> Any:
        """Like `once`, but the program's own ID identifies the call, if it has one.

        Raises:
            UsageError: This attempt has used the ID for other content. The group would not notice
                that, if the first call was answered from its receipt.
        """
        if not request_id:
            return await self.once(transport, recipient, content, effect)
        if self._contents.get((recipient.label, request_id), content) != content:
            raise reuse_error(recipient.label, request_id)
        result = await self.once(transport, recipient, request_id, effect)
        self._contents[recipient.label, request_id] = content
        return result

    async def _with_receipt(
        self, transport: GroupTransport, id_: str, effect: UnderId
    ) -> tuple[Any, bool]:
        """Return the result, and whether a receipt had it.

        The call's request ID covers the time between its effect and the receipt.
        """
        if row := await transport.read("local", None, Machine.kv_get, id_, RECEIPTS):
            return unpack(codec.decode_value(row.value)[1]), True
        result = await tracked(transport, id_, effect)
        with suppress(QuorateError):
            data = codec.encode_value([self.owner, pack(result)])
            await unfenced(transport.propose)(commands.put(id_, data, ns=RECEIPTS), len(data), None)
            release_soon(transport, id_)
        return result, False

    def call_as(self, options: Mapping[str, Any]) -> Caller:
        """Return the attempt that makes a call itself. Only the program's own ID can be reused."""
        return Caller(identity=self.identify() if options.get("request_id") else UNKNOWN_CALLER)

    def perform(self, effect: Effect) -> Awaitable[Any]:
        """Publish once. A weak publish could be lost after its receipt, so it gets none."""
        if not self.is_current():
            return effect.make()
        self.has_effect = True
        if effect.transport is None or self.leaves_to_turn():
            return effect.make()
        name, options = effect.resource.name, effect.options
        label = f"publish {name}"
        recipient = Recipient(label, f"topic {name!r}", "publish", is_plain(options), "publish")
        if options.get("consistency") not in (None, "strong"):
            self.on_named_message(recipient)
            return effect.make()
        content = arguments_digest(effect.content, {}, effect.kind)
        return self.once_under(
            options.get("request_id"), effect.transport, recipient, content, self._under_id(effect)
        )

    def _under_id(self, effect: Effect) -> UnderId:
        async def make(id_: str) -> Any:
            with calling_as(self.call_as(effect.options)):
                return await effect.make(request_id=effect.options.get("request_id") or id_)

        return make


async def tracked(transport: GroupTransport, id_: str, effect: UnderId) -> Any:
    """Make a call whose request ID can be released. A refusal is not kept for the next attempt."""
    transport.once.tracker.track(id_, is_remote=True)
    try:
        return await effect(id_)
    except QuorateError as error:
        if error.outcome == "not_applied":
            transport.once.tracker.release([id_])
        raise


def release_soon(transport: GroupTransport, id_: str) -> None:
    """Free the records of a request ID whose result is stored elsewhere."""
    transport.scheduler.call_later(RELEASE_AFTER_S, lambda: transport.once.tracker.release([id_]))
