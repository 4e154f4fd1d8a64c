"""The task of an activation: it brings the agent up, and then takes messages from its mailbox.

Invariant: a message leaves the mailbox only while the host may act for the agent, no move has
paused it, and no shared commit is in flight.
"""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import AgentNotFound, QuorateError, UsageError
from quorate.core.system.tasks import resolve, retrieve_error, start_task
from quorate.hosts.agents.activation.activation import OVER, Activation
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, counts
from quorate.hosts.agents.activation.shared_commit import SEALED
from quorate.hosts.agents.activation.turn_runner import is_agents_error, run_exclusive, start_shared
from quorate.hosts.agents.activation.yielding import PROBE_INTERVAL_S, ROUND_S, SMOOTHING_RATIO
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.lifecycle import NO_MOVE, LifecycleEvent
from quorate.hosts.agents.model.log_context import belong_to
from quorate.hosts.agents.model.message import PATIENT, RETRY_ID, Message, Work
from quorate.hosts.agents.model.turn import RUNNING, Turn

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.crashes import Guard

LOOP_ENDS_S: Final = 0.5
"""The delay before a cancelled hook counts as failed, in case the event loop is shutting down."""
RETRY_WAIT_S: Final = 5.0
"""How long an idle agent delays a stop for the retry of the call that has asked for it."""
SETTLE_PAUSE_S: Final = 0.1


def start(activation: Activation, guard: Guard | None = None) -> None:
    """Begin the activation. `guard` counts the crashes of its hooks."""
    _start_task(activation, _live(activation, guard))


def _start_task(activation: Activation, work: Coroutine[Any, Any, None]) -> None:
    name = f"agent {activation.name}"
    activation.loop_task = start_task(activation.host.context.loop, work, name=name)


# --- coming up ------------------------------------------------------------------------------------


async def _live(activation: Activation, guard: Guard | None) -> None:
    """Bring the agent up, and handle its messages until the activation ends."""
    host = activation.host
    belong_to(activation)
    try:
        await _come_up(activation, guard)
        if guard is not None:
            guard.finish()
    except BaseException as error:
        if is_agents_error(activation, error):
            _fail_start(activation, error, guard)
            return
        if isinstance(error, asyncio.CancelledError) and activation.alive:
            host.context.loop.call_later(LOOP_ENDS_S, _fail_if_alive, activation, error, guard)
        raise
    finally:
        if guard is not None:
            guard.pause()
    await _handle_messages(activation)


def _fail_start(activation: Activation, error: BaseException, guard: Guard | None) -> None:
    activation.host.on_start_failed(activation, error)
    if guard is not None and guard.is_given_up:
        activation.host.context.loop.call_soon(guard.finish)  # after the failure has been proposed


def _fail_if_alive(activation: Activation, error: BaseException, guard: Guard | None) -> None:
    if activation.alive:
        _fail_start(activation, error, guard)


async def _come_up(activation: Activation, guard: Guard | None) -> None:
    """Open the state, and run the hooks that precede the first message."""
    host = activation.host
    cls = activation.cls.cls
    if not activation.anonymous:
        is_split = (activation.spec.partition or cls.partition) == "split_brain"
        activation.state = await host.open_state(
            activation,
            keep_state=cls.keep_state,
            consistency=cls.consistency or ("eventual" if is_split else None),
            bytes_max=cls.state_bytes_max,
        )
        activation.has_unreported_stop = activation.recorded_stop() is not None
    activation.start_counts = True
    if guard is not None:
        await guard.admit()
        await guard.start(blocks_agent=True)
    await activation.wait_holds()
    activation.agent.__init__()
    overrides = activation.cls.overrides
    if activation.restored is not None:
        value, local = activation.restored
        activation.restored = None
        if local:
            activation.state.local.load(local)
        if value is not None and "on_restore" in overrides:
            await activation.agent.on_restore(value)
    repair = host.repair_of(activation)
    if repair is not None:
        await _run_hook(activation, repair, "restore", [])
    if activation.record.status == "starting":
        marks = [] if activation.anonymous else [["started"]]
        await _run_hook(activation, lambda agent: agent.on_start(), "on_start", marks)
    if "on_activate" in overrides:
        await _run_hook(activation, lambda agent: agent.on_activate(), "on_activate", [])
    activation.become(LifecycleEvent.STARTED)
    resolve(activation.brought_up)
    host.on_started(activation)


async def _run_hook(activation: Activation, work: Work, label: str, marks: list[list[Any]]) -> None:
    """Run a hook as a turn, and propagate its exception."""
    turns: list[Turn] = []

    async def run(agent: AgentHooks) -> None:
        assert activation.turn is not None
        turns.append(activation.turn)
        activation.turn.advance(RUNNING)
        await work(agent)

    message = Message("call", label)
    message.work = run
    failed: list[BaseException] = []
    message.on_end = lambda error: None if error is None else failed.append(error)
    await activation.wait_holds()
    await run_exclusive(activation, message, None, activation.host.now(), marks)
    if failed:
        activation.start_counts = any(counts(turn, failed[0]) for turn in turns)
        raise failed[0]


# --- handling messages ----------------------------------------------------------------------------


async def _handle_messages(activation: Activation) -> None:
    """Handle the messages in the mailbox, one at a time."""
    host = activation.host
    mailbox = activation.mailbox
    gate = host.gate
    has_passed_gate = False
    shared_batch_s = 0.0
    # Each wait is followed by `continue`, because anything may have changed meanwhile.
    while activation.status not in OVER:  # a turn may have swallowed the cancellation
        if activation.has_unreported_stop and not _is_stop_in_doubt_while_degraded(activation):
            await _resolve_stop(activation)
            if activation.stop_reason is not None and activation.alive:
                host.on_stops_itself(activation, activation.stop_reason)
                return
            continue
        if not mailbox.queue or activation.move is not NO_MOVE or not activation.holds:
            mailbox.on_idle()
            message = None  # or an idle agent would keep its last message and the arguments alive
            activation.wake_up = host.context.loop.create_future()
            await activation.wake_up
            activation.wake_up = None
            continue
        if (pending := activation.sharing.pending) is not None and pending.phase is SEALED:
            await pending.flush()
            continue
        now = host.now()
        if (now > gate.probe_at or gate.closed) and not has_passed_gate:
            await gate.enter(activation, now)  # other agents of a busy host go first
            has_passed_gate = True
            continue

        message = mailbox.pop(now)
        method = None if message.work is not None else activation.cls.methods.get(message.method)
        if message.ended:
            if method is not None and method.durable is None:
                method.timing.add(now - message.came_at, False)
            continue
        has_passed_gate = False  # only now: dropping an expired message must not cost a turn
        if message.body is not None:
            try:  # noqa: SIM105 - `suppress` is slow
                message.args, message.kwargs = decode_call(message.body)
            except Exception:  # the turn reports it
                pass
        is_usual = method and len(message.args) in method.taken_counts
        may_wait = not is_usual or message.kwargs or message.options or mailbox.parked
        if may_wait and message.sender and host.parks(activation, message):
            continue
        if method is None and message.work is None:
            _refuse_unknown_method(activation, message)
            continue
        if method is not None and method.shared:
            start_shared(activation, message, method)
            shared_batch_s += activation.cpu_s or PROBE_INTERVAL_S
            if mailbox.queue and shared_batch_s > ROUND_S:
                shared_batch_s = 0.0
                await _let_shared_turns_run(activation)
        else:
            try:
                await run_exclusive(activation, message, method, now)
            except asyncio.CancelledError, KeyboardInterrupt:
                assert activation.loop_task is not None
                activation.loop_task.add_done_callback(partial(_restart, activation))
                raise

        if activation.stop_reason is not None and activation.sharing.pending is not None:
            await activation.sharing.pending.flush()  # its failure takes the request back
        if activation.stop_reason is not None and not activation.has_unreported_stop:
            host.on_stops_itself(activation, activation.stop_reason)
            return
        if activation.throttle_s:
            await asyncio.sleep(activation.throttle_s)


def _is_stop_in_doubt_while_degraded(activation: Activation) -> bool:
    """Return whether the agent serves on, until a majority can tell if its stop has committed."""
    return activation.degraded and activation.state.in_doubt and activation.stop_reason is None


async def _resolve_stop(activation: Activation) -> None:
    """Set `stop_reason` if the turn that asked for the stop has committed.

    The stop discards that turn's stored result, so the caller's retry is answered first.
    """
    host = activation.host
    while activation.state.in_doubt and not activation.degraded:
        try:
            await activation.state.settled()
        except QuorateError:  # until the group answers, or the activation is dropped
            await asyncio.sleep(SETTLE_PAUSE_S)
    if activation.stop_reason is None:
        activation.stop_reason = activation.recorded_stop()
    if _is_stop_in_doubt_while_degraded(activation):
        return
    if activation.stop_reason is not None:
        until = host.now() + RETRY_WAIT_S
        while activation.move is not NO_MOVE or (not activation.queue and host.now() < until):
            activation.wake_up = host.context.loop.create_future()
            await asyncio.wait([activation.wake_up], timeout=SETTLE_PAUSE_S)
        activation.wake_up = None
        await _answer_retries(activation)
    activation.has_unreported_stop = False


async def _answer_retries(activation: Activation) -> None:
    """Answer the waiting calls whose results are stored. No method runs."""
    for message in list(activation.queue):
        method = activation.cls.methods.get(message.method)
        options = message.options or {}
        ids = [options[name] for name in ("request_id", RETRY_ID) if name in options]
        is_stored = any(activation.state.once().has(str(id_)) for id_ in ids)
        may_act = activation.holds and activation.move is NO_MOVE
        is_waiting = is_stored and not message.ended and message in activation.queue
        if method and not method.shared and may_act and is_waiting:
            activation.mailbox.remove(message)
            await run_exclusive(activation, message, method, activation.host.now())


def _refuse_unknown_method(activation: Activation, message: Message) -> None:
    options = message.options or {}
    if GUARANTEED in options and PATIENT not in options:  # its sender waits a while for a deploy
        text = f"agent {activation.name!r} has no method {message.method!r:.60}"
        message.fail(AgentNotFound(text))
        return
    try:
        activation.cls.method(message.method)
    except UsageError as error:  # it names the methods that exist
        activation.end_message(message, False, error)


async def _let_shared_turns_run(activation: Activation) -> None:
    """Pause between two batches of shared turns, because only waiting calls can be refused."""
    await asyncio.sleep(min(activation.cpu_s or PROBE_INTERVAL_S, ROUND_S))
    if not activation.host.gate.closed:  # these calls wait instead of computing
        activation.cpu_s *= 1 - SMOOTHING_RATIO


def _restart(activation: Activation, ended: asyncio.Task[None]) -> None:
    """Restart the message loop if a method has cancelled the agent's own task."""
    retrieve_error(ended)  # already reported to the caller
    if activation.loop_task is not ended or activation.status in OVER:
        return
    if activation.on_progress is not None:
        activation.on_progress(None)
    if activation.stop_reason is not None and not activation.has_unreported_stop:
        activation.host.on_stops_itself(activation, activation.stop_reason)
    else:
        _start_task(activation, _handle_messages(activation))
