"""A client's handlers stop at a doubtful repeat too, and every interface can make the choice."""

import asyncio

import pytest

import quorate
import quorate.sync
from quorate.hosts.topics import rows
from tests.hosts.client.cluster_support import PATIENT, until
from tests.hosts.doubt_support import CHOICES, Outage, Show, seller
from tests.hosts.server.real_hosts import run
from tests.hosts.server.support import command

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]

STOPPED = "repeats an earlier call or is a new one"


class Flow(quorate.Agent):
    outage = None

    @quorate.durable
    async def go(self):
        await quorate.step("sell", seller(self.agents.get(Show, "show"), self.outage), retry=3)


@pytest.mark.parametrize("through", ["client", "command"])
@pytest.mark.parametrize("kind", ["queue", "topic", "run"])
async def test_a_retry_takes_the_choice(host, _http, _url, /, kind, through, monkeypatch):
    monkeypatch.setattr(Flow, "outage", outage := Outage())
    host.agents.register(Show)
    host.agents.register(Flow)
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        show, topic = client.agents.get(Show, "show"), client.topic("work")
        source = topic.watch(group="g", after=0) if kind == "topic" else client.queue("work")
        worker = asyncio.create_task(source.work(seller(show, outage)))
        if kind == "topic":
            await topic.publish("paid", 1)
            await until(lambda: rows.under(host.runtime.group.machine, rows.DEAD))
            letters = await topic.dead_letters()
            error, words = letters[0].why, f"work {letters[0].id}"
        else:
            flow = client.agents.get(Flow, "flow")
            work = await (source.put(1) if kind == "queue" else client.runs.start(flow.go()))
            (error,) = await asyncio.gather(work, return_exceptions=True)
            words = f"work {work.id}" if kind == "queue" else work.id
        assert STOPPED in str(error)
        if through == "command":
            line = f"{kind} retry {words} --delivery at_least_once"
            assert await command(host.admin_address, line) == 0
        elif kind == "topic":
            await topic.retry(letters[0].id, delivery="at_least_once")
        else:
            await work.retry(delivery="at_least_once")
        await until(lambda: outage.left < 0)
        assert await show.log() == CHOICES["at_least_once"]
        worker.cancel()
        await asyncio.wait([worker])


@pytest.mark.parametrize("is_tell", [False, True])
async def test_a_blocking_handler_that_takes_a_call_back_stops(host, _http, _url, /, is_tell):
    host.agents.register(Show)
    client = quorate.sync.connect(host.admin_address, **PATIENT)
    outage = Outage()

    def sell(_):
        show = client.agents.get(Show, "show")
        note = show.tell.note if is_tell else show.note
        note("taken")
        try:
            outage()
        except ConnectionError:
            note("given back")  # the same method, so only the error tells it from a fan-out
            raise

    worker = asyncio.create_task(host.queue("work").work(sell))
    with pytest.raises(quorate.JobFailed, match=STOPPED):
        await (await host.queue("work").put(1))
    worker.cancel()
    await asyncio.wait([worker])
    await asyncio.to_thread(client.stop)
