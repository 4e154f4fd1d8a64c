"""Injected bugs that the generated programs must find: `quorate chaos programs --plant NAME`.

Each names the promise that it breaks, from `PROMISES` in `chaos/selftest/programs/checker.py`.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

from quorate.chaos.selftest.mutants.mutant import NO_SUBJECT, Mutant
from quorate.core.values import codec
from quorate.hosts.runs import (
    call_scopes,
    child_links,
    children,
    compensation,
    retention,
    run_handle_service,
)
from quorate.hosts.runs.call_scopes import BodyScope
from quorate.hosts.runs.doubtful_steps import DoubtfulSteps
from quorate.hosts.runs.execution import RunExecution
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.replay.body import Body
from quorate.hosts.runs.replay.history import History
from quorate.hosts.runs.replay.sequencer import Sequencer
from quorate.hosts.runs.replay.tasks import BlockedOn
from quorate.hosts.runs.rows import kind_of
from quorate.hosts.runs.waits import Wait, Waits

MUTANTS: list[Mutant] = []
Bug = Callable[..., Any]


def _replaces(place: Any, attribute: str, name: str, promise: str) -> Callable[[Bug], Bug]:
    """Register a function as a bug. It gets the original function, and then its arguments."""

    def register(bug: Bug) -> Bug:
        original = getattr(place, attribute)

        def replacement(*args: Any, **kwargs: Any) -> Any:
            return bug(original, *args, **kwargs)

        change = (place, attribute, replacement)
        MUTANTS.append(Mutant(name, NO_SUBJECT, (change,), promise=promise))
        return bug

    return register


@_replaces(History, "take", "results-as-asked", "decisions")
def results_as_asked(_: Bug, history: Any) -> Any:
    """A replay hands results over in the order of the requests, not in the recorded order."""
    name = next(iter(history._waiting), None)
    return None if name is None else (history._waiting.pop(name), history.rows[name])


@_replaces(Waits, "add", "cancelled-receive-takes-message", "messages")
def cancelled_receive_takes_message(add: Bug, waits: Waits, request: Any) -> Wait:
    """A cancelled `receive` goes on waiting, and takes the next message with it."""

    def on_done(_: object) -> None:
        mailbox: Any = waits.mailbox
        messages_of, is_waiting = mailbox.of, request.cancelled()

        def without_next(name: str) -> Any:
            nonlocal is_waiting
            messages = messages_of(name)
            if is_waiting and messages and name == request.of:
                messages.popleft()
                is_waiting = False
            return messages

        mailbox.of = without_next

    if request.kind == "receive":
        request.add_done_callback(on_done, context=Context())
    return add(waits, request)


@_replaces(Waits, "__init__", "messages-received-again", "messages")
def messages_received_again(load: Bug, waits: Any, *args: Any) -> None:
    """An execution does not know which messages the earlier ones have received."""
    load(waits, *args)
    waits.mailbox._seen.clear()


@_replaces(RunExecution, "_fail", "undo-only-seen-results", "undo")
def undo_only_seen_results(fail: Bug, running: RunExecution, body: Body, run: Any) -> Any:
    """A step is not undone if the body ended before it got the result."""
    rows = running.journal.steps
    for name, row in list(rows.items()):
        if kind_of(name) == "step" and row.number > body.history.position:
            del rows[name]
    return fail(running, body, run)


@_replaces(compensation, "steps_to_undo", "undo-oldest-first", "undo")
def undo_oldest_first(steps_to_undo: Bug, *args: Any) -> list[str]:
    """Steps are undone in the order in which they were done."""
    return steps_to_undo(*args)[::-1]


@_replaces(DoubtfulSteps, "_report", "interrupted-step-not-reported", "doubts")
async def interrupted_step_not_reported(*_: Any) -> None:
    """Nothing says that a cancelled step may have had an effect."""


@_replaces(Body, "on_other_arguments", "other-arguments-ignored", "arguments")
def other_arguments_ignored(*_: object) -> None:
    """A replay gets a result that was recorded for other arguments."""


@_replaces(Body, "_refuse_claim", "lock-not-refused", "locks")
def lock_not_refused(*_: object) -> None:
    """A body takes a cluster lock."""


@_replaces(Journal, "request_id", "same-key-after-undo", "keys")
def same_key_after_undo(_: Bug, journal: Journal, name: str) -> str:
    """A step that is done again after its undo has its old idempotency key."""
    return f"{journal.id}/{journal.run.generation}/{name}"


@_replaces(BodyScope, "records", "child-at-each-replay", "children")
def child_at_each_replay(*_: Any) -> bool:
    """The call of a durable method is not recorded."""
    return False


@_replaces(child_links, "is_open", "child-outlives-parent", "children")
def child_outlives_parent(*_: Any) -> bool:
    """A run that fails or is cancelled leaves its children running."""
    return False


@_replaces(child_links, "is_open", "detached-child-cancelled", "children")
def detached_child_cancelled(is_open: Bug, machine: Any, link: child_links.Link) -> bool:
    """A detached child is cancelled like any other."""
    return is_open(machine, link._replace(detached=False))


@_replaces(children, "_attempt_of", "failed-child-not-retried", "children")
def failed_child_not_retried(*_: Any) -> int:
    """A retried run only reads the old error of its child."""
    return 0


@_replaces(retention, "is_kept_by", "child-expires-before-parent", "children")
def child_expires_before_parent(*_: Any) -> bool:
    """Retention deletes a child whose parent still exists."""
    return False


@_replaces(call_scopes, "until_answered", "unanswered-put-not-repeated", "outcome")
def unanswered_put_not_repeated(_: Bug, call: Bug, **__: Any) -> Any:
    """A put or a `run.send` raises if the cluster does not answer in time."""
    return call()


@_replaces(BodyScope, "request_id", "new-ask-id-at-each-replay", "calls")
def new_ask_id_at_each_replay(request_id: Bug, scope: Any, name: str) -> str:
    """The request ID of a body's ask depends on when it is made."""
    return request_id(scope, f"{name} {asyncio.get_running_loop().time()}")


@_replaces(RunExecution, "_end", "cancelled-ends-as-failed", "cancel")
def cancelled_ends_as_failed(end: Bug, running: RunExecution, status: str, **fields: Any) -> Any:
    """The cancellation counts as an ordinary error."""
    return end(running, "failed" if status == "cancelled" else status, **fields)


@_replaces(Body, "step", "no-steps-in-finally", "cleanup")
async def no_steps_in_finally(step: Bug, body: Body, *args: Any) -> Any:
    """A cancelled run is refused every step."""
    if body.is_cancelled():
        raise asyncio.CancelledError
    return await step(body, *args)


@_replaces(Wait, "__init__", "recorded-deadline-is-over", "timers")
def recorded_deadline_is_over(create: Bug, wait: Wait, request: Any, now: float, ms: int) -> None:
    """A replay takes the row of a deadline for the end of the wait."""
    create(wait, request, now, ms)
    if wait.is_recorded and request.seconds is not None:
        wait.over_at = now


@_replaces(History, "race_differs", "concurrency-is-a-change", "unchanged")
def concurrency_is_a_change(_: Bug, history: History, request: Any) -> bool:
    """A replay expects the requests in the order in which their results were recorded."""
    row = request.recorded
    return row is not None and any(one.number < row.number for one in history.unasked.values())


@_replaces(History, "has_passed", "patch-ignores-started-step", "patches")
def patch_ignores_started_step(has_passed: Bug, history: History, **_: bool) -> bool:
    """Only a step that has finished counts for `patched`."""
    return has_passed(history, had_call=True)


@_replaces(Sequencer, "_timer", "expired-timeout-not-recorded", "decisions")
def expired_timeout_not_recorded(timer: Bug, sequencer: Sequencer, *args: Any) -> Any:
    """A timeout whose deadline has passed fires without a row."""
    seconds, is_sleep, fire = args
    if seconds > 0 or is_sleep:
        return timer(sequencer, *args)
    sequencer.scheduler.push(fire)
    return sequencer.request("timer")


@_replaces(Sequencer, "is_idle", "unloaded-while-waiting-for-event", "ends")
def unloaded_while_waiting_for_event(is_idle: Bug, sequencer: Sequencer, _: BlockedOn) -> bool:
    """A run that waits for an event of the application is unloaded."""
    return is_idle(sequencer, BlockedOn.UNKNOWN)


@_replaces(Sequencer, "_timeout_of_receives", "late-message-lost", "messages")
def late_message_lost(*_: Any) -> None:
    """A run ends without looking for messages that arrived after its last timeout."""


@_replaces(Body, "_compare_arguments", "warning-in-every-replay", "warnings")
def warning_in_every_replay(_: Bug, body: Body, request: Any, row: Any) -> None:
    """A replay takes equal arguments for other ones."""
    if row.arguments:
        body.on_other_arguments(request.name, None)


@_replaces(run_handle_service, "retry_refusal", "clean-up-ignored", "retry")
def clean_up_ignored(*_: Any) -> str:
    """`retry()` keeps steps that the run's own clean-up may have taken back."""
    return ""


@_replaces(run_handle_service, "retry_writes", "named-step-ignored", "repeats")
def named_step_ignored(writes: Bug, id_: str, run: Any, rows: Any, _: str, now_ms: int) -> Any:
    """`retry(step)` repeats only what has failed."""
    return writes(id_, run, rows, "", now_ms)


@_replaces(RunExecution, "_end", "answer-lost", "outcome")
def answer_lost(end: Bug, running: RunExecution, status: str, **fields: Any) -> Any:
    """A run that succeeds answers None."""
    if status == "done":
        fields["answer"] = codec.encode_value(None)
    return end(running, status, **fields)


@_replaces(RunExecution, "_continue", "continuation-never-starts", "ends")
async def continuation_never_starts(start: Bug, running: RunExecution) -> None:
    """After `continue_as_new`, the old execution stays in memory and blocks the new one."""
    await start(running)
    await asyncio.Event().wait()


@_replaces(RunExecution, "leave", "outcome-set-twice", "hosts")
def outcome_set_twice(leave: Bug, running: Any) -> None:
    """A late callback ends an execution that has left the host."""
    leave(running)
    if running._body is not None:
        outcome = running._body.sequencer.outcome
        outcome.get_loop().call_soon(outcome.set_result, None, context=Context())
