"""Runs `examples/chat_service.py` unchanged, in its own process, against three hosts."""

import asyncio
import re
import sys

import aiohttp
import pytest

import quorate
import quorate.ai
from quorate.chaos.process.environment import child_environment
from tests.hosts.client.cluster_support import AGAIN, PATIENT, hosts, ports, scenario
from tests.live.examples_support import assert_no_usage_warning
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

ON_LOOPBACK = f"""
import runpy, socket, sys
from aiohttp import web
import quorate

connect, places = quorate.connect, {{"a:7501,b:7501,c:7501": sys.argv[2]}}
quorate.connect = lambda hosts, **more: connect(places[hosts], **more, **{PATIENT})

def site(runner, host, port):
    sock = socket.create_server(("127.0.0.1", 0))
    print(sock.getsockname()[1], flush=True)
    return web.SockSite(runner, sock)

web.TCPSite = site
runpy.run_path(sys.argv[1], run_name="__main__")
"""


class Helper(quorate.ai.Chat):
    model = "test"


@scenario
async def test_a_page_reads_on_when_the_host_of_its_server_has_died(capfd) -> None:
    async with hosts(3) as cluster, aiohttp.ClientSession() as http:
        cluster.hosts["c"].agents.register(Helper)
        server = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", ON_LOOPBACK, ROOT / "examples/chat_service.py", ports(cluster)),
            env=child_environment(ROOT),
            stdout=asyncio.subprocess.PIPE,
        )
        try:
            url = f"http://127.0.0.1:{int(await server.stdout.readline())}/ann"
            whole = await (await http.get(f"{url}/q1?text=Hello")).text()
            tokens = re.findall(r"id: \d+\ndata: (.*)\n\n", whole)
            assert len(tokens) > 1
            assert re.search(r"event: end\ndata: [1-9]\d*\n\n$", whole)

            await cluster.kill("a")
            await cluster.hosts["c"].kv.put("elected", True, retry=AGAIN)
            again = await http.get(f"{url}/q1?text=Hello", headers={"Last-Event-ID": "1"})
            assert await again.text() == whole[whole.index("id: 2\n") :]
            assert await (await http.get(url)).json() == ["Hello", "".join(tokens)]
        finally:
            if server.returncode is None:
                server.kill()
            await server.wait()
        async with quorate.connect(ports(cluster), **PATIENT) as client:
            fork = await client.agents.get(Helper, "chat:ann").fork("chat:bob")
            assert (await fork.history())[0].text == "Hello"
    assert_no_usage_warning(capfd.readouterr().err)
