"""An index of patterns that finds those matching a subject without scanning the rest.

Patterns are indexed by their literal prefix and then by their literal suffix. Only patterns that
share both are compared one by one.
"""

from quorate.core.machine.patterns import Pattern
from quorate.core.structures.prefix_index import PrefixIndex


def _end_of(pattern: Pattern) -> str:
    return pattern.text.rpartition("*")[2][::-1]


class SubjectIndex[T]:
    """Values indexed by pattern. The index is false while it is empty."""

    def __init__(self) -> None:
        self._prefixes: PrefixIndex[str] = PrefixIndex()
        self._ends: dict[str, PrefixIndex[tuple[Pattern, T]]] = {}

    def __bool__(self) -> bool:
        return bool(self._ends)

    def add(self, pattern: Pattern, thing: T) -> None:
        beginning = pattern.literal_prefix
        self._prefixes.add(beginning, beginning)
        self._ends.setdefault(beginning, PrefixIndex()).add(_end_of(pattern), (pattern, thing))

    def remove(self, pattern: Pattern, thing: T) -> None:
        """Remove a value that was added with this pattern."""
        beginning = pattern.literal_prefix
        ends = self._ends[beginning]
        ends.remove(_end_of(pattern), (pattern, thing))
        if not ends:
            del self._ends[beginning]
            self._prefixes.remove(beginning, beginning)

    def of(self, subject: str) -> list[T]:
        return [
            thing
            for beginning in self._prefixes.of(subject)
            for pattern, thing in self._ends[beginning].of(subject[::-1])
            if pattern.matches(subject)
        ]

    def all(self) -> list[T]:
        return [thing for ends in self._ends.values() for _, thing in ends.all()]
