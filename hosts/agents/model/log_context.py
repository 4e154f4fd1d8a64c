"""Attaches an agent's identity to trace spans and log records.

Each piece of work runs with the trace and the request ID of its cause, and leaves neither behind.
Log records get extra fields with the prefix `quorate_`, and keep all their own.
"""

import logging
from collections.abc import Generator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from typing import Any

from quorate.core.calls.acting_instance import acting_instance
from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import Caller, current_caller
from quorate.core.telemetry import tracing
from quorate.hosts.agents.model.durable import request_id

_acting: ContextVar[tuple[str, str]] = ContextVar("quorate_acting", default=("", ""))
"""The (agent, host) whose code is running, in a turn or outside one."""


def belong_to(activation: Any) -> None:
    """Attribute the current task to an agent, and clear the context inherited from its creator."""
    tracing.clear()
    if request_id.get():
        request_id.set("")
    if call_context.get():
        call_context.set(None)
    if current_caller.get():
        current_caller.set(None)
    acting_instance.set(activation)
    _acting.set((activation.name, activation.host_id))


@contextmanager
def working(
    activation: Any, what: str, carried: object, id_: str = "", kind: str = "consumer"
) -> Generator[None]:
    """Run a block with the trace context `carried` and the request ID `id_`.

    `what` names the span, usually after a method. If it is empty, no span is created.
    """

    def about() -> dict[str, str]:
        return {
            "quorate.agent": activation.name,
            "quorate.host": activation.host_id,
            "quorate.class": activation.cls.kind,
            **({"quorate.request_id": id_} if id_ else {}),
        }

    token = request_id.set(id_)
    attempt = current_caller.set(Caller(activation.name, id_) if id_ else None)
    try:
        name = what and f"{activation.cls.cls.__name__}.{what}"
        with tracing.handling(carried, name, kind, about):
            yield
    finally:
        with suppress(ValueError):  # closed from another context
            request_id.reset(token)
            current_caller.reset(attempt)


@cache
def label_log_records() -> None:
    """Add the `quorate_` fields to every log record of this process. They may be empty."""
    before = logging.getLogRecordFactory()

    def labelled(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = before(*args, **kwargs)
        agent = host = id_ = parent = ""
        if not _is_maintenance(record.name or ""):
            agent, host = _acting.get()
            id_ = tracing.correlation_id.get()
            parent = tracing.trace()[0]
        vars(record).update(
            quorate_agent=agent,
            quorate_host=host,
            quorate_correlation_id=id_,
            quorate_trace_id=parent[3:35],
            quorate_span_id=parent[36:52],
        )
        return record

    logging.setLogRecordFactory(labelled)


def _is_maintenance(logger: str) -> bool:
    """Return whether a logger is for host internals, whose inherited context would mislead."""
    return logger.partition(".")[0] == "quorate" and logger != "quorate.admin.orders"
