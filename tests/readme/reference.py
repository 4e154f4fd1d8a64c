"""Generates the manual's tables of operations, commands and metrics.

`make reference` rewrites the pages, and `test_http_page.py` fails if they are out of date.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable

from quorate.hosts.cli.parser import build
from quorate.hosts.operations import table
from quorate.hosts.operations.operation import Operation
from tests.readme.words import EVERYWHERE, commands
from tests.tidy.source import ROOT

OPERATIONS_HEAD = "| Request and name | Description |\n| --- | --- |\n"
GAPS_HEAD = "| Missing from | Operations | Reason |\n| --- | --- | --- |\n"
TRANSPORTS = {"python": "Python", "client": "Clients", "command": "The command"}


def http_page(text: str) -> str:
    """Replace the first table of each resource's section, and the table of gaps."""
    sections: dict[str, str] = {}
    for resource in table.RESOURCES:
        for operation in table.operations_of(resource):
            title = table.module_of(resource).SECTION
            sections[title] = sections.get(title, OPERATIONS_HEAD) + _row(operation)
    sections["Operations without a method or a command"] = GAPS_HEAD + "".join(_gaps())
    for title, rows in sections.items():
        found = re.search(rf"^## {title}\n(?:[^|#\n].*\n|\n)*((?:\|.*\n)+)", text, re.MULTILINE)
        assert found, f"add a section {title!r} that has a table"
        text = text[: found.start(1)] + rows + text[found.end(1) :]
    return text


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
    rows: list[str] = []
    for transport, shown in TRANSPORTS.items():
        by_reason: dict[str, list[str]] = {}
        for name, operation in table.operations().items():
            if transport in operation.missing:
                by_reason.setdefault(operation.missing[transport], []).append(f"`{name}`")
        rows += (
            _cells(shown, ", ".join(names), _sentence(why)) for why, names in by_reason.items()
        )
    return rows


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
    for title, metrics in tomllib.loads(descriptions).items():
        text += f"\n## {title}\n\n| Metric | Description |\n| --- | --- |\n"
        text += "".join(_cells(f"`{name}`", _sentence(about)) for name, about in metrics.items())
    return text


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:].removesuffix('.')}."


def _cells(*cells: str) -> str:
    return "".join(f"| {cell} " if cell else "| " for cell in cells) + "|\n"


PAGES: dict[str, Callable[[str], str]] = {
    "reference/http-api.md": http_page,
    "reference/command-line.md": command_page,
    "reference/metrics.md": metrics_page,
}

if __name__ == "__main__":
    for page, update in PAGES.items():
        path = ROOT / "docs" / page
        path.write_text(update(path.read_text(encoding="utf-8")), encoding="utf-8")
