"""Warns when a retried job or run repeats a call whose request ID an agent may have forgotten.

The work marks its context, and its calls with a `request_id` carry that mark as an option. The
agent warns only if it does not know the ID. A client warns by itself, because a host refuses the
option from a client.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from quorate.core.usage_warnings import warn_once

REQUEST_ID_KEPT_MS: Final = 3_600_000
OLD_RETRY: Final = "old_retry"
"""The option of a call that holds the value of `old_retry`."""
old_retry: Final = ContextVar("quorate_old_retry", default="")
"""Describes the current job or run, if it first ran over `REQUEST_ID_KEPT_MS` ago."""


def warn_of_old_retry(work: str, method: str) -> None:
    """Warn that `work`, a value of `old_retry`, may make a method take effect again."""
    warn_once(
        (OLD_RETRY, work, method),
        f"{work} is retried after more than an hour, and calls {method!r} with a request_id. An "
        "agent keeps request IDs for an hour, so the call may take effect twice: check its effect, "
        "and have the method record the ID in its state",
    )
