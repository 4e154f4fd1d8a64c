"""Correct programs, in which a type checker must find nothing."""

from dataclasses import dataclass
from typing import Any, Literal, assert_type

import quorate


@dataclass
class Config:
    batch: int


class Cart(quorate.Agent):
    consistency = "strong"

    async def count(self) -> int:
        assert_type(await self.state.get("k", type=Config), Config | None)
        assert_type(await self.state.get("k", type=Config, default=Config(1)), Config)
        assert_type(await self.state.get("k", default=[]), Any)
        items: list[str] = await self.state.get("items", default=[])
        return await self.state.get("n", default=0) + self.state.local.get("n", 0) + len(items)


class FastCart(Cart):
    consistency = "eventual"


class Helper(quorate.ai.Chat):
    consistency = "session"


async def reads(host: quorate.Host) -> None:
    store = host.store("s", type=Config, consistency="strong", on_partition="pause")
    assert_type(await host.kv.get("k", type=Config), Config | None)
    assert_type(await host.kv.get("k", type=Config, default=Config(1)), Config)
    assert_type(await host.kv.get_many(["k"], type=Config), dict[str, Config])
    assert_type(await host.kv.get_many(["k"]), dict[str, Any])
    assert_type(await store.get("k", level=quorate.bounded(ms=5)), Config | None)
    assert_type(await store.get("k", default=Config(1)), Config)
    assert_type(await store.shared.get("k", Config(1)), Config)
    print(await store.get("k", type=int, default=0) + await host.cache("c").get("k", 0))
    print(await store.pn_counter("n").value() + 1)
    await store.events("e", consistency="session").read(level=quorate.bounded(ms=5))
    assert_type((await host.kv.follow(type=Config))["k"], Config)
    assert_type((await host.kv.follow())["k"], Any)
    async for event in host.kv.watch(type=Config):
        assert_type(event.value, Config | None)


async def values(client: quorate.Client) -> None:
    queue, untyped = client.queue("q", type=Config), client.queue("q")
    assert_type((await queue.put(Config(1))).value, Config)
    await queue.work(lambda config: config.batch)
    await untyped.put("anything")
    await client.queue("q", type=Config | int).put(1)
    await client.queue("q", type=list[Config]).put([Config(1)])
    async for message in client.topic("t", type=Config).watch():
        assert_type(message.value, Config)


async def type_forms(host: quorate.Host) -> None:
    assert_type(await host.kv.get("k", type=int | None, default=0), int | None)
    assert_type(await host.kv.get("k", type=Literal["a", "b"]), Literal["a", "b"] | None)
    assert_type(await host.store("s").get("k", type=int | str), int | str | None)
    assert_type(await host.store("s", type=int | str).get("k"), int | str | None)
    assert_type(await host.kv.get_many(["k"], type=int | None), dict[str, int | None])
    assert_type((await host.kv.follow(type=Literal["a", "b"]))["k"], Literal["a", "b"])
    assert_type(await quorate.receive("m", type=int | None), int | None)
    await host.topic("t", type=int | None).publish("s", None)
    await host.kv.update("k", lambda old: Config(old.batch + 1), type=Config, default=Config(0))
    await host.kv.update("k", lambda old: Config(old.batch if old else 0), type=Config)
    await host.kv.update("k", lambda count: count + 1, default=0)
    await host.kv.update("k", lambda count: (count or 0) + 1)
    await host.kv.update("k", lambda names: [*names, "a"], default=[])
    await host.kv.update("k", lambda row: {**row, "n": row["n"] + 1}, default={"n": 0, "s": ""})
    await host.kv.update("k", lambda names: [*names, "ann"], default=[])
    async for leader in host.election("e").watch(type=Config):
        assert_type(leader.value, Config | None)
    async for event in host.store("s").events("e").watch(type=Config):
        assert_type(event.value, Config)


async def computed(host: quorate.Host, cart: Cart) -> None:
    assert_type(await host.cache("c").get_or_compute("k", cart.count), int)
    assert_type(await host.cache("c").get_or_compute("k", lambda: Config(1)), Config)
    assert_type(await cart.state.cached("c").get_or_compute("k", lambda: cart.count()), int)
    cart.options(delivery="exactly_once", priority="high", on_cancel="finish")


class OwnHost(quorate.Host):
    pass


assert_type(OwnHost.open("data"), OwnHost)


def blocking() -> None:
    with quorate.sync.connect("127.0.0.1:7501") as client:
        assert_type(client.kv.get("k", type=Config, default=Config(1)), Config)
        assert_type(client.kv.follow(type=Config)["k"], Config)
        client.queue("q", type=Config).put(Config(1))
        assert_type(client.kv.follow(type=int | None)["k"], int | None)
        client.kv.update("k", lambda names: [*names, "ann"], default=[])
        assert_type(client.kv.follow()["k"], Any)
        assert_type(client.election("e").watch(type=Config).next().value, Config | None)
        for event in client.kv.watch(type=Config):
            assert_type(event.value, Config | None)
