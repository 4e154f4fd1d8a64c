"""Evaluates the expectation "module:function holds", in which the user checks the agent calls."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.report.run_data import Call
from quorate.consistency.check.verdict import Word
from quorate.core.values.codec import decode_value

REASON_CHARS_MAX = 1000


@dataclass
class AgentCall:
    """One call to an agent, as the user's function sees it. Times are seconds of the timeline."""

    agent: str
    method: str
    args: list[Any]
    kwargs: dict[str, Any]
    host: str
    start: float
    end: float | None
    outcome: str
    result: Any
    error: str | None
    is_examined: bool = field(default=False, repr=False)
    """Whether `result` or `error` was read. A filter that matches no call must not pass."""

    def __getattribute__(self, name: str) -> Any:
        if name in ("result", "error"):
            self.is_examined = True
        return super().__getattribute__(name)


def _agent_call(call: Call) -> AgentCall:
    """Decode a call that `workload.py` recorded with `records_results`."""
    op = call.operation
    result = decode_value(bytes.fromhex(op.result["cbor"])) if op.outcome == "ok" else None
    method, args, kwargs = op.value
    return AgentCall(
        str(op.key),
        method,
        args,
        kwargs,
        call.host,
        call.start,
        call.end,
        op.outcome,
        result,
        op.error,
    )


def check_calls(
    function: Callable[[list[AgentCall]], object], recorded: Iterable[Call]
) -> tuple[Word, str]:
    """Pass the agent calls to the user's function, and return a verdict with its reason."""
    calls = [_agent_call(call) for call in recorded if call.f == "call"]
    try:
        returned = function(calls.copy())
    except (Exception, SystemExit) as error:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        text = f"{type(error).__name__}: {str(error) or frame.line:.{REASON_CHARS_MAX}}"
        word = "broken" if isinstance(error, AssertionError) else "unknown"
        return word, f"{text} ({frame.name}, line {frame.lineno})"
    if returned is False:
        return "broken", "the function returned False"
    if returned is not None and returned is not True:
        return "unknown", f"the function must assert or return a bool, not {returned!r:.80}"
    count = sum(call.is_examined for call in calls)
    if not count:
        return "unknown", "nothing was examined: the function read no call's `result` or `error`"
    return "held", f"the function examined {count} of {len(calls)} calls"
