"""Plain functions as steps and job handlers, in real threads."""

import asyncio
import subprocess
import sys
import threading
from contextlib import asynccontextmanager, nullcontext

import pytest

import quorate
from quorate.hosts.queues import handler_runner
from quorate.hosts.user_code import call_user_code as functions
from quorate.hosts.user_code.call_user_code import call_function, call_in_thread

pytestmark = pytest.mark.processes

WAIT_S = 60


def where():
    return [threading.current_thread() is threading.main_thread(), quorate.request_id.get()]


async def double(number):
    return 2 * number


class Exporter(quorate.Agent):
    gate = threading.Event()

    def own(self):
        return where()

    async def echo(self, value):
        return value

    @quorate.durable
    async def places(self):
        return [await quorate.step("plain", where), await quorate.step("own", self.own)]

    @quorate.durable
    async def stuck(self):
        await quorate.step("stuck", self.gate.wait, WAIT_S, timeout=0.1, retry=1)

    @quorate.durable
    async def awaitables(self):
        functions = [
            lambda: double(int("1")),
            lambda: asyncio.create_task(double(2)),
            lambda: asyncio.gather(double(3), double(4)),
            lambda: self.me.echo(5),
            lambda: self.me.ask.echo(6),
            lambda: self.state.get("none", default=7),
        ]
        return [await quorate.step(str(at), one) for at, one in enumerate(functions)]


@asynccontextmanager
async def host_in(folder, *handler, **options):
    """A host, which processes the queue "q" if a handler is given."""
    settings = {"timeout_s": WAIT_S, "agent_lease_s": 120}
    async with asyncio.timeout(2 * WAIT_S), quorate.Host.open(folder / "a", **settings) as host:
        queue = host.queue("q", retry=1)
        workers = [asyncio.create_task(queue.work(one, **options)) for one in handler]
        try:
            yield host
        finally:
            for one in workers:
                one.cancel()
            await asyncio.gather(*workers, return_exceptions=True)


def test_plain_functions_run_as_steps_with_request_ids_and_timeouts(tmp_path):
    async def main():
        async with host_in(tmp_path) as host:
            agent = host.agents.get(Exporter, "one")
            places = await agent.options(request_id="r").places()
            assert places == [[False, "r/plain"], [True, "r/own"]]
            assert await agent.awaitables() == [2, 4, [6, 8], 5, 6, 7]
            with pytest.raises(quorate.Timeout, match=r"longer than 0\.1 s"):
                await agent.stuck()

    try:
        asyncio.run(main(), debug=True)  # debug mode refuses the loop to other threads
    finally:
        Exporter.gate.set()


@pytest.mark.runner(run=asyncio.run)
async def test_fifty_jobs_run_at_once(tmp_path):
    barrier = threading.Barrier(50, timeout=WAIT_S)

    def meet(_):
        barrier.wait()
        return where()

    async with host_in(tmp_path, meet, concurrency=50) as host:
        jobs = await asyncio.gather(*(host.queue("q").put(n) for n in range(50)))
        assert [await job for job in jobs] == [[False, job.id] for job in jobs]


@pytest.mark.parametrize("injected_bug", [False, True])
def test_a_timed_out_thread_counts_against_concurrency(tmp_path, monkeypatch, injected_bug):
    gate, began = threading.Event(), []
    if injected_bug:
        monkeypatch.setattr(handler_runner, "abandoned_threads", lambda: nullcontext([]))

    def handle(number):
        began.append(number)
        gate.wait(WAIT_S)

    async def main():
        async with host_in(tmp_path, handle, concurrency=2, timeout=0.3) as host:
            jobs = [await host.queue("q").put(n) for n in range(3)]
            for job in jobs[: 3 if injected_bug else 2]:
                with pytest.raises(quorate.JobFailed, match="took longer"):
                    await job
            await asyncio.sleep(0.3)
            assert (len(began) > 2) == injected_bug
            gate.set()
            await asyncio.gather(*jobs, return_exceptions=True)
            assert sorted(began) == [0, 1, 2]

    try:
        asyncio.run(main())
    finally:
        gate.set()


@pytest.mark.runner(run=asyncio.run)
async def test_errors_of_a_thread_reach_the_caller():
    for function in (sys.exit, iter(()).__next__):
        with pytest.raises(RuntimeError, match="it raised S"):
            await call_function(function)
    with pytest.raises(RuntimeError, match="no running event loop") as caught:
        await call_in_thread(asyncio.get_running_loop)
    assert "async def" in caught.value.__notes__[0]


@pytest.mark.runner(run=asyncio.run)
async def test_a_call_that_is_cancelled_while_it_waits_for_a_thread_never_runs(monkeypatch):
    monkeypatch.setattr(functions, "THREADS_MAX", 1)
    monkeypatch.setattr(functions, "_threads", functions._Threads())
    gate, began = threading.Event(), []
    first = asyncio.create_task(call_function(gate.wait, WAIT_S))
    await asyncio.sleep(0)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(call_function(began.append, "cancelled"), 0.05)
    gate.set()
    await asyncio.gather(first, call_function(began.append, "later"))
    assert began == ["later"]


@pytest.mark.runner(run=asyncio.run)
async def test_a_thousand_functions_that_wait_run_together(monkeypatch):
    monkeypatch.setattr(functions, "_threads", functions._Threads())
    monkeypatch.setattr(functions, "IDLE_THREAD_S", 0)
    barrier = threading.Barrier(1000, timeout=3 * WAIT_S)
    await asyncio.gather(*(call_in_thread(barrier.wait) for _ in range(barrier.parties)))


@pytest.fixture
def default_switch_interval():
    """The suite shortens the interval, and the event loop then keeps up with many more threads."""
    tuned_s = sys.getswitchinterval()
    sys.setswitchinterval(0.005)
    yield
    sys.setswitchinterval(tuned_s)


@pytest.mark.usefixtures("default_switch_interval")
@pytest.mark.parametrize("injected_bug", [False, True])
@pytest.mark.runner(run=asyncio.run)
async def test_functions_that_compute_wait_for_each_other(monkeypatch, injected_bug):
    monkeypatch.setattr(functions, "_threads", functions._Threads())
    if injected_bug:
        monkeypatch.setattr(functions, "GIL_WAIT_MAX_S", WAIT_S)
    count, stop, began = 20, threading.Event(), []

    def compute():
        began.append(None)
        while len(began) < count and not stop.is_set():
            sum(range(2000))

    calls = asyncio.gather(*(call_in_thread(compute) for _ in range(count)))
    try:
        have_all_begun, _ = await asyncio.wait([calls], timeout=2 * WAIT_S if injected_bug else 4)
    finally:
        stop.set()
    await calls
    assert bool(have_all_begun) == injected_bug and len(began) == count


@pytest.mark.runner(run=asyncio.run)
async def test_calls_finish_although_other_threads_keep_the_interpreter_busy(monkeypatch):
    monkeypatch.setattr(functions, "_threads", functions._Threads())
    monkeypatch.setattr(functions, "GIL_WAIT_MAX_S", -1)
    calls = asyncio.gather(*(call_in_thread(threading.Event().wait, 0.01) for _ in range(30)))
    await asyncio.wait_for(calls, WAIT_S)


ENDLESS = """
import asyncio, sys, threading, quorate

async def main():
    began = threading.Event()
    async with quorate.Host.open(sys.argv[1], timeout_s=60) as host:
        await host.queue("q").put(1)
        work = host.queue("q").work(lambda _: began.set() or threading.Event().wait())
        worker = asyncio.create_task(work)
        await asyncio.to_thread(began.wait)
        worker.cancel()

asyncio.run(main())
"""


def test_a_thread_that_never_ends_does_not_block_the_exit(tmp_path):
    subprocess.run([sys.executable, "-c", ENDLESS, tmp_path / "a"], check=True, timeout=2 * WAIT_S)
