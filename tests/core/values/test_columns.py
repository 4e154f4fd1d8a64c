"""Long columns are checked without Python code for each item, and with the same verdict."""

import datetime as dt
import math
from collections import UserString
from enum import StrEnum
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values import codec, value_checks
from quorate.core.values.value_checks import VALUE_DEPTH_MAX, fits
from tests.amounts import amount
from tests.core.values.any_value import VALUES, nested

ROWS = 40
NOON = dt.datetime(2026, 1, 1, 12)


class Key(StrEnum):
    A = "a"


class Plain:
    def __init__(self):
        self.a = object()


ODD_CELLS = [
    *(object(), {1}, Key.A, 1 << 64, 1 << 4096, NOON, bytearray(1), vars(Plain())),
    *({Key.A: 1}, {UserString("a"): 1}, {1: 1}, {(1, 2): 1}, {"a" * 30: object()}),
    *(nested(1, levels) for levels in range(VALUE_DEPTH_MAX - 3, VALUE_DEPTH_MAX + 1)),
]
USUAL_CELLS = [1, 1.5, "a", None, [1], (), {"a": 1}]


def tables(usual, odd):
    """Yield tables of each shape that have one odd cell."""
    cells = [*[usual] * ROWS, odd]
    yield cells
    yield [[1, cell] for cell in cells]
    yield [{"id": 1, "cell": cell} for cell in cells]
    yield [{"id": 1, "cell": cell} for cell in cells[1:]] + [{}, {"other": [usual]}]


def check_verdicts(usual, odd):
    for table in tables(usual, odd):
        verdict = fits(table, VALUE_DEPTH_MAX)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(value_checks, "_LONG_COLUMN_ITEMS", math.inf)
            assert verdict == fits(table, VALUE_DEPTH_MAX)


def test_one_odd_cell_gives_the_verdict_of_the_walk_over_each_item():
    for usual in USUAL_CELLS:
        for odd in ODD_CELLS:
            check_verdicts(usual, odd)


@settings(max_examples=amount(100, soak=2000))
@given(st.sampled_from(USUAL_CELLS) | VALUES, VALUES)
def test_any_table_gives_the_verdict_of_the_walk_over_each_item(usual, odd):
    check_verdicts(usual, odd)


def test_injected_bug_keys_that_are_skipped_unseen(monkeypatch):
    monkeypatch.setattr(
        value_checks,
        "get_referents",
        lambda *rows: [
            part for row in rows for part in (row.values() if type(row) is dict else row)
        ],
    )
    with pytest.raises(AssertionError):
        check_verdicts({"a": 1}, {UserString("a"): 1})


@pytest.mark.parametrize(
    "row", ["a" * (2 << 20), {"a" * (2 << 20): 1}, {"a": "a" * (2 << 20)}, [0] * 30_000], ids=len
)
def test_a_column_that_repeats_one_large_row_is_refused(row):
    with pytest.raises(LimitExceeded):
        codec.encode_value([row] * ROWS)


def test_a_column_that_contains_itself_is_refused():
    column = []
    column += [column] * ROWS
    with pytest.raises(LimitExceeded):
        codec.encode_value(column)


@pytest.mark.parametrize("zone", [None, dt.UTC, ZoneInfo("Europe/Paris")], ids=str)
def test_valid_times_need_no_walk_that_records_paths(zone, monkeypatch):
    monkeypatch.setattr(value_checks, "_children", None)
    table = [{"at": NOON.replace(tzinfo=zone)}] * ROWS
    back = codec.decode_value(codec.encode_value(table))
    assert back == table and back[0]["at"].tzinfo == zone


def test_an_offset_with_microseconds_is_still_refused():
    zone = dt.timezone(dt.timedelta(hours=1, microseconds=1))
    with pytest.raises(UsageError, match="whole seconds"):
        codec.encode_value([NOON, NOON.replace(tzinfo=zone)])
