"""The callers inside a run, which give its asks, tells and children names in the journal."""

from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING

from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.messaging.invocation import Invocation, To, checked_body
from quorate.hosts.agents.messaging.proxy_types import Args, Named
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.repeated_attempts import (
    IdempotentAttempt,
    Recipient,
    arguments_digest,
    ask_of,
    tell_to,
)
from quorate.hosts.agents.model.retried_attempt import RetriedAttempt
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.runs.call_scopes import content_of, current_scope, current_step, note_delay
from quorate.hosts.runs.child_call import ChildCall
from quorate.hosts.runs.child_links import TELL
from quorate.hosts.runs.children import Tell
from quorate.hosts.runs.proxy_call_recording import (
    exactly_once_options,
    is_exactly_once,
    is_foreign,
    recording_scope,
    with_stable_id,
)

if TYPE_CHECKING:
    from quorate.hosts.agents.model.classes import Method


class RunAttempt(IdempotentAttempt, RecordingCaller):
    """What a body and a step have in common."""

    def invoke(
        self, to: To, args: Args, kwargs: Named, declared: Method | None, *, detached: bool
    ) -> Invocation:
        return ChildCall(to, args, kwargs, declared, detached=detached)

    def note_delay(self, error: Exception) -> None:
        note_delay(error)

    def ask_options(
        self, agent: str, method: str, args: Args, kwargs: Named, options: Named
    ) -> Named:
        if not is_exactly_once(options) or current_scope() is None:
            return options
        if not self._was_plain(ask_of(agent, method, options), args, kwargs):
            options = with_stable_id(agent, method, args, kwargs, options)
        return options if "timeout" in options else {**options, GUARANTEED: 1}

    def _was_plain(self, recipient: Recipient, args: Args, kwargs: Named) -> bool:
        content = partial(arguments_digest, args, kwargs, recipient.method)
        return self.is_current() and self.was_plain(recipient, content)

    def _tell_once(self, to: To, args: Args, kwargs: Named) -> None:
        """Hand a tell to the scope that records it, or send it if there is none."""
        scope = recording_scope(to, "tell", even_if_foreign=True)
        if scope is None:
            to.calls.tell(to.agent, to.method, args, kwargs, to.options)
            return
        body, known = checked_body(to, args, kwargs)
        options = exactly_once_options(to, known)
        asked_id = options.get("request_id", "")
        content = content_of(
            f"{to.method!r} of agent {to.agent!r}", [asked_id], body, given=(args, kwargs)
        )
        name = scope.name(TELL, content)
        is_own = not is_foreign(scope, to)
        if not is_own:
            options["request_id"] = scope.request_id(name)
        send = partial(to.calls.tell, to.agent, to.method, *decode_call(body), options)
        if "request_id" in options:  # send it outside any turn, whose commit would drop the ID
            send = partial(Context().run, send)
        scope.tell(name, content, Tell(to.agent, known.starts if is_own else None, send))


class StepAttempt(RetriedAttempt, RunAttempt):
    """One attempt of a step. The journal records only its calls that name `exactly_once`."""

    def record_tell(self, to: To, args: Args, kwargs: Named, *, durable: bool) -> bool:
        step = current_step.get()
        if step is None or not is_exactly_once(to.options) or current_turn.get() is not None:
            return False  # a step that is a turn commits its own tells
        if self._was_plain(tell_to(to.agent, to.method, to.options), args, kwargs):
            return False
        context = copy_context()  # a step may run in any thread
        step.children.own_loop.call(lambda: context.run(self._tell_once, to, args, kwargs))
        return True
