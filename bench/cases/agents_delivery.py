"""Measures the cost of each delivery guarantee for messages between agents.

An operation is a turn that sends a message to another agent on the same host. It is timed from the
call until the recipient's method runs, so no guarantee can defer delivery. The baselines are plain
calls and a turn with a 100-byte strong write, in the same processes.
"""

from __future__ import annotations

from quorate.bench.cases.agents_state import Case, ask_cases
from quorate.bench.cases.context import Context

OPS = {
    "strong turn": "strong",
    "tell, at_most_once": "tell_at_most_once",
    "tell, at_least_once": "tell_at_least_once",
    "tell, exactly_once": "tell_exactly_once",
    "ask": "ask",
    "ask, exactly_once": "once",
}
CALLERS = {"one caller": 1, "200 callers": 200}
CASES = tuple(
    Case(f"{what}, {callers}", op, count)
    for what, op in OPS.items()
    for callers, count in CALLERS.items()
)


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    await ask_cases(context, "agents_delivery", CASES)
