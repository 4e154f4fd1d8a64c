"""Unusual requests that earlier releases accepted, and the command's reports of odd cases."""

import asyncio
import http.client
import json

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

import quorate
from quorate.hosts.client.frames import PROTOCOL
from quorate.hosts.operations.problems import plain
from tests.hosts.server.real_hosts import run
from tests.hosts.server.support import command
from tests.scenarios import run_real

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]


class Plain(quorate.Agent):
    async def arguments(self):
        return self.args

    @quorate.durable
    async def job(self):
        return 1


async def test_a_body_without_a_content_type_is_json(host, session, url, /):
    def put(address, path, body):
        connection = http.client.HTTPConnection(address, timeout=60)
        try:
            connection.request("PUT", f"{path}?timeout=60", body)
            return connection.getresponse().status
        finally:
            connection.close()

    await host.store("s", consistency="eventual").put("k", 0)
    for path in ("/v1/kv/k", "/v1/stores/s/keys/k"):
        for body, status in ((b'{"a": 1}', 200), (b"{", 400), (b"", 400)):
            assert await asyncio.to_thread(put, host.admin_address, path, body) == status
    assert (
        await host.kv.get("k") == await host.store("s", consistency="eventual").get("k") == {"a": 1}
    )


async def test_a_watch_ignores_an_invalid_timeout(host, session, url, /):
    for path in ("/v1/watch", "/v1/topics/t/watch"):
        for text in ("x", "0", "86400"):
            for how in ({"params": {"timeout": text}}, {"headers": {"Request-Timeout": text}}):
                async with session.get(url + path, **how) as answer:
                    assert answer.status == 200
    async with session.ws_connect(f"{url}/v1/client?timeout=x", protocols=[PROTOCOL]):
        pass


async def test_odd_fields_and_invalid_keys(host, session, url, /):
    async def send(route, body, headers=None):
        method, path = route.split()
        where = f"{url}/v1/{path}?timeout=60"
        async with session.request(method, where, json=body, headers=headers) as answer:
            return answer.status

    host.agents.register(Plain)
    await host.store("s", consistency="eventual").put("k", 0)
    start = {"class": f"{__name__}:Plain", "name": "p", "args": {"$map": [[1, 2]]}}
    assert await send("POST agents", start) == 201
    assert await host.agents.get("p").ask.arguments() == {1: 2}
    assert await send("POST queues/q/jobs", {"priority": ""}, {"Idempotency-Key": "j"}) == 202
    assert await send("POST queues/q/jobs/j/fail", {"token": -1}) == 200
    assert await send("POST queues/q/jobs/j/done", {"token": -1}) == 409
    for key in ("", "k" * 300):
        for route, body, status in (
            ("POST stores/s/promote", {"key": "k"}, 200),
            ("POST agents/p/move", {"to": "a"}, 200),
            ("POST hosts/a/drain", {"undo": True}, 200),
            ("PUT hosts/a/labels", {}, 200),
            ("PUT hosts/a/capacity", {}, 200),
            ("PUT topics/t", {}, 200),
            ("PUT kv/k", 1, 400),
        ):
            assert await send(route, body, {"Idempotency-Key": key}) == status, route
    body = {"agent": "p", "method": "job"}
    assert await send("POST runs", body, {"Idempotency-Key": ""}) == 202


async def test_the_command_claims_no_effect_for_a_stale_token(host, session, url, /, capsys):
    async def printed(line):
        assert await command(host.admin_address, line) == 0
        return capsys.readouterr().out

    await host.queue("q").put(1, request_id="j")
    await printed("queue take q --ttl 600")
    await printed("topic publish t s 1")
    take = "topic take t g --after 0 --ttl 600 --json"
    stale = json.loads(await printed(take))["token"]
    await printed(f"topic release t {stale}")
    held = json.loads(await printed(take))["token"]
    for verb in ("fail --no-again", "release"):
        for line in (f"queue {verb} q j 999999", f"topic {verb} t {stale}"):
            assert "ignored unless the token holds" in await printed(line)
    job = await host.queue("q").get("j")
    assert (job.status, job.errors) == ("running", [])
    assert "no dead letters" in await printed("topic dead-letters t")
    await printed(f"topic extend t {held}")


async def test_invalid_json_is_reported_with_its_name(host, session, url, /, capsys):
    async with session.get(f"{url}/v1/agents?meta=tier=gold") as answer:
        assert answer.status == 400
        assert "meta='tier=gold': not JSON" in await answer.text()
    for line, why in (
        ("agent list --meta tier=gold", "meta='tier=gold': not JSON"),
        ("agent call c add x", "args='x': not JSON"),
    ):
        assert await command(host.admin_address, line) == 2
        error = capsys.readouterr().err
        assert why in error
        assert '{"a": 1}' in error


@pytest.mark.runner(run=run_real)
async def test_a_host_without_the_route_may_be_older(capsys):
    async def no_route(request):
        problem = plain(404, "NotFound", "any wording")
        return web.json_response(problem, status=404, content_type="application/problem+json")

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", no_route)
    async with TestServer(app) as older:
        assert await command(f"127.0.0.1:{older.port}", "queue extend q j 1") == 1
    assert "is its release older?" in capsys.readouterr().err
