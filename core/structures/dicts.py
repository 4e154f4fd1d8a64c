"""Operations on plain dictionaries that serve as bounded tables or as counters."""

from collections.abc import Mapping
from typing import Any


def drop_oldest(table: dict[Any, Any], entries_max: int) -> None:
    """Delete the entries that were inserted first, until at most `entries_max` remain."""
    while len(table) > entries_max:
        del table[next(iter(table))]


def without_empty[K, V](table: Mapping[K, V]) -> dict[K, V]:
    """Return the entries whose values are not empty or zero."""
    return {key: value for key, value in table.items() if value}


def totals(counts: Mapping[Any, int]) -> dict[str, Any]:
    """Return counters under the names that statistics use, which end in `_total`."""
    return {f"{name}_total": count for name, count in counts.items()}
