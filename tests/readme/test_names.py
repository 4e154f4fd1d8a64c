"""Every public name appears in the manual."""

import re

import pytest

import quorate
from quorate.core.calls.public_api import internal_names
from tests.readme.pages import PAGES


def code(text: str) -> set[str]:
    """All words that a page sets as code."""
    fenced = re.findall(r"^```.*?^```", text, flags=re.MULTILINE | re.DOTALL)
    inline = re.findall(r"`[^`\n]+`", re.sub(r"(?ms)^```.*?^```", "", text))
    return set(re.findall(r"\w+", " ".join(fenced + inline)))


DOCUMENTED = set[str]().union(*(code(page.read_text(encoding="utf-8")) for page in PAGES[1:]))
INSIDE = internal_names(quorate.Host)
OF_A_HOST = {name for name in dir(quorate.Host) if not name.startswith("_")} - INSIDE


@pytest.mark.parametrize("names", [quorate.__all__, OF_A_HOST], ids=["quorate", "quorate.Host"])
def test_every_public_name_is_in_the_manual(names: set[str]) -> None:
    assert set(names) <= DOCUMENTED, sorted(set(names) - DOCUMENTED)
