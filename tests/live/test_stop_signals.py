"""A signal lets a program's running work finish, and a second signal ends the wait."""

import signal
import subprocess
import sys
import time

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import asyncio, signal, sys
import quorate

signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits SIG_IGN
runner, seconds = sys.argv[1], float(sys.argv[2])

async def work(name):
    print("started", flush=True)
    await asyncio.sleep(seconds)
    print("finished", name, flush=True)

class Shop(quorate.Agent):
    @quorate.durable
    async def order(self):
        await quorate.step("charge", work, "step")

async def start_work(host):
    host.agents.register(Shop)
    await host.agents.ready(60)
    await host.runs.start(host.agents.get(Shop, "shop").order())
    await host.queue("jobs").put("job")
    await host.topic("orders").publish("paid", "message")
    watch = host.topic("orders").watch("*", group="mail", after=0)
    return asyncio.gather(
        host.queue("jobs").work(work),
        watch.work(lambda message: work(message.value)),
        return_exceptions=True,
    )

def make_host():
    return quorate.Host("a", data="a", listen="127.0.0.1:0", timeout_s=60, drain_timeout_s=300)

async def announce_stop(handler):
    while signal.getsignal(signal.SIGINT) is handler:
        await asyncio.sleep(0.05)
    print("stopping", flush=True)

async def main():
    announcer = asyncio.create_task(announce_stop(signal.getsignal(signal.SIGINT)))
    async with make_host() as host:
        await (await start_work(host))

async def return_early():
    host = make_host()
    await host.start()
    workers = await start_work(host)
    await asyncio.sleep(seconds / 2)

async def serve():
    # As in a web server, whose own handler only ends the lifespan.
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    handler = signal.getsignal(signal.SIGTERM)
    async with make_host() as host:
        workers = await start_work(host)
        await stopping.wait()
    await workers
    assert signal.getsignal(signal.SIGTERM) == handler

if runner == "lifespan":
    asyncio.run(serve())
else:
    quorate.run(main() if runner == "quorate.run" else return_early())
"""


@pytest.fixture(params=["quorate.run", "quorate.run, main returns", "lifespan"])
def start(request, tmp_path):
    processes = []

    def start(seconds):
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, request.param, str(seconds)],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        processes.append(process)
        assert [process.stdout.readline() for _ in range(3)] == ["started\n"] * 3
        return process

    yield start
    for process in processes:
        process.kill()
        process.communicate()


def test_sigterm_lets_steps_jobs_and_topic_handlers_finish(start):
    process = start(7)
    process.send_signal(signal.SIGTERM)
    assert process.wait(120) == 0
    finished = sorted(line.split()[1] for line in process.stdout if line.startswith("finished"))
    assert finished == ["job", "message", "step"]


@pytest.mark.parametrize("start", ["quorate.run"], indirect=True)
def test_a_second_ctrl_c_ends_the_wait_without_aborting_the_shutdown(start):
    process = start(3600)
    process.send_signal(signal.SIGINT)
    assert process.stdout.readline() == "stopping\n"
    process.send_signal(signal.SIGINT)
    process.wait(120)
    assert "step 'charge' of run" in process.stderr.read()


def test_a_second_signal_ends_the_wait(start):
    process = start(3600)
    until = time.monotonic() + 120
    # Signals that arrive before the shutdown has begun count as the first.
    while process.poll() is None and time.monotonic() < until:
        process.send_signal(signal.SIGTERM)
        time.sleep(1)
    assert process.poll() is not None
    assert "step 'charge' of run" in process.stderr.read()
