"""Types the manual's `console` blocks, each in the surroundings that its page assumes.

Only the addresses differ from the page, and a stub stands in for the model server.
"""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

import quorate
from quorate.core.wire.port_allocator import free_addresses, free_ports
from tests.certificates import dev_certificates
from tests.hosts.cli.support import Shell
from tests.hosts.client.cluster_support import hosts, scenario
from tests.readme.pages import PAGES, blocks, page_id
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

TYPED = [
    (page_id(page), block.text)
    for page in PAGES
    for block in blocks(page, "console")
    if not re.search(r"\b(docker|kubectl|systemctl|restore\.sh) ", block.text)
]
SCRIPTS = dict(TYPED)
TIMEOUT_S = 300


def run_script(script, folder, typed=""):
    """Return the output of a script that must succeed, and kill its background processes."""
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    output = folder / "output"
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-e", "-c", script],
            cwd=folder,
            env={"PATH": path, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
    try:
        shell.communicate(typed.encode(), TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    assert shell.returncode == 0, output.read_text()
    return output.read_text()


def test_every_block_that_needs_no_deployment_has_a_test_here():
    tested = ["guide-embedding", "guide-monitoring", "guide-upgrades", "reference-chat"]
    assert [page for page, _ in TYPED] == tested


def test_the_embedded_service_answers(tmp_path):
    printed = ("7401", "7402", "7403", "8081", "8082", "8083")
    ports = dict(zip(printed, free_ports(len(printed)), strict=True))

    def on_free_ports(text):
        text = text.replace("808{1,2,3}", "{8081,8082,8083}")
        return re.sub("|".join(ports), lambda match: str(ports[match[0]]), text)

    service = Path("examples/embed/service.py")
    (tmp_path / service.parent).mkdir(parents=True)
    (tmp_path / service).write_text(on_free_ports((ROOT / service).read_text()))
    script = on_free_ports(SCRIPTS["guide-embedding"]).replace("curl ", "curl -sS --fail ")
    output = run_script(script, tmp_path)
    assert '"discount_percent": 10' in output and '"by": ' in output
    assert "Traceback" not in output


@scenario
async def test_the_health_command_prints_what_the_guide_shows(capsys):
    command, _, expected = SCRIPTS["guide-monitoring"].removeprefix("$ quorate ").partition("\n")
    async with hosts(3) as cluster:
        shell = Shell(capsys, cluster.hosts["a"].admin_address)
        await cluster.kill("c")
        deadline = time.monotonic() + 60
        while shell.out != expected and time.monotonic() < deadline:
            await shell.run(*command.split())
        assert shell.out == expected


@scenario
async def test_the_variables_of_the_upgrade_guide_reach_a_secured_host(tmp_path):
    (tmp_path / "certs").mkdir()
    files, token = dev_certificates(tmp_path / "certs", ["a"])["a"], "known-to-every-reader"
    (tmp_path / "admin.token").write_text(token)
    tls, (admin,) = quorate.TlsFiles(str(files.cert), str(files.key)), free_addresses(1)
    script = re.sub(r"\w\.example:7501", admin, SCRIPTS["guide-upgrades"]) + "quorate status"
    settings = {"admin": admin, "admin_tls": tls, "admin_token": token}
    async with quorate.Host("a", data=tmp_path / "a", **settings) as host:
        await host.ready(60)
        assert "leader a" in await asyncio.to_thread(run_script, script, tmp_path)


@scenario
async def test_a_chat_reaches_a_local_model_server(tmp_path):
    pytest.importorskip("openai")

    async def complete(request):
        model = (await request.json())["model"]
        choice = {"index": 0, "delta": {"content": f"I am {model}."}, "finish_reason": "stop"}
        chunk = {"id": "1", "created": 1, "model": model, "choices": [choice]}
        events = f"data: {json.dumps(chunk)}\n\ndata: [DONE]\n\n"
        return web.Response(text=events, content_type="text/event-stream")

    app = web.Application()
    app.router.add_post("/v1/chat/completions", complete)
    server_command, _, script = SCRIPTS["reference-chat"].partition("\n")
    async with TestServer(app) as server:
        script = script.replace(server_command.partition("--port ")[2], str(server.port))
        assert f"OPENAI_BASE_URL=http://127.0.0.1:{server.port}/" in script
        assert "I am local." in await asyncio.to_thread(run_script, script, tmp_path, "Hello\n")
