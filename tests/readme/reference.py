"""Generates the manual's tables of operations, commands, settings, errors and metrics.

`make reference` rewrites the pages, and `test_generated_tables.py` fails if they are out of date.
"""

import dataclasses
import inspect
import re
import tomllib
from collections.abc import Callable

import quorate
from quorate.hosts.cli.parser import build
from quorate.hosts.operations import table
from quorate.hosts.operations.operation import Operation
from tests.readme.words import EVERYWHERE, commands
from tests.tidy.source import ROOT

OPERATIONS_HEAD = "| Request and name | Description |\n| --- | --- |\n"
GAPS_HEAD = "| Missing from | Operations |\n| --- | --- |\n"
TRANSPORTS = {"python": "Python", "client": "clients", "command": "the command"}
ERROR_FAMILIES = {
    "Usage errors": quorate.UsageError,
    "Rejected requests": quorate.Refused,
    "Availability errors": quorate.Unavailable,
}
BASE_ERRORS = (*ERROR_FAMILIES.values(), quorate.NotCommitted, quorate.OutcomeUnknown)
"""The page explains these in a table of their own."""


def http_page(text: str) -> str:
    """Replace the first table of each resource's section, and the table of gaps."""
    sections: dict[str, str] = {}
    for resource in table.RESOURCES:
        for operation in table.operations_of(resource):
            title = table.module_of(resource).SECTION
            sections[title] = sections.get(title, OPERATIONS_HEAD) + _row(operation)
    sections["Operations without a method or a command"] = GAPS_HEAD + "".join(_gaps())
    for title, rows in sections.items():
        text = _with_table(text, title, rows)
    return text


def _with_table(text: str, title: str, rows: str) -> str:
    """Replace the first table of a section."""
    found = re.search(rf"^#+ {title}\n(?:[^|#\n].*\n|\n)*((?:\|.*\n)+)", text, re.MULTILINE)
    assert found, f"add a section {title!r} that has a table"
    return text[: found.start(1)] + rows + text[found.end(1) :]


def _row(operation: Operation) -> str:
    def names(*places: str) -> str:
        return ", ".join(f"`{one.name}`" for one in operation.fields if one.where in places)

    body = names("body") and f"body {names('body')}"
    whole = names("whole body") and f"{names('whole body')} as the body"
    parameters = "; ".join(filter(None, (body, whole, names("query", "header"))))
    request = f"{operation.method} `{operation.path.replace('+}', '}')}`"
    about = " ".join(operation.about.split()).removesuffix(".") + "."
    about += f"<br>Parameters: {parameters}." if parameters else ""
    return _cells(f"{request}<br>`{operation.name}`", about)


def _gaps() -> list[str]:
    names: dict[str, list[str]] = {}
    for name, operation in table.operations().items():
        if shown := [word for key, word in TRANSPORTS.items() if key in operation.missing]:
            names.setdefault(", ".join(shown), []).append(f"`{name}`")
    return [
        _cells(_sentence(shown)[:-1], ", ".join(operations))
        for shown, operations in sorted(names.items())
    ]


def command_page(text: str) -> str:
    """Add a row for each new verb, and update the options. Descriptions may be edited by hand."""
    for command in commands(build()):
        name = command.words.split()[0]
        if name not in table.COMMANDS:
            continue
        options = ", ".join(f"`{one}`" for one in sorted(command.options))
        row = re.search(rf"^\| `{re.escape(command.words)}` \| (.+?) \|(.*)\|\n", text, re.M)
        if row is None:
            siblings = list(re.finditer(rf"^\| `{name}[ `].*\n", text, re.MULTILINE))
            assert siblings, f"add the first row of `quorate {name}` by hand"
            new = _cells(f"`{command.words}`", _sentence(command.about), options)
            text = text[: siblings[-1].end()] + new + text[siblings[-1].end() :]
        elif set(re.findall(r"--[a-z-]+", row[2])) - EVERYWHERE != command.options:
            text = text.replace(row[0], _cells(f"`{command.words}`", row[1], options))
    return text


def metrics_page(text: str) -> str:
    """Replace everything after the introduction."""
    text = text.partition("\n## ")[0]
    descriptions = (ROOT / "hosts/server/metric_descriptions.toml").read_text(encoding="utf-8")
    sections = tomllib.loads(descriptions)
    del sections["Internal"]
    for title, metrics in sections.items():
        text += f"\n## {title}\n\n| Metric | Description |\n| --- | --- |\n"
        text += "".join(_cells(f"`{name}`", _sentence(about)) for name, about in metrics.items())
    return text


def hosts_page(text: str) -> str:
    """Replace the table of settings with what the docstring of `Settings` says."""
    attributes = inspect.cleandoc(quorate.Settings.__doc__).partition("Attributes:")[2]
    meanings = dict(re.findall(r"^    (\w+): (.+(?:\n {8}.+)*)", attributes, re.MULTILINE))
    rows = "| Setting | Default | Meaning | See |\n| --- | --- | --- | --- |\n"
    for field in dataclasses.fields(quorate.Settings):
        has_default = field.default not in (dataclasses.MISSING, None, ())
        default = f"`{field.default}`" if has_default else "none"
        rows += _described(text, field.name, default, meanings[field.name])
    return _with_table(text, "All settings", rows)


def errors_page(text: str) -> str:
    """Replace the table of each family with the summaries of its public classes."""
    exported = [getattr(quorate, name) for name in sorted(quorate.__all__)]
    classes = [error for error in exported if inspect.isclass(error)]
    page = text
    for title, family in ERROR_FAMILIES.items():
        rows = "| Error | Also a | Meaning | See |\n| --- | --- | --- | --- |\n"
        for error in classes:
            if issubclass(error, family) and error not in BASE_ERRORS:
                bases = [f"`{base.__name__}`" for base in error.__bases__ if base is not family]
                summary = error.__doc__.partition("\n\n")[0]
                rows += _described(text, error.__name__, ", ".join(bases), summary)
        page = _with_table(page, title, rows)
    return page


def _described(text: str, name: str, detail: str, meaning: str) -> str:
    """Return a row that keeps its last cell, "See", which is written by hand."""
    see = re.search(rf"^\| `{name}` \|(?:[^|]*\|){{2}}([^|]*)\|$", text, re.MULTILINE)
    return _cells(f"`{name}`", detail, " ".join(meaning.split()), see[1].strip() if see else "")


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:].removesuffix('.')}."


def _cells(*cells: str) -> str:
    return "".join(f"| {cell} " if cell else "| " for cell in cells) + "|\n"


PAGES: dict[str, Callable[[str], str]] = {
    "reference/http-api.md": http_page,
    "reference/command-line.md": command_page,
    "reference/hosts.md": hosts_page,
    "reference/errors.md": errors_page,
    "reference/metrics.md": metrics_page,
}

if __name__ == "__main__":
    for page, update in PAGES.items():
        path = ROOT / "docs" / page
        path.write_text(update(path.read_text(encoding="utf-8")), encoding="utf-8")
