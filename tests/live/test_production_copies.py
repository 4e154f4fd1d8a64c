"""A backup has no deleted values, and a paused copy starts no work."""

import asyncio
import re
import socket

import pytest

import quorate
from quorate.core.coordination import txn
from quorate.core.machine.limits import REQUEST_OVERHEAD_BYTES
from quorate.core.machine.store import EVENTS, REQUESTS
from quorate.hosts.cli import dispatch
from quorate.hosts.cli.parser import parse
from quorate.hosts.node.backup import erasure
from tests.scenarios import run_real

pytestmark = pytest.mark.sockets

started = []


class Shop(quorate.Agent):
    consistency = "strong"

    async def save(self, value: str) -> None:
        await self.state.put("strong", value)
        await self.state.put("weak", value + "weak", consistency="eventual")

    async def prepare(self) -> None:
        await self.remind("note", after=0.1)
        self.timer(lambda: started.append("timer"), after=0.1)
        self.agents.get(Shop, "other").options(delivery="exactly_once").tell.note("tell")

    async def on_reminder(self, id: str, data: object) -> None:
        started.append("reminder")

    async def note(self, what: str) -> None:
        started.append(what)

    @quorate.on("news", "*", agent="shop")
    async def on_news(self, message: object) -> None:
        started.append("handler")

    @quorate.durable
    async def order(self, what: str) -> None:
        await quorate.step("charge", note, what)


async def note(what):
    started.append(what)


def restore(folder, **options):
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        peers = {"a": f"127.0.0.1:{probe.getsockname()[1]}"}
    quorate.restore(folder / "backup", [folder / "a"], peers=peers, **options)
    return lambda: quorate.Host(
        "a", data=folder / "a", peers=peers, admin="127.0.0.1:0", timeout_s=30
    )


def test_a_backup_has_no_deleted_values(tmp_path):
    async def scenario():
        async with quorate.Host.open(tmp_path / "old", timeout_s=30) as host:
            await host.agents.get(Shop, "shop").save("secret-state")
            await host.agents.stop("shop")
            await host.kv.update("key", lambda _: "secret-request", request_id="u")
            await host.kv.put("large", "secret-large " * 200_000)
            await host.kv.delete_prefix("")
            count = await host.kv.increment("count", request_id="i")
            store, dropped = (
                host.store("kept", consistency="eventual"),
                host.store("dropped", consistency="eventual"),
            )
            await store.put("hidden", "secret-hidden")
            await store.update("hidden", lambda _: "secret-conflict", consistency="strong")
            await store.delete("hidden", consistency="strong")
            await store.or_set("set").add("secret-element")
            await store.delete("set")
            for level in ("eventual", "strong"):
                await dropped.put(level, "secret-dropped", consistency=level)
                await dropped.events("log").append("secret-event", consistency=level)
            await asyncio.sleep(3)  # an agent's state is deleted in the background
            await host.delete_store("dropped")
            await dropped.put("new", 1)
            assert host.statistics()["last_backup_timestamp_s"] == 0
            info = await host.backup(tmp_path / "backup")
        assert set(re.findall(rb"secret-[a-z]+", (tmp_path / "backup").read_bytes())) == set()
        assert info.missing == ()
        async with quorate.Host.open(tmp_path / "old", timeout_s=30) as host:
            assert host.statistics()["last_backup_timestamp_s"] > 0
        async with restore(tmp_path)() as host:
            await host.ready(30)
            assert await host.store("dropped", consistency="eventual").keys() == ["new"]
            assert await host.kv.increment("count", request_id="i") == count
            await host.kv.update("key", lambda _: "again", request_id="u")
            assert await host.kv.get("key") is None
            rows = host.runtime.folder.state.store.scan(REQUESTS)
            size_bytes = sum(len(key + row) + REQUEST_OVERHEAD_BYTES for key, row in rows)
            assert host.runtime.group.machine.requests_size_bytes == size_bytes

    run_real(scenario())


def test_a_restore_keeps_results_unless_their_data_was_deleted(tmp_path):
    def swap(host, key):
        return host.kv.txn(txn.Then(txn.get(key), txn.put("swapped", "new")), request_id=key)

    async def requests(host):
        return [
            await host.kv.update("balance", lambda _: {"n": 1}, request_id="u"),
            await swap(host, "swapped"),
            await swap(host, "kept"),
            await host.kv.txn(txn.Then(txn.get_prefix("kep")), request_id="p"),
            (await host.registry.register("name", "value", request_id="n")).epoch,
            (await host.agents.start(Shop, name="shop", request_id="s")).name,
        ]

    async def scenario():
        async with quorate.Host.open(tmp_path / "old", timeout_s=30) as host:
            await host.kv.txn(txn.Then(txn.put("kept", "value"), txn.put("gone", "secret-key")))
            await host.kv.put("swapped", "old")
            results = await requests(host)
            await swap(host, "gone")
            await host.kv.delete("gone")
            await host.registry.register("gone", "secret-name", request_id="g")
            await host.registry.unregister("gone")
            for key in ("gone", "balance"):
                await host.kv.put(key, "later")
            await host.store("s", consistency="eventual").put("k", "value", consistency="strong")
            await host.store("s", consistency="eventual").delete("k")
            assert (
                await host.store("s", consistency="eventual").get("k", level="linearizable")
                == "value"
            )
            await host.backup(tmp_path / "backup")
        assert b"secret-" not in (tmp_path / "backup").read_bytes()
        async with restore(tmp_path)() as host:
            await host.ready(30)
            assert await requests(host) == results
            assert await host.kv.get("balance") == "later"
            assert (
                await host.store("s", consistency="eventual").get("k", level="linearizable")
                == "value"
            )
            with pytest.raises(quorate.UsageError, match="before a restore") as raised:
                await swap(host, "gone")
            assert raised.value.outcome == "applied"

    run_real(scenario())


def test_a_paused_copy_starts_nothing_until_it_is_resumed(tmp_path):
    async def scenario():
        async with quorate.Host.open(tmp_path / "old", timeout_s=30) as host:
            for queue in ("host", "client"):
                await host.queue(queue, retry=1).put(f"{queue} job")
            await host.backup(tmp_path / "backup")
        make = restore(tmp_path, paused=True)
        async with make() as host:
            await host.ready(30)
        async with make() as host, quorate.connect(host.admin_address) as client:
            await host.ready(30)
            tasks = []
            for name, user in (("host", host), ("client", client)):
                watch = user.topic("news").watch(group=name)
                tasks += [user.queue(name).work(note), watch.work(lambda _, name=name: note(name))]
            tasks = [*map(asyncio.create_task, tasks)]
            shop = host.agents.get(Shop, "shop")
            await shop.prepare()
            await host.runs.start(shop.order("step"))
            await host.runs.schedule("often", shop.order("schedule"), every=1)
            await asyncio.sleep(1)
            await host.topic("news").publish("subject", 1)
            await asyncio.sleep(3)
            assert started == []
            assert "paused" in [problem.kind for problem in (await host.health()).problems]
            assert not await client.delete_store("none")
            await client.resume()
            expected = {"host job", "client job", "host", "client", "step", "schedule"}
            expected |= {"reminder", "timer", "tell", "handler"}
            for _ in range(100):
                await asyncio.sleep(0.1 * (set(started) != expected))
            assert set(started) == expected
            assert "paused" not in [problem.kind for problem in (await host.health()).problems]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    run_real(scenario())


def test_a_backup_keeps_idempotency_keys_but_no_value_that_looks_like_one(tmp_path):
    transient = txn.Then(txn.put("k", "a secret"), txn.get("k"), txn.delete("k"))

    async def scenario():
        async with quorate.Host.open(tmp_path / "old", timeout_s=30) as host:
            await host.runtime.group.once.first("scope", "id", ["first"], 30)
            await host.kv.txn(transient, request_id="txn")
            await host.kv.increment("n", 2**70, request_id="wide")
            await host.kv.delete("n")
            await host.backup(tmp_path / "backup")
        async with restore(tmp_path)() as host:
            await host.ready(30)
            assert await host.runtime.group.once.first("scope", "id", ["second"], 30) == ["first"]
            with pytest.raises(quorate.UsageError, match="before a restore"):
                await host.kv.txn(transient, request_id="txn")
            with pytest.raises(quorate.UsageError, match="before a restore"):
                await host.kv.increment("n", 2**70, request_id="wide")

    run_real(scenario())


@pytest.mark.parametrize("history", [False, True])
@pytest.mark.parametrize("transport", ["host", "command"])
def test_a_watch_resumes_after_a_restore_only_with_the_history(tmp_path, transport, history):
    large = "secret-large " * 200_000

    async def scenario():
        async with quorate.Host.open(tmp_path / "old", admin="127.0.0.1:0", timeout_s=30) as host:
            cursor = (await host.kv.range("orders/")).cursor
            await host.kv.put("orders/1", "secret-tea")
            await host.kv.put("orders/2", large)
            await host.kv.delete_prefix("orders/")
            expected = await first_events(host, cursor)
            if transport == "host":
                await host.backup(tmp_path / "backup", history=history)
            else:
                words = ["backup", str(tmp_path / "backup"), "--admin", host.admin_address]
                args = parse(words + ["--history"] * history)
                assert await dispatch.run(args) == 0
        assert (b"secret-tea" in (tmp_path / "backup").read_bytes()) == history, "deleted values"
        assert (b"secret-large" in (tmp_path / "backup").read_bytes()) == history, "deleted values"
        async with restore(tmp_path)() as host, quorate.connect(host.admin_address) as client:
            await host.ready(30)
            for user in (host, client):
                if history:
                    assert await first_events(user, cursor) == expected
                else:
                    with pytest.raises(quorate.Compacted, match="history=True"):
                        await first_events(user, cursor)

    async def first_events(user, cursor):
        watch = user.kv.watch("orders/", after=cursor)
        events = [await anext(watch) for _ in range(4)]
        return [(event.kind, event.key, event.value, event.revision) for event in events]

    run_real(scenario())


def test_injected_bug_a_backup_with_the_history_omits_its_events(tmp_path, monkeypatch):
    table_piece = erasure.table_piece

    def without_events(table, *arguments):
        return ([], None) if table == EVENTS else table_piece(table, *arguments)

    monkeypatch.setattr(erasure, "table_piece", without_events)
    with pytest.raises(AssertionError, match="deleted values"):
        test_a_watch_resumes_after_a_restore_only_with_the_history(tmp_path, "host", history=True)
