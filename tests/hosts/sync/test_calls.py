"""Every kind of call without a loop, on a host and on a client."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Literal, NewType

import pytest

import quorate
import quorate.sync
from quorate.core.machine import commands
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.sync.bridge import Bridge
from tests.hosts.client.cluster_support import Item, Shop, SoldOut, signs
from tests.hosts.sync import stub
from tests.live.examples_support import wait_for

pytestmark = [pytest.mark.processes, pytest.mark.quick, pytest.mark.xdist_group("sync")]


@pytest.fixture(params=["host", "client"])
def either(request):
    return request.getfixturevalue(request.param), request.param


def test_the_types_are_those_of_the_asynchronous_faces():
    assert stub.PATH.read_text(encoding="utf-8") == stub.made(), "run `make stub`"


def test_keys_lists_watches_and_copies(either):
    cluster, name = either
    kv, lease = cluster.kv.namespace(name), cluster.leases.grant(120)
    kv.put("a", Item("tea", 1), ttl=600)
    kv.put("b", 2, lease=lease)
    kv.txn(quorate.Then(quorate.put("c", 3, lease=lease)))
    assert kv.get("a", type=Item) == Item("tea", 1)
    assert [row.key for row in kv.range(limit=2)] == ["a", "b", "c"]
    page, copy = kv.range(limit=2).result(), kv.follow()
    assert (page.after, copy["c"], len(copy)) == ("b", 3, 3)
    changes = kv.watch(after=page.cursor)
    with pytest.raises(quorate.Timeout):
        changes.next(timeout=0.01)
    lease.revoke()
    assert {next(changes).key, changes.next(60).key} == {"b", "c"}
    wait_for(lambda: list(copy) == ["a"], "news in the copy")
    store = cluster.store(name)
    with cluster.session() as session:
        store.put("k", 1, consistency="strong", session=session)
        assert store.get("k", session=session) == 1
    with pytest.raises(quorate.CompareFailed) as refused:
        store.cas("k", 2, version=7)
    assert refused.value.present == 1
    store.pn_counter("n").increment(2)
    assert list(store.keys(limit=1)) == ["k", "n"]


@pytest.mark.parametrize("wrong", ["int", 0, (int, str), [int], len, Item("tea", 1)])
def test_a_type_argument_that_is_not_a_type_raises_at_the_call(either, wrong):
    cluster, name = either
    kv, store = cluster.kv, cluster.store("untyped")
    calls = [kv.watch, kv.follow, cluster.registry.watch, cluster.election("e").watch]
    calls += [partial(kv.get_many, ["missing"])]
    named = kv.get, store.get, cluster.store("untyped", type=int).get
    named += cluster.store, cluster.queue, cluster.topic, cluster.agents.topic
    calls += [partial(call, "missing") for call in named]
    if name == "host":
        calls.append(store.events("e").watch)
    for call in calls:
        with pytest.raises(quorate.UsageError, match=r"invalid type=.*give a type"):
            call(type=wrong)
    with pytest.raises(quorate.UsageError, match="invalid type="):
        kv.update("missing", str, type=wrong)
    assert kv.get("missing") is None


def test_a_type_argument_may_be_any_annotation(host):
    host.kv.put("one", 1)
    for kind in (int | None, Literal[1], Annotated[int, []], NewType("Id", int), Any, object, None):
        assert host.kv.get("one", type=kind) == 1


def test_a_typed_update_converts_the_value_and_checks_the_result(either):
    cluster, name = either
    kv, seen = cluster.kv.namespace(f"update-{name}"), []
    for _ in range(2):
        kv.update("k", lambda item: seen.append(item) or Item("tea", 1), type=Item)
    assert seen == [None, Item("tea", 1)]
    for kind in (Item, int):
        with pytest.raises(quorate.WrongType):
            kv.update("k", lambda _: 1, type=kind)
    assert kv.get("k", type=Item) == Item("tea", 1)


def test_a_cancelled_ask_is_not_reported_as_a_closed_host(host):
    signs.clear()  # an event of an earlier test belongs to another loop
    shop = host.agents.get(Shop, "cancelled")
    blocker, pending = shop.ask.hang(), shop.ask.note()
    assert pending.cancel() and blocker.cancel()
    with pytest.raises(quorate.OutcomeUnknown, match="was cancelled"):
        pending.result()


def test_a_typed_election_watch_continues_after_a_wrong_value(either):
    cluster, name = either
    election = cluster.election(f"typed-{name}")
    leaders = election.watch(type=Item)
    assert leaders.next(60).value is None
    with election.campaign("tea"), pytest.raises(quorate.WrongType):
        leaders.next(60)
    with election.campaign(Item("tea", 1)):
        assert leaders.next(60).value == Item("tea", 1)


def test_a_typed_event_log_watch_converts_the_values(host):
    log = host.store("typed-events").events("e", consistency="strong")
    log.append(Item("tea", 1))
    log.append("tea")
    events = log.watch(0, type=Item)
    assert next(events).value == Item("tea", 1)
    with pytest.raises(quorate.WrongType, match="e/strong/2"):
        next(events)
    log.append(Item("milk", 2))
    assert next(events).value == Item("milk", 2)


def test_typed_watches_and_copies_report_a_wrong_value_and_continue(either):
    cluster, name = either
    kv = cluster.kv.namespace(f"typed-{name}")
    kv.put("a", Item("tea", 1))
    copy, changes = kv.follow(type=Item), kv.watch(type=Item)
    assert copy == {"a": Item("tea", 1)}
    kv.put("a", "tea")
    kv.put("b", Item("jam", 2))
    wait_for(lambda: "b" in copy, "the write after the wrong value")
    for mapping in (copy, kv.follow(type=Item)):
        assert "a" in mapping and list(mapping) == ["a", "b"] and mapping["b"] == Item("jam", 2)
        for read in (partial(mapping.get, "a"), mapping.copy, mapping.items, mapping.values):
            with pytest.raises(quorate.WrongType, match="'a' is not a valid Item"):
                read()
    kv.put("a", Item("tea", 3))
    kv.delete("b")
    wait_for(lambda: "b" not in copy, "the deletion")
    assert copy == {"a": Item("tea", 3)}
    with pytest.raises(quorate.WrongType, match="'a' is not a valid Item"):
        changes.next(60)
    assert [changes.next(60).value for _ in range(3)] == [Item("jam", 2), Item("tea", 3), None]

    names = cluster.registry.watch(f"typed-{name}", type=Item)
    cluster.registry.register(f"typed-{name}", Item("tea", 1))
    cluster.registry.unregister(f"typed-{name}")
    assert [names.next(60).value for _ in range(2)] == [Item("tea", 1), None]


def test_agents_streams_and_runs(either):
    cluster, name = either
    shop = cluster.agents.get(Shop, name, args={"times": 2})
    assert shop.add(Item("tea", 2)) == Item("tea", 4)
    with pytest.raises(SoldOut):
        shop.options(timeout=60).add(Item("tea", 0))
    shop.tell.note(1)
    assert shop.ask.note().result() == cluster.agents.get(name).note() == [1]
    assert [item.count for item in shop.items(3)] == [0, 1, 2]
    for _ in shop.items(10**6):
        break  # the next call would wait for ever behind a stream that stays open
    run = cluster.runs.start(shop.order("tea"))
    with pytest.raises(quorate.Timeout):
        run.result(timeout=0.01)
    run.send("count", 3)
    assert run.result() == Item("tea", 6)
    assert "".join(run.pieces()) == "tea"
    assert [one.result()["count"] for one in cluster.runs.list(run.id).result()] == [6]
    assert [one.name for one in cluster.agents.list(name)] == [name]


def test_threads_share_a_client_and_take_turns(client):
    def count(_):
        with client.lock("turns") as lock:
            client.kv.put("n", client.kv.get("n", default=0) + 1)
            return lock.token

    with ThreadPoolExecutor(8) as threads:
        assert len(set(threads.map(count, range(24)))) == client.kv.get("n") == 24


def test_guards_see_what_happens_in_their_blocks(client):
    limit = client.limit("l", 10, per=3600)
    with limit.take(10) as budget:
        budget.used = 9
    limit.take()
    with pytest.raises(quorate.Overloaded):
        limit.take(wait=False)
    breaker = client.breaker("b", failures=1, rest=3600)
    with pytest.raises(KeyError), breaker:
        raise KeyError
    wait_for(lambda: breaker.state() == "open", "open breaker")


def test_a_lost_lock_ends_the_calls_of_its_block(host):
    bridge, inner = host._here()

    def take_away():
        end = lambda: commands.lease_revoke(inner.runtime.group.machine.lock("lost").lease)  # noqa: E731
        bridge.run(lambda: inner.runtime.group.propose(end(), 16, 60))

    with pytest.raises(quorate.LockLost), host.lock("lost", ttl=120) as lock:
        threading.Timer(0.05, take_away).start()
        with pytest.raises(quorate.LockLost):
            host.kv.watch("never").next(120)
        with pytest.raises(quorate.LockLost):
            host.kv.put("stale", 1)
        assert lock.lost
    assert host.kv.get("stale") is None


def test_the_death_of_a_linked_agent_ends_the_block(either):
    cluster, name = either
    with pytest.raises(quorate.AgentLost, match="sold"), cluster.session() as session:
        cluster.agents.start(Shop, f"linked:{name}", owner=session, link=True)
        with pytest.raises(quorate.AgentLost):
            cluster.agents.stop(f"linked:{name}", "sold")
            cluster.kv.watch("never").next(120)


def test_ctrl_c_gives_the_place_in_line_up(host, client):
    main = threading.get_ident()

    def interrupt():
        wait_for(lambda: host.election("e").leader().candidates, "candidate")
        signal.pthread_kill(main, signal.SIGINT)

    with host.election("e").campaign():
        with pytest.raises(KeyboardInterrupt):
            threading.Thread(target=interrupt).start()
            client.election("e").campaign(timeout=120).__enter__()
        wait_for(lambda: not host.election("e").leader().candidates, "empty line")


def test_work_may_block_and_call_the_cluster_and_ends_with_the_client(client):
    both = threading.Barrier(2)

    def pack(item: Item):
        both.wait(120)
        return client.kv.increment("packed", item.count)

    line = client.pipeline("p", quorate.Stage(pack, concurrency=2), str)
    with ThreadPoolExecutor() as threads, client:
        works = [threads.submit(line.work, stage) for stage in (pack, str)]
        jobs = [line.put(Item("tea", 2)) for _ in range(2)]
        assert {job.result(120) for job in jobs} == {"2", "4"}
    assert all(isinstance(work.exception(), quorate.Unavailable) for work in works)
    with pytest.raises(quorate.Stopped):
        client.kv.get("packed")


def test_a_call_from_the_loop_itself_is_refused_and_does_not_hang(client):
    with pytest.raises(quorate.UsageError, match="own loop"):
        client.kv.update("k", lambda _: client.kv.get("other"))


def test_a_client_that_found_nobody_leaves_no_thread_and_tries_again(tmp_path):
    (address,) = free_addresses(1)
    client, before = (
        quorate.sync.connect(address, timeout=0.1, silence=60),
        set(threading.enumerate()),
    )
    with pytest.raises(quorate.NotCommitted, match=address):
        client.kv.get("k")
    assert "quorate" not in {one.name for one in set(threading.enumerate()) - before}
    with quorate.sync.Host("a", data=tmp_path / "a", admin=address) as host, client:
        host.ready(60)
        assert client.kv.increment("k", timeout=60) == 1


class Warehouse(quorate.Agent):
    async def echo(self, value):
        return value

    @quorate.durable
    async def count(self): ...


def test_an_agent_of_another_class_is_not_called(either, host):
    cluster, name = either
    host.agents.register(Warehouse)
    cluster.agents.start(Shop, f"taken-{name}")
    proxy = cluster.agents.get(Warehouse, f"taken-{name}")
    for call in (partial(proxy.echo, 1), lambda: cluster.runs.start(proxy.count())):
        with pytest.raises(quorate.WrongType, match=r"Shop.*Warehouse"):
            call()


def test_a_naive_datetime_comes_back_naive(either, host):
    (cluster, name), noon = either, datetime(2026, 1, 1, 12)
    host.agents.register(Warehouse)
    assert cluster.agents.get(Warehouse, f"naive-{name}").echo([noon]) == [noon]
    for store in (cluster.kv, cluster.store("naive")):
        store.put("noon", noon)
        assert store.get("noon") == noon


@pytest.fixture
def waits(monkeypatch):
    """The calls of this thread that have waited for the loop."""
    calls, run, thread = [], Bridge.run, threading.current_thread()

    def counted(self, begin, **options):
        calls.extend([begin] * (threading.current_thread() is thread))
        return run(self, begin, **options)

    monkeypatch.setattr(Bridge, "run", counted)
    return calls


def test_a_listing_waits_for_the_loop_once_for_each_page(either, waits):
    cluster, name = either
    kv, keys = cluster.kv.namespace(f"pages-{name}"), [f"{number:02}" for number in range(50)]
    kv.txn(quorate.Then(*(quorate.put(key, 1) for key in keys)))
    listing = kv.range(limit=20)
    waits.clear()
    assert [row.key for row in listing] == keys
    assert len(waits) == 4  # three pages, and the end


def test_the_iterator_of_a_listing_has_the_next_method_of_the_stub(either):
    cluster, name = either
    kv = cluster.kv.namespace(f"next-{name}")
    kv.txn(quorate.Then(quorate.put("a", 1), quorate.put("b", 2)))
    rows = iter(kv.range(limit=1))
    with pytest.raises(quorate.UsageError, match="only watches and queues"):
        rows.next(timeout=1)
    assert [rows.next().key, next(rows).key] == ["a", "b"]
    with pytest.raises(StopIteration):
        rows.next()


def test_a_repeated_call_of_an_agent_waits_for_the_loop_once(either, waits):
    cluster, name = either
    shop = cluster.agents.get(Shop, f"waits-{name}")
    for _ in range(2):
        waits.clear()
        shop.note("asked")
        shop.tell.note("told")
    assert len(waits) == 2
