"""The plain calls of handlers, steps and bodies take effect once, with no option."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress
from contextvars import Context

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.namespaces import RECEIPTS
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt
from quorate.hosts.agents.state import deduplication
from quorate.hosts.node.engine import call_owners
from quorate.hosts.runs import call_matcher, execution, executor
from quorate.hosts.runs.replay.body import Body
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

HERE = {}
TURNS = Counter()
ONCE = {"ask": 2, "pending": 1, "tell": 2, "nested": 1, "put": 3, "publish": 1}


class Wallet(quorate.Agent):
    async def add(self, key, padding=0):
        await self.state.update(key, lambda count: count + 1, default=0)
        return "x" * padding or await self.state.get(key)

    async def read(self, key, padding=0):
        TURNS[key] += 1
        return "x" * padding or await self.state.get(key, default=0)

    async def add_if_open(self, key):
        TURNS["polls"] += 1
        return TURNS["polls"] > 3 and await self.add(key)

    async def forward(self, key):
        return await self.agents.get(Wallet, "wallet").add(key)

    async def hang(self):
        await pause(20)

    async def add_slowly(self, key):
        await pause(1)
        return await self.add(key)

    async def own_id(self):
        return quorate.request_id.get()


class Flow(quorate.Agent):
    @quorate.durable
    async def go(self):
        return await HERE["body"](self)

    @quorate.durable
    async def order(self):
        TURNS["orders"] += 1
        if TURNS["orders"] == 1:
            raise ValueError("the bank is down")


@pytest.fixture(autouse=True)
def clean():
    HERE.clear()
    TURNS.clear()


@asynccontextmanager
async def cluster_of(count=1):
    async with VirtualCluster.local(count, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Wallet)
            host.agents.register(Flow)
            await host.agents.ready()
        yield cluster, cluster.hosts["a"]


async def make_calls(via):
    wallet = via.agents.get(Wallet, "wallet")
    assert sorted(await asyncio.gather(wallet.add("ask"), wallet.add("ask", 0))) == [1, 2]
    wallet.tell.add("tell")
    wallet.tell.add("tell", 0)
    pending = wallet.ask.read("tell")
    assert await wallet.read("tell") == await pending == 2, "an ask follows the earlier tells"
    assert await wallet.ask.add("pending") == 1
    await via.agents.get(Wallet, "facade").forward("nested")
    await via.queue("mail").put("receipt")
    await via.queue("mail").put_many(["receipt", "receipt"])
    assert (await via.topic("news").publish("paid", 1)).token


async def effects(host):
    """Count the effects. Taking the jobs lets their queue forget them."""
    await pause(1)
    wallet = host.agents.get(Wallet, "wallet")
    found = {key: await wallet.read(key) for key in ("ask", "pending", "tell", "nested")}
    TURNS["put"] += len([job async for job in host.queue("mail", ttl=1).take(wait=False)])
    return {**found, "put": TURNS["put"], "publish": (await host.topic("news").info())["messages"]}


async def a_day_passes(host):
    """Forget what a day would, and return how many results and receipts remain."""
    await pause(17)
    group = host.runtime.group
    await deduplication.forget_old(
        group, group.time.now_ms() + 86_400_000, group.machine.revision, call_owners.is_unfinished
    )
    return sum(len(group.machine.kv_range(ns=ns)) for ns in (deduplication.NAMESPACE, RECEIPTS))


async def handle_twice(via, handler, choice=None):
    """Run a handler for one job, and let its first attempt fail at its end.

    With `choice`, the retry must stop at a doubtful call, and is retried with that delivery.
    """
    attempts = []

    async def attempt(_):
        attempts.append(await handler(len(attempts)))
        if len(attempts) == 1:
            raise ConnectionError("the ledger is down")

    worker = asyncio.create_task(via.queue("work").work(attempt))
    job = await via.queue("work").put(None)
    if choice:
        with pytest.raises(quorate.JobFailed, match="DoubtfulRepeat"):
            await job
        await job.retry(delivery=choice)
    await job
    worker.cancel()
    return attempts


@pytest.mark.parametrize("kind", ["job", "group"])
async def test_a_dead_letter_that_is_retried_a_day_later_repeats_nothing(kind):
    async with cluster_of() as (_, host):
        attempts = []

        async def handle(_):
            await make_calls(host)
            attempts.append(None)
            if len(attempts) < 3:
                raise ConnectionError("the ledger is down")

        queue, topic = host.queue("work", retry=2), host.topic("work")
        job = await queue.put(1)
        await topic.publish("paid", 1)
        source = queue if kind == "job" else topic.watch(group="g", after=0, retry=2)
        worker = asyncio.create_task(source.work(handle))
        await pause(3)
        assert len(attempts) == 2 and await effects(host) == ONCE
        assert await a_day_passes(host)
        await (job.retry() if kind == "job" else topic.retry((await topic.dead_letters())[0].id))
        assert await effects(host) == ONCE and len(attempts) == 3
        assert await a_day_passes(host) == 0
        worker.cancel()


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (IdempotentAttempt, "is_current", lambda _: False),
        (call_owners, "is_unfinished", lambda *_: False),
    ],
)
def test_that_test_finds_a_repeat(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        run_test(test_a_dead_letter_that_is_retried_a_day_later_repeats_nothing, kind="job")


async def test_a_retried_handler_loses_no_new_call_and_reads_afresh():
    async with cluster_of() as (_, host):
        wallet = host.agents.get(Wallet, "wallet")

        async def handler(attempt):
            before = await wallet.read("path 0")
            await wallet.add(f"path {attempt}")
            for _ in range(1 + attempt):
                await wallet.add("more")
            while not await wallet.add_if_open("polled"):
                await pause(0.1)
            await wallet.options(delivery="at_most_once").add("named")
            await wallet.options(request_id="own").add("own", attempt)
            assert await wallet.options(retry=3).own_id()
            assert await wallet.options(retry=3).read(f"path {attempt}") == 1
            return before, await wallet.own_id(), len(await wallet.add("large", 2 << 20))

        assert await handle_twice(host, handler, "exactly_once") == [
            (0, "", 2 << 20),
            (1, "", 2 << 20),
        ]
        expected = {
            "path 0": 1,
            "path 1": 1,
            "more": 2,
            "polled": 1,
            "named": 2,
            "own": 1,
            "large": 1,
        }
        assert {key: await wallet.read(key) for key in expected} == expected


async def test_a_handler_starts_a_run_again_only_after_it_has_failed():
    async with cluster_of() as (_, host):
        await handle_twice(host, lambda _: host.agents.get(Flow, "flow").order())
        assert TURNS["orders"] == 2


async def test_a_handler_retries_the_failed_job_that_it_awaits_and_keeps_its_result():
    async with cluster_of() as (_, host):
        parts = host.queue("parts", retry=1, ttl=1)

        async def part(_):
            TURNS["parts"] += 1
            return 6 // (TURNS["parts"] - 1)

        async def handler(attempt):
            await pause(5 * attempt)  # the queue forgets the job
            return await (await parts.put(None))

        worker = asyncio.create_task(parts.work(part))
        assert await handle_twice(host, handler) == [6, 6] and TURNS["parts"] == 2
        worker.cancel()


async def test_a_new_group_with_an_old_name_repeats_its_calls():
    async with cluster_of() as (_, host):
        wallet, topic = host.agents.get(Wallet, "wallet"), host.topic("work")
        await topic.publish("paid", 1)
        for count in (1, 2):
            with suppress(TimeoutError):
                async with asyncio.timeout(2):
                    await topic.watch(group="g", after=0).work(lambda _: wallet.add("seen"))
            assert await wallet.read("seen") == count
            await topic.forget("g")


async def start(host, body, on="a"):
    HERE["body"] = body
    flow = await host.agents.start(Flow, "flow", hints={"host": on})
    return await host.runs.start(flow.go())


async def test_a_step_repeats_nothing_in_later_attempts_or_after_a_retry_a_day_later():
    async with cluster_of() as (_, host):

        async def work():
            await make_calls(host)
            TURNS["attempts"] += 1
            if TURNS["attempts"] < 3:
                raise ConnectionError("the ledger is down")

        run = await start(host, lambda _: quorate.step("work", work, retry=2, timeout=30))
        with pytest.raises(ConnectionError):
            await run
        assert await effects(host) == ONCE and await a_day_passes(host)
        await run.retry()
        await run
        assert await effects(host) == ONCE and await a_day_passes(host) == 0


class Clerk(quorate.Agent):
    consistency = "eventual"

    async def book(self):
        self.agents.get(Wallet, "wallet").tell.add("tell")
        await self.agents.get(Wallet, "facade").forward("nested")
        await self.agents.queue("mail").put("receipt")
        TURNS["attempts"] += 1
        if TURNS["attempts"] < 3:
            raise ConnectionError("the ledger is down")

    @quorate.durable
    async def go(self):
        await quorate.step("book", self.book, retry=3)


async def test_a_step_that_is_a_turn_of_an_eventual_agent_repeats_nothing():
    async with cluster_of() as (_, host):
        await host.agents.get(Clerk, "clerk").go()
        assert await effects(host) == {**dict.fromkeys(ONCE, 0), "tell": 1, "nested": 1, "put": 1}


async def make_writes(host):
    kv, store = host.kv, host.store("cart")
    await kv.put("gone", 1)
    results = [
        await kv.increment("count"),
        await kv.delete("gone"),
        await kv.update("doubled", lambda value: value * 2, default=1),
        await kv.txn(
            quorate.Then(quorate.put("k", [1]), quorate.get("k"), quorate.get_prefix("k"))
        ),
        bool(await store.delete("missing")),
        (await store.put("time", 1.5)).version,
        (await store.pn_counter("clicks").increment()).dot,
        (await store.events("log").append("paid")).event,
    ]
    with pytest.raises(quorate.CompareFailed):
        await kv.cas("gone", 2, version=7)
    return results


async def test_a_replayed_body_repeats_no_call_and_no_write():
    async with cluster_of(3) as (cluster, host):
        seen = []

        async def body(agent):
            here = cluster.hosts[agent.host_id]
            await make_calls(here)
            seen.append(await make_writes(here))
            await quorate.receive("go on")

        run = await start(host, body, on="b")
        await pause(2)
        assert len(host.runtime.group.machine.kv_range(ns=deduplication.NAMESPACE)) == 1, "nested"
        await effects(host)
        await a_day_passes(host)
        await host.kv.put("gone", "back")
        await cluster.kill("b")
        await run.send("go on", retry=9, timeout=30)
        await run
        assert await effects(host) == ONCE and seen[0] == seen[1]
        assert [await host.kv.get(key) for key in ("count", "doubled", "gone")] == [1, 2, "back"]
        assert await host.store("cart").events("log").version() == 1


def test_that_test_finds_an_unrecorded_call(monkeypatch):
    monkeypatch.setattr(Body, "record_plain_calls", lambda *_: None)
    with pytest.raises(AssertionError):
        run_test(test_a_replayed_body_repeats_no_call_and_no_write)


async def test_a_run_without_records_makes_its_calls_at_most_once_more(monkeypatch):
    async with cluster_of(3) as (_, host):

        async def body(agent):
            wallet = agent.agents.get(Wallet, "wallet")
            for name in ("first", "second"):
                await asyncio.gather(wallet.add(name), wallet.ask.read(name))
                wallet.tell.add(f"{name} tell")
                await quorate.step(name, pause, 0)
                await quorate.receive(name, timeout=99)

        with monkeypatch.context() as before_upgrade:
            before_upgrade.setattr(Body, "record_plain_calls", lambda *_: None)
            run = await start(host, body)
            await pause(2)
        for place, name in (("b", "first"), ("a", "unused"), ("b", "second")):
            await host.agents.move("flow", place)
            await run.send(name)
            await pause(2)
        await run
        wallet, keys = (
            host.agents.get(Wallet, "wallet"),
            ("first", "first tell", "second", "second tell"),
        )
        assert [await wallet.read(key) for key in keys] == [2, 2, 1, 1]


async def test_no_size_and_no_number_of_asks_fails_a_run(monkeypatch):
    monkeypatch.setattr(executor, "STEPS_MAX", 3)
    monkeypatch.setattr(call_matcher, "CALLS_MAX", 20)
    monkeypatch.setattr(deduplication, "REQUESTS_BYTES_MAX", 1)
    async with cluster_of(2) as (_, host):

        async def body(agent):
            wallet = agent.agents.get(Wallet, "wallet")
            assert len(await wallet.add("large", 2 << 20)) == 2 << 20
            assert len(await wallet.read("any", 900_000)) == 900_000
            while await wallet.add("polls") < 30:
                await pause(0.01)
            await quorate.step("last", pause, 0)
            await quorate.receive("go on")

        run = await start(host, body)
        await pause(5)
        await host.agents.move("flow", "b")
        await run.send("go on")
        await run
        wallet = host.agents.get(Wallet, "wallet")
        assert [await wallet.read("large"), await wallet.read("polls"), TURNS["any"]] == [1, 30, 1]


async def test_a_recorded_ask_keeps_its_deadline():
    async with cluster_of() as (_, host):
        run = await start(host, lambda _: host.agents.get(Wallet, "wallet").hang())
        with pytest.raises(quorate.OutcomeUnknown, match="deadline"):
            await asyncio.wait_for(run, 15)


async def test_a_step_that_resumes_from_its_progress_loses_no_equal_call():
    async with cluster_of() as (_, host):
        wallet = host.agents.get(Wallet, "wallet")

        async def work():
            await wallet.add("before")
            for done in range(quorate.saved_progress(0), 5):
                await wallet.add("rows")
                TURNS["rounds"] += 1
                if TURNS["rounds"] == 4:
                    raise ConnectionError("the ledger is down")
                quorate.save_progress(done + 1)

        await (await start(host, lambda _: quorate.step("work", work, retry=2)))
        assert [await wallet.read("before"), await wallet.read("rows")] == [1, 5]


class Shop(quorate.Agent):
    async def order(self, is_unknown, releases):
        wallet = self.agents.get(Wallet, "wallet")
        await wallet.add("reserved")
        try:
            raise quorate.OutcomeUnknown("no answer") if is_unknown else PermissionError()
        finally:
            if releases:
                await wallet.add("released")

    async def count(self, in_store):
        host = HERE["host"]
        await (host.store("s").events("log").append(1) if in_store else host.kv.increment("count"))


@pytest.mark.parametrize(
    ("is_unknown", "releases", "reserved"), [(False, False, 4), (True, True, 4), (True, False, 1)]
)
async def test_the_calls_of_a_method_are_new_after_it_has_raised(is_unknown, releases, reserved):
    async with cluster_of() as (_, host):

        async def handler(_):
            for _ in range(2):
                with pytest.raises((PermissionError, quorate.OutcomeUnknown)):
                    await host.agents.get(Shop, "shop").order(is_unknown, releases)

        await handle_twice(host, handler)
        assert await host.agents.get(Wallet, "wallet").read("reserved") == reserved
        assert await a_day_passes(host) == 0


async def test_an_ask_that_writes_only_kv_or_a_store_is_not_repeated():
    async with cluster_of() as (_, host):
        HERE["host"], shop = host, host.agents.get(Shop, "shop")
        await handle_twice(host, lambda _: asyncio.gather(shop.count(False), shop.count(True)))
        assert await host.kv.get("count") == await host.store("s").events("log").version() == 1


@pytest.mark.parametrize("is_silent", [False, True])
@pytest.mark.parametrize("where", ["step", "step, with proxy.ask", "body"])
async def test_an_ask_of_a_run_outlasts_the_host_of_its_agent(where, is_silent):
    async with cluster_of(3) as (cluster, host):
        wallet = await host.agents.start(Wallet, "wallet", hints={"host": "c"})

        async def pay():
            return await (wallet.ask if "proxy" in where else wallet).add_slowly("paid")

        HERE["body"] = lambda _: pay() if where == "body" else quorate.step("pay", pay)
        run = await host.runs.start(
            (await host.agents.start(Flow, "flow", hints={"host": "a"})).go()
        )
        await pause(0.5)
        if is_silent:
            cluster.world.network.block_all(cluster.world.network.of("c"), 100)
        else:
            await cluster.kill("c")
        assert await run == await wallet.read("paid") == 1
        cluster.world.network.heal()


def test_that_test_finds_an_ask_that_is_not_repeated(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.messaging.ask_retry.FAILOVERS_MAX", 0)
    with pytest.raises(quorate.OutcomeUnknown):
        run_test(test_an_ask_of_a_run_outlasts_the_host_of_its_agent, where="step", is_silent=False)


async def replay(host, body):
    """Let a run replay at its `receive("go on")`, and finish."""
    run = HERE["run"] = await start(host, body)
    await pause(2)
    await host.agents.move("flow", "b")
    await run.send("go on")
    result = await asyncio.wait_for(run, 30)
    await pause(1)
    return result


@pytest.mark.parametrize("read", ["kv", "store", "unrecorded"])
async def test_a_body_that_branches_on_its_own_write_loses_no_call(read):
    async with cluster_of(2) as (cluster, host):

        async def body(agent):
            here, wallet = cluster.hosts[agent.host_id], agent.agents.get(Wallet, "wallet")
            keys = here.store("s") if read == "store" else here.kv
            if not (TURNS["begun"] if read == "unrecorded" else await keys.get("begun", default=0)):
                await wallet.add("equal")
                await wallet.add("first")
                wallet.tell.add("tell")
                TURNS["begun"] = await keys.put("begun", 1) and 1
            await wallet.add("always")
            await quorate.sleep(0.1)
            await quorate.receive("go on")
            await wallet.add("equal")
            await wallet.add("second")
            wallet.tell.add("tell")

        await replay(host, body)
        expected = {"equal": 2, "first": 1, "tell": 2, "always": 1, "second": 1}
        wallet = host.agents.get(Wallet, "wallet")
        assert {key: await wallet.read(key) for key in expected} == expected


async def test_a_body_with_a_checkpoint_makes_each_call_once():
    async with cluster_of(2) as (cluster, host):

        async def body(agent):
            kv, wallet = cluster.hosts[agent.host_id].kv, agent.agents.get(Wallet, "wallet")
            TURNS["executions"] += 1
            for done in range(await kv.get("done", default=0), 4):
                if done == 2:
                    await quorate.receive("go on")
                await wallet.add(f"row {done}")
                await kv.put("done", done + 1)

        await replay(host, body)
        wallet = host.agents.get(Wallet, "wallet")
        assert [await wallet.read(f"row {done}") for done in range(4)] == [1] * 4
        assert TURNS["executions"] == 2


async def test_a_mended_body_reads_afresh_and_gets_no_record_of_its_clean_up(monkeypatch):
    monkeypatch.setattr(execution, "CALL_RULES_VERSION", 99)  # a mistake then suspends the run
    async with cluster_of() as (_, host):
        wallet = host.agents.get(Wallet, "wallet")

        async def body(_):
            TURNS["executions"] += 1
            try:
                await wallet.add("charge", TURNS["executions"])
                await wallet.add({1: "ship"}[await wallet.read("address")])
            except Exception:
                await wallet.add("refund")
                raise
            finally:
                await wallet.add("release")

        run = await start(host, body)
        await pause(2)
        assert run.status == "suspended"
        await wallet.add("address")
        await run.retry()
        await pause(2)
        assert run.status == "done"
        assert [await wallet.read(key) for key in ("charge", "ship", "refund", "release")] == [
            1
        ] * 4


async def test_a_retried_body_reads_afresh_after_its_last_effect():
    async with cluster_of() as (_, host):
        wallet = host.agents.get(Wallet, "wallet")

        async def body(_):
            await quorate.step("check", pause, 0)
            before = await wallet.read("funds")
            await wallet.add("audit")
            funds = await wallet.read("funds")
            return before, 1 // funds

        run = await start(host, body)
        with pytest.raises(ZeroDivisionError):
            await run
        await wallet.add("funds")
        await run.retry()
        assert await run == (0, 1) and await wallet.read("audit") == 1


async def listed(host, source):
    """Return the keys, names or IDs that a source lists."""
    match source:
        case "kv":
            return [row.key async for row in host.kv.range("order", limit=2)]
        case "get_many":
            return list(await host.kv.get_many(f"order {number}" for number in range(5)))
        case "registry":
            return [row.name for row in await host.registry.list(prefix="order")]
        case "queue":
            return [job.id for job in await host.queue("orders").list()]
        case "store":
            return await host.store("s").keys("order")
        case _:
            return [event.value for event in await host.store("s").events("log").read()]


async def add_order(host, number):
    await host.kv.put(key := f"order {number}", 1)
    await host.store("s").put(key, 1)
    await host.queue("orders").put(1, request_id=key)
    await host.registry.register(key, 1)
    await host.store("s").events("log").append(key)


@pytest.mark.parametrize("source", ["kv", "get_many", "registry", "queue", "store", "log"])
async def test_a_body_that_loops_over_a_changing_listing_loses_no_call(source):
    async with cluster_of(2) as (cluster, host):
        results = []

        async def body(agent):
            here, wallet = cluster.hosts[agent.host_id], agent.agents.get(Wallet, "wallet")
            for key in await listed(here, source):
                await wallet.add(key)
                results.append((key, await wallet.add("total")))
                await here.kv.delete(key)
                await here.store("s").delete(key)
            await wallet.add("end")
            await quorate.step("order", lambda: add_order(host, 4))
            await quorate.receive("go on")
            return await listed(here, source)

        for number in range(3):
            await add_order(host, number)
        assert (await replay(host, body))[-1] == "order 4", "a later listing is read afresh"
        assert results == [("order 0", 1), ("order 1", 2), ("order 2", 3)] * 2
        wallet = host.agents.get(Wallet, "wallet")
        assert [await wallet.read(key) for key in ("total", "end", "order 4")] == [3, 1, 0]


async def test_a_retried_body_lists_afresh_and_no_listing_is_too_large(monkeypatch):
    monkeypatch.setattr("quorate.hosts.runs.body_calls.RESULT_BYTES_MAX", 3 << 20)
    async with cluster_of(2) as (cluster, host):

        async def body(agent):
            kv = cluster.hosts[agent.host_id].kv
            sizes = [len((await kv.range(key))[0].value) >> 20 for key in ("large", "too large")]
            await quorate.receive("go on")
            return sizes, 1 // len(await kv.range("order"))

        await host.kv.put("large", "x" * (2 << 20))
        await host.kv.put("too large", "x" * (4 << 20))
        with pytest.raises(ZeroDivisionError):
            await replay(host, body)
        await add_order(host, 0)
        await HERE["run"].retry()
        assert await HERE["run"] == ([2, 4], 1)


class Vault(Wallet):
    keep_state = True


@pytest.mark.parametrize("cls", [Wallet, Vault])
@pytest.mark.parametrize("is_started_by_tell", [False, True])
async def test_a_retried_tell_takes_effect_once_in_an_agent_that_was_restarted(
    cls, is_started_by_tell
):
    async with cluster_of() as (_, host):
        wallet, counts = host.agents.get(cls, "wallet"), []

        async def handle(_):
            if counts or not is_started_by_tell:
                await wallet.read("tell")
            wallet.tell.add("tell")
            await pause(1)
            counts.append(await wallet.read("tell"))
            if len(counts) == 2:
                await host.agents.stop("wallet")
            if len(counts) < 4:
                raise ConnectionError("the ledger is down")

        worker = asyncio.create_task(host.queue("work", retry=4).work(handle))
        await (await host.queue("work").put(None))
        worker.cancel()
        assert counts == [1] * 4


async def test_a_retried_tell_does_not_start_an_agent_that_has_stopped():
    async with cluster_of() as (_, host):

        async def handler(attempt):
            host.agents.get(Wallet, "wallet").tell.read("tell")
            await pause(1)
            if not attempt:
                await host.agents.stop("wallet")

        await handle_twice(host, handler)
        assert TURNS["tell"] == 1 and not host.agents.list()


async def test_a_task_belongs_to_its_failed_attempt_unless_it_has_its_own_context():
    async with cluster_of() as (_, host):
        tasks = []

        async def add_later(key):
            await pause(10)
            await host.agents.get(Wallet, "wallet").add(key)

        async def check():
            if len(tasks) < 3:
                raise ConnectionError("the ledger is down")

        async def handle(_):
            tasks.append(asyncio.create_task(add_later("independent"), context=Context()))
            await asyncio.gather(add_later("paid"), check())

        worker = asyncio.create_task(host.queue("work", retry=3).work(handle))
        await (await host.queue("work").put(None))
        await asyncio.gather(*tasks)
        worker.cancel()
        wallet = host.agents.get(Wallet, "wallet")
        assert [await wallet.read("paid"), await wallet.read("independent")] == [1, 3]


async def test_a_recorded_get_many_does_not_depend_on_the_order_of_its_keys():
    async with cluster_of(2) as (cluster, host):
        keys, results = ["a", "b"], []

        async def body(agent):
            keys.reverse()  # as a set does in another process
            results.append(await cluster.hosts[agent.host_id].kv.get_many(keys))
            await quorate.step("write", lambda: host.kv.put("a", 1))
            await quorate.receive("go on")

        await replay(host, body)
        assert results == [{}, {}]


class Log(quorate.Agent):
    async def note(self, data):
        HERE.setdefault("sizes", []).append(len(data))


async def test_a_large_tell_of_a_handler_keeps_its_place():
    async with cluster_of(3) as (_, host):
        log = await host.agents.start(Log, "log")

        async def handler(_):
            log.tell.note(bytes(2 << 20))
            log.tell.note(b"small")
            await pause(1)

        await handle_twice(host, handler)
        assert HERE["sizes"] == [2 << 20, 5]
