"""Checks that results say what happened. Each takes a host or a client, and the host."""

import asyncio
import operator
from dataclasses import dataclass, field, replace
from datetime import datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import pydantic
import pytest

import quorate
from quorate import Else, If, Then, exists, get_prefix, put, value
from quorate.core.calls import pagination

ROWS = 1100
NOON = datetime(2026, 3, 28, 12, tzinfo=ZoneInfo("Europe/Paris"))


async def fill(kv, prefix, item=0):
    for start in range(0, ROWS, 100):
        await kv.txn(Then(*(put(f"{prefix}{at:04}", item) for at in range(start, start + 100))))


async def listings(side, host):
    kv = side.kv
    await fill(kv, "row/")
    rows = await kv.range("row/")
    assert len(rows) == ROWS and rows.after is None
    assert await kv.range("row/", reverse=True) == rows[::-1]
    assert (await kv.range("row/", limit=10)).after == "row/0009"
    for listing in (kv.range, side.runs.list):
        with pytest.raises(quorate.UsageError, match=r"limit must be|got `bool`"):
            await listing(limit=True)
    await host.queue("listed").put_many(range(ROWS))
    assert len(await side.queue("listed").list()) == ROWS
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pagination, "PAGE_BYTES_MAX", 50_000)
        for listing in (lambda: kv.range("row/"), side.queue("listed").list):
            with pytest.raises(quorate.LimitExceeded, match="async for"):
                await listing()
            assert len([row async for row in listing()]) == ROWS


async def reads_of_transactions(side, _):
    kv = side.kv
    await fill(kv, "small/")
    done = await kv.txn(Then(put("small/new", 1), get_prefix("small/"), get_prefix("small/0")))
    assert [(len(page), page.after) for page in done.results[1:]] == [(1101, None), (1000, None)]
    await fill(kv, "wide/", bytes(1000))
    with pytest.raises(quorate.LimitExceeded, match="async for") as raised:
        await kv.txn(Then(put("written", 1), get_prefix("wide/")))
    assert raised.value.outcome == "not_applied" and await kv.get("written") is None
    assert (await kv.txn(Then(get_prefix("wide/", limit=2)))).results[0].after == "wide/0001"


async def truth_values(side, _):
    kv = side.kv
    assert not await kv.txn(If(exists("truth")), Else(put("truth", 1)))
    assert await kv.txn(If(exists("truth")))
    assert await kv.delete("truth") and not await kv.delete("truth")
    await kv.put("truth", None)
    assert await kv.delete_prefix("truth") and not await kv.delete_prefix("truth")


async def comparisons(side, _):
    kv, compared = side.kv, value("compared")
    assert not await kv.txn(If(compared > 0)) and not await kv.txn(If(compared < 0))
    for stored, true, false in [
        (-5, compared < Decimal("-4.5"), compared > 0),
        (1.0, compared == 1, compared > 1),
        ("b", compared > "aa", compared < "aa"),
        ({"a": 1, "b": [2]}, compared == {"b": [2.0], "a": 1}, compared != {"b": [2], "a": 1}),
        (float("nan"), compared == float("nan"), compared > 0),
    ]:
        await kv.put("compared", stored)
        assert await kv.txn(If(true)) and not await kv.txn(If(false))
    await kv.put("compared", {"a": NOON, "b": 2})
    assert (await kv.get("compared"))["a"].tzinfo is NOON.tzinfo
    await kv.cas("compared", "text", expected={"b": 2, "a": NOON})
    with pytest.raises(quorate.WrongType):
        await kv.txn(If(compared > 0), Else(put("compared", 1)))
    assert await kv.get("compared") == "text"
    for operand in (None, True, b"a", [1], NOON):
        with pytest.raises(quorate.UsageError):
            If(compared > operand)
    for unsupported in (operator.ge, operator.le, lambda left, right: ~(left < right)):
        with pytest.raises(quorate.UsageError, match="swap Then and Else"):
            unsupported(compared, 1)
    await kv.put("compared", 1)
    assert await kv.txn(If(operator.eq(compared, True)))


@dataclass
class Item:
    count: int


@dataclass
class Cart:
    owner: str
    items: list[Item] = field(default_factory=list)


class Renamed(pydantic.BaseModel):
    name: str = pydantic.Field(validation_alias=pydantic.AliasChoices("name", "title"))
    age: int = 0

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, data):
        return {**data, "age": data["years"]} if "years" in data else data


async def updates(side, _):
    kv, default = side.kv, {"tags": []}
    with pytest.raises(quorate.UsageError, match="returned None"):
        await kv.update("tags", lambda old: old["tags"].append(1), default=default)
    (await kv.get("tags", default=default))["tags"].append(2)
    assert await kv.get_record("tags") is None and default == {"tags": []}

    newer = {"owner": "ann", "coupon": "x", "items": [{"count": 1, "colour": "red"}]}
    await kv.put("cart", newer)
    await kv.update("cart", lambda cart: replace(cart, owner="bo"), type=Cart)
    assert await kv.get("cart") == newer | {"owner": "bo"}
    await kv.put("user", {"title": "ann", "years": 3, "plan": "team"})
    await kv.update("user", lambda user: user, type=Renamed)
    assert await kv.get("user") == {"name": "ann", "age": 3, "plan": "team"}


@dataclass
class Price:
    amount: int
    currency: str = "EUR"


async def typed_values(side, _):
    """Equal objects are stored alike, and are compared with the whole stored value."""
    kv = side.kv
    for stored in ({"amount": 1, "currency": "EUR", "tax": 2}, {"amount": 1}):
        await kv.put("price", stored)
        price = await kv.get("price", type=Price)
        assert not await kv.txn(If(value("price") == price))
        await kv.cas("price", price, revision=(await kv.get_record("price")).revision)
        assert await kv.get("price") == {"amount": 1, "currency": "EUR"}
        assert await kv.txn(If(value("price") == price, value("price") == Price(1)))


class Ledger(quorate.Agent):
    async def book(self, entry):
        return entry

    async def lines(self, entry):
        yield entry

    @quorate.durable
    async def audit(self, entry):
        return entry

    @quorate.durable
    async def wait(self):
        await quorate.receive("never")


def ledger(side, **options):
    return side.agents.get(Ledger, "ledger").options(**options)


async def read_lines(side, entry, id_):
    return [line async for line in ledger(side, request_id=id_).lines(entry)]


async def send(side, entry, id_):
    run = await side.runs.start(ledger(side).wait(), request_id="waiting")
    await run.send("news", entry, request_id=id_)


async def finish_run(side, entry, id_):
    await (await side.runs.start(ledger(side).audit(entry), request_id=f"run {id_}"))


async def finish_job(side, entry, id_):
    await side.queue("done").put(entry, request_id=id_)
    async for job in side.queue("done").take(wait=False):
        await job.done()


async def change_meta(side, entry, id_):
    await side.registry.register("meta", 1, on_conflict="use_existing")
    await side.registry.update_meta("meta", entry, request_id=id_)


def publish(level):
    return lambda side, entry, id_: side.topic(level).publish(
        "s", entry, consistency=level, request_id=id_
    )


WRITES = {
    "put": lambda side, entry, id_: side.kv.put("put", entry, ttl=99, request_id=id_),
    "cas": lambda side, entry, id_: side.kv.cas(id_, entry, version=0, request_id=id_),
    "increment": lambda side, entry, id_: side.kv.increment("n", entry["n"], request_id=id_),
    "txn": lambda side, entry, id_: side.kv.txn(Then(put("t", entry, ttl=9)), request_id=id_),
    "register": lambda side, entry, id_: side.registry.register(id_, entry, request_id=id_),
    "meta": change_meta,
    "job": finish_job,
    "jobs": lambda side, entry, id_: side.queue("q").put_many([0, entry], request_id=id_),
    "strong publish": publish("strong"),
    "eventual publish": publish("eventual"),
    "start": lambda side, entry, id_: side.agents.start(Ledger, id_, meta=entry, request_id=id_),
    "agent meta": lambda side, entry, id_: side.agents.update_meta("ledger", entry, request_id=id_),
    "ask": lambda side, entry, id_: ledger(side, request_id=id_).book(entry),
    "stream": read_lines,
    "durable ask": lambda side, entry, id_: ledger(side, request_id=id_).audit(entry),
    "run": finish_run,
    "send": send,
}


async def is_refused(write, side, number, id_, order=1):
    try:
        await write(side, dict([("n", number), ("other", 0)][::order]), id_)
    except quorate.UsageError as error:
        assert "already used" in str(error)
        return True
    return False


async def reused_ids(side, host):
    host.agents.register(Ledger)
    await host.agents.start(Ledger, "ledger", on_conflict="use_existing")
    for name, write in WRITES.items():
        id_ = name.replace(" ", "-")
        calls = [(1, id_), (1, id_, -1), (2, id_), (1, id_)]
        refused = [await is_refused(write, side, *call) for call in calls]
        assert refused == [False, False, True, False], name
    await side.kv.update("put", lambda _: "another scope", request_id="put")
    assert await side.kv.get("put") == "another scope"
    assert await ledger(side, request_id="ask").book(entry={"n": 1, "other": 0})
    with pytest.raises(quorate.UsageError):
        await side.queue("q").put_many([1, 2, 3], request_id="jobs")
    assert len(await side.queue("q").list()) == 2


async def retried_handlers(side, host):
    """Only a later attempt of the same job may repeat a call with other arguments."""
    host.agents.register(Ledger)
    await host.agents.start(Ledger, "ledger", on_conflict="use_existing")
    refusals = []

    async def handle(_):
        number, writes = len(refusals), WRITES.items()
        ids = {name: f"retried-{name.replace(' ', '-')}" for name in WRITES}
        refusals.append({n for n, write in writes if await is_refused(write, side, number, ids[n])})
        if number == 0:
            raise ConnectionError
        refusals.append({n for n, write in writes if await is_refused(write, side, 9, ids[n])})

    queue = side.queue("work", retry=quorate.Retry(2, delay=0.01))
    worker = asyncio.create_task(queue.work(handle))
    try:
        for _ in range(2):
            await (await queue.put(None))
    finally:
        worker.cancel()
        await asyncio.wait([worker])
    assert refusals == [set(), set(), *[set(WRITES)] * 3], refusals


CHECKS = [
    *(listings, reads_of_transactions, truth_values, comparisons, updates, typed_values),
    *(reused_ids, retried_handlers),
]
