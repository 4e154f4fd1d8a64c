"""The layout of text tables."""

import pytest

from quorate.core.structures.text_table import table_lines

ROWS = [("name", "n", "note"), ("a", "1,000", "")]


def test_columns_are_aligned_without_trailing_spaces() -> None:
    assert table_lines(ROWS) == ["name  n      note", "a     1,000"]
    assert table_lines([]) == []


def test_a_table_can_have_a_rule_another_gap_and_columns_that_are_aligned_right() -> None:
    lines = table_lines(ROWS, right=[1], gap=1, rule=True)
    assert lines == ["name     n note", "---- ----- ----", "a    1,000"]


def test_a_short_row_is_an_error() -> None:
    with pytest.raises(ValueError, match="shorter"):
        table_lines([*ROWS, ("b",)])
