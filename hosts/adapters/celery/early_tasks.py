# pyright: basic
"""Runs the tasks without `acks_late` at most once, and reports one whose worker has died.

Celery acknowledges such a task when it starts. This module keeps the job until the task has ended
instead. `start_marks.py` tells a later holder of the job that the task must not start again.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import states
from celery.exceptions import Ignore, WorkerLostError

from quorate import JobLost
from quorate.hosts.adapters.celery.client_connection import Address, log
from quorate.hosts.adapters.celery.consumers import Verdict
from quorate.hosts.adapters.celery.private_api import PoolCall, was_cancelled
from quorate.hosts.adapters.celery.start_marks import DIED, mark_started
from quorate.hosts.adapters.celery.transport import Channel


class NotStarted(Ignore):
    """The job is no longer this worker's. Celery leaves no state and sends no signal for it."""


class EarlyTasks:
    """Those tasks in the pool of one worker."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._messages: dict[tuple[str, str], list[Any]] = {}
        """By queue and job ID: the message in the pool, and any later deliveries of its job."""

    def submit(self, call: PoolCall) -> Any:
        """Pass a task to the pool, in the worker's main process."""
        request = call.request
        message = request.message
        if request.task.acks_late or not (isinstance(message.channel, Channel) and message.job):
            return call.submit()
        request.acknowledged = True
        with self._lock:
            messages = self._messages.setdefault(message.job[:2], [])
            messages.append(message)
            is_repeated = len(messages) > 1
        if is_repeated:  # the job has expired in an outage, but its task is still here
            return call.drop()
        guard = partial(_run_once, message.channel.address, message.job)
        return call.submit(guard, partial(self._on_ended, request, messages))

    def _on_ended(self, request: Any, messages: list[Any], error: BaseException | None) -> None:
        verdict = _verdict(request, error)
        with self._lock:
            if self._messages.get(request.message.job[:2]) is messages:
                del self._messages[request.message.job[:2]]
        for message in messages:
            message.channel.decide(message.delivery_tag, verdict)


def _run_once(address: Address, job: tuple[str, str, int], trace: Callable, *args: Any) -> Any:
    """Run a task in the pool, unless it has started before. Return what Celery's tracer would."""
    try:
        if not mark_started(address, *job):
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
