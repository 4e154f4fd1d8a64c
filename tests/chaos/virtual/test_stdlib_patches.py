"""The standard library's clocks, UUIDs and random numbers follow the simulation."""

import asyncio
import os
import random
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from time import monotonic, time_ns
from uuid import UUID, uuid4

import msgspec  # tidy-ok: stands for a user who encodes with it
import pydantic
import pytest

import quorate
from quorate.chaos.virtual import stdlib_patches
from quorate.chaos.virtual.cluster import kinds_of, run
from quorate.chaos.virtual.time import EPOCH_S

pytestmark = pytest.mark.slow


@dataclass
class Stamp:
    at: float = field(default_factory=time.time)
    since: float = field(default_factory=monotonic)
    when: datetime = field(default_factory=datetime.now)
    day: date = field(default_factory=date.today)


class Order(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    at: datetime = pydantic.Field(default_factory=lambda: datetime.now(UTC))


class Watch(quorate.Agent):
    async def read(self) -> float:
        return time.time()


@pytest.mark.quorate(virtual=True)
def test_every_clock_follows(quorate_cluster):
    before = Stamp()
    quorate_cluster.run(asyncio.sleep(5))
    after, order = Stamp(), Order()
    assert EPOCH_S < before.at < EPOCH_S + 5
    assert after.at - before.at == pytest.approx(5, abs=0.01)
    assert after.since - before.since == pytest.approx(5, abs=0.01)
    for seconds in (after.when.timestamp(), order.at.timestamp(), time_ns() / 1e9):
        assert seconds == pytest.approx(after.at, abs=0.001)
    assert after.day == after.when.date()
    assert type(after.when) is datetime
    assert order.id.version == 4
    assert msgspec.json.decode(msgspec.json.encode(after), type=Stamp) == after
    kv = quorate_cluster.hosts["a"].kv
    quorate_cluster.run(kv.put("order", order))
    assert quorate_cluster.run(kv.get("order", type=Order)) == order


@pytest.mark.quorate(hosts=3, agents=[Watch], virtual=True)
async def test_each_host_has_its_own_clock(quorate_cluster):
    async def read():
        return datetime.now(UTC).timestamp()

    watch = await quorate_cluster.hosts["a"].agents.start(Watch, "watch", hints={"host": "b"})
    quorate_cluster.cluster.world.machines["b"].hardware.jump(-600)
    assert await watch.read() - time.time() == pytest.approx(-600, abs=1)
    assert await quorate_cluster.spawn("b", read()) - time.time() == pytest.approx(-600, abs=1)
    assert await quorate_cluster.spawn("c", read()) - time.time() == pytest.approx(0, abs=1)


@pytest.mark.parametrize("installed", [True, False])
def test_other_threads_and_later_code_see_the_real_world(monkeypatch, installed):
    monkeypatch.setattr(stdlib_patches, "has_time_machine", lambda: installed)
    seen = []

    async def story():
        thread = threading.Thread(target=lambda: seen.append(time.time()))
        thread.start()
        thread.join()
        seen.extend((time.time(), uuid4()))
        random.random()
        raise KeyError

    state = random.getstate()
    for _ in range(2):
        with pytest.raises(KeyError):
            run(story())
    assert seen[1:3] == seen[4:6]
    assert (
        seen[1] < EPOCH_S + 1 < EPOCH_S + 1e7 < min(seen[0], time.time(), Stamp().when.timestamp())
    )
    assert random.getstate() == state
    assert time.time.__self__ is time


@pytest.mark.quorate(virtual=True)
def test_a_second_run_continues_the_sequences(quorate_cluster):
    async def draw():
        return uuid4(), random.random()

    assert not set(quorate_cluster.run(draw())) & set(quorate_cluster.run(draw()))


def test_pauses_and_clocks_can_be_chosen():
    assert kinds_of("pauses, clocks") == ("pause", "pause_leader", "clock")
    with pytest.raises(quorate.UsageError, match=r"unknown fault 'naps'.*pauses, clocks"):
        kinds_of("naps")


STORY = """
import asyncio, random, time, uuid
from quorate.chaos.application.cluster_fixture import VirtualRun

seen = []

async def work(host):
    async def handle(job):
        await asyncio.sleep(random.random())
        seen.append((host.id, job, time.time()))
    await host.queue("jobs").work(handle, concurrency=3)

async def story():
    for _ in range(10):
        await running.hosts["a"].queue("jobs").put(str(uuid.uuid4()), timeout=60, retry=50)
        await asyncio.sleep(0.5)
    await running.calm()

running = VirtualRun(3, {"nemesis": "kills,pauses,clocks", "per_s": 2}, seed=4)
running.on_start(work)
running.loop.run_until_complete(running.start([]))
running.run(story(), timeout=600)
running.end()
assert seen
print(seen, running.cluster.world.queue.count)
"""


def test_a_seed_gives_the_same_run_in_every_process():
    def output(hash_seed):
        env = {**os.environ, "PYTHONHASHSEED": hash_seed}
        return subprocess.check_output([sys.executable, "-c", STORY], env=env)

    assert output("1") == output("2")


def test_an_untested_interpreter_is_refused_and_left_alone(monkeypatch):
    monkeypatch.setattr(stdlib_patches, "IS_SUPPORTED", False)
    assert stdlib_patches._copy(time.time) is time.time
    with (
        pytest.raises(quorate.ConfigError, match="use CPython"),
        stdlib_patches.StdlibPatches(0, None).applied(),
    ):
        pass
