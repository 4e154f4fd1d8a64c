"""Runs the turn of one message: its method, its commit and its reply.

Invariants:

- One exclusive turn runs at a time. Its changes are committed atomically after its method returns,
  and before the reply is sent. Waiting turns may share a commit: see `shared_commit.py`.
- Shared turns start in mailbox order, may overlap with later turns, and change nothing.
"""

import asyncio
from contextlib import AbstractContextManager, nullcontext
from typing import Any, cast

from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import Caller, calling_as, current_caller
from quorate.core.errors import OutcomeUnknown
from quorate.core.group import fingerprints
from quorate.core.group.borrowed_claims import borrowed_fence, check_claims
from quorate.core.machine.request_ids import is_repeat
from quorate.core.system.fence import drop_holds
from quorate.core.system.tasks import start_task
from quorate.core.telemetry.tracing import CARRIED, in_use
from quorate.core.values.value_checks import is_simple
from quorate.hosts.agents.activation.activation import COMMIT_TIMEOUT_S, OVER, Activation
from quorate.hosts.agents.activation.caller_fence import borrowing
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, RESENT, label_error
from quorate.hosts.agents.activation.mailbox import ticket_of
from quorate.hosts.agents.activation.method_attempt import MethodAttempt
from quorate.hosts.agents.activation.shared_commit import COLLECTING
from quorate.hosts.agents.activation.yielding import PROBE_INTERVAL_S
from quorate.hosts.agents.model.classes import Method
from quorate.hosts.agents.model.envelope import DecodedArgs, decode_call, isolated_answer
from quorate.hosts.agents.model.lifecycle import Status
from quorate.hosts.agents.model.log_context import belong_to, working
from quorate.hosts.agents.model.message import (
    FENCE,
    HAS_EFFECT,
    IMPLICIT,
    IS_REPEAT,
    MIN_VERSION,
    NO_ARGUMENTS,
    POOL_SIZE,
    RETRY_ID,
    Message,
)
from quorate.hosts.agents.model.turn import (
    COMMITTING,
    ENDED,
    HELD,
    RETURNED,
    RUNNING,
    Mark,
    Turn,
    current_turn,
)
from quorate.hosts.agents.state import pool_size
from quorate.hosts.agents.state.deduplication import Answer, call_fingerprint
from quorate.hosts.user_code.failures import as_agent_error

# --- exclusive turns ------------------------------------------------------------------------------


async def run_exclusive(
    activation: Activation,
    message: Message,
    method: Method | None,
    began: float,
    marks: list[Mark] | None = None,
) -> None:
    """Run a turn in the task of the message loop, and reply or leave that to a shared commit.

    `method` is None for the host's own work. An error of the turn goes to its caller. Only the end
    of the task itself, such as its cancellation, is raised.
    """
    turn = _open_exclusive(activation, message, method, began)
    if marks:
        turn.marks = marks
    is_plain = message.options is None and not in_use()
    work = (run_method if is_plain else _run_guarded)(activation, turn, message, method)
    gate = activation.host.gate
    # Measuring would slow down short turns, and a hook says nothing about the methods.
    is_measured = gate.closed or activation.cpu_s > PROBE_INTERVAL_S
    if is_measured and activation.status is not Status.STARTING:
        work = gate.drive(activation, turn, work)
    if activation.meter is not None:
        work = activation.meter.drive(work)
    ok = True
    try:
        value = await work
    except BaseException as error:  # any exception ends the turn, but not the agent
        ok = False
        if turn.stopped is not None and not isinstance(error, GeneratorExit):
            value = turn.stopped
            assert activation.loop_task is not None
            activation.loop_task.uncancel()
        elif is_agents_error(activation, error):
            value = as_agent_error(error)
        else:
            _break_off(activation, turn, error)
            raise
        label_error(turn, value)
        activation.roll_back(turn, value)
    finally:
        if turn.earlier_commit is not None:
            call_context.set(None)
    _close_exclusive(activation, turn, ok, value)


def _open_exclusive(
    activation: Activation, message: Message, method: Method | None, began: float
) -> Turn:
    """Create the activation's current turn, behind the pending commit if it may overlap with it."""
    assert activation.turn is None
    turn = activation.turn = Turn(activation, message, began, shared=False)
    limit_s = activation.cls.cls.turn_timeout_s
    if method is not None and method.timeout_s is not None:
        limit_s = method.timeout_s
    if limit_s is not None:
        turn.until = began + limit_s
    pending = activation.sharing.pending
    if pending is not None and activation.sharing.may_overlap(message):
        assert pending.phase is COLLECTING
        turn.earlier_commit = pending
        activation.state.begin(turn).earlier = pending.buffer
        call_context.set(activation.outbox)
    activation.host.running[activation] = None
    current_turn.set(turn)
    return turn


def _close_exclusive(activation: Activation, turn: Turn, ok: bool, value: object) -> None:
    """End the current turn. Its outcome waits if it may have read uncommitted writes."""
    host = activation.host
    pending = activation.sharing.pending
    turn.close(ENDED if pending is None else HELD)
    activation.turn = None
    host.running.pop(activation, None)
    current_turn.set(None)
    drop_holds()
    now = activation.last_active = host.now()
    activation.turns += 1
    activation.busy_s += now - turn.started_at
    gate = host.gate
    if now > gate.round_ends_at and gate.is_probing:
        gate.closed = True
    if activation.mailbox.backlog or gate.is_saturated:
        activation.mailbox.admission().on_finish(ticket_of(turn.message), turn.started_at, now)
    if pending is not None:
        pending.hold(turn, ok, value)
    else:
        activation.reply(turn.message, ok, value)


def _break_off(activation: Activation, turn: Turn, error: BaseException) -> None:
    """Clean up a turn whose task is ending."""
    activation.host.running.pop(activation, None)
    if isinstance(error, GeneratorExit):
        return  # the loop is closed, so there is nobody to notify
    activation.roll_back(turn, error)
    turn.close()
    activation.turn = None
    if activation.status in OVER:
        failure = label_error(turn, activation.error_of_ending(turn))
    elif turn.closed_in is COMMITTING:
        failure = OutcomeUnknown(f"agent {activation.name!r} was interrupted during the commit")
    else:
        failure = as_agent_error(error)
    activation.end_message(turn.message, False, failure)


# --- shared turns ---------------------------------------------------------------------------------


def start_shared(activation: Activation, message: Message, method: Method) -> None:
    """Start the turn of a `@shared` method in a task of its own."""
    turn = message.shared_turn = Turn(activation, message, 0.0, shared=True)
    activation.shared_started += 1
    work = _run_shared(activation, turn, message, method)
    name = f"agent {activation.name} {message.method}"
    activation.shared_turns[turn] = start_task(activation.host.context.loop, work, name=name)


def overtake(activation: Activation, message: Message) -> None:
    """Start a waiting ask for which `may_overtake` is true."""
    activation.mailbox.remove(message)
    start_shared(activation, message, activation.cls.methods[message.method])


async def _run_shared(activation: Activation, turn: Turn, message: Message, method: Method) -> None:
    current_turn.set(turn)
    if message.chain:  # the caller's task may have created this one
        belong_to(activation)
    host = activation.host
    gate = host.gate
    ok = False
    now = began = host.now()
    try:
        if now > gate.probe_at or gate.closed or activation.at_gate:
            await gate.enter(activation, now)
            now = host.now()
        if message.ended or activation.mailbox.expire(message, now):
            return
        turn.started_at = now
        is_plain = message.options is None and not in_use()
        work = (run_method if is_plain else _run_guarded)(activation, turn, message, method)
        if gate.closed or activation.cpu_s > PROBE_INTERVAL_S or len(activation.shared_turns) > 1:
            work = gate.drive(activation, turn, work)
        if activation.meter is not None:
            work = activation.meter.drive(work)
        value = await work
        ok = True
        activation.end_message(message, True, value)
    except BaseException as error:  # any exception ends the turn, but not the host
        if turn.stopped is not None:
            activation.end_message(message, False, turn.stopped)
        elif activation.status not in OVER:
            activation.end_message(message, False, label_error(turn, as_agent_error(error)))
        elif turn.started_at:
            activation.end_message(message, False, activation.error_of_ending(turn))
        if not is_agents_error(activation, error):
            raise
    finally:
        turn.close()
        activation.shared_turns.pop(turn, None)
        if message.shared_turn is turn:  # otherwise it was rerouted to a later activation
            message.shared_turn = None
        now = activation.last_active = host.now()
        if activation.mailbox.backlog or gate.is_saturated:
            activation.mailbox.admission().on_finish(ticket_of(message), began, now)
        if message.timing is not None:
            message.timing.add(now - message.came_at, ok)
        if now > gate.round_ends_at and gate.is_probing:
            gate.closed = True
        if activation.on_progress is not None:
            activation.on_progress(None)


# --- the method and its commit --------------------------------------------------------------------


async def _run_guarded(
    activation: Activation, turn: Turn, message: Message, method: Method | None
) -> Any:
    """Run the method, and count the crashes of a message that may have crashed a host before."""
    options = message.options or {}
    if RESENT in options and not (activation.anonymous or activation.degraded):
        async with activation.host.crashes.around_turn(turn, str(options[RESENT])):
            return await _run_traced(activation, turn, message, method, options)
    if FENCE in options:
        with borrowing(activation.group, message, options[FENCE]):
            return await _run_traced(activation, turn, message, method, options)
    return await _run_traced(activation, turn, message, method, options)


async def _run_traced(
    activation: Activation,
    turn: Turn,
    message: Message,
    method: Method | None,
    options: dict[str, Any],
) -> Any:
    """Run the method with the message's context, and without context left by earlier turns."""
    carried = options.get(CARRIED)
    id_ = str(options.get(RETRY_ID if IMPLICIT in options else "request_id", ""))
    if not (carried or id_ or in_use()):
        with _attempt_of(activation, options):
            return await run_method(activation, turn, message, method)
    kind = "server" if message.kind == "ask" else "consumer"
    what = "" if method is None else method.name
    with working(activation, what, carried, id_, kind), _attempt_of(activation, options):
        try:
            return await run_method(activation, turn, message, method)
        except asyncio.CancelledError:
            if turn.stopped is None or turn.shared:
                raise
            raise turn.stopped from None  # so that its span shows the reason


def _attempt_of(activation: Activation, options: dict[str, Any]) -> AbstractContextManager[object]:
    """Return the attempt that a turn is, if its sender may repeat it without the program's ID."""
    if IMPLICIT in options:  # a method that only calls others is repeated, but not their effects
        return MethodAttempt(activation, options)
    if GUARANTEED not in options or "request_id" in options:
        return nullcontext()
    return calling_as(Caller(activation.name, options[GUARANTEED]))


async def run_method(
    activation: Activation, turn: Turn, message: Message, method: Method | None
) -> Any:
    """Run the method, commit its writes, and return its result."""
    pending = activation.sharing.pending
    if pending is not None and turn.earlier_commit is None:  # it may read only committed state
        may_collect = turn.shared and not pending.is_for_stored
        await (pending.ended.wait() if may_collect else pending.flush())
        await activation.wait_for_ownership(turn)
    request_id = None
    is_implicit = False
    fingerprint = b""
    if message.options is not None:
        activation.host.handled_tells.check(message)
        if MIN_VERSION in message.options and method and not method.durable:  # it was not parked
            activation.cls.check_version(message.options[MIN_VERSION])
        is_implicit = IMPLICIT in message.options
        # A degraded or unnamed agent cannot commit the result of a call.
        is_unstored = is_implicit and (activation.degraded or activation.anonymous)
        id_ = message.options.get(RETRY_ID if is_unstored else "request_id")
        if id_ is not None and not turn.shared:
            request_id = str(id_)
            names = method.names if method else ()
            until = activation.host.now() + COMMIT_TIMEOUT_S
            first = await activation.state.once().find(request_id, message, names, until)
            if method and not (method.durable or is_implicit or "kept_s" in message.options):
                fingerprint = check_request(activation, message, method, first)
            if first is not None:
                message.flags |= is_implicit and HAS_EFFECT | IS_REPEAT
            elif retry_id := message.options.get(RETRY_ID):
                first = await activation.state.once().find(retry_id, message, names, until)
            if first is not None:
                return first.value
        if POOL_SIZE in message.options:
            size = message.options[POOL_SIZE]
            pool_size.check_call(activation.group.machine, activation.name, size)
        # The start of a run checks the claims itself, because only it can recognise a repeat.
        if FENCE in message.options and not (method and method.durable):
            await check_claims(activation.group, borrowed_fence(), "local", COMMIT_TIMEOUT_S)

    if method is None:
        assert message.work is not None
        value: Any = await message.work(activation.agent)
    else:
        value = call_method(activation, turn, method)
        if method.waits:
            value = await (_method_attempt().follow_method(value) if is_implicit else value)
        if method.signature is not None and message.kind == "ask":
            method.signature.check_answer(value)
        if (flood := activation.sharing.flood) and not turn.shared:
            flood.on_returned(method.name, activation.host.now() - turn.started_at)
    if turn.stopped is not None:  # the method ignored the cancellation
        raise turn.stopped
    if turn.phase is not RETURNED:  # a step reports its return before it encodes its result
        turn.advance(RETURNED)

    # A remote result is encoded for the reply, but that is too late to roll the turn back.
    is_checked = message.origin is None or turn.buffer is not None
    if is_checked and message.kind == "ask" and not is_simple(value):
        value = isolated_answer(value, f"agent {activation.name!r}, {message.method}")
    if is_implicit and _has_effect(turn):
        message.flags |= HAS_EFFECT
    elif is_implicit and request_id and message.options:
        request_id = message.options.get(RETRY_ID)
    if request_id is not None:
        await activation.state.once().keep(request_id, value, turn, fingerprint)
    if turn.buffer is not None or turn.marks:
        has_waited = turn.earlier_commit or message.came_at < activation.sharing.last_ended_at
        is_busy = has_waited or activation.mailbox.queue or activation.sharing.expects_more(turn)
        has_joined = is_busy and await activation.sharing.join(turn)
        if not has_joined:
            await activation.commit(turn)
    elif not activation.holds:  # another activation may have made the result stale
        await activation.wait_for_ownership(turn)
    return value


def _method_attempt() -> MethodAttempt:
    return cast(MethodAttempt, current_caller.get())


def _has_effect(turn: Turn) -> bool:
    has_sent = turn.recipients or turn.jobs or _method_attempt().has_effect
    return bool(has_sent or turn.marks or (turn.buffer and turn.buffer.has_writes))


def check_request(
    activation: Activation, message: Message, method: Method, first: Answer | None
) -> bytes:
    """Return the fingerprint of a call under the caller's own request ID. Raises `UsageError`."""
    assert message.options is not None
    fingerprint = call_fingerprint(activation.group, activation.name, message, method)
    if first is not None and not is_repeat(first.fingerprint, fingerprint):
        raise fingerprints.reuse_error(
            f"agent {activation.name!r}, {message.method}", message.options["request_id"]
        )
    return fingerprint


def call_method(activation: Activation, turn: Turn, method: Method) -> Any:
    """Decode the arguments, and return what the method's function returns for them."""
    message = turn.message
    if method.durable is None:
        message.timing = method.timing
    if message.body is not None:
        if message.kwargs is NO_ARGUMENTS:  # the message loop has not decoded them
            message.args, message.kwargs = decode_call(message.body)
        message.body = None
    args = message.args
    kwargs = message.kwargs
    if type(args) is DecodedArgs and not args.call.load_marks:
        message.args = tuple(args)  # a long turn must not also keep the encoded arguments
    if method.signature is not None:
        args, kwargs = method.signature.read(args, kwargs)
    if method.durable is None:  # a durable method only starts its run in this turn
        turn.advance(RUNNING)
    return method.function(activation.agent, *args, **kwargs)


def is_agents_error(activation: Activation, error: BaseException) -> bool:
    """Return whether the error came from the agent's own code, so that its task can continue.

    That excludes Ctrl-C, and a task that is cancelled or closed from outside. A failed
    `TaskGroup` can make a task look cancelled, so False must still report the failure.
    """
    if not isinstance(error, asyncio.CancelledError | GeneratorExit):
        return not isinstance(error, KeyboardInterrupt)
    task = asyncio.current_task(activation.host.context.loop)
    if task is None or task.cancelling():
        return False
    return task is activation.loop_task or task in activation.shared_turns.values()
