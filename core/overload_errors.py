"""The errors of calls that quorate refuses instead of letting them time out.

A program may catch either the timeout or the refusal. Each class keeps the name of its refusal,
which is what HTTP clients and logs see.
"""

from typing import Final

from quorate.core import errors


class Overloaded(errors.Overloaded, errors.Timeout):
    """A call could not be started in time, because other work was ahead of it."""


class BreakerOpen(errors.BreakerOpen, errors.Timeout):  # pyright: ignore[reportIncompatibleVariableOverride]
    """A call was not sent, because the last calls of its method have timed out."""


class MailboxTimeout(errors.MailboxFull, Overloaded):
    """A call could not be started in time, because too many messages were waiting for its agent."""


# A peer that did not know this name would take the error for a plain `NotCommitted`.
MailboxTimeout.__name__ = Overloaded.__name__
OverloadTimeout, BreakerTimeout = Overloaded, BreakerOpen

TIMEOUT_REFUSALS: Final = {kind.__name__: kind for kind in (OverloadTimeout, BreakerTimeout)}
IS_TIMEOUT: Final = "is_timeout"
"""The field that marks an encoded error as one of these."""
RAISED_IN: Final = "_quorate_raised_in"
"""An attribute of an error: the last agent whose turn it ended."""
NOT_STARTED: Final = "_quorate_not_started"
"""An attribute of a refusal that ends a turn before its method has started."""


def is_plain_timeout(error: BaseException) -> bool:
    """Return whether an error is a `Timeout` and not a refusal."""
    return isinstance(error, errors.Timeout) and not isinstance(error, Overloaded | BreakerOpen)
