# pyright: basic
"""Registers `quorate://` with kombu and Celery, and handles the signals of a worker."""

from functools import partial
from typing import Any

from celery import Task, signals
from celery.app.backends import BACKEND_ALIASES
from kombu.transport import TRANSPORT_ALIASES

from quorate import ConfigError
from quorate.hosts.adapters.celery.backend import Backend
from quorate.hosts.adapters.celery.client_connection import SCHEME
from quorate.hosts.adapters.celery.early_tasks import EarlyTasks
from quorate.hosts.adapters.celery.options import check
from quorate.hosts.adapters.celery.private_api import guard_pool
from quorate.hosts.adapters.celery.transport import Channel


def register() -> None:
    """Register the broker and the result backend."""
    TRANSPORT_ALIASES[SCHEME] = "quorate.celery:Transport"
    BACKEND_ALIASES[SCHEME] = "quorate.celery:Backend"
    signals.worker_init.connect(_on_worker_init)
    signals.task_received.connect(_on_task_received)


def _on_worker_init(sender: Any, **_: Any) -> None:
    try:
        if sender.app.connection_for_read().transport.driver_type == SCHEME:
            check({"worker_disable_prefetch": sender.app.conf.worker_disable_prefetch})
    except ConfigError as error:  # Celery would log an ordinary error, and start the worker
        raise SystemExit(str(error)) from error
    from celery.worker.consumer import Gossip, Mingle  # only workers need these modules

    # A new worker then learns revoked tasks from the others, as it does on RabbitMQ and Redis.
    Gossip.compatible_transports.add(SCHEME)
    Mingle.compatible_transports.add(SCHEME)


def _on_task_received(sender: Any, request: Any, **_: Any) -> None:
    """Decide in the worker's main process whether a task finishes its own job, and when."""
    task = request.task
    channel = request.message.channel
    if not isinstance(channel, Channel):
        return
    # A chord's part is counted after its result is stored, and these handlers can raise `Reject`.
    kind = type(task)
    has_handlers = (kind.on_success, kind.after_return) != (Task.on_success, Task.after_return)
    ends_with_result = not (request.ignore_result or request.chord or has_handlers)
    if not task.acks_late:
        guard_pool(sender.pool, EarlyTasks)
    elif ends_with_result and isinstance(task.backend, Backend):
        from celery.worker.state import successful_requests  # only workers need this module

        has_succeeded = partial(successful_requests.__contains__, request.id)
        channel.finish_with_result(request.message, task.backend._address, has_succeeded)
