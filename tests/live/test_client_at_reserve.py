"""A client's results and tells wait for disk space."""

import asyncio

import pytest

import quorate
from tests.hosts.client.cluster_support import connected, scenario, until

pytestmark = pytest.mark.sockets
CALLS = []


class Writer(quorate.Agent):
    async def write(self):
        CALLS.append("tell")
        await self.state.put("key", "text")


@scenario
async def test_refused_work_is_not_repeated():
    async def handle(_):
        CALLS.append("job")
        return bytes(100_000)

    async with connected() as (host, client):
        host.agents.register(Writer)
        queue = client.queue("q", retry=1)
        job, writer = await queue.put(1), await client.agents.start(Writer, "w")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(host.runtime.folder), "space", lambda _: (1 << 20, 1 << 40))
            host.runtime.reserve.check()
            worker = asyncio.create_task(queue.work(handle, ttl=3))
            result = asyncio.ensure_future(job)
            writer.options(delivery="exactly_once").tell.write()
            await asyncio.sleep(4.5)
            assert not result.done()
            assert sorted(CALLS) == ["job", "tell"]
        assert len(await result) == 100_000
        await until(lambda: sorted(CALLS) == ["job", "tell", "tell"])
        worker.cancel()
        await asyncio.wait([worker])
