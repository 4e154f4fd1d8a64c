"""Decides whether a failed turn counts as an attempt, and tells the sender of its message."""

from typing import Final, Protocol, cast

from quorate.core.errors import (
    AgentError,
    AgentNotFound,
    Cancelled,
    Unavailable,
    UnknownClass,
    UsageError,
)
from quorate.core.overload_errors import NOT_STARTED, RAISED_IN
from quorate.hosts.agents.activation.caller_fence import LEFT_ASKS
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.message import LEAVES_ASKS
from quorate.hosts.agents.model.turn import RUNNING, Turn
from quorate.hosts.agents.state.reads import out_of_reach

GUARANTEED: Final = "guaranteed"
"""Marks a guaranteed tell, or a run's `exactly_once` ask."""
RESENT: Final = "resent"
"""An option that identifies a guaranteed tell whose earlier attempt may have crashed a host."""
_COUNTS: Final = "_quorate_counts"
"""An attribute of an error. It travels with the error, like any plain attribute."""


class _Host(Protocol):
    context: AgentContext


class _HostedActivation(ActivationProtocol, Protocol):
    """What this module needs of `Activation`, which imports it."""

    host: _Host


def counts(turn: Turn, error: BaseException) -> bool:
    """Return whether user code caused the failure of a turn, and not the cluster."""
    in_user_code = RUNNING in (turn.phase, turn.closed_in)
    if turn.stopped is not None:
        return in_user_code and bool(turn.interrupted_at)  # it exceeded its time limit
    activation = cast(_HostedActivation, turn.activation)
    # A stop takes locks and leases from running turns.
    if not activation.holds or activation.host.context.departure.is_stopping:
        return False
    if isinstance(error, Unavailable) and out_of_reach.get(error) == activation.name:
        return False
    return in_user_code or isinstance(error, UsageError | AgentError)


def label_error(turn: Turn, error: object) -> object:
    """Record in an error whose turn it ended, and whether a guaranteed tell's attempt counts.

    Args:
        turn: The turn that failed.
        error: What its caller will get.

    Returns:
        The same error.
    """
    if isinstance(error, Unavailable | AgentNotFound) and not vars(error).pop(NOT_STARTED, False):
        vars(error)[RAISED_IN] = turn.activation.name  # it could pass for a refusal of this call
    if turn.message.flags & LEAVES_ASKS and isinstance(error, BaseException):
        vars(error)[LEFT_ASKS] = True
    options = turn.message.options
    if options and GUARANTEED in options and isinstance(error, BaseException):
        vars(error)[_COUNTS] = counts(turn, error)
    return error


def was_attempt(error: BaseException) -> bool:
    """Return whether the error that the sender of a guaranteed tell received counts.

    An error has no label if no turn began. Its class then decides.
    """
    labelled = vars(error).get(_COUNTS)
    if isinstance(labelled, bool):
        return labelled
    return not isinstance(error, Unavailable | Cancelled | AgentNotFound | UnknownClass)
