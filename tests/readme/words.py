"""Lists commands and options from the argument parser, to check the tables in the manual."""

from collections.abc import Iterator
from typing import Any, NamedTuple

EVERYWHERE = frozenset(("-h", "--help", "--json", "--admin", "--ca", "--token", "--timeout"))
"""Options common to all commands that query a host. They are documented once."""


class Command(NamedTuple):
    """A runnable command."""

    words: str
    """With its arguments, as `kv get KEY`."""
    options: frozenset[str]
    about: str


def commands(parser: Any, words: str = "", about: str = "") -> Iterator[Command]:
    """Return all runnable commands, in the order in which the help shows them."""
    subparsers = next(
        (one for one in parser._actions if one.dest in SUBCOMMAND_DESTS and one.choices), None
    )
    if subparsers is not None:
        helps = {one.dest: one.help for one in subparsers._choices_actions}
        for name, one in subparsers.choices.items():
            yield from commands(one, f"{words} {name}".strip(), helps.get(name, ""))
        return
    found = [_shown(one) for one in parser._actions if not one.option_strings]
    options = {text for one in parser._actions for text in one.option_strings}
    yield Command(" ".join((words, *found)), frozenset(options - EVERYWHERE), about)


SUBCOMMAND_DESTS = ("command", "verb", "do")


def _shown(argument: Any) -> str:
    """An argument as help shows it."""
    name = argument.metavar or argument.dest.upper()
    return {"?": f"[{name}]", "*": f"[{name} ...]", "+": f"{name} ..."}.get(argument.nargs, name)
