"""An upgraded host answers `member ok-to-stop`, and stores drains, beside the previous release."""

import json

import pytest

from tests.live.mixed_cluster import MixedCluster
from tests.live.releases import PREVIOUS, run_python, source_tree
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


def test_an_upgraded_host_answers_for_hosts_of_the_previous_release(tmp_path):
    def check(host, *words):
        done = cluster.command("member", "ok-to-stop", host, "--json", *words)
        assert done.stdout, done.stderr
        return done.returncode, [one["kind"] for one in json.loads(done.stdout)["problems"]]

    with MixedCluster(tmp_path) as cluster:
        cluster.start("bc", source_tree(PREVIOUS))
        peers = json.dumps({name: cluster.peers[name] for name in "abc"})
        filled = run_python(source_tree(PREVIOUS), "-c", FILL, tmp_path / "a", peers)
        assert filled.returncode == 0, filled.stderr
        cluster.start("a", ROOT)
        for name in "abc":
            assert check(name, "--wait", "60") == (0, [])
        by_old_host = cluster.command("member", "ok-to-stop", "a", "--wait", "60", via="b")
        assert by_old_host.returncode == 0
        unknown = cluster.command("member", "ok-to-stop", "x", "--wait", "600")
        assert "not a member" in unknown.stderr
        assert cluster.command("hosts", "drain", "b").returncode == 0

        cluster.stop("c")
        assert check("b") == (1, ["no_quorum"])
        cluster.start("c", ROOT)
        assert check("b", "--wait", "60") == (0, [])
