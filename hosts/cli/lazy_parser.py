"""Builds the parser of a single command, since building all takes longer than most commands run."""

from __future__ import annotations

from typing import Any, Self


class LazySubparsers:
    """Wraps the result of `add_subparsers`, and skips every command except `name`."""

    def __init__(self, name: str | None, commands: Any) -> None:
        self._name = name
        self._commands = commands

    def add_parser(self, name: str, **how: Any) -> Any:
        is_wanted = self._name in (None, name)
        return self._commands.add_parser(name, **how) if is_wanted else _NullParser()


class _NullParser:
    """A dummy parser that accepts and ignores every call."""

    def __getattr__(self, name: str) -> Self:
        return self

    def __call__(self, *given: object, **how: object) -> Self:
        return self
