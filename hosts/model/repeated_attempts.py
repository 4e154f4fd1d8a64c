"""Warns of `delivery="exactly_once"` in a handler that runs again.

The handler of a job or a consumer group has no commit and no journal, so each attempt sends anew.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, Final

from quorate.core.acting_instance import acting_instance
from quorate.core.usage_warnings import warn_once

repeated_handler: Final = ContextVar("quorate_repeated_handler", default="")
"""The queue or topic of the running handler, if an earlier attempt has failed."""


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
