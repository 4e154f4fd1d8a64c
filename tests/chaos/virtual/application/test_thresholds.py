"""The groups `leases`, `unloads` and `deploys`, deploys by a test, and what a test reports."""

import asyncio
import re
from collections import Counter
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

import pytest

import quorate
from quorate.chaos.application.cluster_fixture import VirtualRun
from quorate.chaos.virtual.cluster import kinds_of
from quorate.hosts.node import shutdown
from quorate.hosts.testing import rolling_restart
from quorate.hosts.testing.pytest_plugin import FAST
from tests.chaos.virtual.application.running import run_pytest
from tests.chaos.virtual.application.services import Cart, orders

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
REPORTING = """
import asyncio, pytest
from quorate.core.telemetry.usage_warnings import warn_once

@pytest.mark.quorate(hosts=3, virtual=True, seeds=2)
async def test_it(quorate_cluster, caplog):
    if quorate_cluster.seed:
        await quorate_cluster.kill("b")
        warn_once("subject", "a value was lost")
        assert "a value was lost" in caplog.text
"""
started = Counter()


@contextmanager
def simulated(nemesis=(), *classes, seed=0, hosts=3, **settings):
    run = VirtualRun(hosts, {**FAST, "nemesis": nemesis, **settings}, seed=seed)
    started.clear()
    try:
        run.loop.run_until_complete(run.start(list(classes)))
        yield run
    finally:
        run.end()


async def work(name, seconds=1.0):
    started[name] += 1
    await asyncio.sleep(seconds)


async def fail_once(name):
    await work(name, 0.1)
    if started[name] == 1:
        raise ConnectionError


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self, name: str) -> None:
        await quorate.step("flaky", fail_once, f"{name}/flaky", retry=quorate.Retry(delay=0.1))
        await quorate.step("pack", work, name)
        await quorate.step("child", self.me.ship, name)

    @quorate.durable
    async def ship(self, name: str) -> None:
        await asyncio.sleep(3)

    @quorate.durable
    async def wait(self) -> str:
        started["body"] += 1
        await quorate.step("pack", work, "pack", 0)
        return await quorate.receive("card")

    async def ping(self, seconds: float = 0) -> None:
        await asyncio.sleep(seconds)


def test_each_bug_is_found_and_each_correction_passes():
    said = run_pytest(HERE, "services.py", "--quorate-shrink=0", SERVICE_SEEDS="1").stdout
    assert re.findall(r"^FAILED \S+::(\S+) - (?:\w+\.)*(.{8})", said, re.M) == [
        ("test_lock[seed0-bug]", "LockLost"),
        ("test_name[seed0-bug]", "Assertio"),
        ("test_attribute[seed0-bug]", "Assertio"),
        ("test_deploy[seed0-bug]", "StepsCha"),
        ("test_reminder[seed0-bug]", "Assertio"),
    ], said
    assert "5 passed" in said


def test_existing_groups_and_schedules_do_not_change():
    assert not set(kinds_of("all")) & set(kinds_of("leases,unloads,deploys"))
    timelines = []
    for nemesis in ("cuts", "cuts,leases,unloads"):
        with simulated(nemesis) as run:
            run.run(asyncio.sleep(5))
            timelines.append(run.faults.timeline.render())
    assert timelines[0] == timelines[1]
    assert "nemesis:" in timelines[0]


@pytest.mark.parametrize(("holder", "ttl", "seed"), [("a", 6, 0), ("b", None, 0), ("b", None, 3)])
def test_a_holder_loses_its_lock_despite_other_repairs(holder, ttl, seed):
    async def hold(host):
        async with host.lock("export", ttl=ttl):
            await asyncio.sleep(12)

    async def scenario():
        with pytest.raises(quorate.LockLost):
            await run.spawn(holder, hold(run.hosts[holder]))

    with simulated("leases,flap,pauses", seed=seed, session_lease_s=5) as run:
        run.run(scenario())
        assert "a lost lock" not in run.never_reached


def test_a_lock_that_is_held_briefly_is_lost_too():
    errors = set()

    async def hold(host):
        while True:
            try:
                async with host.lock("export", ttl=3):
                    await asyncio.sleep(0.1)
            except (quorate.Unavailable, quorate.LockLost) as error:
                errors.add(type(error))
            await asyncio.sleep(0.3)

    for seed in range(4):  # not every seed pauses a holder inside its block
        with simulated("leases", seed=seed) as run:
            run.on_start(hold)
            run.run(asyncio.sleep(15))  # the block ends in the first moment after a pause
    assert quorate.LockLost in errors


def test_unloads_alone_discard_attributes_and_replay_runs():
    async def scenario():
        host = run.hosts["a"]
        cart = host.agents.get(Cart, "cart")
        order = await host.runs.start(host.agents.get(Shop, "shop").wait())
        assert await cart.add(1, has_bug=True) == 1
        await asyncio.sleep(6)
        assert await cart.add(1, has_bug=True) == 1
        await order.send("card", "Visa")
        assert await order == "Visa"

    with simulated("unloads", Cart, Shop) as run:
        run.run(scenario())
        assert started == {"body": 2, "pack": 1}
        assert not {"a passivation", "a replayed run"} & set(run.never_reached)


def test_unloads_spare_an_agent_that_must_stay_in_memory():
    class Resident(Cart):
        idle_after_s = None

    async def scenario():
        cart = run.hosts["a"].agents.get(Resident, "cart")
        await cart.add(1, has_bug=True)
        await asyncio.sleep(6)
        assert await cart.add(1, has_bug=True) == 2

    with simulated("unloads", Resident) as run:
        run.run(scenario())


async def shop_under_load(run, rounds=16):
    run.on_start(lambda host: host.queue("jobs").work(work))
    host, waits = run.hosts["a"], []
    for number in range(rounds):
        shop = host.agents.get(Shop, f"shop{number % 4}")
        waits.append(await host.runs.start(shop.order(f"order{number}")))
        waits.append(await host.queue("jobs").put(f"job{number}"))
        await shop.ping()
        await asyncio.sleep(0.4)
    for wait in waits:
        await wait


def test_deploys_repeat_nothing_but_retries():
    with simulated("deploys", Shop, per_s=2) as run:
        before = dict(run.hosts)
        run.run(shop_under_load(run))
        run.run(run.calm())
        assert [name for name, host in run.hosts.items() if host is before[name]] == ["a"]
        assert "a repeated job" in run.never_reached


@pytest.mark.parametrize("kind", ["job", "step"])
@pytest.mark.parametrize("has_crash", [False, True])
def test_repeated_work_fails_a_test_only_under_deploys_alone(kind, has_crash):
    class Slow(quorate.Agent):
        @quorate.durable
        async def order(self) -> None:
            await quorate.step("pack", work, "work", 3)

    async def scenario():
        host = run.hosts["a"]
        if has_crash:
            await run.kill("c")
            await run.start("c")
        if kind == "job":
            run.on_start(lambda host: host.queue("jobs").work(lambda name: work(name, 3)))
            await host.queue("jobs").put("work")
        else:
            await host.runs.start(host.agents.get(Slow, "slow").order())
        await asyncio.sleep(0.3)
        await run.deploy()
        await asyncio.sleep(1)

    with simulated((), Slow, drain_timeout_s=0.5) as run:
        if has_crash:
            run.run(scenario())
        else:
            with pytest.raises(AssertionError, match=f"{kind} .* started twice"):
                run.run(scenario())
        assert f"a repeated {kind}" not in run.never_reached


def test_a_job_may_reuse_the_id_of_a_deleted_one():
    async def scenario():
        run.on_start(lambda host: host.queue("jobs").work(lambda name: work(name, 0)))
        await run.deploy()
        for _ in range(2):
            job = await run.hosts["a"].queue("jobs").put("work", request_id="daily")
            await job
            await run.hosts["a"].queue("jobs").purge(status="done")

    with simulated() as run:
        run.run(scenario())
        assert started["work"] == 2


def test_a_call_that_a_broken_stop_fails_is_found(monkeypatch):
    async def skip_handover(*_):
        return None

    async def scenario():
        shop = await run.hosts["a"].agents.start(Shop, "shop", hints={"host": "b"})
        for _ in range(20):
            with suppress(quorate.QuorateError):
                await shop.ping(0.5)

    monkeypatch.setattr(shutdown, "finish_work", skip_handover)
    failure = pytest.raises(AssertionError, match=r"shop\.ping.* failed under deploys alone")
    with simulated("deploys", Shop, per_s=2) as run, failure:
        run.run(scenario())


def test_a_short_timeout_and_a_held_lock_are_not_blamed_on_a_deploy():
    async def scenario():
        await run.deploy()
        host = run.hosts["a"]
        with pytest.raises(quorate.Unavailable):
            await host.agents.get(Shop, "shop").options(timeout=0.2).ping(1)
        async with host.lock("export"):
            with pytest.raises(quorate.Timeout):
                await run.hosts["b"].lock("export", timeout=0.2).acquire()

    with simulated((), Shop) as run:
        run.run(scenario())


def test_a_deploy_does_not_stop_a_majority(monkeypatch):
    async def scenario():
        await run.stop("c")
        with pytest.raises(quorate.Timeout, match=r"'a' was not safe to stop .* majority"):
            await run.deploy()

    monkeypatch.setattr(rolling_restart, "WAIT_S", 1)
    with simulated() as run:
        run.run(scenario())


async def deploy_a_changed_run(cluster):
    host = cluster.hosts["a"]
    await host.runs.start(host.agents.get("Orders", "orders").place(), request_id="order")
    while "reserve" not in str(await host.runs.get("order").timeline()):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    await cluster.deploy([orders("unpatched")])
    await cluster.hosts["a"].runs.get("order").send("card", "Visa")
    with pytest.raises(quorate.StepsChanged):
        await cluster.hosts["a"].runs.get("order")


@pytest.mark.quorate(agents=[orders(None)], virtual=True)
async def test_a_single_host_gets_new_classes(quorate_cluster):
    await deploy_a_changed_run(quorate_cluster)


@pytest.mark.quorate(hosts=3, agents=[orders(None)])
async def test_a_deploy_in_real_time(quorate_cluster):
    before = list(quorate_cluster.hosts.values())
    await deploy_a_changed_run(quorate_cluster)
    assert [host.state for host in before] == ["stopped"] * 3


def test_the_summary_has_usage_warnings_and_what_no_seed_reached(tmp_path):
    (tmp_path / "test_it.py").write_text(REPORTING)
    said = run_pytest(tmp_path, "--quorate-coverage", "-W", "error").stdout
    assert "2 passed" in said
    assert "test_it[seed1]: a value was lost" in said
    (missed,) = re.findall(r"never reached: (.*)", said)
    assert "a lost lock" in missed
    assert "a crash" not in missed


def test_a_slow_call_long_after_a_deploy_is_not_blamed_on_it():
    async def scenario():
        await run.deploy()
        await asyncio.sleep(15)
        with pytest.raises(TimeoutError):
            await run.hosts["a"].agents.get(Shop, "shop").options(timeout=10).ping(20)

    with simulated((), Shop) as run:
        run.run(scenario())


def test_a_deploy_of_two_hosts_may_fail_calls():
    async def scenario():
        for number in range(40):
            with suppress(quorate.Unavailable):
                await (
                    run.hosts["a"]
                    .store("s", consistency="eventual")
                    .put("key", number, consistency="strong")
                )
            await asyncio.sleep(0.2)

    with simulated("deploys", hosts=2) as run:
        run.run(scenario())
        assert "a failed call" not in run.never_reached


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("nemesis", ["unloads", "pauses"])
def test_a_task_that_is_kept_cannot_fail_unnoticed(nemesis, is_awaited, usage_log):
    tasks = []

    async def fail():
        raise ZeroDivisionError

    async def scenario():
        await asyncio.sleep(1)
        await asyncio.gather(*tasks * is_awaited, return_exceptions=True)

    with simulated(nemesis, hosts=1) as run:
        run.on_start(lambda host: tasks.append(asyncio.create_task(fail())))
        with nullcontext() if is_awaited else pytest.raises(ZeroDivisionError):
            run.run(scenario())
    assert not usage_log()


def test_a_deploy_replaces_the_hooks_and_warns_of_a_class_that_replaces_none(usage_log):
    def hook(version):
        return lambda host: started.update([version])

    with simulated((), orders(None)) as run:
        run.on_start(hook("old"))
        run.run(run.deploy([orders("patched")], on_start=hook("new")))
        run.run(asyncio.sleep(1))
        assert started == {"old": 3, "new": 3} and not usage_log()
        run.run(run.deploy([Cart]))
        assert "the same `kind`" in usage_log()[0]
        assert run.run(run.leader()) in run.hosts
