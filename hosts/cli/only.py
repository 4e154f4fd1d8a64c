"""The words of one command alone: making all of them takes longer than most commands run. Pure."""

from __future__ import annotations

from typing import Any, Self


class Only:
    """Stands for `commands`, which `add_subparsers` gave, and makes none but `name`."""

    def __init__(self, name: str, commands: Any) -> None:
        self._name = name
        self._commands = commands

    def add_parser(self, name: str, **how: Any) -> Any:
        return self._commands.add_parser(name, **how) if name == self._name else _Unmade()


class _Unmade:
    """Takes whatever a parser is told, and keeps none of it."""

    def __getattr__(self, name: str) -> Self:
        return self

    def __call__(self, *given: object, **how: object) -> Self:
        return self
