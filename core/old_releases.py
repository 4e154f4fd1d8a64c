"""The refusal of something that a host does not support, and its messages in the old releases.

From 0.2.0 on, hosts announce their release and mark such a refusal on the wire. The releases before
it do neither: they send a plain `UsageError`, and recognize this release's refusals by their text.
Later releases refuse a newer argument of a known call with an ordinary error, to which this module
adds the advice to upgrade. No other module may use the text of an error to tell what a peer
supports.
"""

from __future__ import annotations

import re
from typing import Final

from quorate.core.errors import QuorateError, Unsupported, UsageError

OLD_RELEASE: Final = "0.1.0"
"""What 78b4aa7, c28c9a2 and faa06acc call themselves, if they name a release at all."""
WITHOUT_NAIVE_TIME: Final = ("", OLD_RELEASE, "0.2.0")
"""What the clients announce that cannot decode a naive datetime."""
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

# A released host cannot be changed, and it describes a newer argument as a mistake of its caller.
# These patterns only improve its message: the error keeps its class, and no decision depends on it.
_UPGRADE: Final = "or later: upgrade the hosts that run an earlier release"
_NEWER_FEATURES: Final = {
    r"command \d+ has wrong arguments: too many values to unpack \(expected 4\)": (
        "finish_job(token=) needs quorate 0.3.0"
    ),
    r"agents of class .* have no method '(regenerate|delete|delete_chat|\w+_question)'; "
    r"it has .*can_continue": "this method of a chat needs quorate 0.3.0",
    r".*\.say does not take the arguments of the run: .* keyword argument 'replaces'": (
        "Chat.say(replaces=) needs quorate 0.3.0"
    ),
    r"Chat\.history\(\) got an unexpected keyword argument 'newest'": (
        "Chat.history(newest=) needs quorate 0.3.0"
    ),
    r"chat .* has no setting 'retry'": "a chat's retry= needs quorate 0.3.0",
    r"status='open': (use|expected) one of waiting, running, suspended": (
        "status='open' needs quorate 0.3.0"
    ),
    r"(the body of a frame cannot be read: )?not valid CBOR .*a datetime without a time zone": (
        "a naive datetime needs quorate 0.3.0"
    ),
    r"store .*: there is no read level 'latest'"
    r"|level='latest': expected one of linearizable, session": "level='latest' needs quorate 0.4.0",
    r"unknown query parameter 'history': this resource takes timeout$": (
        "backup --history needs quorate 0.4.0"
    ),
}
"""How an earlier release refuses each feature that it lacks, and the release that added it."""


def from_old_host(error: QuorateError) -> QuorateError:
    """Return an error of a host that announces no release, as a later release would send it."""
    is_refusal = isinstance(error, UsageError) and _OLD_REFUSAL.match(str(error))
    return Unsupported(str(error)) if is_refusal else error


def with_upgrade_advice(text: str) -> str:
    """Return a host's error message, which says to upgrade if it refuses a newer feature."""
    for refusal, requirement in _NEWER_FEATURES.items():
        if re.match(refusal, text) and _UPGRADE not in text:
            return f"{requirement} {_UPGRADE} ({text})"
    return text


def refuses_request_id(error: UsageError) -> bool:
    """Return whether a host that announces no release refused a store write as 78b4aa7 does."""
    return MALFORMED in str(error)
