"""What annotations do to arguments, answers and exceptions."""

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest

from quorate.core.errors import AgentError, UsageError
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.agents.model.signatures import signature_of
from quorate.hosts.user_code.failures import as_agent_error

if TYPE_CHECKING:
    from nowhere import Nothing


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Order:
    sku: str
    colour: Colour = Colour.RED


class Shop:
    def plain(self, sku: str, *, qty: int = 1) -> dict[str, int]: ...
    def bare(self, sku, qty): ...
    def unknown(self, order: Order, nothing: Nothing) -> Order: ...
    def take(
        self, order: Order, qty: int, *more: int, tags: set[str], note: Any = None
    ) -> Order: ...


TAKE = signature_of(Shop.take, "shop.take")


@pytest.mark.parametrize("method", [Shop.plain, Shop.bare])
def test_plain_signatures_need_no_conversion(method):
    assert signature_of(method, "it") is None


def test_an_unknown_name_affects_only_its_own_parameter():
    signature = signature_of(Shop.unknown, "it")
    assert signature.read(({"sku": "tea"}, ["a", 1]), {}) == ((Order("tea"), ["a", 1]), {})
    assert signature.made({"sku": "tea"}) == Order("tea")


@pytest.mark.parametrize(
    ("args", "kwargs"),
    [
        (({"sku": "tea"}, 2, 3), {"tags": ["a", "a"]}),
        ((), {"order": {"sku": "tea", "colour": "red"}, "qty": 2, "tags": ["a"]}),
    ],
)
def test_arguments_become_what_the_method_says(args, kwargs):
    given, named = TAKE.read(args, kwargs)
    assert [*given, named.get("order")][0] == Order("tea")
    assert named["tags"] == {"a"}
    assert TAKE.made({"sku": "tea"}) == Order("tea")


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (("tea",), "shop.take: the argument 'order': .*object"),
        (({"sku": 3},), r"'order': .*\$.sku"),
    ],
)
def test_a_wrong_argument_is_refused_at_the_caller(args, why):
    with pytest.raises(UsageError, match=why):
        TAKE.check(args, {})
    TAKE.check((Order("tea"),), {"tags": {"a"}})


class SoldOut(Exception):
    def __init__(self, sku, left):
        super().__init__(f"no {sku}")
        self.sku, self.left = sku, left


def raised(error):
    try:
        raise error
    except Exception as caught:
        return as_agent_error(caught)


def test_an_exception_is_found_as_what_it_was():
    error = error_of(error_parts(raised(SoldOut("tea", 3))))
    assert isinstance(error, AgentError) and isinstance(error, SoldOut)
    assert (error.sku, error.left, error.text) == ("tea", 3, "no tea")
    assert str(error) == f"{__name__}.SoldOut: no tea" and "raise error" in error.traceback
    assert type(error).__name__ == "AgentError"


@pytest.mark.parametrize(
    "name",
    ["", "nowhere.Gone", "os.system", "SystemExit", "StopIteration", "ExceptionGroup", "a..b", "."],
)
def test_a_class_that_is_not_known_here_is_an_agent_error(name):
    error = error_of(["AgentError", "text", "not_applied", {"type": name, "attributes": b"\xff"}])
    assert type(error) is AgentError and error.type == name
