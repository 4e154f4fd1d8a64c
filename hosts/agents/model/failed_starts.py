"""How a supervisor learns why the start of a child failed. Pure.

A `StartFailed` carries a `StartFailure`, and supervisors decide by that alone. The command that
stops an agent has a fixed format whose only free field is the reason, so `reason_of` encodes the
`StartFailure` there as a suffix, and `error_of` decodes it.
"""

import re
from typing import Final, Literal, NamedTuple

from quorate.core.calls.retry import is_permanent
from quorate.core.calls.retry_policy import retry_after_s
from quorate.core.errors import StartFailed
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.start_spec import spec_of

NOT_RUN_WAIT_S: Final = 2.0
"""The wait after a start that no host could run."""
HOST_STOPPED: Final = "its host was stopped during the start (retry in 0.05 s)"
"""The stop reason of a start that a graceful shutdown interrupted."""
_PREFIX: Final = "on_start failed: "
_SUFFIX: Final = re.compile(r" \((?:permanent|retry in (\d+(?:\.\d+)?) s)\)\Z")
_FIELD: Final = "_quorate_start"
"""An attribute of a `StartFailed`. It travels with the error, like any plain attribute."""


class StartFailure(NamedTuple):
    """What a failed start means for the retry policy."""

    kind: Literal["failed", "permanent", "postponed", "host_lost", "host_stopped"] = "failed"
    wait_s: float | None = None
    """The wait before the next start, if this one does not count."""


NOT_RUN: Final = StartFailure("postponed", NOT_RUN_WAIT_S)


def start_failed(text: str, failure: StartFailure) -> StartFailed:
    """Return an error that carries `failure`."""
    error = StartFailed(text)
    vars(error)[_FIELD] = list(failure)
    return error


def host_lost(name: str) -> StartFailed:
    """Return the error of a start that lost its host."""
    text = f"agent {name!r} did not start: its host died or froze during the start"
    return start_failed(text, StartFailure("host_lost"))


def failure_of(error: BaseException) -> StartFailure:
    """Return the `StartFailure` that an error carries, or an ordinary one if it has none."""
    return from_fields(StartFailure, vars(error).get(_FIELD, ()))


def reason_of(error: BaseException, chars_max: int, *, counts: bool) -> str:
    """Return the stop reason of an agent whose start failed.

    Args:
        error: What the start raised. The `StartFailure` of a nested start is kept.
        chars_max: The longest reason.
        counts: Whether the agent's own code, and not the cluster, caused the error.
    """
    text = f"{_PREFIX}{error}"[:chars_max]
    nested = failure_of(error)
    if wait_s := (retry_after_s(error) or nested.wait_s) if counts else NOT_RUN_WAIT_S:
        suffix = f" (retry in {min(wait_s, 1e9):.2f} s)"
    elif is_permanent(error) or nested.kind == "permanent":
        suffix = " (permanent)"
    else:  # the program's own message must not be taken for a suffix
        suffix = "." if _SUFFIX.search(text) else ""
    return text[: chars_max - len(suffix)] + suffix


def error_of(name: str, reason: str) -> StartFailed:
    """Return the error of a start that ended with this stop reason."""
    failure = StartFailure()
    is_handed_back = reason == HOST_STOPPED
    if (is_handed_back or reason.startswith(_PREFIX)) and (found := _SUFFIX.search(reason)):
        reason = reason[: found.start()]
        if found[1] is None:
            failure = StartFailure("permanent")
        else:
            failure = StartFailure(
                "host_stopped" if is_handed_back else "postponed", float(found[1])
            )
    return start_failed(f"agent {name!r} did not start: {reason}", failure)


def is_supervised_start(machine: Machine, record: AgentRecord) -> bool:
    """Return whether the agent is a supervisor's child that has not finished its start."""
    return record.status == "starting" and is_supervised(machine, record)


def is_supervised(machine: Machine, record: AgentRecord) -> bool:
    """Return whether the agent is a supervisor's child."""
    names = (one.removeprefix("agent:") for one in record.owners if one.startswith("agent:"))
    return any(
        owner is not None and owner.kind == BUILT_IN and "children" in spec_of(owner.spec).args
        for owner in map(machine.agent, names)
    )


def is_lost_start(machine: Machine, record: AgentRecord) -> bool:
    """Return whether a supervisor's child lost its host during its start.

    Such a child is not placed again. Its supervisor counts the failure and starts a new one.
    """
    has_lost_host = bool(record.lease) and machine.lease(record.lease) is None
    return has_lost_host and is_supervised_start(machine, record)
