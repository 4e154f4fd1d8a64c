"""Jobs of a real host through the command, and a worker that speaks only HTTP."""

import asyncio
import json
import shlex

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.main import main

pytestmark = pytest.mark.sockets


@pytest.mark.runner(run=asyncio.run)
async def test_a_job_is_managed_from_put_to_result_over_http(tmp_path, capsys):
    async with (
        quorate.Host.open(tmp_path / "a", admin="127.0.0.1:0", timeout_s=60) as host,
        aiohttp.ClientSession(f"http://{host.admin_address}") as http,
    ):

        async def typed(line):
            words = shlex.split(f"queue {line} --admin {host.admin_address} --timeout 60")
            assert await asyncio.to_thread(main, words) == 0
            return capsys.readouterr().out

        async def post(path, status=200, timeout=60, **body):
            url = f"/v1/queues/a%2Fb/jobs{path}?timeout={timeout}"
            async with http.post(url, json=body) as answer:
                assert answer.status == status, await answer.text()
                return await answer.json()

        await host.queue("a/b", retry=1).put(0, request_id="other", delay=9000)
        assert await typed("put a/b '[1]' --request-id j") == "j\n"
        first = (await post(":take", ttl=600))["job"]
        await post("/j/fail", token=first["token"], reason="no ink")
        assert "no ink" in await typed("list a/b --status failed")
        async with http.get("/metrics?timeout=60") as metrics:
            assert 'agents_queues_failed{host="a",queue="a/b"} 1.0' in await metrics.text()
        await typed("retry a/b j")
        second = (await post(":take", ttl=600))["job"]
        assert (second["value"], second["errors"]) == ([1], ["no ink"])
        await post("/j/done", 409, token=first["token"])
        await post("/j/done", 400)
        for result in ("printed", "again"):
            await post("/j/done", token=second["token"], result=result)
        assert "printed" in await typed("get a/b j")
        await typed("put a/b 2 --request-id k")
        for verb in ("release", "fail --no-again --reason 'no paper'", "done --result 3"):
            token = json.loads(await typed("take a/b --ttl 600 --json"))["job"]["token"]
            assert await typed(f"extend a/b k {token}") == "k is extended\n"
            await typed(f"{verb} a/b k {token}")
            if verb.startswith("fail"):
                assert (await host.queue("a/b").get("k")).errors == ["no paper"]
                await typed("retry a/b k")
        assert await (await host.queue("a/b").get("k")) == 3
        await typed("cancel a/b other")
        assert (await typed("list")).splitlines()[1].split()[:3] == ["a/b", "0", "0"]
