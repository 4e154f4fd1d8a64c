"""Annotations without `from __future__ import annotations`, which Python evaluates lazily."""

import asyncio
import decimal
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, NamedTuple, NotRequired, TypedDict

import pydantic
import pytest

import quorate
from quorate.core.errors import WrongType
from quorate.core.values import typed
from quorate.core.values.typed.results import answer_reader
from quorate.hosts.agents.model.signatures import signature_of
from tests.scenarios import run_real

if TYPE_CHECKING:
    from collections.abc import Sequence
    from decimal import Decimal

    from nowhere import Hidden


class Shop(quorate.Agent):
    async def add(self, item: Item, note: Hidden | None = None) -> Sequence[Item]:
        return [item, Item(item.name.upper())]

    async def wrap(self, box: Box, note: Hidden = None) -> Box:
        return Box(item=box.item, inner=box)

    @quorate.durable
    async def order(self, item: Item, note: Hidden = None) -> Item:
        async def make(note: Hidden = None) -> Item:
            return item

        made = await quorate.step("make", make)
        return Item(made.name + "!")

    @quorate.on("orders", "*")
    async def on_order(self, message: quorate.Message[Item], note: Hidden = None) -> None:
        pass


class Box(pydantic.BaseModel):
    item: int
    inner: Box | None = None


@dataclass
class Item:
    name: str
    parts: list[Item] | None = None
    note: Hidden | None = None


class Row(NamedTuple):
    item: Item
    note: Hidden | None = None


class Entry(TypedDict):
    item: Item
    note: NotRequired[Hidden]


TEA = Item("tea", [Item("leaf")])
PLAIN = {"name": "tea", "parts": [{"name": "leaf"}]}


def test_an_undefined_name_affects_only_its_own_field():
    assert typed.read(PLAIN, Item, "it") == TEA
    assert typed.read([PLAIN], Row, "it") == Row(TEA)
    assert typed.read({"item": PLAIN}, Entry, "it") == {"item": TEA}
    with pytest.raises(WrongType, match="'Hidden' does not exist at run time"):
        typed.read({**PLAIN, "note": 1}, Item, "it")


def test_local_classes_and_standard_names_are_found_beside_an_undefined_name():
    @dataclass
    class Local:
        price: Decimal

    def method(self, one: Annotated[Local, lambda: 0], other: Hidden, last: Later) -> list[Local]:
        pass

    signature, price = signature_of(method, "method"), decimal.Decimal("1.5")
    (one, other, last), _ = signature.read(({"price": price}, "as", "sent"), {})
    assert (type(one), one.price, other, last) == (Local, price, "as", "sent")
    assert answer_reader(method)([{"price": price}]) == [one]

    class Later:
        pass


def test_an_annotation_that_raises_affects_only_its_own_parameter():
    def method(self, item: Item, other: asyncio.Missing) -> None:
        pass

    assert signature_of(method, "method").read((PLAIN, 1), {}) == ((TEA, 1), {})


def test_an_alias_of_an_undefined_name_is_a_placeholder():
    names = {"Item": Item}
    source = "type Note = Hidden\ndef f[T: Hidden](self, a: Note, b: T, c: Item): ..."
    exec(source, names)  # tidy-ok: the definitions need globals of their own
    assert signature_of(names["f"], "f").read((1, 2, PLAIN), {}) == ((1, 2, TEA), {})


@pytest.mark.parametrize("head", ["", "from __future__ import annotations"])
def test_a_lazy_import_is_resolved_and_a_failing_one_is_a_placeholder(head):
    source = f"""{head}
lazy from {__name__} import Item
lazy from nowhere import Hidden
type Note = Hidden
def f(self, a: Hidden, b: Note, c: Item): ...
"""
    exec(source, names := {})  # tidy-ok: the definitions need globals of their own
    assert signature_of(names["f"], "f").read((1, 2, PLAIN), {}) == ((1, 2, TEA), {})


@pytest.mark.runner(run=run_real)
async def test_agents_runs_and_jobs_get_their_declared_types(tmp_path):
    async def handle(item: Item, note: Hidden = None) -> str:
        return item.parts[0].name

    async with quorate.Host.open(tmp_path / "a", timeout_s=60) as host:
        host.agents.register(Shop)
        await host.agents.ready(60)
        shop = host.agents.get(Shop, "shop")
        assert await shop.add(TEA) == [TEA, Item("TEA")]
        assert await shop.order(TEA) == Item("tea!")
        assert await shop.wrap(Box(item=1)) == Box(item=1, inner=Box(item=1))
        worker = asyncio.create_task(host.queue("jobs").work(handle))
        assert await (await host.queue("jobs").put(TEA)) == "leaf"
        worker.cancel()
