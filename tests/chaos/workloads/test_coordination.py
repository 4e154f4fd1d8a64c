"""The checkers for limits and barriers, on borderline histories."""

import pytest

from quorate.chaos.workloads.barriers import BarriersWorkload
from quorate.chaos.workloads.limits import LimitsWorkload
from tests.chaos.workloads.written import Pen


@pytest.mark.parametrize(
    ("used", "took_s", "word"),
    [(30, 1.9, "held"), (31, 1.9, "broken"), (31, 2.1, "unknown"), (0, 0, "unknown")],
)
def test_the_verdict_on_a_second_take_depends_on_its_usage_and_duration(
    used: int, took_s: float, word: str
) -> None:
    pen = Pen()
    pen.ok("a", "take", "tight", 30, 30)
    pen.begin("b", "take", "tight", 40)
    pen.wait(took_s)
    pen.end("b", used)
    assert LimitsWorkload().check(pen.history()).verdict == word


@pytest.mark.parametrize(
    ("events", "word"),
    [("abcABC", "held"), ("abAcBC", "broken"), ("abcdABCD", "broken"), ("abcAB", "held")],
)
def test_callers_come_in_small_letters_and_pass_in_capitals(events: str, word: str) -> None:
    pen = Pen()
    for letter in events:
        if letter.islower():
            pen.begin(letter, "wait", "one")
        else:
            pen.end(letter.lower(), 0)
    assert BarriersWorkload().check(pen.history()).verdict == word
