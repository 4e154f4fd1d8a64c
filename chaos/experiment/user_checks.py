"""Evaluates the expectation "module:function holds", the user's check of calls or records."""

import ast
import inspect
import sys
import textwrap
import traceback
from collections.abc import Callable, Collection, Generator, Iterable, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import FrameType
from typing import Any

from quorate.chaos.experiment.module_state import Variable, hidden
from quorate.chaos.process.records import Record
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


def agent_calls(recorded: Iterable[Call]) -> list[AgentCall]:
    """Return the calls to agents, none of which has been examined."""
    return [_agent_call(call) for call in recorded if call.f == "call"]


def check(
    function: Callable[[Any], object],
    items: Sequence[AgentCall | Record],
    changed_elsewhere: Collection[Variable] = (),
) -> tuple[Word, str]:
    """Pass the items to the user's function, and return a verdict with its reason."""
    assertions, executed = _assertion_lines(function), set[int]()
    try:
        with hidden(changed_elsewhere), _tracing(function, executed):
            returned = function(list(items))
    except (Exception, SystemExit) as error:
        name = error.name if isinstance(error, NameError | AttributeError) else None
        if any(name == variable for _, variable in changed_elsewhere):
            return "unknown", (
                f"the function cannot see `{name}`, which the hosts changed in their processes: "
                "use `quorate.chaos.record`"
            )
        frame = traceback.extract_tb(error.__traceback__)[-1]
        text = f"{type(error).__name__}: {str(error) or frame.line:.{REASON_CHARS_MAX}}"
        word = "broken" if isinstance(error, AssertionError) else "unknown"
        return word, f"{text} ({frame.name}, line {frame.lineno})"
    if returned is False:
        return "broken", "the function returned False"
    if returned is not None and returned is not True:
        return "unknown", f"the function must assert or return a bool, not {returned!r:.80}"
    count = sum(item.is_examined for item in items)
    noun, details = "call", "`result` or `error`"
    if items and isinstance(items[0], Record):
        noun, details = "record", "`fields`, `process` or `time`"
    if not count:
        return "unknown", f"nothing was examined: the function read no {noun}'s {details}"
    if assertions and returned is None and not assertions & executed:
        return "unknown", "nothing was examined: the function reached none of its assertions"
    return "held", f"the function examined {count} of {len(items)} {noun}s"


def _assertion_lines(function: Callable[[Any], object]) -> set[int]:
    """Return the lines of a function's `assert` statements, except those such as `assert False`."""
    if not inspect.isfunction(function):
        return set()
    try:
        lines, first = inspect.getsourcelines(function)
        tree = ast.parse(textwrap.dedent("".join(lines)))
    except OSError, SyntaxError:
        return set()
    return {
        node.test.lineno + first - 1
        for node in ast.walk(tree)
        if isinstance(node, ast.Assert) and not isinstance(node.test, ast.Constant)
    }


@contextmanager
def _tracing(function: Callable[[Any], object], executed: set[int]) -> Generator[None]:
    """Collect the lines of the function's module that run in the block."""

    def trace(frame: FrameType, event: str, arg: object) -> Any:
        if frame.f_globals.get("__name__") != function.__module__:
            return None
        executed.add(frame.f_lineno)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(before)
