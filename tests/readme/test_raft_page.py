"""The page about Raft names each hazard once, and where it is closed is in the code."""

import re

import pytest

from tests.tidy.source import ROOT

PAGE = (ROOT / "docs/internals/raft.md").read_text(encoding="utf-8")
ROWS = re.findall(r"^\| (S\d+) \| .+ \| (.+?) \|$", PAGE, flags=re.MULTILINE)
PLACES = sorted({place for _, cell in ROWS for place in re.findall(r"`(.+?)`", cell)})


def test_every_hazard_has_its_row() -> None:
    assert [name for name, _ in ROWS] == [f"S{number}" for number in range(1, 18)]


@pytest.mark.parametrize("place", PLACES)
def test_where_it_is_closed_is_there(place: str) -> None:
    if "/" in place:
        assert (ROOT / place).is_dir()
        return
    file, _, function = place.partition(".")
    text = (ROOT / "core" / "raft" / f"{file}.py").read_text(encoding="utf-8")
    assert not function or f"def {function}(" in text
