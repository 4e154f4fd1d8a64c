"""Converts a tell into the form in which the Raft group stores it."""

from typing import Final

from quorate.core.group.fingerprints import CALLER
from quorate.core.group.group import Group
from quorate.core.telemetry import tracing
from quorate.hosts.agents.messaging.proxy_types import Named, ProxyTypeInfo
from quorate.hosts.agents.model.durable_message import (
    RETRY,
    TURN_RETRY,
    DurableMessage,
    retry_fields,
)
from quorate.hosts.agents.model.message import MIN_VERSION, Sender

STORED_OPTIONS: Final = ("priority", "request_id", CALLER)


def stored_form(
    group: Group, sender: Sender, method: str, body: bytes, options: Named, known: ProxyTypeInfo
) -> DurableMessage:
    """Return a tell as the Raft group stores it. `body` can be a large value's reference."""
    is_default = "delivery" not in options
    retry = options.get("retry") or (TURN_RETRY if is_default else RETRY)
    tries, delay_ms, delay_max_ms, on = retry_fields(retry)
    return DurableMessage(
        *(group.time.now_ms(), sender.host, sender.name, sender.epoch, method, body),
        *(options.get("consistency"), tries, delay_ms, delay_max_ms),
        on=on,
        carried=tracing.capture(),
        min_version=options.get(MIN_VERSION, 0),
        options={name: options[name] for name in STORED_OPTIONS if name in options} or None,
        start=known.stored_start() if known.starts and known.stored_start else b"",
        is_default=is_default,
    )
