"""In a turn, a typed `get` and a `put` of a key keep the fields that the type lacks."""

from dataclasses import dataclass, replace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values import stored_values
from tests.async_tests import run_test
from tests.scenarios import FAST

STORED = {"items": 1, "lines": [{"id": "tea", "gift": True}], "coupon": "TEA10"}


@dataclass
class Line:
    id: str


@dataclass
class Cart:
    items: int
    lines: list[Line]


class Shop(quorate.Agent):
    def _space(self, where):
        return {"state": self.state, "kv": Shop.host.kv, "store": Shop.host.store("carts")}[where]

    async def put(self, where, value):
        await self._space(where).put("cart", value)

    async def get(self, where):
        return await self._space(where).get("cart")

    async def change(self, where, how):
        space = self._space(where)
        cart = await space.get("cart", type=Cart)
        if how == "in place":
            cart.items += 1
        elif how == "copy":
            cart = replace(cart, items=2)
        elif how == "delete":
            await space.delete("cart")
        elif how == "twice":
            await space.put("cart", cart)
            cart = replace(cart, items=2)
        elif how == "unclear":
            cart.lines = [Line("milk"), Line("rice")]
        if how == "changed after put()":
            operation = quorate.put("cart", cart)
            cart.lines.insert(0, Line("milk"))
            await space.txn(quorate.Then(operation))
        elif how == "txn":
            cart.items += 1
            await space.txn(quorate.Then(quorate.put("cart", cart)))
        elif how == "update":
            await space.update("cart", lambda old: replace(old, items=2), type=Cart)
        elif how != "read":
            await space.put("cart", cart)


@pytest.mark.parametrize("where", ["state", "kv", "store"])
async def test_a_put_keeps_the_fields_that_the_turn_has_not_read(where):
    async with VirtualCluster.local(1, **FAST) as cluster:
        Shop.host = cluster.hosts["a"]
        shop = cluster.hosts["a"].agents.get(Shop, "shop")
        known = {"items": 1, "lines": [{"id": "tea"}]}
        for how in (
            "in place",
            "copy",
            "twice",
            "delete",
            *{"kv": ["txn"], "state": ["update"]}.get(where, ()),
        ):
            await shop.put(where, STORED)
            await shop.change(where, how)
            assert await shop.get(where) == (known if how == "delete" else STORED | {"items": 2})

        await shop.put(where, STORED)
        with pytest.raises(quorate.QuorateError, match="unclear which new item"):
            await shop.change(where, "unclear")
        if where == "kv":
            with pytest.raises(quorate.QuorateError, match="has changed since that call"):
                await shop.change(where, "changed after put()")
        assert await shop.get(where) == STORED

        await shop.change(where, "read")
        await shop.put(where, known)  # another turn, which has not read the key
        assert await shop.get(where) == known


def test_a_put_that_erases_them_is_caught(monkeypatch):
    monkeypatch.setattr(stored_values, "with_unread", lambda data, *_: data)
    with pytest.raises(AssertionError):
        run_test(test_a_put_keeps_the_fields_that_the_turn_has_not_read, where="state")
