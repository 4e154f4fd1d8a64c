"""Which calls of a proxy a run records, and the options with which it sends them."""

from typing import Any

from quorate.hosts.agents.messaging.invocation import To
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named, ProxyTypeInfo
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.runs.call_scopes import BodyScope, StepScope, content_of, current_scope
from quorate.hosts.runs.steps import current_run

Scope = StepScope | BodyScope


def is_foreign(scope: Scope, to: To) -> bool:
    """Return whether a call's proxy belongs to a client or another host, and so starts no child."""
    return scope.children is not None and not scope.children.is_own(to.calls)


def is_exactly_once(options: Named | None) -> bool:
    """Return whether a call names that delivery."""
    return (options or {}).get("delivery") == "exactly_once"


def needs_position_id(options: Named | None) -> bool:
    """Return whether each replay of a body would make this call under another request ID."""
    return current_run.get() is not None and "request_id" not in (options or ())


def is_recorded_ask(options: Named | None) -> bool:
    """Return whether the journal keeps an ask's result, which its agent forgets after an hour."""
    return is_exactly_once(options) and needs_position_id(options)


def recording_scope(to: To, label: str, *, even_if_foreign: bool) -> Scope | None:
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
    if is_foreign(scope, to) and not (even_if_foreign and needs_position_id(to.options)):
        return None
    return scope if scope.records(label) else None


def exactly_once_options(to: To, known: ProxyTypeInfo, **more: Any) -> Named:
    """Return the options for sending arguments that `checked_body` has checked already."""
    relayed = known._replace(signature=PASS_THROUGH)
    return {**(to.options or {}), KNOWN: relayed, "delivery": "exactly_once", **more}


def with_stable_id(agent: str, method: str, args: Args, kwargs: Named, options: Named) -> Named:
    """Add a request ID that an unrecorded call has in every replay or attempt."""
    scope = current_scope()
    if scope is None or "request_id" in options:
        return options
    content = content_of(f"{method!r} of agent {agent!r}", [], encode_call(args, kwargs, method))
    label = "ask" if isinstance(scope, StepScope) else content
    return {**options, "request_id": scope.request_id(scope.name(label, content))}
