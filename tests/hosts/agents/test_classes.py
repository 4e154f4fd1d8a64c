"""Mistakes in an agent class are reported when the class is registered."""

import sys
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.core.errors import UnknownClass, UsageError
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model import classes as checked
from quorate.hosts.agents.model.classes import AgentBaseTypes, AgentClass, Classes

BASE = AgentBaseTypes(quorate.Agent, AgentProxy)


class Cart(quorate.Agent):
    version = 3

    async def on_start(self) -> None: ...

    async def add(self, sku: str) -> str:
        return sku

    @quorate.shared
    async def total(self) -> int:
        return 1

    def plain(self) -> int:
        return 2

    async def _private(self) -> None: ...


def inspect_class(cls: object) -> AgentClass:
    return checked.inspect_class(cls, BASE)


def test_the_table_of_a_class() -> None:
    found = inspect_class(Cart)
    assert found.kind == f"{__name__}:Cart"
    assert {name: (m.shared, m.waits) for name, m in found.methods.items()} == {
        "add": (False, True),
        "total": (True, True),
        "plain": (False, False),
    }
    assert found.overrides == {"on_start"}


def test_the_error_for_an_unknown_method_lists_the_known_ones() -> None:
    with pytest.raises(UsageError, match="no method 'totl'; did you mean 'total'"):
        inspect_class(Cart).method("totl")


@pytest.mark.parametrize(
    ("name", "value", "says"),
    [
        ("partition", "pause", "pause_minority"),
        ("consistency", "weak", "strong, session, eventual"),
        ("mailbox_messages_max", 0, "above 0"),
        ("idle_after_s", -1, "above 0 or None"),
        ("migration", "teleport", "checkpoint_restore"),
        ("kind", "bad\x00kind", "printable"),
    ],
)
def test_an_invalid_class_option_is_refused_at_once(name: str, value: Any, says: str) -> None:
    cls = type("Wrong", (quorate.Agent,), {name: value, "__module__": __name__})
    with pytest.raises(UsageError, match=says):
        inspect_class(cls)


def test_hooks_wait_and_messages_answer_once() -> None:
    plain_hook = type("Hook", (quorate.Agent,), {"on_start": lambda self: None})
    with pytest.raises(UsageError, match="on_start must be an async method"):
        inspect_class(plain_hook)

    class Stream(quorate.Agent):
        def numbers(self) -> Any:
            yield 1

    with pytest.raises(UsageError, match="generator"):
        inspect_class(Stream)
    with pytest.raises(UsageError, match="not a subclass of"):
        inspect_class(int)


def test_twice_the_same_class_is_no_error_and_two_of_one_kind_are() -> None:
    classes = Classes(BASE)
    assert classes.register(Cart) is classes.register(f"{__name__}:Cart")
    other = type("Other", (quorate.Agent,), {"kind": f"{__name__}:Cart"})
    with pytest.raises(UsageError, match="already"):
        classes.register(other)
    assert classes.versions() == {f"{__name__}:Cart": 3}


@pytest.mark.parametrize("path", ["nowhere:Cart", f"{__name__}:Nobody", "Cart", "json:dumps"])
def test_a_class_that_cannot_be_loaded_is_reported_as_unknown(path: str) -> None:
    with pytest.raises(UnknownClass, match="class"):
        Classes(BASE).register(path)
    with pytest.raises(UnknownClass, match="no class 'x' is registered"):
        Classes(BASE).find("x")


@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("ask", "proxies reserve the name `ask`"),
        ("tell", "proxies reserve the name `tell`"),
        ("options", "proxies reserve the name `options`"),
        ("state", "Agent already defines `state`"),
        ("stop", "Agent already defines `stop`"),
    ],
)
def test_a_method_that_nobody_could_call_is_refused(name: str, says: str) -> None:
    async def method(self: Any) -> None: ...

    cls = type("Wrong", (quorate.Agent,), {name: method, "__module__": __name__})
    with pytest.raises(UsageError, match=says):
        inspect_class(cls)


def test_strangers_name_a_class_that_was_given_by_its_kind_or_its_path() -> None:
    classes = Classes(BASE)
    assert classes.given(f"{__name__}:Cart") is None  # it is loaded, and was not given
    found = classes.register(Cart)
    assert classes.given(found.kind) is classes.given(f"{__name__}:Cart") is found
    named = classes.register("tests.hosts.agents.sample_agents:Shop")
    assert (
        classes.given("tests.hosts.agents.sample_agents:Shop")
        is classes.given("people.Shop")
        is named
    )


def write_modules(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`stranger_module` has an agent, `leaving_module` ends the process that imports it."""
    text = "import quorate\nclass Guest(quorate.Agent):\n    async def hi(self): ...\n"
    (folder / "stranger_module.py").write_text(text)
    (folder / "leaving_module.py").write_text("import sys\nsys.exit('no main guard')\n")
    monkeypatch.syspath_prepend(folder)


def test_nothing_is_imported_for_strangers_unless_the_host_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_modules(tmp_path, monkeypatch)
    classes = Classes(BASE)
    assert classes.given("stranger_module:Guest") is None
    assert "stranger_module" not in sys.modules
    classes.any = True
    found = classes.given("stranger_module:Guest")
    assert found is not None and found.kind == "stranger_module:Guest"
    assert classes.given("nothing") is None
    del sys.modules["stranger_module"]


def test_a_module_that_ends_the_process_is_a_class_that_cannot_be_loaded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_modules(tmp_path, monkeypatch)
    with pytest.raises(UnknownClass, match="SystemExit: no main guard"):
        Classes(BASE).register("leaving_module:Guest")
