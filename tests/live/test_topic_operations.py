"""Topics of a real host through the command, and over HTTP."""

import asyncio
import json
import queue
import shlex
import threading
import time
from contextlib import suppress

import aiohttp
import pytest

import quorate
from quorate import sync
from quorate.hosts.cli.main import main

pytestmark = pytest.mark.processes


@pytest.mark.runner(run=asyncio.run)
async def test_the_command_and_the_events(tmp_path, capsys):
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
        assert await typed("publish a/b paid.2 2") == "strong, at a\n"
        assert await typed("watch a/b 'paid.*' --after 0 --count 2") == "paid.1: 1\npaid.2: 2\n"
        assert await typed("list --limit 1") == "a/b\nmore with --after a/b\n"
        assert await typed("list --after a/b") == "c\n"
        assert json.loads(await typed("set a/b --ttl 9000 --json"))["ttl"] == 9000
        billing = host.topic("a/b").watch(group="billing", after=0, retry=1)
        await anext(billing)
        await billing.fail(ValueError("no address"))
        assert "ValueError: no address" in await typed("dead-letters a/b --group billing")
        (letter,) = json.loads(await typed("dead-letters a/b --json"))["dead_letters"]
        assert (letter["value"], letter["message_id"]) == (1, "r")
        assert await typed(f"dead-letters a/b --after {letter['id']}") == "no dead letters\n"
        assert "invalid dead letter ID" in await typed("retry a/b 7", 2)
        assert await typed(f"retry a/b {letter['id']}") == "retried\n"
        assert (await anext(billing)).id == "r"
        assert "billing" in await typed("info a/b")
        assert await typed("forget a/b billing") == "forgotten\n"
        assert "takes the cursor" in await typed("watch a/b --after soon", 2)
        assert "contains a star" in await typed("publish a/b 'x*'", 2)

        first = json.loads(await typed("watch a/b --after 0 --count 1 --json"))
        url = f"http://{host.admin_address}/v1/topics/a%2Fb/watch?after=0"
        async with (
            aiohttp.ClientSession(headers={"Last-Event-ID": first["cursor"]}) as http,
            http.get(url) as events,
        ):
            await events.content.readuntil(b"event: message\n")
            assert b"sent.1" in await events.content.readline()


def test_dead_letters_through_the_sync_api_and_a_client(tmp_path):
    def handle(message):
        if message.value == "bad":
            raise ValueError("no address")
        seen.put(message.value)

    def work():
        with suppress(quorate.Unavailable):  # the host stops
            host.topic("t").watch(group="g", after=0, retry=1).work(handle)

    seen = queue.Queue()
    with sync.Host.open(tmp_path / "a", admin="127.0.0.1:0", timeout_s=60) as host:
        host.ready(120)
        for value in ("bad", "good"):
            host.topic("t").publish("n", value, consistency="strong")
        worker = threading.Thread(target=work)
        worker.start()
        assert seen.get(timeout=60) == "good"
        loop = host.topic("t").watch(group="loop", after=0, retry=1)
        for _ in loop:
            loop.fail(KeyError("k"))
            break
        with sync.connect(host.admin_address) as client:
            topic = client.topic("t")
            assert {one.why for one in topic.dead_letters()} == {
                "ValueError: no address",
                "KeyError: 'k'",
            }
            (letter,) = topic.dead_letters("loop")
            assert letter.message.value == "bad"
            assert (topic.retry(letter.id), topic.retry(letter.id)) == (True, False)
            (letter,) = topic.dead_letters("g")
            assert (topic.discard(letter.id), host.topic("t").discard(letter.id)) == (True, False)
    worker.join(60)


def test_a_client_that_watches_from_the_oldest_misses_nothing_in_silence(tmp_path):
    with (
        sync.Host.open(tmp_path / "a", admin="127.0.0.1:0", timeout_s=60) as host,
        sync.connect(host.admin_address) as client,
    ):
        host.ready(120)
        topic = client.topic("t", messages_max=1)
        watch = topic.watch(after=0)
        for value in range(3):
            topic.publish("n", value, consistency="strong")
        until = time.monotonic() + 60
        while topic.info()["messages"] > 1 and time.monotonic() < until:
            time.sleep(0.1)
        with suppress(quorate.Compacted):
            assert next(watch).value == 0
