"""An upgraded host answers `member ok-to-stop`, and stores drains, beside the previous release."""

import json

import pytest

from tests.live.mixed_cluster import MixedCluster
from tests.live.releases import PREVIOUS, source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes


def test_an_upgraded_host_answers_for_hosts_of_the_previous_release(tmp_path):
    def check(host, *words):
        done = cluster.command("member", "ok-to-stop", host, "--json", *words)
        assert done.stdout, done.stderr
        return done.returncode, [one["kind"] for one in json.loads(done.stdout)["problems"]]

    with MixedCluster(tmp_path) as cluster:
        cluster.start("abc", source_tree(PREVIOUS))
        cluster.succeed("store", "put", "notes", "key", "1")
        cluster.stop("a")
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
