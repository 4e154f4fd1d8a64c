"""Names that do not exist at run time, `*args`, `**kwargs` and generic classes."""

from __future__ import annotations  # as programs may, so that string annotations are tested

import functools
from dataclasses import dataclass
from decimal import Decimal as Number
from typing import TYPE_CHECKING, Generic, Protocol, TypeVar, Unpack

import pytest
from pydantic import EmailStr, ImportString

from quorate.core.errors import UsageError, WrongType
from quorate.core.values import codec, typed
from quorate.core.values.typed.results import answer_reader
from quorate.hosts.agents.model.envelope import decode_call, encode_call
from quorate.hosts.agents.model.signatures import signature_of
from quorate.hosts.sync.wrapping_rules import in_threads
from tests.core.values.typed.cases import ACCOUNT, CARD
from tests.core.values.typed.kinds import Account, Card, Colour, GoldCard, Payment

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Sequence
    from decimal import Decimal

    import nowhere
    from nowhere import Hidden

T = TypeVar("T")
Json = dict[str, "Json"] | list["Json"] | str | int | None


class Means(Protocol):
    last4: str


@dataclass
class Bill:
    total: Decimal
    note: Hidden | None = None


class Shelf(Generic[T]):  # noqa: UP046
    def put(self, item: T) -> list[T]: ...


class Shop(Shelf[Card]):
    @dataclass
    class Nested:
        n: int

    def hidden(self, card: Card, a: Hidden, b: nowhere.Thing[int] | None = None) -> Hidden: ...
    def partly(self, cards: Sequence[Card], more: dict[Hidden, Card], bill: Bill): ...
    def either(self, means: Card | Hidden): ...
    def plain(self, tree: Json, tip: Decimal | None, names: Sequence[str]) -> Json: ...
    def marked(self, address: EmailStr, name: ImportString): ...
    def protocol(self, means: Means): ...
    def rest(self, card: Card, /, *means: Card | Account, n: int = 0, **colours: Colour): ...
    def unpacked(self, *pair: *tuple[int, Card], **payment: Unpack[Payment]): ...
    def nested(self, one: Nested): ...
    def stream(self) -> AsyncIterator[Card]: ...


def arrives(method, *args, **kwargs):
    signature = signature_of(method, "it", Shop)
    signature.check(args, kwargs)
    return signature.read(*decode_call(encode_call(args, kwargs, "it")))


@pytest.mark.parametrize(
    ("method", "args", "kwargs"),
    [
        (Shop.hidden, (CARD, ["a", [1]]), {"b": Number(1)}),
        (Shop.partly, ([CARD], {"a": CARD}, Bill(Number(1), "note")), {}),
        (Shop.either, (CARD,), {}),
        (Shop.either, ("id-7",), {}),
        (Shop.marked, ("Ann@EXAMPLE.com", "tabnanny"), {}),
        (Shop.rest, (CARD, ACCOUNT, CARD), {"n": 1, "card": Colour.RED, "means": Colour.BLUE}),
        (Shop.unpacked, (1, CARD), {"card": CARD}),
        (Shop.nested, (Shop.Nested(1),), {}),
        (Shop.put, (CARD,), {}),
    ],
)
def test_the_arguments_arrive_equal(method, args, kwargs):
    assert arrives(method, *args, **kwargs) == (args, kwargs)


@pytest.mark.parametrize(
    ("method", "args", "why"),
    [
        (Shop.hidden, (CARD, CARD), "'a': .*'Hidden' does not exist at run time"),
        (Shop.hidden, (CARD, Colour.RED), "'a': .*is a Colour"),
        (Shop.partly, ([], {}, Bill(Number(1), CARD)), r"'bill': .*'Hidden'.*\$\.note"),
        (Shop.either, (ACCOUNT,), "'Hidden' does not exist at run time"),
        (Shop.either, ({"last4": "1", "more": 2},), "'Hidden' does not exist at run time"),
        (Shop.protocol, (CARD,), "is a Card and would come back as a dict"),
        (Shop.rest, (CARD, GoldCard("1")), r"'\*args': .*is a GoldCard"),
    ],
)
def test_an_argument_that_would_arrive_changed_is_refused(method, args, why):
    with pytest.raises(UsageError, match=why):
        arrives(method, *args)


def test_plain_annotations_cost_nothing_even_if_recursive_or_imported_for_the_type_checker():
    assert signature_of(Shop.plain, "it") is None


def test_a_result_with_an_unknown_annotation_must_be_plain():
    signature = signature_of(Shop.hidden, "it")
    signature.check_answer({"a": (1, 2)})
    with pytest.raises(UsageError, match="'Hidden' does not exist at run time"):
        signature.check_answer(CARD)


def test_a_typed_read_names_what_it_cannot_resolve():
    stored = codec.decode_value(codec.encode_value(Bill(Number(1), CARD)))
    with pytest.raises(WrongType, match="'Hidden' does not exist at run time"):
        typed.read(stored, Bill, "it")


def test_a_local_class_is_found_if_the_method_uses_it_and_refused_otherwise():
    @dataclass
    class Local:
        n: int

    def uses(self, one: Local):
        return Local

    def only_names(self, one: Local): ...

    assert arrives(uses, Local(1)) == ((Local(1),), {})
    with pytest.raises(UsageError, match="'Local' does not exist at run time"):
        arrives(only_names, Local(1))


def test_results_are_read_whatever_the_callable_is():
    async def fetch(key: Hidden) -> Card: ...
    def later() -> Awaitable[Card]: ...

    class Fetcher:
        async def __call__(self) -> Card: ...

    def blocking(key) -> Card: ...

    wrapped = in_threads(functools.partial(blocking, 1))
    for function in (fetch, later, functools.partial(fetch, 1), Fetcher(), Shop().stream, wrapped):
        assert answer_reader(function)({"last4": "1234"}) == CARD
    assert answer_reader(Shop().put)([{"last4": "1234"}]) == [CARD]
    assert answer_reader(print) is answer_reader(lambda: CARD) is None


def test_functions_from_one_factory_have_their_own_readers():
    def factory(kind):
        def load() -> kind:
            return kind

        return load

    assert answer_reader(factory(int)) is None
    assert answer_reader(factory(Card))({"last4": "1234"}) == CARD
