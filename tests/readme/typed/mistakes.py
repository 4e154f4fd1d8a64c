"""Users' mistakes. A type checker must reject exactly the lines with a comment.

Each comment is a word of the error message, so that no line fails for another reason.
"""

from dataclasses import dataclass

import quorate
import quorate.ai
import quorate.sync


@dataclass
class Config:
    batch: int


class Cart(quorate.Agent):
    consistency = "strng"  # type

    async def read(self) -> Config:
        (await self.state.get("k")).upper()  # None
        (await self.state.shared.get("k")).upper()  # None
        (await self.state.cached("c").get("k")).upper()  # None
        self.state.local.get("k").upper()  # None
        await self.state.put("k", 1, consistency="strng")  # strng
        self.state.events("e", consistency="strng")  # strng
        await self.agents.queue("q", type=Config).put(1)  # Config
        return await self.state.get("k", type=Config)  # None


class Helper(quorate.ai.Chat):
    consistency = "strng"  # type


async def missing_keys(host: quorate.Host, client: quorate.Client) -> Config:
    store = client.store("s", type=Config)
    (await host.kv.get("k")).upper()  # None
    (await host.cache("c").get("k")).upper()  # None
    print((await host.kv.get("k", type=Config, default=None)).batch)  # None
    print((await store.get("k")).batch)  # None
    print((await store.get("k", default=0)).batch)  # batch
    print((await store.shared.get("k")).batch)  # None
    print((await store.get_entry("k")).value.batch)  # None
    print((await host.store("s").get("k", type=Config)).batch)  # None
    (await store.lww_register("r").value()).upper()  # None
    async for event in host.kv.watch(type=Config):
        print(event.value.batch)  # None
    return await client.kv.get("k", type=Config)  # None


async def levels(host: quorate.Host, client: quorate.Client) -> None:
    host.store("s", consistency="strng")  # strng
    client.store("s", consistency="strng")  # strng
    client.store("s", on_partition="paus")  # paus
    host.cache("c", level="locl")  # locl
    host.agents.get(Cart, "c").options(consistency="strng")  # strng
    await host.kv.get("k", level="locl")  # get
    await host.topic("t").publish("s", 1, consistency="strng")  # strng
    store = host.store("s")
    store.events("e", consistency="strng")  # strng
    store.persistent(consistency="strng")  # strng
    await store.shared.put("k", 1, consistency="strng")  # strng
    await store.shared.get("k", level="locl")  # locl
    await store.events("e").read(level="strong")  # strong


async def values(host: quorate.Host) -> None:
    queue = host.queue("q", type=Config)
    await queue.put("text")  # Config
    await queue.put_many(["text"])  # Config
    await queue.work(str.upper)  # Config
    async for job in queue.take():
        print(job.value.bach)  # bach
    await host.topic("t", type=Config).publish("s", "text")  # Config
    await host.store("s", type=Config).cas("k", "text", version=1)  # Config
    print((await host.kv.follow(type=Config))["k"].bach)  # bach
    await host.kv.update("k", lambda config: config.bach, type=Config)  # bach
    await host.kv.update("k", lambda config: Config(config.batch), type=Config)  # None
    await host.queue("q", type=int | None).put("text")  # int


def literals(cart: Cart) -> None:
    cart.options(delivery="once")  # delivery
    cart.options(priority="urgent")  # urgent
    cart.options(on_cancel="halt")  # halt
    quorate.Event(1, "deleted", "k", None, 1, 0, "", None)  # deleted


def internals(host: quorate.Host) -> None:
    print(host.on_forked)  # on_forked
    print(host.wait_until)  # wait_until


def blocking(client: quorate.sync.Client) -> None:
    print(client.kv.get("k", type=Config).batch)  # None
    print(client.store("s", type=Config).get("k").batch)  # None
    print(client.kv.watch(type=Config).next().value.batch)  # None
    client.store("s", consistency="strng")  # strng
    client.queue("q", type=Config).put("text")  # Config
    client.topic("t", type=Config).publish("s", "text")  # Config


def names() -> None:
    print(quorate.LockLots)  # LockLots
    print(quorate.ai.Caht)  # Caht
    print(quorate.sync.conect)  # conect
