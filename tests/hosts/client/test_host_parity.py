"""Hosts and clients share one implementation: each scenario here runs on both."""

import asyncio
import inspect
from collections.abc import AsyncIterator
from decimal import Decimal
from typing import Any

import pytest

import quorate
from quorate import Client
from quorate.hosts.api.agents import Agents
from quorate.hosts.client.host_only import REFUSED
from tests.hosts.client.cluster_support import (
    Item,
    Shop,
    SoldOut,
    connected,
    scenario,
    signs,
    until,
)
from tests.readme import api

pytestmark = [pytest.mark.processes, pytest.mark.quick]


async def keys(one: Client) -> None:
    kv, odd = one.kv.namespace("mine"), ["error", {"a": Decimal("1.5"), 2: [b"\0", None]}]
    watch = kv.watch("k/")
    await kv.put("k/a", odd)
    first = await kv.put("k/b", Item("tea", 2), request_id="once")
    assert await kv.put("k/b", Item("tea", 2), request_id="once") == first
    assert (await kv.get("k/a"), await kv.get("k/b", type=Item)) == (odd, Item("tea", 2))
    assert (await anext(watch))[1:4] == ("put", "k/a", odd)
    assert (await anext(kv.watch("k/", after=watch.cursor))).key == "k/b"
    assert [row.key async for row in kv.range("k/", limit=1)] == ["k/a", "k/b"]
    assert sorted(await asyncio.gather(*(kv.increment("n") for _ in range(3)))) == [1, 2, 3]
    for _ in range(2):
        await kv.update("n", lambda n: n * 2, request_id="double")
    done = await kv.txn(quorate.If(quorate.value("n") == 6), quorate.Then(quorate.get("n")))
    assert done.results[0].version == 4
    with pytest.raises(quorate.Refused, match="version 4"):
        await kv.cas("n", 0, version=1)
    assert (await kv.delete_prefix("k/")).deleted == 2
    assert [(await anext(watch)).kind for _ in range(3)] == ["put", "delete", "delete"]
    await kv.put("short", 1, ttl=600)
    await kv.extend("short", 6000, retry=2)
    assert 600 < await kv.ttl("short") <= 6000 and await kv.ttl("n") is None
    large = kv.watch("large/")
    await asyncio.gather(*(kv.put(f"large/{n}", bytes(700_000)) for n in range(4)))
    assert [(await anext(large)).key[-1] for _ in range(4)] == list("0123")


async def jobs(one: Client) -> None:
    line = one.pipeline("numbers", str.strip, quorate.Stage(int, retry=1))
    working = asyncio.ensure_future(line.work(ttl=600))
    assert await (await line.put(" 7 ")) == 7
    with pytest.raises(quorate.JobFailed, match="ValueError"):
        await (await line.put("x", request_id="x"))
    (failed,) = await line.list(status="failed")
    await failed.retry()
    await (await line.get("x")).cancel()
    assert (await line.describe())["depth"] == 0
    working.cancel()
    await asyncio.gather(working, return_exceptions=True)
    await one.agents.start(quorate.Supervisor({"shops": quorate.Pool(Shop, size=2)}), "all")
    assert len(await one.agents.list("all/shops/*")) == 2
    pool = one.agents.get(quorate.Pool(Shop, size=2), "all/shops")
    await pool.any.note()
    larger = quorate.Supervisor({"shops": quorate.Pool(Shop, size=3, move_keys=True)})
    await one.agents.start(larger, "all", on_conflict="replace")
    assert len(await one.agents.list("all/shops/*")) == 3
    with pytest.raises(quorate.UsageError, match="has 3 members"):
        await pool.any.note()


async def topics(one: Client) -> None:
    topic, tea = one.topic("sold", type=Item, ttl=9000), Item("tea", 2)
    watch = topic.watch("tea.*")
    for subject in ("tea.1", "tea.1", "salt"):
        await topic.publish(subject, tea, consistency="strong", request_id=subject)
    receipt = await topic.publish("tea.2", tea, consistency="session", session=one.session())
    assert receipt.achieved == "session"
    assert (await anext(watch)).value == tea
    assert (await anext(topic.watch("tea.*", after=watch.cursor))).subject == "tea.2"
    assert ((await topic.info())["ttl"], await topic.forget("nobody")) == (9000, False)
    await one.store("items", type=Item, consistency="eventual").put("k", tea)
    assert await one.store("items", type=Item, consistency="eventual").get("k") == tea


async def holding(one: Client) -> None:
    lease = await one.leases.grant(120, request_id="lease")
    await one.registry.register("web", "here", lease=lease)
    with pytest.raises(quorate.NameTaken):
        await one.registry.register("web", "there")
    assert [name.value for name in await one.registry.find("we")] == ["here"]
    await lease.revoke()
    assert (await one.registry.whereis("web"), await one.registry.count()) == (None, 0)
    tokens: list[int] = []

    async def hold() -> None:
        async with one.lock("door") as lock:
            tokens.append(lock.token)
            with pytest.raises(quorate.Refused, match="held by another"):
                await one.lock("door", wait=False).__aenter__()
            tokens.append(lock.token)

    await asyncio.gather(hold(), hold(), hold())
    assert (sorted(tokens), len(set(tokens))) == (tokens, 3)
    election = one.election("boss")
    leaders = election.observe()
    assert (await anext(leaders)).term == 0
    async with election.campaign("ann") as leadership:
        assert await anext(leaders) == (leadership.term, "ann", 0)
        await leadership.proclaim("bob")
        assert (await election.leader()).value == "bob"
    await leaders.aclose()


async def agents(one: Client) -> None:
    changes = one.agents.watch("shop")
    shop = one.agents.get(Shop, "shop", args={"times": 2})
    for number in range(50):
        shop.tell.note(number)
    assert await shop.note() == list(range(50))
    assert await shop.add(Item("tea", 2)) == await shop.ask.add(Item("tea", 2)) == Item("tea", 4)
    assert await one.agents.get("shop").add(Item("tea", 1)) == {"name": "tea", "count": 2}
    assert (await anext(changes)).kind == "started"
    with pytest.raises(SoldOut) as sold_out:
        await shop.add(Item("milk", 0))
    assert sold_out.value.item == "milk"
    with pytest.raises(quorate.UsageError, match="'item'"):
        await shop.add(3)
    with pytest.raises(quorate.NameTaken) as taken:
        await one.agents.start(Shop, "shop")
    assert taken.value.holder.name == "shop"
    other = await one.agents.start(Shop, "shop/2", owner=shop, resources={"slots": 1})
    assert [await other.options(request_id="r", retry=2).note(1) for _ in "ab"] == [[1], [1]]
    await one.agents.update_meta("shop/2", {"a": 1})
    assert await one.agents.restart("shop/2") is False
    assert [row.meta async for row in one.agents.list(limit=1)] == [None, {"a": 1}]
    assert (await one.agents.whereis("shop")).host == (await one.agents.describe("shop"))["host"]
    assert "notes" in str(await one.agents.inspect("shop/2"))
    assert await one.agents.stop("shop")
    assert await one.agents.find("shop") == []
    with pytest.raises(quorate.AgentNotFound):
        await other.note()


async def owners(one: Client) -> None:
    async def own() -> None:
        shop = one.agents.get(Shop, "of/task", owner=asyncio.current_task())
        shop.tell.note(1)
        assert await shop.note(2) == [1, 2]

    changes = one.agents.watch("of/task")
    await asyncio.create_task(own())
    while (await anext(changes)).kind != "stopped":
        pass
    async with one.session() as session:
        await one.agents.start(Shop, "of/session", owner=session)
        assert await one.agents.stop_matching("nobody*") == 0
        assert len(await one.agents.list("of/*")) == 1
    assert await one.agents.list("of/*") == []
    with pytest.raises(quorate.OwnerDead):
        await one.agents.get(Shop, "of/dead", owner=session).note()


async def streams(one: Client) -> None:
    shop = one.agents.get(Shop, "streams")
    endless = shop.items(10**9)
    assert await anext(endless) == Item("tea", 0)
    for _ in range(20):
        await one.ready()
    await endless.aclose()
    await signs["closed"].wait()
    assert "item 200" not in signs, "it waits for its reader"
    assert len([item async for item in shop.options(request_id="s").items(300)]) == 300
    rest = shop.options(request_id="s", after=298).items(300)
    assert [(item.count, rest.cursor) async for item in rest] == [(298, 299), (299, 300)]
    task = asyncio.create_task(shop.hang())
    await signs["noted hanging"].wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert await shop.note() == [], "it was rolled back"


async def runs(one: Client) -> None:
    shop = one.agents.get(Shop, "runs")
    call = shop.options(request_id="o-1").order("glass")
    assert await anext(call) == "oops"
    signs["broken"].set()
    await one.runs.get("o-1").send("count", 3)
    back, *letters = [piece async for piece in call]
    assert (type(back), back.pieces, letters) == (quorate.TakenBack, 1, list("glass"))
    assert (await call, call.cursor) == (Item("glass", 3), 7)
    assert [x async for x in shop.options(request_id="o-1", after=5).order("glass")] == ["s", "s"]
    run = await one.runs.start(shop.order("tea"), request_id="o-2")
    assert (await anext(run.watch())).value == "tea"
    await run.cancel()
    await until(lambda: run.status == "cancelled")
    await run.retry()
    await run.send("count", 1)
    assert (await run, run.status) == (Item("tea", 1), "done")
    assert [each.status async for each in one.runs.list("o-*", limit=1)] == ["done", "done"]
    newest = one.runs.list(agent="runs", status="done", order="newest", limit=1)
    assert [each.id async for each in newest] == ["o-2", "o-1"]
    started = run.describe()["started"]
    assert [each.id for each in await one.runs.list("o-*", until=started)] == ["o-1"]
    assert (await one.runs.count(agent="runs", since=started))["done"] == 1
    with pytest.raises(quorate.UsageError, match="is not a cursor"):
        await one.runs.list(order="newest", after="o-1")
    with pytest.raises(quorate.Timeout, match="of the run itself"):
        await shop.unlucky()
    with pytest.raises(quorate.Timeout, match="of the run itself"):
        await anext(shop.unlucky())
    with pytest.raises(quorate.NotFound):
        await one.runs.get("never")
    keyed = [await one.runs.start(shop.order("tea"), key="k", key_limit=1) for _ in range(2)]
    assert (keyed[1].describe()["key"], keyed[1].describe()["queued"]) == ("k", True)
    for run in reversed(keyed):
        await run.send("count", 1)
    assert [await run for run in keyed] == [Item("tea", 1)] * 2
    with pytest.raises(quorate.UsageError, match="none is declared"):
        await one.runs.start(shop.order("tea"), key="k")
    await one.runs.schedule("daily", shop.order("tea"), every="0 7 * * *", tz="Europe/Berlin")
    assert [(row.name, row.tz) for row in await one.runs.schedules()] == [
        ("daily", "Europe/Berlin")
    ]
    for change, is_paused in ((one.runs.pause_schedule, True), (one.runs.resume_schedule, False)):
        await change("daily", retry=3)
        assert [(row.paused, row.skipped) for row in await one.runs.schedules()] == [(is_paused, 0)]
    await one.runs.forget("daily")
    assert not await one.runs.schedules()


async def stores(one: Client) -> None:
    store = one.store("carts", replicas=1, consistency="eventual")
    async with one.session() as session:
        before = session.token
        receipt, _ = await asyncio.gather(
            store.put("a", Item("tea", 1), session=session), store.put("b", [], session=session)
        )
        assert session.token != before
    assert await store.get("a", type=Item, session=one.session(receipt.token)) == Item("tea", 1)
    assert (await store.get("b", default=1), await store.get("z", default=1)) == ([], 1)
    assert (await store.get_entry("a", level=quorate.bounded(ms=60_000))).version == receipt.version
    assert (await store.cas("c", 1, version=0)).achieved == "strong"
    await store.persistent.delete("b")
    assert (await store.keys(), await store.siblings("c")) == (["a", "c"], [1])
    for _ in range(2):
        await store.pn_counter("n").increment(2, request_id="once")
    await store.or_set("tags").add("x")
    assert await store.pn_counter("n").value() == 2
    assert await store.or_set("tags").contains("x")
    with pytest.raises(quorate.UsageError, match="did you mean"):
        await store.put("a", 1, consistenzy="strong")
    with pytest.raises(quorate.ForgedToken):
        await one.session(before[:-1] + bytes([before[-1] ^ 1])).ready()


@pytest.mark.parametrize("side", [0, 1], ids=["host", "client"])
@pytest.mark.parametrize(
    "exercise", [keys, jobs, topics, holding, agents, owners, streams, runs, stores]
)
@scenario
async def test_a_client_does_what_a_host_does(exercise, side: int) -> None:
    async with connected() as both:
        assert isinstance(both[side], Client)
        await exercise(both[side])


HANDLES = (Agents, quorate.Runs, quorate.Run, quorate.Topic, quorate.Store)
VARYING = {
    *("started", "last_started", "changed", "ended", "at", "now", "next", "busy_s", "idle_s"),
    *("version", "term", "index", "epoch", "life", "revision", "cursor", "etag", "lease"),
    *("health", "size_bytes"),
}
"""Times, positions in a cluster's log, and what depends on them. Only their types are compared."""


def comparable(value: Any) -> Any:
    """Return a result as plain values."""
    if handle := next((cls for cls in HANDLES if isinstance(value, cls)), None):
        return handle, getattr(value, "name", None) or getattr(value, "id", None)
    if hasattr(type(value), "_asdict"):
        fields = value._asdict() | getattr(value, "__dict__", {})
        fields.pop("minting", None)  # the source of a receipt's token
        return type(value), comparable(fields)
    if isinstance(value, dict):
        return {
            key: type(part) if key in VARYING else comparable(part) for key, part in value.items()
        }
    if isinstance(value, list | tuple):
        return [comparable(part) for part in value]
    if isinstance(value, quorate.Message):
        return value.subject, value.value
    if isinstance(value, quorate.QuorateError):
        return type(value), value.outcome
    return value if type(value).__module__ == "builtins" else type(value)


class Transcript:
    """Calls the methods of handles, and records each result or error."""

    def __init__(self) -> None:
        self.results: list[tuple[str, Any]] = []

    async def __call__(self, handle: Any, name: str, /, *args: Any, **options: Any) -> Any:
        cls = next(cls for cls in HANDLES if isinstance(handle, cls))
        try:
            result = getattr(handle, name)
            if inspect.ismethod(result):
                result = result(*args, **options)
            if inspect.isawaitable(result) and not isinstance(result, quorate.Run):
                result = await result
            elif isinstance(result, AsyncIterator):
                result = await anext(result)
        except quorate.QuorateError as error:
            result = error
        self.results.append((f"{cls.__name__}.{name}", comparable(result)))
        return result


async def call_agents(one: Client, record: Transcript) -> None:
    agents = one.agents
    for name in ("shop", "shop", "bad*"):
        await record(agents, "start", Shop, name, meta={"a": 1})
    await (await record(agents, "get", Shop, "shop")).note(1)
    await record(agents, "update_meta", "shop", {"a": 2})
    for name in ("shop", "nobody"):
        for method in ("whereis", "describe", "inspect", "restart", "dead_letters"):
            await record(agents, method, name)
        await record(agents, "move", name, "elsewhere")
    await record(agents, "list", meta={"a": 2})
    await record(agents, "list", limit=0)
    await record(agents, "find", "ho")
    await record(agents, "watch", "shop", from_revision=1)
    for method in ("queue", "topic"):
        await record(agents, method, "work")
    await record(agents, "pipeline", "line", str.strip)
    await record(agents, "runs")
    for pattern in ("shop", "nobody*"):
        await record(agents, "stop_matching", pattern)
    for _ in range(2):
        await record(agents, "stop", "shop")


async def call_runs(one: Client, record: Transcript) -> None:
    runs, shop = one.runs, one.agents.get(Shop, "runs")
    await record(runs, "start", shop.order("tea"), delay="soon")
    run = await record(runs, "start", shop.order("tea"), request_id="tea")
    for after in (0, -1):
        await record(run, "watch", after=after)
        await record(run, "pieces", after=after)
    await record(run, "delete")
    await record(run, "send", "")
    await record(run, "send", "count", 1)
    await run
    for method in ("status", "describe", "not_undone", "timeline", "retry", "cancel"):
        await record(run, method)
    await record(runs, "get", "tea")
    for query in ({}, {"agent": "runs"}, {"status": "lost"}, {"limit": 0}):
        await record(runs, "list", **query)
    await record(runs, "count", agent="runs")
    await record(run, "delete")
    for every in (3600, "never"):
        await record(runs, "schedule", "hourly", shop.order("tea"), every=every)
    for method in ("pause_schedule", "resume_schedule", "forget", "pause_schedule"):
        await record(runs, method, "hourly")
        await record(runs, "schedules")
    for seconds in (600, 1):
        await record(runs, "set_retention", seconds)
        await record(runs, "retention")


async def call_topic(one: Client, record: Transcript) -> None:
    topic = one.topic("sold", ttl=9000)
    for subject in ("tea", "bad*"):
        await record(topic, "publish", subject, 1)
    await record(one.topic("quorate"), "publish", "tea", 1)
    for options in ({"after": 0}, {"after": "never"}, {"retry": 1}):
        await record(topic, "watch", **options)
    member = topic.watch(after=0, group="packers", retry=1)
    await anext(member)
    await member.fail(ValueError("dropped"))
    (letter,) = await record(topic, "dead_letters")
    for id_ in (letter.id, letter.id, "bad"):
        await record(topic, "retry", id_)
        await record(topic, "discard", id_)
    await record(topic, "forget", "packers")
    for method in ("info", "purge", "delete", "info"):
        await record(topic, method)


async def call_store(one: Client, record: Transcript) -> None:
    store = one.store("carts")
    await record(store, "put", "a", [1])
    for _ in range(2):
        await record(store, "cas", "b", 2, version=0)
    await record(store, "operate", "n", "pn_counter", "increment", [2])
    for key in ("a", "n", "missing", ""):
        for method in ("get", "get_entry", "siblings", "promote"):
            await record(store, method, key)
    await record(store, "get", "a", type=str)
    await record(store, "keys")
    for _ in range(2):
        await record(store, "delete", "a")
    for name in ("shared", "persistent"):
        await record(store, name)
    for name in (
        *("g_counter", "pn_counter", "g_set", "two_phase_set", "or_set", "lww_register"),
        *("mv_register", "flag", "or_map", "sequence"),
    ):
        await record(store, name, "key")


@scenario
async def test_every_shared_method_gives_equal_results() -> None:
    on_host, on_client = transcripts = Transcript(), Transcript()
    for side, record in enumerate(transcripts):
        async with connected() as both:
            for calls in (call_agents, call_runs, call_topic, call_store):
                await calls(both[side], record)
    for expected, actual in zip(on_host.results, on_client.results, strict=True):
        assert actual == expected
    shared = {
        f"{cls.__name__}.{name}"
        for cls in HANDLES
        for name, _, node in api.members(cls)
        if isinstance(node, api.Function) and f"{cls.__name__.lower()}.{name}" not in REFUSED
    }
    assert shared == {name for name, _ in on_client.results}, "call each shared method above"
