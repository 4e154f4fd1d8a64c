"""In a test, the user's code starts, pauses and dies with its host."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.processes import Processes

pytestmark = pytest.mark.slow

effects: list[str] = []


@pytest.fixture(autouse=True)
def _no_effects():
    effects.clear()


async def slow(what="job"):
    effects.append(f"{what} began")
    try:
        await asyncio.sleep(2)
        effects.append(f"{what} ended")
    finally:
        effects.append(f"{what} cleaned up")


async def with_child(_=None):
    await asyncio.gather(slow("child"), slow())


class Sleeper(quorate.Agent):
    async def sleep(self) -> None:
        await with_child()


class Other(quorate.Agent):
    kind = "other"


class NewOther(quorate.Agent):
    kind = "other"


async def in_job(running, host):
    async def worker():
        try:
            await host.queue("jobs").work(with_child)
        finally:
            effects.append("worker cleaned up")

    task = asyncio.create_task(worker())
    await running.hosts["a"].queue("jobs").put(1)
    return task


async def in_message(running, host):
    task = asyncio.create_task(host.topic("news").watch(group="readers").work(with_child))
    await asyncio.sleep(0.5)
    await running.hosts["a"].topic("news").publish("key", 1, consistency="eventual")
    return task


async def in_turn(running, host):
    agent = await host.agents.start(Sleeper, "sleeper", hints={"host": host.id})
    return asyncio.create_task(agent.sleep())


async def in_task(running, host):
    return running.spawn(host.id, with_child())


PLACES = [in_job, in_message, in_turn, in_task]


async def killed_in(place, running):
    task = await place(running, running.hosts["b"])
    await asyncio.sleep(1)
    await running.cluster.kill("b")
    await asyncio.sleep(3)
    assert task.done()
    await asyncio.gather(task, return_exceptions=True)
    return sorted(effects)


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.quorate(hosts=3, agents=[Sleeper], virtual=True)
async def test_no_user_code_runs_after_a_kill(quorate_cluster, place):
    assert await killed_in(place, quorate_cluster) == ["child began", "job began"]


@pytest.mark.quorate(virtual=True)
async def test_killing_the_host_object_ends_its_tasks_too(quorate_cluster):
    quorate_cluster.spawn("a", slow())
    await asyncio.sleep(1)
    await quorate_cluster.hosts["a"].kill()
    await quorate_cluster.cluster.restart("a")
    await asyncio.sleep(3)
    assert effects == ["job began"]


@pytest.mark.quorate(hosts=3, virtual=True)
async def test_injected_bug_a_kill_only_cancels(quorate_cluster, monkeypatch):
    monkeypatch.setattr(Processes, "kill", lambda *_: None)
    assert "job cleaned up" in await killed_in(in_task, quorate_cluster)


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.quorate(hosts=3, agents=[Sleeper], virtual=True)
async def test_user_code_pauses_with_its_host(quorate_cluster, place):
    task = await place(quorate_cluster, quorate_cluster.hosts["b"])
    await asyncio.sleep(1)
    machine = quorate_cluster.cluster.world.machines["b"]
    machine.pause()
    await asyncio.sleep(2)
    assert sorted(effects) == ["child began", "job began"]
    machine.resume()
    await asyncio.sleep(0.1)
    assert "job cleaned up" in effects
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


class Flow(quorate.Agent):
    @quorate.durable
    async def go(self) -> None:
        try:
            await quorate.step("slow", with_child)
        finally:
            effects.append("body cleaned up")


@pytest.mark.quorate(hosts=1, agents=[Flow], virtual=True)
async def test_a_run_dies_with_its_host_and_resumes_after_the_restart(quorate_cluster):
    host = quorate_cluster.hosts["a"]
    await host.runs.start(host.agents.get(Flow, "flow").go())
    await asyncio.sleep(1)
    await quorate_cluster.cluster.kill("a")
    await asyncio.sleep(3)
    assert sorted(effects) == ["child began", "job began"]
    await quorate_cluster.cluster.restart("a")
    await asyncio.sleep(20)
    assert effects.count("job ended") == effects.count("body cleaned up") == 1


async def ticking(host):
    async def tick():
        while True:
            effects.append(host.id)
            await asyncio.sleep(0.01)

    effects.append(f"{host.id} started")
    host.ticker = asyncio.create_task(tick())
    host.worker = asyncio.create_task(host.queue("idle").work(slow))


async def until(holds):
    async with asyncio.timeout(60):
        while not holds():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def restarts_with_its_program(running):
    running.hosts["a"].agents.register(Other)
    for starts, end in enumerate((running.cluster.kill, running.cluster.stop_host), 1):
        await until(lambda n=starts: effects.count("a started") == n and effects[-1] == "a")
        old = running.hosts["a"]
        await end("a")
        await until(old.ticker.done)
        await asyncio.gather(old.worker, return_exceptions=True)
        assert old.worker.cancelled() or end == running.cluster.stop_host
        host = await running.cluster.restart("a")
        assert len(host.agents.kinds()) == 2
    host.agents.register(NewOther)  # a deploy


@pytest.mark.quorate(agents=[Sleeper], on_start=ticking, virtual=True)
async def test_a_restarted_host_has_its_classes_and_hooks(quorate_cluster):
    await restarts_with_its_program(quorate_cluster)


@pytest.mark.quorate(agents=[Sleeper], on_start=[ticking])
def test_a_restarted_host_has_its_classes_and_hooks_in_real_time(quorate_cluster):
    quorate_cluster.run(restarts_with_its_program(quorate_cluster), timeout=200)


async def broken(host):
    raise KeyError("no such worker")


@pytest.mark.parametrize(
    "_", [pytest.param(v, marks=pytest.mark.quorate(virtual=v)) for v in (True, False)]
)
def test_an_exception_in_a_hook_fails_the_test(quorate_cluster, _):
    quorate_cluster.on_start(broken)
    with pytest.raises(KeyError, match="no such worker") as caught:
        quorate_cluster.run(asyncio.sleep(50))
    assert "on_start hook of host 'a'" in caught.value.__notes__[0]
    with pytest.raises(quorate.UsageError, match="function of one host"):
        quorate_cluster.on_start("workers")


async def working(host):
    async def handle(job):
        async with host.lock("one", timeout=30):
            await asyncio.sleep(0.1)
        effects.append(str(job))

    await host.queue("jobs").work(handle, ttl=2)


@pytest.mark.heavy_if(lambda quorate_cluster: quorate_cluster > 0)
@pytest.mark.quorate(hosts=3, virtual=True, on_start=working, nemesis="all", per_s=2, seeds=2)
async def test_workers_finish_all_jobs_under_every_fault(quorate_cluster):
    for job in range(12):
        await quorate_cluster.hosts["a"].queue("jobs").put(job, timeout=60, retry=50)
        await asyncio.sleep(1)
    await quorate_cluster.calm()
    await until(lambda: len(set(effects)) == 12)
