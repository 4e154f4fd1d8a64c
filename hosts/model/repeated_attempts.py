"""Warns of calls that take effect again because their caller runs again.

The handler of a job or a consumer group has no commit and no journal, so each attempt sends again,
even with `delivery="exactly_once"`. Each replay of a run's body repeats its plain calls.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, Final

from quorate.core.acting_instance import acting_instance
from quorate.core.usage_warnings import warn_once

repeated_handler: Final = ContextVar("quorate_repeated_handler", default="")
"""The queue or topic of the running handler, if an earlier attempt has failed."""
REPLAYED: Final = "replayed"
"""The option of an ask that a replay repeats. Only its agent knows whether it writes anything."""


def warn_of_replay(what: str, remedy: str = 'delivery="exactly_once"') -> None:
    """Warn that a replayed body has repeated `what`, such as "a tell of 'send'"."""
    warn_once(
        (REPLAYED, what),
        f"the body of a run has repeated {what}, because it is replayed after each long wait, move "
        f"or restart: use {remedy}",
    )


def warn_if_repeated(delivery: str | None, options: Mapping[str, Any]) -> None:
    """Warn if a repeated handler makes an `exactly_once` call without a request ID."""
    source = delivery == "exactly_once" and repeated_handler.get()
    # An agent's task can inherit the context of the handler that started it.
    if source and not options.get("request_id") and acting_instance.get() is None:
        warn_once(
            ("exactly_once", source),
            f'a retried handler of {source} uses delivery="exactly_once" without request_id=, so '
            "each attempt takes effect. Pass a request_id that derives from the job or the message",
        )
