"""Listings and counts agree with the stored runs, and their work does not grow with them."""

import asyncio
import random
from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

import quorate
from quorate.core.calls.local_pages import LocalPages
from quorate.core.machine import commands
from quorate.hosts.runs import index, listing, rows, sorted_entries
from quorate.hosts.runs.index import RunIndex
from quorate.hosts.runs.runs import read_page
from tests.hosts.cli.deploy_check.clusters import running
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.stored import commit, counted_reads, writes_of
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

AGENTS = ("a", "a b", "ab", "é")
IDS = [f"{prefix}{number}" for prefix in ("r", "r ", "r-", "ü") for number in range(12)]


class Worker(quorate.Agent):
    @quorate.durable
    async def work(self, fails=False):
        await quorate.step("one", abs, 1)
        if fails:
            raise ValueError("no")


@pytest.fixture
def small(monkeypatch):
    for module in (index, listing):
        monkeypatch.setattr(module, "SLICE_RUNS", 4)
    monkeypatch.setattr(index, "SORTED_RUNS_MAX", 6)
    monkeypatch.setattr(sorted_entries, "CHUNK_ENTRIES_MAX", 3)


KEYS = st.text("abc", max_size=3)


@given(st.lists(KEYS, max_size=60), KEYS, st.just("z") | KEYS, st.integers(1, 9))
def test_sorted_entries_equal_a_sorted_list(toggled, start, stop, limit):
    entries, present = sorted_entries.SortedEntries(lambda one: one[::-1]), set()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sorted_entries, "CHUNK_ENTRIES_MAX", 2)
        for key in toggled:
            assert entries.get(key) == (key[::-1] if key in present else None)
            (entries.remove if key in present else entries.add)(key[::-1])
            present ^= {key}
    wanted = [key[::-1] for key in sorted(present) if start <= key < stop]
    assert entries.count((start, stop)) == len(wanted)
    assert entries.take((start, stop), limit) == wanted[:limit]
    assert entries.take((start, stop), limit, reverse=True) == wanted[::-1][:limit]


async def compare(host, rng):
    """Compare a random listing and count with what the handles of all stored runs say."""
    await host.runtime.group.read_point("linearizable", 20)
    stored = [
        host.runs.get(row.key).describe()
        for row in host.runtime.group.machine.kv_rows("", rows.RUNS)
    ]
    times = [None, None, *(run["started"] for run in rng.sample(stored, min(2, len(stored))))]
    agent, since, until = rng.choice(("", "", *AGENTS)), rng.choice(times), rng.choice(times)
    status, order = rng.choice(("", "", "", *rows.STATUSES)), rng.choice(("id", "newest"))
    pattern = rng.choice(("*", "*", "r*", "r-1*", "*1", "r?1", "[rü]2", "r3"))
    some = [
        run
        for run in stored
        if agent in ("", run["agent"]) and (since or 0) <= run["started"] < (until or 1e18)
    ]
    wanted = [r for r in some if status in ("", r["status"]) and fnmatchcase(r["id"], pattern)]
    if order == "newest":
        wanted.sort(key=lambda run: (run["started"], run["id"]), reverse=True)
    filters = {"agent": agent, "since": since, "until": until}
    limit = rng.choice((1, 3, 100))
    pages = host.runs.list(pattern, status=status, order=order, limit=limit, **filters)
    assert [run.id async for run in pages] == [run["id"] for run in wanted], "listing"
    assert [run.id for run in pages] == [run["id"] for run in wanted[:limit]]
    if rng.random() < 0.3:
        counts = {one: sum(run["status"] == one for run in some) for one in rows.STATUSES}
        assert await host.runs.count(**filters) == counts, "counts"


async def change_and_compare(hosts, seed):
    rng = random.Random(seed)
    async with running(hosts=hosts) as cluster:
        began_ms = cluster.hosts["a"].runtime.group.time.now_ms()
        for turn in range(12):
            host = rng.choice(list(cluster.hosts.values()))
            for id_ in rng.sample(IDS, 12 if turn else 40):
                status = rng.choice((*rows.STATUSES, "waiting", "deleted"))
                agent, at_ms = AGENTS[IDS.index(id_) % 4], began_ms - rng.randrange(20)
                writes = writes_of(id_, status, at_ms, agent=agent)
                if status == "deleted":
                    writes = [commands.delete(id_, rows.RUNS)]
                elif rng.random() < 0.2 and host.runtime.group.machine.kv_get(id_, rows.RUNS):
                    writes = writes[1:]  # as when a run is unloaded or woken
                await commit(host, [writes])
            for _ in range(8):
                await compare(rng.choice(list(cluster.hosts.values())), rng)
            if turn == 6:
                await cluster.restart(rng.choice(list(cluster.hosts)))
                await cluster.ready()


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_random_listings_agree_with_the_stored_runs(small, hosts):
    run_scenario(change_and_compare(hosts, seed=hosts))


def test_an_index_that_misses_changes_is_noticed(small, monkeypatch):
    monkeypatch.setattr(RunIndex, "on_applied", lambda self: None)
    with pytest.raises(AssertionError, match=r"listing|counts"):
        run_scenario(change_and_compare(1, seed=1))


async def test_the_status_follows_the_time_in_both_directions(small, monkeypatch):
    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        now_ms = host.runtime.group.time.now_ms()
        await commit(
            host,
            (
                writes_of(f"r{n}", "waiting", now_ms, due_ms=now_ms + (3000 if n else 9000))
                for n in range(11)
            ),
        )
        assert (await host.runs.count())["waiting"] == 11
        await pause(4)
        assert [run.id for run in await host.runs.list(status="waiting")] == ["r0"]
        assert len(await host.runs.list(status="running")) == 10
        with monkeypatch.context() as patch:  # as in a new era
            patch.setattr(type(host.runtime.group.time), "now_ms", lambda self: now_ms)
            assert len(host.runs.list(status="waiting")) == 11


async def test_real_runs_are_listed_as_they_fail_and_are_retried():
    async with running(Worker) as cluster:
        host, other = cluster.hosts["a"], cluster.hosts["c"]
        worker = await host.agents.start(Worker, "w")
        assert not any((await other.runs.count()).values())
        await (await host.runs.start(worker.work(), request_id="b"))
        failed = await host.runs.start(worker.work(True), request_id="c")
        with pytest.raises(ValueError, match="no"):
            await failed
        await host.runs.start(worker.work(), request_id="a", delay=600)
        for _ in range(2):
            found = await other.runs.list(agent="w", order="newest")
            assert [(run.id, run.status) for run in found] == [
                *(("a", "waiting"), ("c", "failed"), ("b", "done"))
            ]
            await failed.retry()
            await pause(1)
        assert [run.id for run in await other.runs.list()] == ["a", "b", "c"]


async def test_the_index_is_rebuilt_after_a_snapshot(monkeypatch):
    installed, stop = [], RunIndex.stop
    monkeypatch.setattr(RunIndex, "stop", lambda self: installed.append(self) or stop(self))
    async with running() as cluster:
        leader = await cluster.leader()
        behind = next(host for host in cluster.hosts.values() if host is not leader)
        now_ms = leader.runtime.group.time.now_ms()
        await commit(leader, [writes_of("old", "failed", now_ms)])
        assert (await behind.runs.count())["failed"] == 1
        network = cluster.world.network
        for link in network.of(behind.id):
            network.block(link, 0)
        await commit(leader, [writes_of("old", "done", now_ms)])
        for number in range(100):
            await commit(leader, [writes_of(f"r{number}", "done", now_ms)])
        for host in cluster.hosts.values():
            host.runtime.driver.compact(0)
        await pause(10)
        network.heal()
        await pause(5)
        counts = await behind.runs.count()
        assert (counts["failed"], counts["done"]) == (0, 101)
        assert installed == [behind.runtime.agents.parts.run_index]


async def test_work_is_sliced_and_does_not_grow_with_the_stored_runs(monkeypatch):
    stored = 2000

    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        now_ms = host.runtime.group.time.now_ms()
        await commit(host, (writes_of(f"r{n}", "done", now_ms - n) for n in range(stored)))
        await commit(host, [writes_of("x", "failed", now_ms - stored, agent="rare")])
        with counted_reads(monkeypatch) as reads:
            assert await read_page(host.runs, status="suspended") == []
            assert reads.total < 10, "ended runs are not indexed until they are needed"
            assert len(await read_page(host.runs, status="failed")) == 1
            assert await read_page(host.runs, pattern="*-none") == []
            assert len(await read_page(host.runs, limit=stored, order="newest")) == stored
            await listing.describe_all(await read_page(host.runs, limit=stored))
            assert len([run async for run in host.runs.list(limit=200)]) == stored + 1
        assert reads.most <= 400
        since = host.runs.get("r2").describe()["started"]
        with counted_reads(monkeypatch) as reads:
            for order in ("id", "newest"):
                for only in ({"status": "failed"}, {"agent": "rare"}, {"pattern": "x*"}):
                    assert [r.id for r in await host.runs.list(order=order, **only)] == ["x"]
                assert len(await host.runs.list(order=order, since=since)) == 3
            assert (await host.runs.count())["done"] == stored
            await host.health()
        assert reads.total < 50


async def test_a_long_page_that_is_not_awaited_is_read_at_the_call(small, monkeypatch):
    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        now_ms = host.runtime.group.time.now_ms()
        await commit(host, (writes_of(f"r{n:02}", "done", now_ms) for n in range(20)))

        def page():
            return host.runs.list(status="done", limit=15)

        assert len(page()) == len([*page()]) == len([] + page()) == 15  # noqa: RUF005
        assert page() and page() != [] and page()[14].id == page().after == "r14"
        assert len(page() + page()) == 30 and isinstance(page(), list)
        before = page()
        await commit(host, [writes_of("a", "done", now_ms)])
        assert (before[0].id, (await before)[0].id) == ("r00", "a")
        with monkeypatch.context() as patch:  # as in another thread
            patch.setattr(type(host.runtime.group.own_loop), "is_free", lambda self: False)
            patch.delattr(RunIndex, "update")
            assert len(page()) == 15 and not host.runs.list(status="failed")


async def test_too_many_runs_are_listed_by_id_without_the_index(small, monkeypatch):
    monkeypatch.setattr(index, "INDEXED_RUNS_MAX", 10)

    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        runs, now_ms = host.runs, host.runtime.group.time.now_ms()
        await commit(host, (writes_of(f"r{n}", "done", now_ms) for n in range(9)))
        await commit(host, [writes_of("w", "waiting", now_ms)])
        assert (await runs.count())["done"] == 9
        await commit(host, [writes_of("x", "failed", now_ms)])
        assert [run.id for run in await runs.list(status="failed")] == ["x"]
        assert len(await runs.list(status="waiting", order="newest")) == 1
        for read in (runs.count, lambda: runs.list(order="newest")):
            with pytest.raises(quorate.LimitExceeded, match="list them by ID"):
                await read()
        assert host.runtime.agents.parts.run_index._size == 1


async def test_an_unused_index_is_dropped(monkeypatch):
    monkeypatch.setattr(index, "UNUSED_S", 8)

    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        await host.runs.count()
        await pause(15)
        await commit(host, [writes_of("r", "done", host.runtime.group.time.now_ms())])
        assert not host.runtime.agents.parts.run_index._changed
        assert (await host.runs.count())["done"] == 1


async def test_schedules_are_listed_in_slices(monkeypatch):
    monkeypatch.setattr("quorate.hosts.runs.run_service.SLICE_SCHEDULES", 3)

    async with running(Worker, hosts=1) as cluster:
        host = cluster.hosts["a"]
        worker, names = await host.agents.start(Worker, "w"), list("abcdefghi")
        for name in names:
            await host.runs.schedule(name, worker.work(), every=3600)
        await pause(1)
        with counted_reads(monkeypatch) as reads:
            for limit in (1, 3, 7, 100):
                assert [one.name async for one in host.runs.schedules(limit=limit)] == names
            reads.most = 0
            await host.runs.schedules()
        assert reads.most < len(names)


async def test_invalid_arguments_are_refused():
    async with running(hosts=1) as cluster:
        runs = cluster.hosts["a"].runs
        for wrong in (
            *({"order": "oldest"}, {"status": "lost"}, {"agent": 7}, {"pattern": None}),
            *({"since": "today"}, {"until": float("nan")}, {"since": True}, {"after": 3}),
            *({"order": "newest", "after": one} for one in ("r1", "n" + "0" * 14 + "ff")),
        ):
            with pytest.raises(quorate.UsageError, match=f"{[*wrong][-1]}="):
                runs.list(**wrong)
        with pytest.raises(quorate.UsageError, match="since="):
            await runs.count(since="today")
        assert await runs.list(since=-1e308, until=10**400) == []


@pytest.mark.parametrize("wrap", [lambda page: page, lambda page: asyncio.wait_for(page, 5)])
async def test_an_awaited_page_is_read_only_in_slices(small, monkeypatch, wrap):
    async with running(hosts=1) as cluster:
        host, at_once = cluster.hosts["a"], []
        await commit(host, (writes_of(f"r{n:02}", "done", 1) for n in range(20)))
        assert list.__len__(host.runs.list()) == 20  # as compiled code sees a short page
        assert [] + host.runs.list("*x", limit=1) == []  # noqa: RUF005
        assert host.runs.list("*19", limit=1).after == "r19"
        before = host.runs.list("*x", limit=1)
        await commit(host, [writes_of("x", "done", 1)])
        assert not before
        monkeypatch.setattr(LocalPages, "_read_now", lambda page: at_once.append(page))
        assert len(await wrap(host.runs.list(status="done", limit=1))) == 1
        assert [run.id async for run in host.runs.list("*19", limit=1)] == ["r19"]
        assert not at_once
