"""The failures of a client's workers, and stuck runs through a client and the command."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.cli.main import main
from tests.hosts.node.operate.failures import Stuck, charge, line_of, start_stuck
from tests.hosts.node.operate.failures import failures as failures

pytestmark = pytest.mark.processes


@pytest.mark.runner(run=asyncio.run)
async def test_a_client_and_the_command_show_failures(tmp_path, capsys, failures):
    settings = {"admin": "127.0.0.1:0", "timeout_s": 60}
    async with asyncio.timeout(120), quorate.Host.open(tmp_path / "a", **settings) as host:
        await host.ready(120)
        await start_stuck(host)
        async with quorate.connect(host.admin_address) as client:
            queue, topic = client.queue("q", retry=2), client.topic("t")
            await queue.put(1)
            await topic.publish("paid", 1, consistency="strong")
            client.agents.get(Stuck, "stuck").options(delivery="at_least_once", retry=2).tell.pay()
            group = topic.watch(group="g", after=0, retry=2)
            workers = asyncio.gather(queue.work(charge), group.work(charge))
            while sum(host.statistics()["failed"].values()) < 3:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            workers.cancel()
            with suppress(asyncio.CancelledError):
                await workers
            assert (await client.runs.list("slow"))[0].describe()["step"] == "ship"
        assert ["in charge" in text for text in failures()] == [True] * 3

        async def printed(line):
            assert (
                await asyncio.to_thread(main, f"{line} --admin {host.admin_address}".split()) == 0
            )
            return capsys.readouterr().out

        listed = await printed("run list --since 1h")
        assert "the bank is down" in listed and line_of("hanging") in listed
        assert await printed("run list --until 1h") == "no runs\n"
        assert "messages not received: aproved (1)" in await printed("run timeline misspelt")
