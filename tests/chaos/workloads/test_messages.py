"""The messages workload: each number is received once and in order, and every answered request is
recorded.
"""

from typing import Any

import pytest

from quorate.chaos.workloads.messages import check_messages
from tests.chaos.workloads.written import Pen


def two_tells(heard: list[int], requests: list[str]) -> Pen:
    """`ann` tells `bob` twice."""
    pen = Pen()
    for request in ("r1", "r2"):
        pen.ok("c", "tell", "ann", [request, ["bob"]], 1)
    ann: dict[str, Any] = {"requests": requests, "told": {"bob": 2}, "heard": {}}
    bob: dict[str, Any] = {"requests": [], "told": {}, "heard": {"ann": heard}}
    pen.ok("c", "books", None, None, {"ann": ann, "bob": bob})
    return pen


@pytest.mark.parametrize(
    ("heard", "requests", "verdict"),
    [
        ([1, 2], ["r1", "r2"], "held"),
        ([1], ["r1", "r2"], "broken"),
        ([1, 2, 2], ["r1", "r2"], "broken"),
        ([2, 1], ["r1", "r2"], "broken"),
        ([1, 2, 3], ["r1", "r2"], "broken"),
        ([1, 2], ["r1"], "broken"),
        ([1, 2], ["r1", "r2", "r2"], "broken"),
    ],
)
def test_the_agents_records_are_checked(
    heard: list[int], requests: list[str], verdict: str
) -> None:
    assert check_messages(two_tells(heard, requests).history()).verdict == verdict


def test_books_that_nobody_read_are_no_pass() -> None:
    pen = Pen()
    pen.ok("c", "tell", "ann", ["r1", ["bob"]], 1)
    assert check_messages(pen.history()).verdict == "unknown"
