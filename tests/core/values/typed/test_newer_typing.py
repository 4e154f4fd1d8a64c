"""The annotations and imports of Python 3.15 are honoured or refused, and never give a dict."""

import collections
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING, Never, ReadOnly, TypedDict, Unpack

import pytest

from quorate import WrongType
from quorate.core.values import typed
from quorate.core.values.typed.type_hints import function_hints
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.agents.model.topic_messages import value_type_of
from quorate.hosts.queues.handler_runner import Stage
from quorate.hosts.user_code import remote_errors
from quorate.hosts.user_code.failures import as_agent_error

if TYPE_CHECKING:
    from shop import Invoice

    from quorate import Message


@dataclass(frozen=True)
class Order:
    cents: int


class Open(TypedDict, extra_items=Order):
    count: ReadOnly[int]


class Closed(TypedDict, extra_items=Never):
    order: Order


@dataclass
class Box[T = Order]:
    item: T


@dataclass
class Row[*Ts]:
    items: tuple[*Ts]


class Orders(list[Order]):
    pass


class Index[T](dict[str, T]):
    pass


type Many[T = Order] = list[T]
type Counted[*Ts] = tuple[int, *Ts]
PLAIN, ORDER = {"cents": 1}, Order(1)


@pytest.mark.parametrize(
    ("annotation", "plain", "expected"),
    [
        (Open, {"count": 1, "first": PLAIN}, {"count": 1, "first": ORDER}),
        (Closed, {"order": PLAIN}, {"order": ORDER}),
        (Box, {"item": PLAIN}, Box(ORDER)),
        (Box[int], {"item": 1}, Box(1)),
        (Row[Order, int], {"items": [PLAIN, 1]}, Row((ORDER, 1))),
        (Many, [PLAIN], [ORDER]),
        (Counted[Order, Order], [1, PLAIN, PLAIN], (1, ORDER, ORDER)),
        (tuple[int, *tuple[Order, ...], str], [1, PLAIN, PLAIN, "a"], (1, ORDER, ORDER, "a")),
        (tuple[int, Unpack[tuple[Order, ...]]], [1], (1,)),  # noqa: UP044
        (tuple[*tuple[Order, int]], [PLAIN, 1], (ORDER, 1)),
        (Orders, [PLAIN], [ORDER]),
        (Index[Order], {"a": PLAIN}, {"a": ORDER}),
    ],
)
def test_an_annotation_is_honoured_by_a_read_and_by_a_call(annotation, plain, expected):
    assert typed.read(plain, annotation, "it") == expected
    assert typed.reader(annotation)(plain) == expected


def test_a_variadic_tuple_needs_its_fixed_items():
    with pytest.raises(WrongType, match="length 2, got 1"):
        typed.read([1], tuple[int, *tuple[Order, ...], str], "it")


async def send(invoice: Invoice, many: list[Invoice] | None, queue: collections.deque[Order]): ...


@pytest.mark.parametrize("name", ["invoice", "many", "queue"])
def test_a_type_that_cannot_be_rebuilt_refuses_only_dicts(name):
    read = typed.reader(function_hints(send)[name])
    assert read(["id-7"]) == ["id-7"]
    with pytest.raises(ValueError, match=r"TYPE_CHECKING|deque cannot"):
        read([PLAIN])


def test_a_job_handler_gets_no_dict_for_such_a_type():
    with pytest.raises(ValueError, match="'Invoice' does not exist"):
        Stage(send).read(PLAIN)


def test_a_handler_gets_its_type_if_message_is_only_for_the_type_checker():
    async def ship(message: Message[Order]): ...

    assert typed.read(PLAIN, value_type_of(ship), "it") == ORDER


def catches_the_first_error(folder, monkeypatch, module):
    (folder / f"{module}.py").write_text("class Declined(Exception): ...")
    monkeypatch.syspath_prepend(folder)
    parts = error_parts(as_agent_error(ValueError("no funds")))
    parts[3]["classes"] = [f"{module}.Declined"]
    program = {}
    source = f"lazy from {module} import Declined\ndef declined(): return Declined"
    exec(source, program)  # tidy-ok: a lazy import must be at the top of a module
    assert module not in sys.modules
    error = error_of(parts)
    return isinstance(error, program["declined"]())


def test_a_lazily_imported_exception_matches_its_first_error(tmp_path, monkeypatch):
    assert catches_the_first_error(tmp_path, monkeypatch, "lazy_payments")
    monkeypatch.setattr(remote_errors, "load_lazily_imported", lambda name: False)
    assert not catches_the_first_error(tmp_path, monkeypatch, "late_payments")
