"""Runs with the same key execute a limited number at a time, in order, on any hosts."""

import asyncio
import random
from collections import Counter, defaultdict
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs import concurrency_keys
from quorate.hosts.runs.concurrency_slots import Admissions
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

EVENTS = []


async def note(what, label, seconds=0.0):
    await pause(seconds)
    EVENTS.append((what, label))


class Tenant(quorate.Agent):
    @quorate.durable(key_limit=2)
    async def work(self, label, seconds=0.1):
        await quorate.step("begin", note, "begin", label)
        await quorate.step("end", note, "end", label, seconds)
        return label

    @quorate.durable
    async def hold(self, label):
        try:
            await quorate.step("begin", note, "begin", label)
            if not await quorate.receive("go"):
                raise ValueError("told to fail")
        finally:
            await quorate.step("end", note, "end", label)


@asynccontextmanager
async def tenants(hosts=3):
    EVENTS.clear()
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Tenant)
        for host in cluster.hosts.values():
            await host.agents.ready()
        for name in cluster.hosts:
            await cluster.hosts["a"].agents.start(Tenant, name, hints={"host": name})
        yield cluster
        await pause(1)
        for host in cluster.hosts.values():
            for namespace in (
                concurrency_keys.PLACES,
                concurrency_keys.QUEUED,
                concurrency_keys.SLOTS,
            ):
                assert not host.runtime.group.machine.kv_range(ns=namespace)


def begun():
    return [label for what, label in EVENTS if what == "begin"]


def most_at_once():
    """By the first character of the label. A step that a crash repeats counts once."""
    last_end = {label: at for at, (what, label) in enumerate(EVENTS) if what == "end"}
    inside, most = defaultdict(set), Counter()
    for at, (_, label) in enumerate(EVENTS):
        inside[label[0]].add(label)
        most[label[0]] = max(most[label[0]], len(inside[label[0]]))
        if last_end.get(label) == at:
            inside[label[0]].remove(label)
    return dict(most)


def hold(host, label, agent="a", **options):
    call = host.agents.get(Tenant, agent).hold(label)
    return host.runs.start(call, key="k", key_limit=1, request_id=label, **options)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_runs_begin_in_the_order_of_their_starts_from_any_host(hosts):
    async with tenants(hosts) as cluster:
        everyone, runs = list(cluster.hosts.items()), []
        for number in range(12):
            host, agent = everyone[number % hosts][1], everyone[-number % hosts][0]
            call = host.agents.get(Tenant, agent).work(f"k{number}")
            runs.append(await host.runs.start(call, key="k", key_limit=1))
        assert await asyncio.gather(*runs) == begun()
        assert most_at_once() == {"k": 1}


async def test_a_long_queue_does_not_hold_back_another_key():
    async with tenants(1) as cluster:
        host = cluster.hosts["a"]
        tenant = host.agents.get(Tenant, "a")
        starts = (host.runs.start(tenant.work(f"b{n}", 0.05), key="big") for n in range(300))
        runs = await asyncio.gather(*starts)
        before = len(begun())
        await (await host.runs.start(tenant.work("s", 0), key="small"))
        assert begun().index("s") <= before + 4
        assert len(host.runs.list(status="waiting")) > 250
        await asyncio.gather(*runs)
        assert [label for label in begun() if label != "s"] == [f"b{n}" for n in range(300)]
        assert most_at_once() == {"b": 2, "s": 1}


async def test_a_queued_run_is_visible_keeps_its_messages_and_can_be_cancelled_and_retried():
    async with tenants() as cluster:
        host = cluster.hosts["c"]
        first, second, third = [await hold(host, f"k{n}", "b") for n in range(3)]
        for _ in range(2):
            await third.send("go", True)
        await pause(1)
        shown = [run.describe() for run in (first, third)]
        assert [(one["status"], one["key"], one["queued"]) for one in shown] == [
            ("running", "k", False),
            ("waiting", "k", True),
        ]
        await second.cancel()
        with pytest.raises(quorate.Cancelled):
            await second
        assert EVENTS == [("begin", "k0")]
        await second.retry()
        await second.send("go", True)
        await pause(1)
        assert second.describe()["queued"]
        await first.send("go", False)
        await asyncio.gather(second, third)
        assert (first.status, begun()) == ("failed", ["k0", "k2", "k1"])
        assert most_at_once() == {"k": 1}


async def test_a_delayed_run_joins_the_queue_when_it_is_due_and_an_unloaded_run_keeps_its_slot():
    async with tenants(1) as cluster:
        host = cluster.hosts["a"]
        late, first = await hold(host, "k-late", delay=5), await hold(host, "k0")
        await late.send("go", True)
        await pause(1)
        assert (late.status, late.describe()["queued"]) == ("waiting", False)
        await pause(50)
        assert (first.status, late.describe()["queued"], begun()) == ("waiting", True, ["k0"])
        await first.cancel()
        await late
        assert most_at_once() == {"k": 1}


async def test_the_runs_of_a_dead_agent_give_up_their_places():
    async with tenants() as cluster:
        host = cluster.hosts["a"]
        runs = [await hold(host, f"k{n}", agent) for n, agent in enumerate("bba")]
        await runs[2].send("go", True)
        await host.agents.stop("b")
        await runs[2]
        assert [run.status for run in runs] == ["failed", "failed", "done"]


async def kill_hosts(seed, hosts):
    rng, limits = random.Random(seed), {"x": 1, "y": 3}
    async with tenants(hosts) as cluster:
        host, names = cluster.hosts["a"], list(cluster.hosts)
        labels = [f"{rng.choice('xy')}{number}" for number in range(24)]
        for label in labels:
            call = host.agents.get(Tenant, rng.choice(names)).work(label, rng.uniform(0.2, 0.8))
            await host.runs.start(call, key=label[0], key_limit=limits[label[0]], request_id=label)
        for _ in range(4):
            await pause(rng.uniform(0.2, 1.5))
            leaders = [name for name, one in cluster.hosts.items() if one.runtime.group.leads]
            victim = rng.choice(leaders * hosts + names)
            await cluster.kill(victim)
            await pause(rng.uniform(0, 1.5))
            (await cluster.restart(victim)).agents.register(Tenant)
        assert [await cluster.hosts["a"].runs.get(label) for label in labels] == labels
        assert most_at_once() == limits, "the limit was exceeded"
        in_order = [label for label in dict.fromkeys(begun()) if label[0] == "x"]
        assert in_order == [label for label in labels if label[0] == "x"]


@pytest.mark.heavy_if(lambda seed: seed > 1)
@pytest.mark.parametrize(("seed", "hosts"), [(0, 1), (1, 3), (2, 3), (3, 5)])
def test_the_limit_and_the_order_survive_kills(seed, hosts):
    run_scenario(kill_hosts(seed, hosts))


def test_an_admission_that_forgets_the_slots_in_use_is_noticed(monkeypatch):
    admission = concurrency_keys.admission

    class WithoutSlots:
        def __init__(self, machine):
            self.kv_range, self._get = machine.kv_range, machine.kv_get

        def kv_get(self, key, ns):
            record = self._get(key, ns)
            return (
                record._replace(value=b"\x00")
                if record and ns == concurrency_keys.SLOTS
                else record
            )

    monkeypatch.setattr(
        concurrency_keys, "admission", lambda m, *args: admission(WithoutSlots(m), *args)
    )
    with pytest.raises(AssertionError, match="the limit was exceeded"):
        run_scenario(kill_hosts(0, 1))


async def test_a_new_leader_frees_the_slots_that_the_last_one_left(monkeypatch):
    async with tenants(1) as cluster:
        first, _ = [await hold(cluster.hosts["a"], f"k{n}") for n in range(2)]
        await pause(1)
        with monkeypatch.context() as patch:
            patch.setattr(Admissions, "on_applied", lambda _: None)
            await first.send("go", True)
            await first
            await cluster.kill("a")
        host = await cluster.restart("a")
        host.agents.register(Tenant)
        await pause(3)
        await host.runs.get("k1").send("go", True)
        await host.runs.get("k1")


async def test_a_stale_admission_changes_nothing():
    async with tenants(1) as cluster:
        host = cluster.hosts["a"]
        host.runtime.agents.parts.admissions.stop()
        runs = [await hold(host, f"k{n}") for n in range(2)]
        stale = concurrency_keys.admission(host.runtime.group.machine, "k", [])
        assert [(await host.runtime.group.propose(stale, 1000, None))[2][1] for _ in "12"] == [1, 0]
        for run in runs:
            await run.send("go", True)
            await run
            await host.runtime.group.propose(
                concurrency_keys.admission(host.runtime.group.machine, "k", [run.id]), 1000, None
            )


async def test_invalid_keys_and_limits_are_refused():
    async with tenants(1) as cluster:
        host = cluster.hosts["a"]
        tenant = host.agents.get(Tenant, "a")
        for options, message in [
            ({"key": "k"}, "none is declared"),
            ({"key_limit": 1}, "needs key="),
            *(({"key": key, "key_limit": 1}, "key=") for key in ("", "a*", "x" * 129, 7)),
            *(({"key": "k", "key_limit": bad}, "key_limit=") for bad in (0, True, 1.5, 10**7)),
        ]:
            with pytest.raises(quorate.UsageError, match=message):
                await host.runs.start(tenant.hold("k"), **options)
        longest = {"key": "é" * 64, "request_id": "r" * 160}
        assert await (await host.runs.start(tenant.work("k"), **longest)) == "k"
    with pytest.raises(quorate.UsageError, match="key_limit="):
        quorate.durable(key_limit=0)


async def test_a_start_with_large_arguments_keeps_its_place():
    async with tenants() as cluster:
        host = cluster.hosts["a"]
        labels, work = ["a" * 1_000_001, "a2", "a3"], host.agents.get("a").work
        starts = (host.runs.start(work(label), key="k", key_limit=1) for label in labels)
        await asyncio.gather(*await asyncio.gather(*starts))
        assert [label[:2] for label in begun()] == ["aa", "a2", "a3"]
