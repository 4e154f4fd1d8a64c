"""A skip of time looks to the application like a wait, and costs almost nothing."""

import asyncio
import random
import time
from importlib.util import find_spec

import pytest

import quorate
from quorate.chaos.virtual import time_skip
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.chaos.virtual.time import APPLICATION_CLOCKS, EventQueue
from quorate.chaos.virtual.time_skip import APPLICATION_WAITS
from tests.hosts.runs.hosts import pause

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]

HOUR, DAY = 3600, 86_400
LATE_S = 2
FIRED: dict[str, list[float]] = {}
TASKS: list[asyncio.Task] = []


@pytest.fixture(autouse=True)
def nothing_fired():
    FIRED.clear()
    TASKS.clear()


def skip_time(cluster, seconds):
    return time_skip.skip_time(cluster.world, cluster.hosts, seconds)


async def fire(name):
    FIRED.setdefault(name, []).append(time.time())


class Alarm(quorate.Agent):
    async def remind_in(self, seconds):
        await self.remind("alarm", after=seconds)

    async def on_reminder(self, id_, data):
        await fire(self.name)

    async def timer_in(self, seconds):
        self.timer(lambda: fire(self.name), after=seconds)

    @quorate.durable
    async def sleep(self, seconds):
        await quorate.sleep(seconds)
        await quorate.step("fire", fire, self.name)

    @quorate.durable
    async def plain_sleep(self, seconds):
        await pause(seconds)
        await quorate.step("fire", fire, self.name)

    @quorate.durable
    async def receive(self, seconds):
        with pytest.raises(TimeoutError):
            await quorate.receive("never", timeout=seconds)
        await quorate.step("fire", fire, self.name)

    @quorate.durable
    async def slow_step(self, seconds):
        await quorate.step("wait", pause, seconds)
        await quorate.step("fire", fire, self.name)

    @quorate.durable
    async def step_timeout(self, seconds):
        with pytest.raises(TimeoutError):
            await quorate.step("wait", pause, 2 * seconds, timeout=seconds)
        await quorate.step("fire", fire, self.name)

    @quorate.durable
    async def at_once(self):
        await quorate.step("fire", fire, self.name)


async def handle(job):
    name, seconds = job
    await pause(seconds)
    await fire(name)


async def set_alarm(host, kind, name, seconds):
    """Make `fire(name)` happen after `seconds`, by one of the `KINDS` of waiting."""
    agent = host.agents.get(Alarm, name)
    if kind in ("remind_in", "timer_in"):
        await getattr(agent, kind)(seconds)
    elif kind == "delayed_run":
        await host.runs.start(agent.at_once(), delay=seconds)
    elif kind == "delayed_job":
        await host.queue("jobs").put([name, 0], delay=seconds)
    elif kind == "slow_job":
        await host.queue("jobs").put([name, seconds])
    elif kind == "task":
        TASKS.append(asyncio.create_task(handle([name, seconds])))
    elif kind == "abandoned_take":
        await host.queue(name).put(1)
        TASKS.append(asyncio.create_task(second_take(host.queue(name), seconds)))
    elif kind == "limit":
        TASKS.append(asyncio.create_task(second_grant(host.limit(name, 1, per=seconds))))
    elif kind == "ttl":
        await host.kv.put(name, 1, ttl=seconds)
        TASKS.append(asyncio.create_task(expiry(host.kv.watch(name), name)))
    else:
        await host.runs.start(getattr(agent, kind)(seconds))


async def second_take(queue, seconds):
    takes = aiter(queue.take(ttl=seconds))
    await anext(takes)
    await (await anext(takes)).done()
    await fire(queue.name)


async def second_grant(limit):
    await limit.take()
    await limit.take(timeout=DAY)
    await fire(limit.name)


async def expiry(watch, name):
    await anext(watch)
    await fire(name)


KINDS = [
    *("remind_in", "timer_in", "sleep", "plain_sleep", "receive", "slow_step", "step_timeout"),
    *("delayed_run", "delayed_job", "slow_job", "task", "ttl"),
]


def start_programs(cluster):
    for host in cluster.hosts.values():
        host.agents.register(Alarm)
        TASKS.append(asyncio.create_task(host.queue("jobs").work(handle, concurrency=30)))


async def alarms_fire_on_time(hosts, seed):
    rng, due = random.Random(seed), {}
    async with VirtualCluster.local(hosts) as cluster:
        start_programs(cluster)
        for kind in KINDS * 2:
            name = f"{kind}-{len(due):02}"
            seconds = rng.uniform(1, rng.choice([100, HOUR, 2 * DAY]))
            due[name] = time.time() + seconds
            await set_alarm(rng.choice(list(cluster.hosts.values())), kind, name, seconds)
        for seconds in rng.uniform(0, DAY), 2 * DAY:
            began = time.time(), time.monotonic()
            await skip_time(cluster, seconds)
            passed = time.time() - began[0], time.monotonic() - began[1]
            assert passed == pytest.approx((seconds, seconds), abs=0.01)
            assert {*FIRED} >= {name for name, at in due.items() if at < time.time() - LATE_S}
        for name, at in due.items():
            assert [round(fired - at) for fired in FIRED[name]] in ([0], [1], [LATE_S]), name


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(("hosts", "seed"), [(1, 0), (3, 1), (5, 2)])
def test_every_kind_of_wait_ends_once_and_on_time(hosts, seed, caplog):
    run(alarms_fire_on_time(hosts, seed))
    assert not [record for record in caplog.records if "step" not in record.message]


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (time_skip, "_stored_deadlines_s", lambda *args: ()),
        (EventQueue, "next_stop_s", lambda queue: DAY),
    ],
)
def test_a_skip_that_misses_a_deadline_is_caught(owner, name, bug, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        run(alarms_fire_on_time(1, 0))


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_a_month_loses_no_lease_and_is_hardly_simulated(hosts, caplog):
    async with VirtualCluster.local(hosts) as cluster:
        start_programs(cluster)
        host = [*cluster.hosts.values()][-1]
        await host.store("notes", consistency="eventual").put("key", 1)
        await host.registry.register("service", 1)
        await set_alarm(host, "sleep", "month", 30 * DAY)
        async with host.lock("lock"), host.election("election").campaign():
            term, began = host.runtime.group.term, cluster.world.now
            await skip_time(cluster, 30 * DAY + LATE_S)
            assert cluster.world.now - began < 150
        assert len(FIRED["month"]) == 1 and host.runtime.group.term == term
        assert await host.registry.whereis("service")
        await host.store("notes", consistency="eventual").put("key", 2, wait_for=min(hosts, 3))
        assert (await host.health()).ok and not caplog.records


async def failing(name):
    await fire(name if isinstance(name, str) else name.value)
    raise ConnectionError


class Caller(quorate.Agent):
    async def fail(self):
        await failing("tell")

    @quorate.durable
    async def workflow(self):
        await quorate.step("fail", failing, "step", retry=RETRY)


RETRY = quorate.Retry(3, delay=600, delay_max=HOUR)


async def test_retries_keep_their_delays():
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Caller)
        caller, jobs, topic = (
            host.agents.get(Caller, "one"),
            host.queue("q", retry=RETRY),
            host.topic("t"),
        )
        for work in jobs.work(failing), topic.watch(group="g", retry=RETRY).work(failing):
            TASKS.append(asyncio.create_task(work))
        await pause(1)
        await host.runs.start(caller.workflow())
        caller.options(delivery="at_least_once", retry=RETRY).tell.fail()
        await jobs.put("job")
        await topic.publish("a", "message")
        await skip_time(cluster, DAY)
        assert FIRED.keys() == {"tell", "step", "job", "message"}
        for name, (first, second, third) in FIRED.items():
            assert 300 <= second - first <= 900 and 600 <= third - second <= 1800, name


async def test_a_schedule_misses_no_time():
    async with VirtualCluster.local(3) as cluster:
        start_programs(cluster)
        host = cluster.hosts["a"]
        await host.runs.schedule(
            "daily", host.agents.get(Alarm, "daily").at_once(), every="0 9 * * *"
        )
        await skip_time(cluster, 10 * DAY)
        assert [int(at % DAY) // LATE_S for at in FIRED["daily"]] == [9 * HOUR // LATE_S] * 10


async def test_retention_and_passivation_count_skipped_time():
    async with VirtualCluster.local(3) as cluster:
        start_programs(cluster)
        host = cluster.hosts["a"]
        started = await host.runs.start(host.agents.get(Alarm, "one").at_once())
        job = await host.queue("jobs").put(["job", 0])
        topic = host.topic("news", ttl=2 * DAY)
        await topic.publish("a", 1, consistency="strong")
        await skip_time(cluster, DAY)
        assert not any(host.runtime.agents.live for host in cluster.hosts.values())
        assert (await topic.info())["messages"] == 1 and started.describe()
        await skip_time(cluster, 7 * DAY)
        assert (await topic.info())["messages"] == 0
        with pytest.raises(quorate.NotFound):
            started.describe()
        with pytest.raises(quorate.NotFound):
            await host.queue("jobs").get(job.id)


async def test_the_work_of_a_killed_host_is_on_time():
    async with VirtualCluster.local(3) as cluster:
        start_programs(cluster)
        host, began = cluster.hosts["a"], time.time()
        await host.agents.start(Alarm, "one", hints={"host": "b"})
        await set_alarm(host, "remind_in", "one", HOUR)
        await cluster.kill("b")
        await skip_time(cluster, DAY)
        assert FIRED["one"] == [pytest.approx(began + HOUR, abs=LATE_S)]


@pytest.mark.parametrize("kind", ["abandoned_take", "limit"])
async def test_an_expiry_that_the_leader_measures_is_on_time(kind):
    async with VirtualCluster.local(3) as cluster:
        began = time.time()
        await set_alarm(cluster.hosts["b"], kind, "one", HOUR)
        await skip_time(cluster, DAY)
        [fired] = FIRED["one"]
        assert HOUR <= fired - began <= 1.2 * HOUR  # a limit counts in slices


async def test_a_cache_entry_and_the_rest_of_a_breaker_end():
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["b"]
        cache, breaker = host.cache("c"), host.breaker("b", failures=1, rest=HOUR)
        await cache.get_or_compute("key", lambda: "old", ttl=HOUR)
        with pytest.raises(ConnectionError):
            async with breaker:
                raise ConnectionError
        await skip_time(cluster, 0.9 * HOUR)
        assert await cache.get_or_compute("key", lambda: "new", ttl=HOUR) == "old"
        with pytest.raises(quorate.BreakerOpen):
            await breaker.__aenter__()
        await skip_time(cluster, 0.2 * HOUR)
        async with breaker:
            assert await cache.get_or_compute("key", lambda: "new", ttl=HOUR) == "new"


@pytest.mark.quorate(hosts=3, virtual=True)
async def test_a_kill_during_a_skip_frees_jobs_and_locks(quorate_cluster):
    async def hold(host):
        async with host.lock("lock", ttl=600, timeout=DAY):
            await fire("lock")
            await host.queue("jobs").work(slow, ttl=600)

    async def slow(name):
        await fire(name)
        await pause(2 * HOUR)

    async def kill_later():
        await pause(HOUR)
        await quorate_cluster.kill("b")

    for name in "bc":
        quorate_cluster.spawn(name, hold(quorate_cluster.hosts[name]))
        await pause(1)
    await quorate_cluster.hosts["a"].queue("jobs").put("job")
    await asyncio.gather(kill_later(), quorate_cluster.skip(DAY))
    for first, second in FIRED["lock"], FIRED["job"]:
        assert HOUR < second - first < HOUR + 620


async def test_a_host_that_is_cut_off_does_not_delay_a_skip():
    async with VirtualCluster.local(3) as cluster:
        start_programs(cluster)
        host = cluster.hosts["a"]
        await host.agents.start(Alarm, "one", hints={"host": "b"})
        for link in cluster.world.network.of("b"):
            cluster.world.network.block(link, 1)
        await pause(10)  # a host that is cut off with an open run would keep retrying a commit
        began = time.time()
        await set_alarm(host, "sleep", "one", HOUR)
        await skip_time(cluster, DAY)
        assert FIRED["one"] == [pytest.approx(began + HOUR, abs=LATE_S)]
        assert cluster.world.now < 60


async def test_a_busy_application_gets_an_error_instead_of_an_endless_skip(monkeypatch):
    async def poll():
        while True:
            await pause(1)

    monkeypatch.setattr(time_skip, "SIMULATED_MAX_S", 60)
    async with VirtualCluster.local(1) as cluster:
        TASKS.append(asyncio.create_task(poll()))
        with pytest.raises(TimeoutError, match="rarely idle"):
            await skip_time(cluster, DAY)


@pytest.mark.heavy_if(lambda quorate_cluster: quorate_cluster > 0)
@pytest.mark.quorate(hosts=3, agents=[Alarm], virtual=True, nemesis="kills,cuts", seeds=2)
def test_a_skip_suspends_the_faults_and_the_time_limit(quorate_cluster):
    async def scenario():
        agent = quorate_cluster.hosts["a"].agents.get(Alarm, "one")
        await agent.options(timeout=30, retry=30).remind_in(3 * DAY)
        due, struck = time.time() + 3 * DAY, len(quorate_cluster.faults.struck)
        await quorate_cluster.skip(30 * DAY)
        assert FIRED["one"] == [pytest.approx(due, abs=LATE_S)]
        assert len(quorate_cluster.faults.struck) == struck
        await pause(15)
        assert len(quorate_cluster.faults.struck) > struck
        await pause(DAY)

    with pytest.raises(TimeoutError, match="timeout=25 "):
        quorate_cluster.run(scenario(), timeout=25)


@pytest.mark.quorate(virtual=True)
@pytest.mark.parametrize("seconds", [-1, "3 days", float("inf"), float("nan")])
async def test_an_invalid_duration_is_refused(quorate_cluster, seconds):
    with pytest.raises(quorate.UsageError, match="number of seconds"):
        await quorate_cluster.skip(seconds)


def test_the_modules_that_a_skip_knows_by_name_exist():
    names = (*APPLICATION_WAITS, *APPLICATION_CLOCKS)
    assert [name for name in names if find_spec(name) is None] == []
