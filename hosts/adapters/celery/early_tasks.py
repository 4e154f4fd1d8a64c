# pyright: basic
"""Runs the tasks without `acks_late` at most once, and reports one whose worker has died.

Celery acknowledges such a task when it starts. This module keeps the job until the task has ended
instead. `start_records.py` tells a later holder of the job that the task must not start again.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import states
from celery.exceptions import Ignore, WorkerLostError

from quorate import JobLost
from quorate.hosts.adapters.celery.client_connection import Address, log
from quorate.hosts.adapters.celery.consumers import Verdict
from quorate.hosts.adapters.celery.private_api import PoolCall, flush_unsent, was_cancelled
from quorate.hosts.adapters.celery.start_records import DIED, record_start
from quorate.hosts.adapters.celery.transport import Channel


class NotStarted(Ignore):
    """The job is no longer this worker's. Celery leaves no state and sends no signal for it."""


@dataclass(eq=False)
class _SubmittedTask:
    """A task that was passed to the pool."""

    request: Any
    messages: list[Any] = field(default_factory=list)
    """The message of `request`, and any later deliveries of its job."""
    result: Any = None
    """The pool's handle for it."""


class EarlyTasks:
    """Those tasks in the pool of one worker."""

    def __init__(self, pool: Any) -> None:
        self._pool = pool
        self._lock = threading.Lock()
        self._tasks: dict[tuple[str, str], _SubmittedTask] = {}
        """By queue and job ID."""

    def submit(self, call: PoolCall) -> Any:
        """Pass a task to the pool, in the worker's main process."""
        request = call.request
        message = request.message
        if request.task.acks_late or not (isinstance(message.channel, Channel) and message.job):
            return call.submit()
        request.acknowledged = True
        # Another worker would take the job's start record for the death of this one.
        message.channel.hold_until_decided(message.delivery_tag, lambda: self._pool.active)
        with self._lock:
            task = self._tasks.setdefault(message.job[:2], _SubmittedTask(request))
            task.messages.append(message)
        if task.request is not request:  # the job has expired in an outage, but its task is here
            return call.drop()
        guard = partial(_run_once, message.channel.address, message.job)
        task.result = call.submit(guard, partial(self._on_ended, task))
        return task.result

    def flush(self, flush: Callable[[], None]) -> None:
        """Flush the pool, as a worker does when it reconnects, and hand back what that drops."""
        with self._lock:
            tasks = list(self._tasks.values())
        dropped = flush_unsent(flush, [task.result for task in tasks])
        for task in tasks:
            if task.result in dropped:
                self._on_ended(task, NotStarted())

    def _on_ended(self, task: _SubmittedTask, error: BaseException | None) -> None:
        verdict = _verdict(task.request, error)
        with self._lock:
            if self._tasks.get(task.request.message.job[:2]) is task:
                del self._tasks[task.request.message.job[:2]]
        for message in task.messages:
            message.channel.decide(message.delivery_tag, verdict)


def _run_once(address: Address, job: tuple[str, str, int], trace: Callable, *args: Any) -> Any:
    """Run a task in the pool, unless it has started before. Return what Celery's tracer would."""
    try:
        if not record_start(address, *job):
            raise WorkerLostError(DIED)  # Celery then stores the failure, and calls the errbacks
    except WorkerLostError:
        return 1, ExceptionInfo(), 0.0
    except JobLost as error:
        log.warning("task %s does not start here: %s", args[1], error)
        try:
            raise NotStarted from None
        except NotStarted:
            return 1, ExceptionInfo(internal=True), 0.0
    return trace(*args)


def _verdict(request: Any, error: BaseException | None) -> Verdict:
    """Return what becomes of a job after Celery has handled the end of its task."""
    if isinstance(error, NotStarted) or (error is not None and was_cancelled(request)):
        return "release"
    if not isinstance(error, WorkerLostError | SystemExit | KeyboardInterrupt):
        return "ended"
    state = None
    with suppress(Exception):  # there may be no backend
        state = request.task.backend.get_state(request.id)
    is_retried = request.task.retry_on_worker_lost and state != states.FAILURE
    return "ended" if is_retried or state in (states.SUCCESS, states.REVOKED) else "died"
