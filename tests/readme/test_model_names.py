"""Checks that examples name only models that the installed client libraries list as current."""

import re

import pytest
from anthropic._data.deprecated_models import DEPRECATED_MODELS
from pydantic_ai.models import known_model_names

from tests.readme.pages import PAGES
from tests.tidy.source import ROOT

NAME = re.compile(r"\b(?:claude|gpt|gemini)-[a-z0-9][a-z0-9.-]*[a-z0-9]")


def outdated(text):
    """Pydantic AI drops a model from its list when the provider retires it."""
    known = {
        name.partition(":")[2]
        for name in known_model_names()
        if name.startswith(("anthropic:", "openai:", "google:"))
    }
    return sorted(set(NAME.findall(text)) - (known - set(DEPRECATED_MODELS)))


def test_no_example_names_a_retired_or_deprecated_model():
    sources = [path for part in ("examples", "hosts") for path in (ROOT / part).rglob("*.py")]
    files = [*PAGES, *sources, *(ROOT / "quorate").glob("*.py*")]
    texts = {str(path.relative_to(ROOT)): path.read_text(encoding="utf-8") for path in files}
    named = {path: outdated(text) for path, text in texts.items() if NAME.search(text)}
    assert named, "the manual should name a real model"
    assert not {path: names for path, names in named.items() if names}


@pytest.mark.parametrize("name", ["claude-2.1", *DEPRECATED_MODELS])
def test_an_outdated_name_is_found(name):
    assert outdated(f'model = "anthropic:{name}".') == [name]
