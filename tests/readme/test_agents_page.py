"""The page about agents: it has every option of a class with its default, and every hook."""

import inspect
import re

import quorate
from tests.tidy.source import ROOT

PAGE = (ROOT / "docs/reference/agents.md").read_text(encoding="utf-8")


def section(title: str) -> str:
    """The text under a heading."""
    return PAGE.split(f"### {title}\n", 1)[1].split("\n#", 1)[0]


def test_every_option_of_a_class_is_there_with_its_default() -> None:
    documented = re.findall(r"^\| `(\w+)` \| `(.+?)` \|", section("Options"), flags=re.MULTILINE)
    hints = {
        name: hint
        for cls in quorate.Agent.__mro__
        for name, hint in inspect.get_annotations(cls).items()
        if "ClassVar" in str(hint)
    }
    assert {name: default.replace('"', "'") for name, default in documented} == {
        name: repr(getattr(quorate.Agent, name)) for name in hints
    }


def test_every_hook_is_there_with_its_arguments() -> None:
    documented = set(re.findall(r"^\| `(\w+\(.*?\))` \|", section("Hooks"), flags=re.MULTILINE))
    hooks = {
        f"{name}({', '.join(list(inspect.signature(hook).parameters)[1:])})"
        for name, hook in inspect.getmembers(quorate.Agent, inspect.isfunction)
        if name.startswith("on_") or name == "check_state"
    }
    assert documented == hooks
