"""Stores the tell of a handler, a step or a body with a receipt, so that it takes effect once."""

from collections.abc import Awaitable
from contextvars import copy_context
from functools import partial

from quorate.core.calls.caller import Caller, note_error_handling
from quorate.hosts.agents.messaging.invocation import To, checked_body
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import OWNER, RECEIPT
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.repeated_attempts import (
    IdempotentAttempt,
    arguments_digest,
    idempotent_attempt,
    note_named_message,
    tell_to,
)


def tell_once(caller: Caller, to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
    """Hand a tell to its caller. Return False if it must be sent as usual."""
    note_error_handling()
    if to.options and to.options.get("delivery"):
        recipient = tell_to(to.agent, to.method, to.options)
        to.calls.own_loop.call(partial(note_named_message, recipient))
    if isinstance(caller, RecordingCaller) and caller.record_tell(
        to, args, kwargs, durable=durable
    ):
        return True
    work = idempotent_attempt(to.options)
    if work is None or work.leaves_to_turn() or home_of(to.agent) is not None:
        return False
    context = copy_context()  # a handler may run in any thread
    to.calls.own_loop.call(lambda: context.run(_store, work, to, args, kwargs))
    return True


def _store(work: IdempotentAttempt, to: To, args: Args, kwargs: Named) -> None:
    if (method := to.calls.method_of(to.agent, to.method)) and method.signature:
        method.signature.check(args, kwargs)
    body, known = checked_body(to, args, kwargs)
    options: Named = {**(to.options or {}), KNOWN: known._replace(signature=None)}
    name = to.calls.common_name(to.agent, to.method, to.options)

    def store(receipt: str) -> Awaitable[bool | None]:
        sent = {**options, OWNER: work.owner, RECEIPT: receipt}
        return to.calls.store_tell(to.agent, name, *decode_call(body), sent)

    content = options.get("request_id") or arguments_digest(args, kwargs, to.method)
    work.tell(tell_to(to.agent, to.method, to.options), content, store)
