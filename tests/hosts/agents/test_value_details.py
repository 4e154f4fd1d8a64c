"""Every route of a call, a job or a step keeps unset fields and the order of dicts."""

import asyncio
from collections.abc import AsyncIterator

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.coordination import txn
from quorate.core.machine import compares
from tests.core.values.typed.test_details import Address, Change, Query, assert_ordinary, details
from tests.hosts.runs.hosts import pause

CHANGE = Change(homes=[Address(scores={"b": 1, "a": 2})], anything={"y": 1, "x": 2})


async def identity(change: Change) -> Change:
    return change


class Editor(quorate.Agent):
    consistency = "strong"
    notes: asyncio.Queue

    async def echo(self, change: Change) -> Change:
        return change

    async def untyped(self, change):
        assert_ordinary(change)
        return CHANGE

    async def pieces(self, change: Change) -> AsyncIterator[Change]:
        yield change

    async def note(self, change: Change) -> None:
        Editor.notes.put_nowait(change)

    async def pass_on(self, change: Change) -> None:
        self.agents.get(Editor, "other").options(delivery="exactly_once").tell.note(change)

    @quorate.durable
    async def child(self, change: Change) -> Change:
        return change

    @quorate.durable
    async def workflow(self, change: Change) -> list[Change]:
        other = self.agents.get(Editor, "other")
        once = other.options(delivery="exactly_once")
        results = [
            await quorate.step("typed", identity, change),
            await quorate.step("method", other.echo, change),
            await other.child(change),
            await once.echo(change=change),
            await once.ask.echo(change),
        ]
        once.tell.note(change)
        nameless = self.agents.get("other")
        assert_ordinary(await quorate.step("untyped", lambda: change))
        assert_ordinary(await nameless.child(change))
        assert_ordinary(await nameless.options(delivery="exactly_once").ask.echo(change))
        results.append(await quorate.receive("change", type=Change))
        return results


async def results_of_calls(caller) -> list[Change]:
    """Send `CHANGE` on every route from a host or a client, and return what arrives."""
    Editor.notes = asyncio.Queue()
    editor = caller.agents.get(Editor, "e")
    once = editor.options(request_id=f"{id(caller)}")
    results = [await editor.echo(CHANGE), await editor.echo(change=CHANGE)]
    results += [await once.echo(CHANGE), await once.echo(CHANGE), await editor.child(CHANGE)]
    results += [piece async for piece in editor.pieces(CHANGE)]
    editor.tell.note(CHANGE)
    editor.options(delivery="at_least_once").tell.note(CHANGE)
    await editor.pass_on(CHANGE)
    started = await caller.runs.start(editor.workflow(CHANGE))
    await started.send("change", CHANGE)
    results += await started
    await started.send("change", CHANGE)  # a repeat is not refused

    nameless = caller.agents.get("e")
    for plain in (
        await editor.untyped(CHANGE),
        await nameless.echo(CHANGE),
        await nameless.child(CHANGE),
        await caller.runs.get(started.id),
        [piece async for piece in nameless.pieces(CHANGE)],
    ):
        assert_ordinary(plain)
    return results + [await Editor.notes.get() for _ in range(4)]


async def results_of_jobs(caller) -> list[Change]:
    results = []

    async def typed(change: Change) -> Change:
        results.append(change)
        return change

    async def untyped(change):
        assert_ordinary(change)
        return CHANGE

    plain, of_changes = caller.queue("plain"), caller.queue("typed", type=Change)
    pipeline = caller.pipeline("stages", identity, untyped, typed)
    jobs = [await queue.put(CHANGE) for queue in (plain, of_changes, pipeline)]
    results.append((await of_changes.get(jobs[1].id)).value)
    assert_ordinary((await plain.get(jobs[0].id)).value)
    work = plain.work(typed), of_changes.work(typed), pipeline.work()
    workers = list(map(asyncio.create_task, work))
    for job in jobs:
        assert_ordinary(await job)
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    assert len(results) == 4
    return results


async def results_of_topics(caller) -> list[Change]:
    name = f"changes-{id(caller)}"
    topic = caller.topic(name, type=Change)
    await topic.publish("a", CHANGE, consistency="strong")
    assert_ordinary((await anext(caller.topic(name).watch(after=0))).value)
    return [(await anext(topic.watch(after=0))).value]


async def check_routes(caller) -> None:
    results = await results_of_calls(caller) + await results_of_jobs(caller)
    results += await results_of_topics(caller)
    assert results == [CHANGE] * len(results)
    assert list(map(details, results)) == [details(CHANGE)] * len(results)


@pytest.mark.parametrize("hosts", [1, 3])
def test_every_route_keeps_the_details(hosts):
    async def main() -> None:
        async with VirtualCluster.local(hosts) as cluster:
            for host in cluster.hosts.values():
                host.agents.register(Editor)
            for host in cluster.hosts.values():
                await check_routes(host)

    run(main())


def test_a_replay_after_a_restart_has_the_details():
    async def main() -> None:
        Editor.notes = asyncio.Queue()
        async with VirtualCluster.local(1) as cluster:
            host = cluster.hosts["a"]
            host.agents.register(Editor)
            started = await host.runs.start(host.agents.get(Editor, "e").workflow(CHANGE))
            await Editor.notes.get()  # the typed steps have been recorded
            await cluster.stop_host("a")
            host = await cluster.restart("a")
            host.agents.register(Editor)
            await host.ready(30)
            editor = host.agents.get(Editor, "e")
            await host.runs.get(started.id).send("change", CHANGE)
            results = await editor.options(request_id=started.id, timeout=60).workflow(CHANGE)
            assert list(map(details, results)) == [details(CHANGE)] * 6

    run(main())


def test_equal_concurrent_objects_are_not_siblings():
    async def main() -> None:
        async with VirtualCluster.local(2) as cluster:
            stores = [
                host.store("s", resolver="siblings", consistency="eventual")
                for host in cluster.hosts.values()
            ]
            for store in stores:
                await store.put("opened", True, consistency="strong")
            for key, other in ("same", {"y": 2, "x": 1}), ("other", {"y": 3, "x": 1}):
                await asyncio.gather(
                    stores[0].put(key, Query({"x": 1, "y": 2})), stores[1].put(key, Query(other))
                )
            await pause(5)
            for store in stores:
                assert await store.get("same", type=Query) == Query({"x": 1, "y": 2})
                assert len(await store.siblings("other")) == 2

    run(main())


def test_equal_objects_match_in_comparisons():
    orders = [Query({key: ord(key) for key in keys}) for keys in ("cab", "bca", "abc")]

    async def main() -> None:
        async with VirtualCluster.local(1) as cluster:
            kv = cluster.hosts["a"].kv
            for stored in orders:
                for expected in orders:
                    await kv.put("k", stored)
                    await kv.cas("k", stored, expected=expected)
                    await kv.cas("k", stored, expected=await kv.get("k"))
                    await asyncio.gather(
                        *(kv.update("k", lambda query: query, type=Query) for _ in range(3))
                    )
                    assert (await kv.txn(txn.If(txn.value("k") == expected))).succeeded
                    assert not (await kv.txn(txn.If(txn.value("k") != expected))).succeeded
                order = list(stored.order_by)
                assert list((await kv.get("k", type=Query)).order_by) == order
            with pytest.raises(quorate.CompareFailed):
                await kv.cas("k", 1, expected=Query({"c": 0, "a": 0, "b": 0}))

    run(main())


def test_injected_bug_a_comparison_of_bytes(monkeypatch):
    monkeypatch.setattr(compares, "_are_equal", lambda *_: False)
    with pytest.raises(quorate.CompareFailed):
        test_equal_objects_match_in_comparisons()
