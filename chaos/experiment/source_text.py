"""The text of an experiment file: its values, the line of each, and the mistakes found in it."""

import re
import tomllib
from bisect import bisect_left
from collections.abc import Generator, Iterable, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from quorate.core.errors import ConfigError, UsageError
from quorate.hosts.settings.config import suggestion
from quorate.hosts.settings.text_files import decode_text, read_bytes

Place = tuple[str | int, ...]
"""The keys and list positions that lead to a value."""

MISTAKES_SHOWN_MAX: Final = 50
TOKEN: Final = re.compile(
    r"(?P<skip>\s+|#[^\n]*)"
    r'|"""(?:\\.|[^\\])*?"{3,5}'
    r"|'''.*?'{3,5}"
    r'|"(?:\\.|[^"\\])*"'
    r"|'[^']*'"
    r"|\d{4}-\d\d-\d\d[ Tt]\d\d:[\w:.+-]+"
    r"|[][{}=,]"
    r"""|[^][{}=,\s#"']+""",
    re.DOTALL,
)


class ExperimentError(UsageError):
    """An experiment file has mistakes. The message has one `file:line: text` line for each."""


class Source:
    """A parsed TOML file that collects mistakes, so that all of them are reported together.

    Raises:
        ExperimentError: The file cannot be read, or is not TOML.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = path
        self._mistakes: list[tuple[int, str]] = []
        what = f"{path}: the file"
        try:
            text = decode_text(read_bytes(path, what), what)
        except ConfigError as error:
            raise ExperimentError(str(error)) from error
        try:
            self.values: dict[str, Any] = tomllib.loads(text)
            self._lines = _Scanner(text).lines()
        except (ValueError, RecursionError) as error:
            at = re.search(r"at line (\d+)", str(error))
            line = int(at[1]) if at else text.rstrip().count("\n") + 1
            raise ExperimentError(f"{path}:{line}: invalid TOML: {error}") from error

    def line(self, place: Place) -> int:
        """Return the line of a value. For a missing value, return the line of its table."""
        while place and place not in self._lines:
            place = place[:-1]
        return self._lines.get(place, 1)

    def report(self, place: Place, text: str) -> None:
        """Record a mistake."""
        self._mistakes.append((self.line(place), text))

    @contextmanager
    def at(self, *place: str | int) -> Generator[None]:
        """Record an error that the block raises as a mistake at `place`, and continue after it."""
        try:
            yield
        except (UsageError, OverflowError) as error:
            self.report(place, str(error))

    def check_keys(self, place: Place, table: Mapping[str, Any], known: Iterable[str]) -> None:
        """Report the keys of a table that are not `known`."""
        names = list(known)
        for key in table:
            if key not in names:
                self.report((*place, key), f"unknown key {key!r}{suggestion(key, names)}")

    def raise_mistakes(self) -> None:
        """Raise `ExperimentError` if any mistake was recorded."""
        found = sorted(dict.fromkeys(self._mistakes), key=lambda mistake: mistake[0])
        lines = [f"{self.path}:{line}: {text}" for line, text in found[:MISTAKES_SHOWN_MAX]]
        if len(found) > len(lines):
            lines.append(f"and {len(found) - len(lines)} more mistakes")
        if lines:
            raise ExperimentError("\n".join(lines))


class _Scanner:
    """Finds the line of every value in valid TOML, which `tomllib` does not record."""

    def __init__(self, text: str) -> None:
        self._ends = [end.start() for end in re.finditer("\n", text)]
        self._tokens = [token for token in TOKEN.finditer(text) if not token["skip"]][::-1]
        self._lines: dict[Place, int] = {}
        self._counts: dict[Place, int] = {}

    def lines(self) -> dict[Place, int]:
        table: Place = ()
        while self._tokens:
            if self._take("["):
                table = self._header()
            else:
                self._pair(table)
        return self._lines

    def _take(self, text: str) -> bool:
        found = self._tokens[-1][0] == text
        if found:
            self._tokens.pop()
        return found

    def _line(self) -> int:
        return bisect_left(self._ends, self._tokens[-1].start()) + 1

    def _mark(self, place: Place, line: int) -> None:
        for length in range(1, len(place) + 1):
            self._lines.setdefault(place[:length], line)

    def _key(self, end: str) -> list[str]:
        text = ""
        while not self._take(end):
            text += self._tokens.pop()[0]
        names: list[str] = []
        value: Any = tomllib.loads(f"{text} = 0")
        while value:
            ((name, value),) = value.items()
            names.append(name)
        return names

    def _header(self) -> Place:
        line, is_list = self._line(), self._take("[")
        *parents, name = self._key("]")
        place: Place = ()
        for parent in parents:
            place = (*place, parent)
            if place in self._counts:
                place = (*place, self._counts[place])
        place = (*place, name)
        if is_list:
            self._take("]")
            self._counts[place] = self._counts.get(place, -1) + 1
            place = (*place, self._counts[place])
        self._mark(place, line)
        return place

    def _pair(self, table: Place) -> None:
        self._value((*table, *self._key("=")))

    def _value(self, place: Place) -> None:
        self._mark(place, self._line())
        first, index = self._tokens.pop()[0], 0
        while first == "[" and not self._take("]"):
            self._value((*place, index))
            self._take(",")
            index += 1
        while first == "{" and not self._take("}"):
            self._pair(place)
            self._take(",")
