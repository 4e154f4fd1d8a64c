"""Topics of a real host through the command, and over HTTP."""

import asyncio
import json
import shlex

import aiohttp

import quorate
from quorate.hosts.cli.main import main


def test_the_command_and_the_events(tmp_path, capsys):
    async def story():
        settings = {"admin": "127.0.0.1:0", "timeout_s": 60}
        async with asyncio.timeout(600), quorate.Host.open(tmp_path / "a", **settings) as host:
            await host.ready(120)

            async def typed(line, code=0):
                words = shlex.split(f"topic {line} --admin {host.admin_address} --timeout 60")
                ended = await asyncio.to_thread(main, words)
                shown = "".join(capsys.readouterr())
                assert ended == code, shown
                return shown

            for _ in range(2):
                await typed("publish a/b paid.1 1 --consistency strong --request-id r")
            await typed("publish a/b sent.1 --consistency strong")
            await typed("publish c s --consistency strong")
            assert await typed("publish a/b paid.2 2") == "eventual, at a\n"
            assert await typed("watch a/b 'paid.*' --after 0 --count 2") == "paid.1: 1\npaid.2: 2\n"
            assert await typed("list --limit 1") == "a/b\nmore with --after a/b\n"
            assert await typed("list --after a/b") == "c\n"
            assert json.loads(await typed("set a/b --ttl 9000 --json"))["ttl"] == 9000
            await anext(host.topic("a/b").watch(group="billing", after=0))
            assert "billing" in await typed("info a/b")
            assert await typed("forget a/b billing") == "forgotten\n"
            assert "takes the cursor" in await typed("watch a/b --after soon", 2)
            assert "has a star" in await typed("publish a/b 'x*'", 2)

            first = json.loads(await typed("watch a/b --after 0 --count 1 --json"))
            url = f"http://{host.admin_address}/v1/topics/a%2Fb/watch?after=0"
            async with (
                aiohttp.ClientSession(headers={"Last-Event-ID": first["cursor"]}) as http,
                http.get(url) as events,
            ):
                await events.content.readuntil(b"event: message\n")
                assert b"sent.1" in await events.content.readline()

    asyncio.run(story())
