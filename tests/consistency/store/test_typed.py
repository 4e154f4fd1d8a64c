"""A store with a type."""

import pytest

import quorate
from tests.hosts.topics.hosts import Order, scenario


@scenario()
async def test_values_come_back_as_the_type_and_others_are_refused(cluster, a, b, c):
    orders = a.store("orders", type=Order, consistency="eventual")
    await orders.put("7", Order(1))
    for key in "78":
        await orders.update(key, lambda order: Order(order.cents + 1), default=Order(10))
    assert [await orders.get(key) for key in "789"] == [Order(2), Order(11), None]
    assert (await orders.get_entry("7")).value == await orders.shared.get("7") == Order(2)
    assert await a.store("orders", consistency="eventual").get("7") == {"cents": 2}
    with pytest.raises(quorate.WrongType, match="is not a valid Order"):
        await orders.put("7", "text")
    assert not (await orders.events("log").append("text", event_id="e")).repeated
