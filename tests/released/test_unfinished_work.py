"""Unfinished work stored by a release continues, from its folders, its backup or a survivor.

Each archive holds the three folders of a crashed cluster, and a backup made just before the crash.
"""

import asyncio
import shutil
from pathlib import Path

import pytest

import quorate
import quorate.ai
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.core.wire.port_allocator import free_addresses
from tests.released.support import unpack
from tests.scenarios import run_real

each_archive = pytest.mark.parametrize(
    "archive", sorted(Path(__file__).parent.glob("work-*.tar.xz")), ids=lambda path: path.name
)


class Writer(quorate.Agent):
    kind = "work_agents:Writer"

    @quorate.durable
    async def report(self, topic: str) -> str:
        text = await quorate.step("draft", self.draft, topic)
        return f"{text}: {await quorate.receive('approved', type=str)}"

    @quorate.durable
    async def tick(self) -> None: ...

    async def draft(self, topic: str) -> str:
        return "a finished step ran again"


class Till(quorate.Agent):
    kind = "work_agents:Till"

    async def total(self) -> int:
        return await self.state.get("total", default=0)

    @quorate.on("orders", "paid.*", agent="till:{key}")
    async def paid(self, message: quorate.Message[int]) -> None:
        await self.state.put("total", await self.total() + message.value, consistency="strong")

    async def reminder_ids(self) -> list[str]:
        return [reminder.id for reminder in self.reminders()]


async def upper(page: str) -> str:
    return "a finished stage ran again"


async def count(text: str) -> int:
    return len(text.split())


async def check_runs(host):
    run = host.runs.get("waits")
    await run.send("approved", "yes")
    assert await run == "about tea: yes"
    (schedule,) = await host.runs.schedules()
    assert (schedule.name, schedule.every, schedule.tz) == ("yearly", "0 7 29 2 *", "Europe/Berlin")


async def check_queues(host):
    queue, taken = host.queue("ocr"), []
    assert [job.id async for job in queue.list(status="failed")] == ["failed"]
    async for job in queue.take(ttl=60):
        taken.append(job.value)
        await job.done(None)
        if len(taken) == 20:
            break
    assert taken == [f"page {n}" for n in (19, *range(19))]
    pipeline = host.pipeline("pages", upper, count)
    worker = asyncio.create_task(pipeline.work(count))
    assert await (await pipeline.get("half")) == 3
    worker.cancel()


async def check_topics(host):
    topic = host.topic("orders")
    await topic.publish("paid.ann", 9, consistency="strong", request_id="order-9")
    await topic.publish("note.end", "end", consistency="strong")
    watch = topic.watch("*", after=0)
    assert [(await anext(watch)).value for _ in range(12)] == [*range(10), "eventual", "end"]
    assert (await anext(topic.watch("paid.*", group="billing"))).value == 4


async def check_agents(host):
    assert await host.agents.get(Till, "till:ann").total() == 45
    till = host.agents.get(Till, "till:own")
    assert (await till.total(), await till.reminder_ids()) == (250, ["audit"])
    history = await host.agents.get(quorate.ai.Chat, "chat:ann").options(timeout=60).history()
    assert [one.text for one in history if one.role == "user"] == ["Hello!", "And again."]
    assert await host.agents.get(quorate.Pool(Till, size=3), "tills").all.total() == [0, 0, 0]
    await host.limit("api").take(100)


@each_archive
@pytest.mark.parametrize("source", ["folders", "backup"])
def test_unfinished_work_continues(archive, source, tmp_path):
    unpack(archive, tmp_path)
    data = tmp_path / "data"
    if source == "backup":
        for name in "abc":
            shutil.rmtree(data / name)
        peers = dict(zip("abc", free_addresses(3), strict=True))
        quorate.restore(data / "backup.quorate", [data / name for name in peers], peers=peers)

    async def scenario():
        async with quorate.Cluster.local(3, folder=data, timeout_s=60) as cluster:
            a, b, c = cluster.hosts.values()
            for host in (a, b, c):
                for kind in (Writer, Till, quorate.ai.Chat):
                    host.agents.register(kind)
            for host in (a, b, c):
                await host.agents.ready(60)
            last = "before the crash" if source == "folders" else None
            assert await b.kv.get("last") == last
            assert await a.store("late", consistency="eventual").get("last") == last
            await check_runs(b)
            await check_queues(c)
            await check_topics(a)
            await check_agents(b)

    run_real(scenario())


@each_archive
@pytest.mark.runner(run=run_real)
async def test_unfinished_work_continues_on_a_recovered_host(archive, tmp_path):
    unpack(archive, tmp_path)
    quorate.recover(tmp_path / "data", keep_host="a")
    settings = {"listen": "127.0.0.1:0", "command_version_max": 4, "timeout_s": 60}
    async with quorate.Host("a", data=tmp_path / "data" / "a", **settings) as host:
        host.agents.register(Writer)
        await host.agents.ready(60)
        assert host.status()["command_version"] == COMMAND_VERSION_MIN
        await check_runs(host)
        await check_queues(host)
