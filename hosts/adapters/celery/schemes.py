# pyright: basic
"""Makes `quorate://` known to kombu, which has no entry points for transports, and to Celery."""

from __future__ import annotations

from typing import Any

from celery import signals
from celery.app.backends import BACKEND_ALIASES
from kombu.transport import TRANSPORT_ALIASES

from quorate import ConfigError
from quorate.hosts.adapters.celery.backend import on_task_received
from quorate.hosts.adapters.celery.link import SCHEME
from quorate.hosts.adapters.celery.options import check


def register() -> None:
    """Register the broker and the result backend."""
    TRANSPORT_ALIASES[SCHEME] = "quorate.celery:Transport"
    BACKEND_ALIASES[SCHEME] = "quorate.celery:Backend"
    signals.worker_init.connect(_enable_gossip)
    signals.worker_init.connect(_check_worker)
    signals.task_received.connect(on_task_received)


def _check_worker(sender: Any, **_: Any) -> None:
    try:
        if sender.app.connection_for_read().transport.driver_type == SCHEME:
            check({"worker_disable_prefetch": sender.app.conf.worker_disable_prefetch})
    except ConfigError as error:  # Celery would log an ordinary error, and start the worker
        raise SystemExit(str(error)) from error


def _enable_gossip(**_: Any) -> None:
    """Let a new worker learn revoked tasks from the others, as it does on RabbitMQ and Redis."""
    from celery.worker.consumer import Gossip, Mingle  # only workers need these modules

    Gossip.compatible_transports.add(SCHEME)
    Mingle.compatible_transports.add(SCHEME)
