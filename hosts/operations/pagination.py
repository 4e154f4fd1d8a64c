"""Cuts the results of list operations into pages."""

from collections.abc import Callable, Iterable
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from quorate.core.calls.pagination import PageBudget, cut

LIST_BYTES_MAX: Final = 4 << 20
"""The size limit for the rows of one page, measured before JSON encoding."""


class Page(Struct, kw_only=True):
    """The base of a paginated response. A subclass adds the field that holds the rows."""

    more: bool
    after: Annotated[
        str | None, Meta(description="The `after` value for the next page; null on the last page")
    ]


def cursor(after: str | None) -> dict[str, Any]:
    """Return the fields of `Page`. `after` is the cursor of the next page, if there is one."""
    return {"more": bool(after), "after": after or None}


def budget(limit: int) -> PageBudget:
    """Return the room for rows in one response."""
    return PageBudget(limit, LIST_BYTES_MAX)


def fitting[T](
    rows: Iterable[T], limit: int, size: Callable[[T], int] | None = None
) -> tuple[list[T], bool]:
    """Return the rows that fit into one response, and whether any were omitted."""
    return cut(rows, limit, LIST_BYTES_MAX, size)


def first_of(
    name: str, found: Iterable[Any], limit: int, *, key: str = "name", more: bool = False
) -> dict[str, Any]:
    """Return a page with as many of `found` as fit.

    Args:
        name: The field that holds the rows.
        found: Strings, or dicts with the field `key`. A row beyond `limit` shows that more follow.
        limit: The maximum number of rows.
        key: The field that is the cursor for the next page.
        more: Whether more rows follow after all of `found`.
    """
    rows, is_cut = fitting(found, limit)
    last: Any = rows[-1] if rows and (more or is_cut) else ""
    return {name: rows, **cursor(last if isinstance(last, str) else last[key])}
