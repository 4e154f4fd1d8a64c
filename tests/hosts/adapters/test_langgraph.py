"""The LangGraph checkpointer and store, on hosts in virtual time."""

import asyncio
import random
from collections import Counter

import pytest
from langchain_core.messages import AIMessage, HumanMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import MessagesState
from langgraph.store.memory import InMemoryStore
from langgraph.types import Command, interrupt

import quorate
from quorate.hosts.adapters.langgraph import checkpoints, retention
from quorate.langgraph import QuorateSaver, QuorateStore
from tests.hosts.adapters.graphs import asks, chain, check_conformance, says, thread
from tests.hosts.adapters.support import (
    DeltaState,
    check_no_chunk_is_lost_or_leaked,
    history,
    intercept,
    rows,
    save,
)

pytestmark = [pytest.mark.slow, pytest.mark.quorate(hosts=1, virtual=True)]


async def values_of(saver, config):
    return (await saver.aget(config))["channel_values"]


async def test_the_saver_passes_the_langgraph_conformance_suite(host):
    await check_conformance(QuorateSaver(host, ttl=3600))


async def test_a_conversation_of_400_kb_is_sent_and_stored_about_once(host, monkeypatch):
    rng, sent = random.Random(0), Counter()

    async def measure(call, method, args):
        # By key, because timing decides whether a task's writes share a checkpoint's transaction.
        for part in args[1].parts if method == "txn" else ():
            kind = "checkpoints" if part.key.endswith("~") or "/v/" in part.key else "writes"
            sent[kind] += len(getattr(part, "encoded", b""))
        return await call()

    async def answer(state):
        return {"messages": [AIMessage(rng.randbytes(2000).hex())]}

    intercept(monkeypatch, measure)
    graph = chain(answer, state=MessagesState).compile(QuorateSaver(host, keep=100))
    for _ in range(50):
        await graph.ainvoke({"messages": [HumanMessage(rng.randbytes(2000).hex())]}, thread())
    messages = (await graph.aget_state(thread())).values["messages"]
    assert sum(len(one.content) for one in messages) == 400_000
    stored = sum(len(quorate.put("", row.value).encoded) for row in await rows(host))
    assert stored < 1_600_000
    assert sent["checkpoints"] < 1_500_000 and sent["writes"] < 450_000
    assert len(await history(graph.checkpointer, thread())) == 100
    await check_no_chunk_is_lost_or_leaked(host)


async def test_every_checkpoint_is_kept_by_default(host):
    saver, config = QuorateSaver(host), thread()
    for _ in range(160):
        config = await save(saver, config, {})
    assert len(await history(saver, thread())) == 160


async def test_each_call_takes_one_round_trip(host, monkeypatch):
    calls = []

    async def count(call, method, args):
        calls.append(method)
        return await call()

    intercept(monkeypatch, count)
    saver, config = QuorateSaver(host), thread()
    for version in range(5):
        config = await save(saver, config, {"n": version}, version)
        await saver.aput_writes(config, [("n", 1), ("m", 2)], "task")
    await saver.aget_tuple(thread())
    assert calls == ["txn", "txn"] * 5 + ["range"]


async def test_a_wide_checkpoint_appears_atomically(host, monkeypatch):
    values = {f"channel{number}": f"{number:04}" * 300 for number in range(300)}
    seen = []
    saver = QuorateSaver(host)

    async def look(call, method, args):
        if method == "txn":
            seen.append(await saver.aget_tuple(thread()))
        return await call()

    intercept(monkeypatch, look)
    config = await save(saver, thread(), values)
    assert seen == [None] * 3
    await saver.aput_writes(config, list(values.items()), "task")
    found = await saver.aget_tuple(thread())
    assert found.checkpoint["channel_values"] == values
    assert [write[1:] for write in found.pending_writes] == list(values.items())


async def test_a_write_with_an_unknown_outcome_is_repeated_harmlessly(host, monkeypatch):
    answered = [True]

    async def lose_every_other_answer(call, method, args):
        result = await call()
        answered[0] = not answered[0]
        if not answered[0]:
            raise quorate.OutcomeUnknown("the leader changed")
        return result

    intercept(monkeypatch, lose_every_other_answer)
    graph = chain(says("a" * 900), asks).compile(checkpointer=QuorateSaver(host, keep=2))
    await graph.ainvoke({"log": []}, thread(), durability="sync")
    assert len((await graph.checkpointer.aget_tuple(thread())).pending_writes) == 1
    assert await graph.ainvoke(Command(resume="b"), thread()) == {"log": ["a" * 900, "b"]}
    await check_no_chunk_is_lost_or_leaked(host)


async def test_the_first_write_of_a_task_and_its_last_interrupt_count(host):
    saver = QuorateSaver(host)
    config = await save(saver, thread(), {})
    for writes in ([("x", 1)], [("x", 2), ("y", 3)], *([("__interrupt__", n)] for n in "aba")):
        await saver.aput_writes(config, writes, "task")
    await saver.acopy_thread("t", "copy")
    for name in ("t", "copy"):
        writes = (await saver.aget_tuple(thread(name))).pending_writes
        assert [write[1:] for write in writes] == [("__interrupt__", "a"), ("x", 1), ("y", 3)]


async def test_a_replaced_write_takes_no_space(host):
    async def form(state):
        return {"log": [interrupt(number) for number in range(12)]}

    graph, sizes = chain(form).compile(QuorateSaver(host)), set()
    await graph.ainvoke({"log": []}, thread())
    for number in range(11):
        await graph.ainvoke(Command(resume=number), thread())
        sizes.add(len(await rows(host)))
    assert len(sizes) == 1
    assert await graph.ainvoke(Command(resume=11), thread()) == {"log": list(range(12))}


@pytest.mark.parametrize("write", [("__interrupt__", 1), ("x", 1), ("x", "large" * 9000)])
async def test_any_write_renews_the_ttl(host, write):
    saver = QuorateSaver(host, ttl=10)
    config = await save(saver, thread(), {"n": 1})
    for _ in range(3):
        await asyncio.sleep(6)  # tidy-ok: virtual time
        await saver.aput_writes(config, [write], "task")
    assert await saver.aget_tuple(thread()), "expired"
    assert await values_of(saver, thread()) == {"n": 1}
    await asyncio.sleep(12)  # tidy-ok: virtual time
    assert await saver.aget_tuple(thread()) is None


async def test_injected_bug_that_keeps_replaced_writes_is_found(host, monkeypatch):
    put_writes = checkpoints.Checkpoints.put_writes

    async def under_new_keys(self, home, prefix, writes, may_wait):
        prefix += checkpoints.digest(repr(writes).encode()).hex()
        await put_writes(self, home, prefix, writes, may_wait)

    monkeypatch.setattr(checkpoints.Checkpoints, "put_writes", under_new_keys)
    with pytest.raises(AssertionError, match="== 1"):
        await test_a_replaced_write_takes_no_space(host)


async def test_injected_bug_that_renews_only_at_checkpoints_is_found(host, monkeypatch):
    put_writes = checkpoints.Checkpoints.put_writes

    async def without_renewal(self, *args, **kwargs):
        with monkeypatch.context() as patch:
            patch.setattr(self, "renewal", lambda prefix: [])
            await put_writes(self, *args, **kwargs)

    monkeypatch.setattr(checkpoints.Checkpoints, "put_writes", without_renewal)
    with pytest.raises(AssertionError, match="expired"):
        await test_any_write_renews_the_ttl(host, ("x", 1))


async def test_any_string_names_a_thread_or_a_namespace(host):
    names = ["", "a", "a/", "a/c/", "a b", "a%2F", "\0", "#", "~", "ü" * 900, "ü" * 901]
    saver = QuorateSaver(host)
    configs = [thread(name, checkpoint_ns=ns) for name in names for ns in (name, "x")]
    for number, config in enumerate(configs):
        await save(saver, config, {"n": number})
    await saver.adelete_thread("a")
    for number, config in enumerate(configs):
        found = [one.checkpoint["channel_values"] for one in await history(saver, config)]
        assert found == ([] if number in (2, 3) else [{"n": number}])
    listed = [one.config["configurable"]["thread_id"] for one in await history(saver, None)]
    assert listed == [name for name in names[::-1] if name != "a" for _ in range(2)]


async def compare_with_memory(host, durability):
    """Run generated inputs and updates on delta channels, with and without retention."""

    async def node(state):
        return {"log": [len(state["log"])], "other": ["o" * 300]}

    rng, saver = random.Random(1), QuorateSaver(host, keep=2)
    ours, model = (chain(node, state=DeltaState).compile(one) for one in (saver, InMemorySaver()))
    for turn in range(16):
        update = turn > 0 and rng.random() < 0.3
        for graph in (ours, model):
            if update:
                await graph.aupdate_state(thread(), {"log": [-turn]}, as_node="n0")
            else:
                await graph.ainvoke({"log": [f"in{turn}"]}, thread(), durability=durability)
        if turn % 5 == 4:
            await saver.aprune(["t"])
        kept = [one.values async for one in ours.aget_state_history(thread())]
        expected = [one.values async for one in model.aget_state_history(thread(), limit=len(kept))]
        assert 1 <= len(kept) <= 2 and kept == expected
    assert len([row for row in await rows(host) if row.key.endswith("~")]) < 16
    await check_no_chunk_is_lost_or_leaked(host)


@pytest.mark.parametrize("durability", ["async", "exit"])
async def test_retention_keeps_what_delta_channels_need(host, durability):
    await compare_with_memory(host, durability)


async def test_injected_bug_that_deletes_needed_ancestors_is_found(host, monkeypatch):
    monkeypatch.setattr(retention, "_ancestors_needed", lambda kept, groups: set())
    with pytest.raises(quorate.NotFound, match="has been deleted"):
        await compare_with_memory(host, "sync")


@pytest.mark.parametrize("stateful", [None, True])
async def test_retention_keeps_an_interrupted_subgraph_and_drops_finished_ones(host, stateful):
    inner = chain(says("a" * 600), says("b"), asks).compile(checkpointer=stateful)

    async def call(state):
        return {"log": [(await inner.ainvoke({"log": []}))["log"][-3:]]}

    graph = chain(call).compile(checkpointer=QuorateSaver(host, keep=1))
    for turn in range(4):
        await graph.ainvoke({"log": []}, thread())
        await graph.checkpointer.aprune(["t"])
        done = await graph.ainvoke(Command(resume=turn), thread())
        assert done["log"] == [["a" * 600, "b", number] for number in range(turn + 1)]
    assert len(await history(graph.checkpointer, thread())) <= (3 if stateful else 1)
    await check_no_chunk_is_lost_or_leaked(host)


@pytest.mark.parametrize("moment", range(7))
@pytest.mark.parametrize("event", ["fork", "crash"])
async def test_a_trim_survives_a_fork_or_a_crash_at_any_moment(host, monkeypatch, moment, event):
    old, calls, forks = {"text": "old" * 400}, [], []
    saver = QuorateSaver(host)
    first = await save(saver, thread(), old)
    await save(saver, first, {"text": "new" * 400}, 2)
    await saver.aget_tuple(first)

    async def interfere(call, method, args):
        calls.append(method)
        if len(calls) == moment + 1:
            if event == "crash":
                raise ConnectionAbortedError
            forks.append(await save(saver, first, old, changed={}))
        return await call()

    intercept(monkeypatch, interfere)
    await asyncio.gather(saver.aprune(["t"]), return_exceptions=True)
    calls.extend([None] * 10)
    for fork in forks:
        assert await values_of(saver, fork) == old
    await saver.aprune(["t"])
    await check_no_chunk_is_lost_or_leaked(host)


async def test_a_reader_whose_checkpoint_is_deleted_gets_the_next_one(host, monkeypatch):
    saver = QuorateSaver(host, keep=1)
    parents = [await save(saver, thread(), {"text": "old" * 400})]

    async def overtake(call, method, args):
        if method == "get_many" and parents:
            await save(saver, parents.pop(), {"text": "new" * 400}, 2)
        return await call()

    intercept(monkeypatch, overtake)
    assert await values_of(saver, thread()) == {"text": "new" * 400}


async def test_time_travel_beyond_keep_fails_and_leaves_the_thread_alone(host):
    graph = chain(says("a")).compile(checkpointer=QuorateSaver(host, keep=3))
    await graph.ainvoke({"log": []}, thread())
    old = (await graph.aget_state(thread())).config
    for _ in range(3):
        await graph.ainvoke({"log": []}, thread())
    with pytest.raises(quorate.NotFound, match="raise keep="):
        await graph.ainvoke({"log": []}, old)
    with pytest.raises(quorate.NotFound, match="raise keep="):
        await graph.aupdate_state(old, {"log": ["b"]})
    assert (await graph.aget_state(thread())).values["log"] == ["a"] * 4


async def test_a_thread_id_with_a_lone_surrogate_is_refused(host):
    with pytest.raises(quorate.UsageError, match="not valid Unicode"):
        await QuorateSaver(host).aget_tuple(thread("\ud800"))


async def test_a_thread_expires_as_a_whole_after_its_last_checkpoint(host):
    saver = QuorateSaver(host, ttl=10)
    graph = chain(says("a" * 600)).compile(checkpointer=saver)
    for name in ("idle", "swept", "busy", "forever"):
        await graph.ainvoke({"log": []}, thread(name))
    await save(QuorateSaver(host), thread("forever"), {})
    for turn in range(2, 5):
        await asyncio.sleep(6)  # tidy-ok: virtual time
        assert len((await graph.ainvoke({"log": []}, thread("busy")))["log"]) == turn
    assert len((await graph.ainvoke({"log": []}, thread("idle")))["log"]) == 1
    await asyncio.sleep(12)  # tidy-ok: virtual time
    assert await saver.asweep() == 3
    assert {row.key.split("/")[1] for row in await rows(host)} == {"forever"}
    await graph.ainvoke({"log": []}, thread("idle"))
    await asyncio.sleep(12)  # tidy-ok: virtual time
    await save(QuorateSaver(host, ttl=10), thread("new"), {})
    assert {row.key.split("/")[1] for row in await rows(host)} == {"forever", "new"}


@pytest.mark.quorate(hosts=5, virtual=True)
def test_concurrent_threads_on_five_hosts(quorate_cluster):
    async def scenario():
        builder = chain(says("a" * 600), asks)
        savers = [QuorateSaver(host, keep=2) for host in quorate_cluster.hosts.values()]
        graphs = [builder.compile(checkpointer=saver) for saver in savers]

        async def converse(number):
            await graphs[number].ainvoke({"log": []}, thread(number))
            done = await graphs[number - 1].ainvoke(Command(resume=number), thread(number))
            assert done == {"log": ["a" * 600, number]}

        await asyncio.gather(*map(converse, range(5)))

    quorate_cluster.run(scenario(), timeout=300)


async def test_the_store_agrees_with_the_one_in_memory(host):
    rng = random.Random(2)
    labels = ["a", "a/b", "a b", "é" * 80]

    def namespace(least=1):
        return tuple(rng.choices(labels, k=rng.randint(least, 3)))

    ours, model = QuorateStore(host), InMemoryStore()
    for number in range(150):
        where, key = namespace(), rng.choice(["", "k", "k/ ", "x" * 999])
        value = {"n": number, "tag": {"odd": number % 2}} if rng.random() < 0.9 else None
        for store in (ours, model):
            await (store.aput(where, key, value) if value else store.adelete(where, key))
    for empty in [name for name, items in model._data.items() if not items]:
        del model._data[empty]  # unlike the PostgreSQL store, it would list them
    filters = [None, {"n": {"$gte": 40, "$lt": 99}}, {"tag": {"odd": 1}}, {"n": {"$ne": 149}}]
    for wanted in filters * 4:
        prefix, depth = namespace(0)[:2], rng.choice([None, 1, 2])
        path = {"prefix": (*prefix[:1], "*"), "suffix": namespace(0)[:1], "max_depth": depth}
        found = [await one.asearch(prefix, filter=wanted, limit=999) for one in (ours, model)]
        mine, theirs = ({(i.namespace, i.key, i.value["n"]) for i in one} for one in found)
        assert mine == theirs
        assert await ours.asearch(prefix, filter=wanted, limit=2, offset=1) == found[0][1:3]
        assert await ours.alist_namespaces(**path) == await model.alist_namespaces(**path)
    assert await ours.alist_namespaces(offset=3) == await model.alist_namespaces(offset=3)


@pytest.mark.parametrize("value", [(1, 2), [(1, 2)], ({"a": [(1,)]},)])
async def test_a_filter_with_tuples_finds_the_value_that_was_put(host, value):
    store = QuorateStore(host)
    await store.aput(("a",), "k", {"v": value})
    for condition, count in ((value, 1), ({"$eq": value}, 1), ({"$ne": value}, 0)):
        assert len(await store.asearch(("a",), filter={"v": condition})) == count


async def test_store_items_expire_unless_they_are_read(host):
    store = QuorateStore(host, ttl={"default_ttl": 0.2})
    for key in ("read", "peeked"):
        await store.aput(("a",), key, {"n": 1})
    await store.aput(("a",), "kept", {"n": 1}, ttl=None)
    first = await store.aget(("a",), "kept")
    for _ in range(3):
        await asyncio.sleep(7)  # tidy-ok: virtual time
        await store.aget(("a",), "read")
        await store.aget(("a",), "peeked", refresh_ttl=False)
    await store.aput(("a",), "kept", {"n": 2}, ttl=None)
    found = {item.key: item for item in await store.asearch(("a",))}
    assert set(found) == {"read", "kept"} and found["kept"].created_at == first.created_at


async def test_bad_input_is_refused(host):
    saver, store = QuorateSaver(host), QuorateStore(host)
    for message, call in {
        "cluster must be": lambda: QuorateSaver("127.0.0.1:7501"),
        "keep must be": lambda: QuorateSaver(host, keep=0),
        "number of seconds": lambda: QuorateSaver(host, ttl="1h"),
        "must be a dict": lambda: QuorateStore(host, ttl=5),
        "use the async methods": lambda: saver.get_tuple(thread()),
        "needs a thread": lambda: saver.aget_tuple({}),
        "invalid checkpoint ID": lambda: saver.aget_tuple(thread(checkpoint_id="a b")),
        "a list of IDs": lambda: saver.aprune("t"),
        "strategy must be": lambda: saver.aprune(["t"], strategy="all"),
        "no semantic search": lambda: store.asearch(("a",), query="cats"),
        "unknown filter operator": lambda: store.asearch(("a",), filter={"n": {"$in": [1]}}),
        "number of minutes": lambda: store.aput(("a",), "k", {}, ttl=0),
    }.items():
        with pytest.raises(quorate.UsageError, match=message):
            await call()
