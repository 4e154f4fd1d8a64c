"""A leaving host says so from the first moment, and its stop keeps one deadline."""

import asyncio
import logging
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

import quorate
from quorate.chaos.cli.main import main
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.agents.migration.target import MigrationTarget
from quorate.hosts.node import run_main
from quorate.hosts.node.engine.shutdown import AgentShutdown
from quorate.hosts.node.health import status
from quorate.hosts.node.health.readiness import not_ready_reason
from quorate.hosts.workers.departure import RESERVED_RATIOS, Departure, Phase
from tests.hosts.node.host.support import disk_of, wait

pytestmark = pytest.mark.slow

LIMIT_S = 10 + 30 + 5
FOREVER_S = 1000
events = []


@pytest.fixture(autouse=True)
def quiet(caplog):
    events.clear()
    caplog.set_level(logging.CRITICAL, quorate.__name__)


def now():
    return asyncio.get_running_loop().time()


async def work(seconds, name="job"):
    events.append(f"{name} started")
    await wait(seconds)
    events.append(f"{name} finished")


class Reports(quorate.Agent):
    @quorate.durable
    async def build(self, *durations_s):
        for number, seconds in enumerate(durations_s):
            await quorate.step(f"part {number}", work, seconds, f"step {number}")

    async def ping(self):
        return 1


class OnlyHere(quorate.Agent):
    async def ping(self):
        return 1


@asynccontextmanager
async def busy_host(size, *, job_s=0, steps_s=(), grace=None, role="leader"):
    """Yield a cluster, a host that has just begun the given work, and the other hosts."""
    async with VirtualCluster.local(size) as cluster:
        leader = await cluster.leader()
        hosts = sorted(cluster.hosts.values(), key=lambda host: host is not leader)
        host = hosts.pop(0 if role == "leader" else -1)
        for member in cluster.hosts.values():
            member.agents.register(Reports)
            await member.agents.ready()
        await wait(1)
        await host.store("notes", consistency="eventual").put("key", 1)
        worker = asyncio.create_task(host.queue("exports").work(work, grace=grace))
        if job_s:
            await host.queue("exports").put(job_s)
        if steps_s:
            reports = await host.agents.start(Reports, "reports", hints={"host": host.id})
            await host.runs.start(reports.build(*steps_s))
        await wait(0.2)
        try:
            yield cluster, host, hosts
        finally:
            worker.cancel()
            await asyncio.gather(worker, return_exceptions=True)


# --- health ---------------------------------------------------------------------------------------


async def watch_departure(size, role, how):
    """Return the kinds of problem, and the answers about a second host, while a host leaves."""
    async with busy_host(size, job_s=2, role=role) as (_, host, (asked, second, *_)):
        assert await asked.ok_to_stop(second.id)
        leaving = asyncio.create_task(getattr(host, how)())
        if how == "leave":
            await wait(0.05)  # it changes nothing until the leader has checked the removal
        kinds, answers, reasons = set(), set(), set()
        while not leaving.done():
            health, answer = await asyncio.gather(asked.health(), asked.ok_to_stop(second.id))
            if host.state == "running" and host.id in asked.configuration.ids:
                kinds.add(tuple(problem.kind for problem in health.problems))
                reasons.add(not_ready_reason(host.status()))
            answers.add(bool(answer))
            await wait(0.1)
        await leaving
        return kinds, answers, reasons


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("how", ["stop", "leave"])
@pytest.mark.parametrize(("size", "role"), [(3, "leader"), (3, "follower"), (5, "leader")])
def test_a_host_is_leaving_from_the_first_moment(size, role, how):
    kinds, answers, reasons = run(watch_departure(size, role, how))
    assert kinds == {("leaving",)}
    assert reasons == {"the host is leaving: it is finishing work"}
    assert (True in answers) == (size == 5)


def test_injected_bug_a_report_without_the_phase_approves_a_second_stop(monkeypatch):
    monkeypatch.setattr(status, "_leaving", lambda _: None)
    assert True in run(watch_departure(3, "follower", "stop"))[1]


@pytest.mark.runner(run=run)
async def test_a_host_serves_again_after_an_abandoned_removal():
    async with busy_host(3, job_s=5) as (_, host, (asked, _)):
        leaving = asyncio.create_task(host.leave())
        await wait(1)
        assert host.status()["leaving"] == "finishing work"
        leaving.cancel()
        await wait(6)
        assert not_ready_reason(host.status()) is None
        assert await asked.health()
        await asked.queue("exports").put(0)
        await wait(1)
        assert events.count("job finished") == 2


@pytest.mark.parametrize("iterations", [1, 2, 3, 4])
@pytest.mark.runner(run=run)
async def test_a_removal_that_is_abandoned_at_once_is_no_stop(iterations):
    async with busy_host(3) as (_, host, (asked, _)):
        handing_over = asyncio.create_task(host.members.work.run(5))
        for _ in range(iterations):
            await asyncio.sleep(0)
        host.members.work.stay()
        await handing_over
        await asked.queue("exports").put(0)
        await wait(1)
        assert await asked.health() and "job finished" in events
        assert not any(row.draining for row in asked.runtime.agents.parts.hosts.rows.values())


@pytest.mark.parametrize("how", ["stop", "leave"])
@pytest.mark.runner(run=run)
async def test_no_agent_starts_on_a_leaving_host(how):
    async with busy_host(3, job_s=2, role="follower") as (_, host, (asked, _)):
        leaving = asyncio.create_task(getattr(host, how)())
        await wait(0.1)
        names = [f"reports {number}" for number in range(6)]
        await asyncio.gather(*(asked.agents.start(Reports, name) for name in names))
        assert host.id not in {asked.runtime.group.machine.agent(name).host for name in names}
        await leaving


# --- the deadline ---------------------------------------------------------------------------------


def serve_slow_clients(host):
    async def close():
        pass

    host._admin = SimpleNamespace(drain=asyncio.sleep, close=close)


async def stop_under_run(host, monkeypatch):
    """Stop a host as SIGTERM does under `quorate.run`, where it is the only one in its process."""
    monkeypatch.setattr(run_main, "hosts_on", lambda _: [host])
    await run_main._drain_handlers()
    await run_main._stop_hosts()


async def time_hopeless_stop(size, stop, others_hang=False):
    async with busy_host(size, job_s=FOREVER_S, steps_s=[FOREVER_S]) as (cluster, host, others):
        serve_slow_clients(host)
        lock = host.lock("rebuild")
        await lock.acquire()
        began = now()
        stopping = asyncio.create_task(stop(host))
        if others_hang:
            await wait(39)
            for other in others:
                disk_of(cluster, other).hung = True
        await stopping
        took_s = now() - began
        if others_hang:
            for other in others:
                disk_of(cluster, other).hung = False
        elif others:
            assert others[0].leader not in (None, host.id)
            await asyncio.wait_for(others[0].lock("rebuild").acquire(), 1)
            jobs = await others[0].queue("exports").list()
            assert [(job.status, job.attempts) for job in jobs] == [("waiting", 0)]
        return took_s


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.heavy_combinations
@pytest.mark.parametrize("under_run", [False, True])
@pytest.mark.parametrize(("size", "others_hang"), [(1, False), (3, False), (3, True), (5, False)])
def test_a_stop_ends_within_the_sum_of_its_limits(size, others_hang, under_run, monkeypatch):
    def stop(host):
        return stop_under_run(host, monkeypatch) if under_run else host.stop()

    assert 30 < run(time_hopeless_stop(size, stop, others_hang)) <= LIMIT_S


def test_injected_bug_a_stop_without_a_deadline_takes_too_long(monkeypatch):
    monkeypatch.setattr(Departure, "left_s", FOREVER_S)
    assert run(time_hopeless_stop(1, quorate.Host.stop)) > LIMIT_S


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    ("load", "name"),
    [
        ({"job_s": 39.5}, "job"),
        ({"steps_s": [27]}, "step 0"),
        ({"job_s": 100, "grace": 91}, "job"),
    ],
)
@pytest.mark.runner(run=run)
async def test_work_keeps_its_time_after_slow_clients(size, load, name):
    async with busy_host(size, **load) as (_, host, _):
        serve_slow_clients(host)
        await host.stop()
        assert events == [f"{name} started", f"{name} finished"]


async def count_starts_of_a_late_step(monkeypatch):
    async with busy_host(3, job_s=29, steps_s=[25, 25]) as (_, host, _):
        await stop_under_run(host, monkeypatch)
        await wait(60)
        assert "step 1 finished" in events
        return events.count("step 1 started")


def test_no_step_begins_while_a_signalled_program_waits_for_its_jobs(monkeypatch):
    assert run(count_starts_of_a_late_step(monkeypatch)) == 1


def test_injected_bug_agents_that_wait_for_the_jobs_repeat_a_step(monkeypatch):
    monkeypatch.setattr(AgentShutdown, "move_early", lambda *_: None)
    assert run(count_starts_of_a_late_step(monkeypatch)) == 2


@pytest.mark.parametrize("all_stop", [False, True])
@pytest.mark.runner(run=run)
async def test_the_last_jobs_of_a_signalled_program_can_start_agents(all_stop):
    async with busy_host(3) as (cluster, host, _):
        agent_class = Reports if all_stop else OnlyHere
        host.agents.register(agent_class)
        await wait(1)
        for leaving in cluster.hosts.values() if all_stop else [host]:
            leaving.runtime.begin_stop()
            leaving.runtime.agents.shutdown.move_early(30)
        await wait(1)
        assert await (await host.agents.start(agent_class, "late")).ping() == 1


@given(
    st.floats(0.1, 100),
    st.floats(0.1, 100),
    st.lists(st.floats(0, 1), min_size=len(Phase) - 1, max_size=len(Phase) - 1),
)
def test_phases_that_keep_their_limits_keep_the_deadline(work_s, stop_timeout_s, used_ratios):
    clock = SimpleNamespace(now=0.0)
    departure = Departure(lambda: clock.now, stop_timeout_s)
    departure.begin_stop(work_s + stop_timeout_s)
    for phase, used_ratio in zip(list(Phase)[1:], used_ratios, strict=True):
        departure.advance(phase)
        assert departure.left_s >= RESERVED_RATIOS.get(phase, 0) * stop_timeout_s - 1e-9
        clock.now += used_ratio * departure.left_s
    assert clock.now <= work_s + stop_timeout_s + 1e-9


# --- calls of the other hosts ---------------------------------------------------------------------


EXPERIMENT = """
hosts = 3
duration = "3 s"
timeline = ["at 1 s restart a", "at 2 s restart b"]
expect = ["Reports.ping calls never stop"]

[[operations]]
call = "tests.hosts.node.host.test_departure:Reports.ping"
hosts = ["c"]
keys = 40
rate = 1000
clients = 64
"""


def calls_hold(folder, seed=1):
    (folder / "deploy.toml").write_text(EXPERIMENT)
    return main(["run", "deploy.toml", "--virtual", "--no-report", "--seed", str(seed)]) == 0


def test_a_call_that_is_sent_as_a_host_closes_its_links_does_not_fail(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert calls_hold(tmp_path)


def test_injected_bug_a_host_that_stops_forwarding_too_soon(tmp_path, monkeypatch, capsys):
    async def skip(*_):
        pass

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(MigrationTarget, "dismiss_senders", skip)
    assert not all(calls_hold(tmp_path, seed) for seed in range(1, 11))
    assert "calls failed" in capsys.readouterr().out


class Till(quorate.Agent):
    async def sell(self):
        total = await self.state.get("total", default=0) + 1
        await self.state.put("total", total)
        return total


@asynccontextmanager
async def sales_at_a_follower(**settings):
    """Yield a cluster, the follower that has the tills, and the follower that calls them."""
    async with VirtualCluster.local(3, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Till)
            await host.agents.ready(30)
        await wait(1)
        leader = await cluster.leader()
        follower, caller = (host for host in cluster.hosts.values() if host is not leader)
        await leader.agents.drain(caller.id, timeout=30)
        hints = {"host": follower.id}
        tills = [await caller.agents.start(Till, f"till:{n}", hints=hints) for n in range(3)]
        totals = {till: [] for till in tills}
        is_open = True

        async def sell(till):
            while is_open:
                totals[till].append(await till.options(timeout=30).sell())

        selling = asyncio.gather(*map(sell, tills * 2))
        yield cluster, follower, caller
        is_open = False
        assert not await leader.agents.list(host=follower.id)
        await selling
        for seen in totals.values():
            assert sorted(seen) == list(range(1, len(seen) + 1))


async def test_no_call_fails_if_the_agents_have_not_moved_by_the_deadline():
    async with sales_at_a_follower(drain_timeout_s=0.05) as (cluster, follower, _):
        for machine in cluster.world.machines.values():
            machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.1
        await wait(0.3)
        await cluster.stop_host(follower)


async def test_no_call_fails_if_its_host_has_not_learned_of_the_moves():
    async with sales_at_a_follower() as (cluster, follower, caller):
        directory = caller.runtime.agents.parts.directory
        outdated = {agent.name: directory.lookup(agent.name) for agent in caller.agents.list()}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(directory, "lookup", outdated.get)
            patch.setattr(directory, "runs", lambda _: True)
            await cluster.stop_host(follower)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.runner(run=run)
async def test_a_leader_has_a_successor_before_it_closes_its_links(size):
    async with busy_host(size) as (_, leader, others):
        await leader.stop()
        assert {other.leader for other in others} in [{other.id} for other in others]
