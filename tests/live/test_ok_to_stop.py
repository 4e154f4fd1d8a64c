"""An upgraded host answers `member ok-to-stop`, and stores drains, beside real earlier releases."""

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.live.processes import quorate
from tests.live.releases import COMMAND_VERSIONS, run_python, source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

FILL = """
import asyncio, json, sys, quorate

async def main(data, peers):
    async with quorate.Host("a", data=data, peers=json.loads(peers)) as host:
        await host.ready(60)
        await host.store("notes").put("key", 1, timeout=60)

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize("commit", COMMAND_VERSIONS)
def test_an_upgraded_host_answers_for_hosts_of_an_earlier_release(commit, tmp_path):
    addresses = free_addresses(6)
    peers = dict(zip("abc", addresses[:3], strict=True))
    admins = dict(zip("abc", addresses[3:], strict=True))
    old = source_tree(commit)

    def start(name, tree):
        words = ["host", "--id", name, "--data", tmp_path / name, "--listen", peers[name]]
        words += ["--admin", admins[name], *(f"--peer={id_}={at}" for id_, at in peers.items())]
        process = subprocess.Popen(
            [sys.executable, "-m", "quorate", *words], cwd=tree, env=child_environment(tree)
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def command(*words, via="a"):
        return quorate(*words, "--admin", ",".join(map(admins.get, via)))

    def check(host, *words):
        done = command("member", "ok-to-stop", host, "--json", *words)
        assert done.stdout, done.stderr
        return done.returncode, [one["kind"] for one in json.loads(done.stdout)["problems"]]

    with ExitStack() as stack:
        hosts = {name: start(name, old) for name in "bc"}
        filled = run_python(old, "-c", FILL, tmp_path / "a", json.dumps(peers))
        assert filled.returncode == 0, filled.stderr
        start("a", ROOT)
        for name in "abc":
            assert check(name, "--wait", "60") == (0, [])
        by_old_host = command("member", "ok-to-stop", "a", via="b")
        assert ("is its release older?" in by_old_host.stderr) == (COMMAND_VERSIONS[commit] < 9)
        assert command("member", "ok-to-stop", "a", "--wait", "60", via="bca").returncode == 0
        assert "not a member" in command("member", "ok-to-stop", "x", "--wait", "600").stderr
        assert command("hosts", "drain", "b").returncode == 0

        hosts["c"].terminate()
        hosts["c"].wait(60)
        assert check("b") == (1, ["no_quorum"])
        start("c", ROOT)
        assert check("b", "--wait", "60") == (0, [])
