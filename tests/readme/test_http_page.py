"""The page about the admin API names every operation, with its parameters."""

from __future__ import annotations

import re

import pytest

from quorate.hosts.admin.operation import Operation
from quorate.hosts.admin.server import OPERATIONS
from tests.tidy.source import ROOT

PAGE = (ROOT / "docs" / "http-api.md").read_text(encoding="utf-8")
ROW = re.compile(r"^\| ([A-Z]+) \| `(/.*?)` \| .+? \| (.*?) ?\|$", flags=re.MULTILINE)
NAMED = re.compile(r"(?:^|, |^body )`([\w-]+)`")
TOLD = {(method, path): text for method, path, text in ROW.findall(PAGE)}


def place(operation: Operation) -> tuple[str, str]:
    return operation.method, operation.path.replace("+}", "}")


def test_every_operation_is_there() -> None:
    assert set(TOLD) == set(map(place, OPERATIONS))


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda one: one.identifier)
def test_its_parameters_are_those_of_the_page(operation: Operation) -> None:
    text = TOLD[place(operation)]
    body, _, rest = text.partition("; ") if text.startswith("body ") else ("", "", text)
    assert all(name in str(operation.body) for name in NAMED.findall(body))
    given = [one.name for one in operation.parameters if one.where != "path"]
    assert NAMED.findall(rest) == [name for name in given if name != "timeout"]
