"""Every kind of work against every kind of failure. The manual shows the same table.

All work has three attempts and runs on host c. After the failure under test, the code raises until
the work is dead-lettered, so the number of its starts shows which attempts were counted.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

import quorate
from tests.chaos.virtual.poison import Farm, real_wait
from tests.hosts.node.operate.failures import failures as failures

pytestmark = pytest.mark.slow

RETRY = quorate.Retry(3, delay=0.2)
LIMIT_S = 8
"""For one attempt."""
KINDS = ("job", "step", "undo", "message", "topic handler", "consumer group", "reminder", "child")
STARTS = {
    "raises": (3,) * 8,
    "raises `Unavailable`": (3,) * 8,
    "hangs": (3,) * 8,
    "kills its process": (3, 5, 5, 5, 5, 3, 5, 3),
    "is not delivered for 20 s": (3,) * 8,
    "is told to wait four times": (7,) * 8,
    "fails permanently": (1,) * 8,
    "is shut down gracefully twice": (5,) * 8,
}


class Scene(Farm):
    def __init__(self, kind, failure):
        # A longer drain would wait until the attempt has timed out, which counts.
        super().__init__(3, cls=Worker, drain_timeout_s=2)
        self.kind, self.failure, self.starts, self.is_mended = kind, failure, [], False
        self.is_armed = kind != "child"  # a supervisor's first start is not retried
        self.a, self.b, self.c = self.world.machines.values()

    def boot(self, machine):
        super().boot(machine)
        if machine is self.c:
            machine.spawn(self.consume(machine.host))

    async def consume(self, host):
        host.agents.register(Child)
        while host.state != "running":
            await real_wait(0.05)
        await host.agents.ready(30)
        with suppress(quorate.Stopped):
            if self.kind == "job":
                await host.queue("q").work(act, timeout=LIMIT_S, ttl=2, grace=1)
            elif self.kind == "consumer group":
                await host.topic("g").watch(group="all", retry=RETRY, timeout=LIMIT_S).work(act)

    async def restart_c(self):
        await self.c.host.stop()
        self.world.queue.after(0.01, lambda: self.kill(self.c))

    async def act(self):
        if not self.is_armed:
            return
        self.starts.append(self.world.queue.now)
        if self.is_mended:
            return
        failure, count = self.failure, len(self.starts)
        if failure == "raises `Unavailable`":
            raise quorate.Overloaded("another queue is full")
        if failure == "fails permanently":
            raise quorate.OutcomeUnknown("an update without a request ID")
        if failure == "is told to wait four times" and count <= 4:
            raise quorate.BreakerOpen("open", retry_after=3)
        if failure == "kills its process":
            self.world.queue.after(0.3, lambda: self.kill(self.c))
        elif failure == "is shut down gracefully twice" and count <= 2:
            self.world.queue.after(0.3, lambda: self.c.spawn(self.restart_c()))
        elif failure != "hangs":
            raise ConnectionError("the service is down")
        await asyncio.get_running_loop().create_future()

    async def prepare(self, host):
        worker = await host.agents.start(Worker, "worker")
        if self.kind == "reminder":
            await worker.set_reminder()
        elif self.kind == "child":
            await host.agents.start(quorate.Supervisor({"one": Child}, retry=RETRY), "boss")
            self.is_armed = True

    async def submit(self, host):
        worker = host.agents.get(Worker, "worker")
        if self.kind == "job":
            await host.queue("q", retry=RETRY).put("x", request_id="it")
        elif self.kind in ("step", "undo"):
            await host.runs.start(worker.flow(self.kind), request_id="it")
        elif self.kind == "message":
            worker.options(delivery="exactly_once", retry=RETRY).tell.handle()
        elif self.kind in ("topic handler", "consumer group"):
            await host.topic("h" if self.kind == "topic handler" else "g").publish(
                "key", "x", consistency="strong"
            )
        elif self.kind == "child":
            await host.agents.stop("boss/one")

    async def dead_letter(self, host):
        """Return the call that retries the work, once the work has failed for good."""
        if self.kind == "job":
            job = await host.queue("q").get("it")
            return job.status == "failed" and job.retry
        if self.kind in ("step", "undo"):
            run = host.runs.get("it")
            return run.status == "failed" and (run.cancel if run.not_undone() else run.retry)
        if self.kind == "consumer group":
            topic = host.topic("g")
            letters = await topic.dead_letters()
            return letters and (lambda: topic.retry(letters[0].id))
        if self.kind == "child":
            is_dead = host.runtime.group.machine.agent("boss") is None
            return is_dead and (lambda: host.agents.start(quorate.Supervisor({"a": Child}), "boss"))
        return next((one.retry for one in host.agents.dead_letters()), None)


async def act(*_):
    await Farm.current.act()


async def nothing():
    return None


class Worker(quorate.Agent):
    turn_timeout_s = LIMIT_S

    @quorate.durable
    async def flow(self, kind):
        if kind == "step":
            await quorate.step("it", act, retry=RETRY, timeout=LIMIT_S)
        else:
            await quorate.step("it", nothing, undo=self.handle, undo_retry=RETRY)
            raise ValueError("undo it")

    async def handle(self, *_):
        await act()

    @quorate.on("h", retry=RETRY, agent="worker")
    async def on_message(self, message):
        await act()

    async def set_reminder(self):
        await self.remind("it", after=1, retry=RETRY)

    async def on_reminder(self, id, data):
        await act()


class Child(quorate.Agent):
    turn_timeout_s = LIMIT_S

    async def on_start(self):
        await act()


def starts_until_dead_lettered(kind, failure):
    with Scene(kind, failure) as scene:
        for machine in (scene.a, scene.b):
            scene.call(lambda host: host.agents.drain(), machine)
        scene.world.go(0.5)
        scene.call(scene.prepare, scene.a)
        if failure == "is not delivered for 20 s":
            scene.c.kill()
            scene.world.queue.after(20, lambda: scene.boot(scene.c))
        scene.call(scene.submit, scene.a)
        retry = None
        while not retry and scene.world.queue.now < 120:
            scene.world.go(1)
            retry = scene.call(scene.dead_letter, scene.a)
        assert retry, f"not dead-lettered after {len(scene.starts)} starts"
        scene.world.go(3)
        starts, scene.is_mended = list(scene.starts), True
        scene.call(lambda _: retry(), scene.a)
        scene.world.go(5)
        assert len(scene.starts) == len(starts) + 1, "retrying it runs it exactly once more"
        assert kind == "undo" or not scene.call(scene.dead_letter, scene.a)
        return starts


@pytest.mark.parametrize("failure", STARTS)
@pytest.mark.parametrize("kind", KINDS)
def test_attempts_counted_and_final_state(kind, failure, failures):
    starts = starts_until_dead_lettered(kind, failure)
    assert len(failures()) == {"undo": 2, "child": 0}.get(kind, 1)  # an undo's run fails too
    if failure == "raises" and kind != "child":
        assert "in act" in failures()[-1]
    assert len(starts) == STARTS[failure][KINDS.index(kind)]
    if failure == "is told to wait four times":
        assert 12 <= starts[4] - starts[0] < 15


@pytest.mark.parametrize("kind", KINDS)
def test_injected_bug_an_open_breaker_counts(kind, monkeypatch):
    monkeypatch.setattr(
        quorate.BreakerOpen, "retry_after", property(lambda _: None, lambda *_: None), raising=False
    )
    assert len(starts_until_dead_lettered(kind, "is told to wait four times")) == 3


def test_the_manual_shows_this_table():
    page = (Path(__file__).parents[3] / "docs/reference/retries.md").read_text()
    assert f"| The work | {' | '.join(KINDS)} |" in page
    for failure, counts in STARTS.items():
        assert f"| {failure} | {' | '.join(map(str, counts))} |" in page
