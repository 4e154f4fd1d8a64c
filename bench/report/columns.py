"""Formats numbers, and defines the columns that several tables share. A missing value is a dash."""

import math

from quorate.bench.report.blocks import Column
from quorate.bench.report.lookup import divided, metric
from quorate.bench.report.summary_stats import spread_percent


def number(value: float | None, digits: int = 0) -> str:
    """Format a number with thousands separators."""
    if value is None or math.isnan(value):
        return "-"
    return f"{value:,.{digits}f}"


def small(value: float) -> str:
    """Format a number with at least three digits, for milliseconds and the like."""
    return number(value, 2 if value < 10 else 1 if value < 100 else 0)


def label(head: str, template: str) -> Column:
    """Return a column that fills a `str.format` template with the fields of a measurement."""
    return head, template.format_map


def whole(head: str, field: str) -> Column:
    """Return a column that shows a field as a whole number."""
    return head, lambda row: number(metric(row, field))


def figure(head: str, field: str, divisor: float = 1) -> Column:
    """Return a column that shows a field, divided by `divisor`, with at least three digits."""
    return head, lambda row: small(divided(metric(row, field), divisor))


def nonzero(head: str, field: str) -> Column:
    """Return a column for a count of problems, which is blank if there were none."""
    return head, lambda row: str(row[field] or "")


RATE = whole("per s", "ops_per_s")
SPREAD: Column = "spread", lambda row: f"{number(spread_percent(row['ops_per_s_each']))} %"
LATENCY_MS = figure("p50 ms", "p50_us", 1000), figure("p99 ms", "p99_us", 1000)
ERRORS = nonzero("errors", "errors")
