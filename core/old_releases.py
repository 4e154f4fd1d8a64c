"""The refusal of something that a host does not support, and its messages in the old releases.

From 0.2.0 on, hosts announce their release and mark such a refusal on the wire. The releases before
it do neither: they send a plain `UsageError`, and recognize this release's refusals by their text.
No other module may use the text of an error to tell what a peer supports.
"""

from __future__ import annotations

import re
from typing import Final

from quorate.core.errors import QuorateError, UsageError

OLD_RELEASE: Final = "0.1.0"
"""What 78b4aa7, c28c9a2 and faa06acc call themselves, if they name a release at all."""
UNSUPPORTED: Final = "unsupported"
"""The field that marks an `Unsupported` error on the wire. The old releases ignore it."""

# The old releases look for these phrases in the errors of this release. Do not reword them.
NO_METHOD: Final = "has no method"
NO_CALL: Final = "knows no call"
NO_READ: Final = "a client cannot read"
NO_COMMAND: Final = "is not a command of version"
NO_QUEUE_OPTION: Final = "a queue has no option"
NO_MESSAGE_OPTION: Final = "a message cannot have these options"
MALFORMED: Final = "malformed arguments"

# Each is anchored, because the rest of an error can quote the caller's data.
_OLD_REFUSAL: Final = re.compile(
    rf"host '[^']*' ({NO_METHOD}|{NO_CALL}) |{NO_READ}|{NO_QUEUE_OPTION}|{NO_MESSAGE_OPTION}"
    rf"|[(\[]\d+,?[)\]] ({NO_COMMAND}|is no command of version)"  # faa06acc, c28c9a2
    r"|what run\.pieces was given is no tuple"  # c28c9a2 has no channels
)


class Unsupported(UsageError):
    """A host does not know a call, a command or an option. Nothing was changed."""


def from_old_host(error: QuorateError) -> QuorateError:
    """Return an error of a host that announces no release, as a later release would send it."""
    is_refusal = isinstance(error, UsageError) and _OLD_REFUSAL.match(str(error))
    return Unsupported(str(error)) if is_refusal else error


def refuses_request_id(error: UsageError) -> bool:
    """Return whether a host that announces no release refused a store write as 78b4aa7 does."""
    return MALFORMED in str(error)
