"""A body's reads of cluster state are recorded, so a replay sees what the first execution saw."""

import asyncio
import itertools
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.runs import body_calls, call_matcher
from quorate.hosts.runs.body_calls import BodyCalls
from quorate.hosts.runs.rows import steps_under
from quorate.hosts.runs.steps import current_run
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("quick_unloading"),
    pytest.mark.runner(run=run_scenario, timeout_s=2000),
]

UNLOADED_S = 12
"""A run that has waited this long is replayed."""
CODE = {}
SEEN = []
NUMBERS = itertools.count()


@dataclass
class Total:
    cents: int


class Shop(quorate.Agent):
    async def set(self, value):
        await self.state.put("price", value)
        await self.state.put("total", Total(value))
        await self.state.put(f"key {value}", 1)
        await self.state.pn_counter("sold").increment()
        await self.state.events("log").append(value)

    async def words(self):
        yield "word"

    @quorate.durable
    async def echo(self, value) -> Total:
        return Total(value)

    @quorate.durable
    async def order(self):
        return await CODE["body"](self, quorate.host_of(self))


async def change(host, value):
    """Change everything that `READS` reads."""
    await host.agents.get(Shop, "shop").set(value)
    await host.agents.update_meta("shop", value)
    await host.kv.put("price", value, ttl=1000 * value)
    await host.store("s").put("price", value)
    await host.store("s").put("total", Total(value))
    await host.store("s").pn_counter("sold").increment()
    await host.store("s").events("strong").append(value)
    await host.store("s").events("weak", consistency="eventual").append(value)
    await host.registry.register(f"name {value}", value)
    await host.queue("q").put(value, request_id=f"job {value}")
    await host.topic("t").publish("s", value)
    await host.cache("c").invalidate("price")
    await host.cache("c").get_or_compute("price", lambda: value, ttl=10_000)
    await host.agents.start(Shop, f"branch {value}", hints={"host": "a"})
    await host.runs.get("echo").delete()
    await (await host.runs.start(host.agents.get(Shop, "shop").echo(value), request_id="echo"))
    await (await host.runs.start(host.agents.get(Shop, "shop").echo(0), request_id=f"e{value}"))
    await host.runs.schedule(f"s{value}", host.agents.get(Shop, "shop").echo(0), every=86_400)
    await host.cache("c").invalidate("total")
    await host.runs.set_retention(100_000 * value)
    await asyncio.create_task(host.lock("l", shared=True).acquire())


def add(total, event):
    return total + event.value


async def status_of(job):
    return (await job).status


async def rows_of(listing):
    return [row async for row in listing]


def new_total() -> Total:
    return Total(next(NUMBERS))


async def run_ids(listing):
    return [run.id for run in await listing]


READS = {
    "agents.list": lambda shop, _: shop.agents.list("branch *"),
    "agents.find": lambda shop, _: rows_of(shop.agents.find("branch", limit=1)),
    "runs.list": lambda _, host: run_ids(host.runs.list("e*")),
    "runs.schedules": lambda _, host: host.runs.schedules(),
    "another run": lambda _, host: host.runs.get("echo"),
    "request": lambda _, host: host.request("kv.get", key="price"),
    "cache.get_or_compute": lambda _, host: host.cache("c").get_or_compute("total", new_total),
    "state.get": lambda shop, _: shop.state.get("price"),
    "state.get with a type": lambda shop, _: shop.state.get("total", type=Total),
    "state.get of a missing key": lambda shop, _: shop.state.get("key 2", default=Total(0)),
    "state.get_entry": lambda shop, _: shop.state.get_entry("price"),
    "state.keys": lambda shop, _: shop.state.keys(),
    "state.shared": lambda shop, _: shop.state.shared.get("price"),
    "state counter": lambda shop, _: shop.state.pn_counter("sold").value(),
    "state log": lambda shop, _: shop.state.events("log").rebuild(add, 0),
    "kv.get": lambda _, host: host.kv.get("price"),
    "kv.get_record": lambda _, host: host.kv.get_record("price"),
    "kv.ttl": lambda _, host: host.kv.ttl("price"),
    "store.get": lambda _, host: host.store("s").get("price"),
    "store.get_entry": lambda _, host: host.store("s").get_entry("price"),
    "typed entry": lambda _, host: host.store("s", type=Total).get_entry("total"),
    "store.siblings": lambda _, host: host.store("s").siblings("price"),
    "store counter": lambda _, host: host.store("s").pn_counter("sold").value(),
    "strong log": lambda _, host: host.store("s").events("strong").rebuild(add, 0),
    "weak log": lambda _, host: (
        host.store("s").events("weak", consistency="eventual").rebuild(add, 0)
    ),
    "registry.whereis": lambda _, host: host.registry.whereis("name 2", level="linearizable"),
    "registry.count": lambda _, host: host.registry.count(level="linearizable"),
    "queue.get": lambda _, host: status_of(host.queue("q").get("job 2")),
    "queue.describe": lambda _, host: host.queue("q").describe(),
    "topic.info": lambda _, host: host.topic("t").info(),
    "cache.get": lambda _, host: host.cache("c").get("price"),
    "lock.holders": lambda _, host: host.lock("l").holders(),
    "agents.describe": lambda shop, _: shop.agents.describe("shop"),
    "agents.inspect": lambda shop, _: shop.agents.inspect("shop"),
    "runs.retention": lambda _, host: host.runs.retention(),
}
UNCHANGED = {
    "health": lambda _, host: host.health(),
    "ok_to_stop": lambda _, host: host.ok_to_stop("a"),
    "breaker.state": lambda _, host: host.breaker("b").state(),
    "empty log": lambda _, host: host.store("s").events("empty").rebuild(add, 0),
    "election.leader": lambda _, host: host.election("e").leader(),
    "election.holders": lambda _, host: host.election("e").holders(),
    "barrier.waiting": lambda _, host: host.barrier("b", 2).waiting(),
    "agents.whereis": lambda shop, _: shop.agents.whereis("shop"),
    "runs.count": lambda _, host: host.runs.count(),
    "run.timeline": lambda _, host: host.runs.get("r").timeline(limit=1),
    "topic.dead_letters": lambda _, host: host.topic("t").dead_letters(),
}


@asynccontextmanager
async def cluster_of(count, **settings):
    SEEN.clear()
    async with VirtualCluster.local(count, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Shop)
        await host.agents.start(Shop, "shop", hints={"host": host.id})
        yield cluster, cluster.hosts["a"]


async def start(host, body):
    CODE["body"] = body
    return await host.runs.start(host.agents.get(Shop, "shop").order(), request_id="r")


def recorded_reads(host):
    rows = steps_under(host.runtime.group.machine, "r")
    return [name for name, row in rows if row.is_read]


async def outcome(read, shop, host):
    try:
        return await read(shop, host)
    except quorate.NotFound as error:
        return type(error), str(error)


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
async def test_a_replay_gets_the_first_result_of_every_read(count):
    async def read_all(shop, host):
        reads = READS | UNCHANGED
        SEEN.append({name: await outcome(read, shop, host) for name, read in reads.items()})

    async def body(shop, host):
        await read_all(shop, host)
        await quorate.receive("go")
        await read_all(shop, host)

    async with cluster_of(count) as (cluster, host):
        await change(host, 1)
        await pause(1)
        run = await start(host, body)
        await pause(10)
        await change(host, 2)
        await pause(UNLOADED_S)
        if count > 1:
            await cluster.kill([*cluster.hosts][-1])
        await run.send("go", timeout=30)
        await run
    first, *replays, fresh = SEEN
    assert replays
    for replay in replays:
        assert [name for name in first if repr(replay[name]) != repr(first[name])] == [], "changed"
    assert [name for name in READS if fresh[name] == first[name]] == []
    assert type(replays[0]["cache.get_or_compute"]) is Total
    assert first["state log"] == first["strong log"] == first["weak log"] == 1


def test_injected_bug_reads_are_not_recorded(monkeypatch):
    monkeypatch.setattr(BodyCalls, "read_value", lambda *_: None)
    with pytest.raises(AssertionError, match="changed"):
        run_test(test_a_replay_gets_the_first_result_of_every_read, count=1)


async def test_the_reads_of_quorate_and_of_steps_leave_no_row():
    async def body(shop, host):
        await quorate.step("read", host.kv.get, "price")
        await host.kv.update("n", lambda n: n + 1, default=0)
        await host.store("s").events("log").append(1)
        await host.store("s").delete("missing")
        await host.limit("limit", 10, per=1).take()
        await host.barrier("barrier", 1).wait()
        await (await shop.agents.start(Shop, "other")).set(1)
        await shop.agents.stop("other")

    async with cluster_of(1) as (_, host):
        await (await start(host, body))
        assert recorded_reads(host) == []


async def test_a_wait_for_another_run_times_out_in_each_replay_and_lets_the_agent_move():
    async def body(shop, host):
        if current_run.get().id == "other":
            return await quorate.receive("go")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(host.runs.get("other"), 1)
        return await host.runs.get("other")

    async with cluster_of(3) as (_, host):
        CODE["body"] = body
        other = await host.runs.start(host.agents.get(Shop, "shop").order(), request_id="other")
        run = await start(host, body)
        await pause(5)
        await host.agents.move("shop", "a", timeout=3)
        await other.send("go", 7)
        assert await run == 7


# --- retry ----------------------------------------------------------------------------------------


async def note(value):
    SEEN.append(value)


@pytest.mark.parametrize("source", ["kv", "state"])
async def test_a_retry_reads_again_only_after_its_last_step(source):
    async def body(shop, host):
        keys = host.kv if source == "kv" else shop.state
        quoted = await keys.get("price")
        await quorate.step("quote", note, quoted)
        if (present := await keys.get("price")) == 1:
            raise ValueError("too cheap")
        return quoted, present

    async with cluster_of(1) as (_, host):
        await change(host, 1)
        run = await start(host, body)
        with pytest.raises(ValueError, match="too cheap"):
            await run
        await change(host, 2)
        await run.retry()
        assert (await run, SEEN) == ((1, 2), [1])


@pytest.mark.parametrize("count", [1, 3])
async def test_a_retry_keeps_the_read_before_a_write(count):
    async def body(_, host):
        await host.kv.put("n", await host.kv.get("n", default=0) + 1)
        await host.queue("q").get(await host.kv.get("job", default="missing"))

    async with cluster_of(count) as (_, host):
        run = await start(host, body)
        with pytest.raises(quorate.NotFound):
            await run
        await host.kv.put("job", (await host.queue("q").put(1)).id)
        await run.retry()
        await run
        assert await host.kv.get("n") == 1, "it counted twice"


def test_injected_bug_a_retry_ignores_plain_writes(monkeypatch):
    monkeypatch.setattr(call_matcher, "_has_effect", lambda *_, **__: False)
    with pytest.raises(AssertionError, match="counted twice"):
        run_test(test_a_retry_keeps_the_read_before_a_write, count=1)


async def test_a_retry_reads_again_before_a_write_that_was_refused():
    async def body(_, host):
        record = await host.kv.get_record("n")
        if not SEEN:
            SEEN.append(await host.kv.put("n", 5, lease=(await host.leases.session()).id))
        await host.kv.cas("n", record.value + 1, version=record.version)

    async with cluster_of(1) as (_, host):
        await host.kv.put("n", 0)
        run = await start(host, body)
        with pytest.raises(quorate.CompareFailed):
            await run
        await run.retry()
        await run
        assert await host.kv.get("n") == 6


async def test_a_step_does_not_overwrite_what_has_changed_since_a_replayed_read():
    async def body(shop, _):
        price = await shop.state.get("price")
        await quorate.receive("go")
        await quorate.step("raise", shop.set, price + 1)

    async with cluster_of(1) as (_, host):
        await change(host, 1)
        run = await start(host, body)
        await pause(UNLOADED_S)
        await change(host, 5)
        await run.send("go")
        with pytest.raises(quorate.CompareFailed):
            await run


# --- polling and large results --------------------------------------------------------------------


async def problems(host):
    return [problem for problem in (await host.health()).problems if problem.kind == "journal_full"]


@pytest.mark.heavy_if(lambda count: count == 3)
@pytest.mark.parametrize("count", [1, 3])
async def test_a_polling_loop_outlasts_its_journal_and_health_says_so(monkeypatch, count):
    async def body(_, host):
        while not await host.kv.get("ready"):
            await quorate.sleep(UNLOADED_S)
        await host.kv.increment("done")
        await quorate.receive("go")

    monkeypatch.setattr(call_matcher, "CALLS_MAX", 2)
    async with cluster_of(count) as (_, host):
        run = await start(host, body)
        await pause(1.5 * UNLOADED_S)
        assert not await problems(host) and run.describe()["warning"] is None
        await pause(UNLOADED_S)
        (problem,) = await problems(host)
        assert "'r'" in problem.text and "continue_as_new" in run.describe()["warning"]
        await host.kv.put("ready", True)
        await pause(2 * UNLOADED_S)
        await run.send("go")
        await run
        assert len(recorded_reads(host)) == 2 and await host.kv.get("done") == 1
        await pause(1)
        assert not await problems(host)


async def test_reads_leave_room_for_the_other_calls(monkeypatch):
    async def body(_, host):
        for _ in range(10):
            await host.kv.get("price")
        await host.kv.increment("n")

    monkeypatch.setattr(call_matcher, "CALLS_MAX", 2)
    async with cluster_of(1) as (_, host):
        await (await start(host, body))
        rows = steps_under(host.runtime.group.machine, "r")
        assert any(name.startswith("increment") for name, _ in rows)


@pytest.mark.heavy_if(lambda seconds: seconds > 0.051)
@pytest.mark.parametrize("seconds", [(500 + 7 * step) / 10_000 for step in range(4)])
async def test_a_polling_loop_that_timed_out_does_so_in_each_replay(seconds):
    async def body(shop, _):
        try:
            async with asyncio.timeout(seconds):
                while not await shop.state.get("price"):
                    pass
        except TimeoutError:
            SEEN.append("timed out")
        else:
            SEEN.append("found")
        await quorate.receive("go")

    async with cluster_of(3) as (_, host):
        run = await start(host, body)
        await pause(5)
        await change(host, 1)
        await pause(UNLOADED_S)
        await run.send("go")
        await run
        assert SEEN == ["timed out"] * 2


@pytest.mark.parametrize("fits", [True, False])
async def test_a_large_value_is_read(monkeypatch, fits):
    async def body(_, host):
        SEEN.append((await host.kv.get("large"))[0])
        await quorate.receive("go")

    if not fits:
        monkeypatch.setattr(body_calls, "RESULT_BYTES_MAX", 1 << 20)
    async with cluster_of(1) as (_, host):
        await host.kv.put("large", b"\1" * (2 << 20))
        run = await start(host, body)
        await pause(UNLOADED_S)
        assert bool(await problems(host)) != fits
        await host.kv.put("large", b"\2")
        await run.send("go")
        await run
        assert [1, 1 if fits else 2] == SEEN


# --- upgrades and deploys -------------------------------------------------------------------------


@pytest.mark.heavy_if(lambda count: count == 3)
@pytest.mark.parametrize("count", [1, 3])
async def test_a_run_that_began_before_the_switch_records_from_there_on(count):
    async def body(_, host):
        await host.kv.put("n", await host.kv.get("n", default=0) + 1)
        prices = []
        for _ in range(3):
            prices.append(await host.kv.get("price"))
            await quorate.receive("go")
        return prices

    async with cluster_of(count, command_version_max=COMMAND_VERSION_MIN) as (_, host):
        await host.kv.put("price", 1)
        run = await start(host, body)
        await pause(1)
        assert recorded_reads(host) == [], "0.5.0 would wait for such a row"
        await host.finalize_upgrade()
        for price in (2, 3, 4):
            await host.kv.put("price", price)
            await pause(UNLOADED_S)
            await run.send("go")
            await pause(1)
        assert await run == [4, 2, 3]
        assert await host.kv.get("n") == 1


async def test_a_read_that_a_deploy_adds_takes_no_later_record(monkeypatch):
    async def old(_, host):
        await quorate.step("first", note, 1)
        price = await host.kv.get("price")
        await quorate.receive("go")
        return price

    async def new(shop, host):
        return await host.kv.get("price"), await old(shop, host)

    async with cluster_of(1) as (_, host):
        await host.kv.put("price", 1)
        run = await start(host, old)
        await pause(UNLOADED_S)
        await host.kv.put("price", 2)
        CODE["body"] = new
        monkeypatch.setattr("quorate.hosts.runs.replay.body.fingerprint", lambda _: 7)
        await run.send("go")
        assert await run == (2, 1)
