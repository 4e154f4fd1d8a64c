"""This release joins a real cluster of the previous one only once that upgrade is finalized."""

import asyncio
import socket

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION_MIN, PREVIOUS_RELEASE
from quorate.core.wire.address import parse
from tests.live.mixed_cluster import WAIT_S, MixedCluster
from tests.live.release_peer import use_safe_defaults
from tests.live.releases import COMMAND_VERSIONS, PREVIOUS, file_contents, source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

POSTPONED = f"--command-version-max={COMMAND_VERSION_MIN - 1}"


@pytest.fixture
def cluster(tmp_path):
    with MixedCluster(tmp_path) as cluster:
        yield cluster


def start_and_write(cluster, tree, *flags):
    cluster.start("abc", tree, *flags)
    for name in "abc":
        cluster.succeed("kv", "put", name, "1", via=name)


def version_seen_by(cluster, name):
    """Return the command version of a host, after it has read what the cluster stored."""
    assert cluster.succeed("kv", "get", "c", via=name)["value"] == 1
    return cluster.succeed("status", via=name)["command_version"]


def is_refused(cluster, name):
    return cluster.wait_for_exit(name) and "quorate upgrade finalize" in cluster.log(name)


def test_a_rolling_upgrade_is_refused_until_the_previous_one_is_finalized(cluster):
    previous = source_tree(PREVIOUS)
    start_and_write(cluster, previous, POSTPONED)
    for is_killed in (False, True):
        cluster.stop("a", kill=is_killed)
        cluster.succeed("kv", "put", "while a is down", "1", via="b")
        before = file_contents(cluster.folder / "a")
        cluster.start("a", ROOT)
        assert is_refused(cluster, "a"), cluster.log("a")
        assert file_contents(cluster.folder / "a") == before
        cluster.start("a", previous, POSTPONED)
        assert version_seen_by(cluster, "a") == COMMAND_VERSION_MIN - 1

    # The folder of `a` misses the switch, and that of `d` is empty. Neither is a reason to refuse.
    cluster.stop("a")
    cluster.succeed("upgrade", "finalize", via="b")
    cluster.start("a", ROOT, POSTPONED)
    assert version_seen_by(cluster, "a") == COMMAND_VERSION_MIN
    cluster.start("d", ROOT, "--join")
    cluster.succeed("member", "add", "d", cluster.peers["d"], "--request-id=d", via="b")
    assert version_seen_by(cluster, "d") == COMMAND_VERSION_MIN


async def stop_while_asking(cluster):
    """Stop host `a` while it waits for a leader's answer. That must free its port at once."""
    peers = {name: cluster.peers[name] for name in "abc"}
    before = file_contents(cluster.folder / "a")
    host = quorate.Host("a", data=cluster.folder / "a", peers=peers)
    starting = asyncio.create_task(host.start())
    await asyncio.sleep(0)
    with pytest.raises(quorate.Timeout):
        await host.ready(0.05)
    assert host.status()["state"] == "starting"
    await host.stop()
    socket.create_server(parse(peers["a"])).close()
    await starting
    assert file_contents(cluster.folder / "a") == before


def test_a_host_that_finds_no_leader_is_refused_after_the_election(cluster):
    start_and_write(cluster, source_tree(PREVIOUS), POSTPONED)
    cluster.stop("ab")
    asyncio.run(stop_while_asking(cluster))
    cluster.start("a", ROOT)
    assert is_refused(cluster, "a"), cluster.log("a")
    cluster.stop("c")
    cluster.start("ac", source_tree("16949e80"))  # the rollback that the postponement was for
    assert version_seen_by(cluster, "a") == COMMAND_VERSION_MIN - 1


async def run_beside_previous_release(cluster):
    peers = {name: cluster.peers[name] for name in "abc"}
    async with quorate.Host("c", data=cluster.folder / "c", peers=peers, timeout_s=60) as host:
        await host.ready(WAIT_S)
        await host.kv.put("c", 1)
        await use_safe_defaults(host)
        assert host.status()["command_version"] == COMMAND_VERSION_MIN


def test_hosts_of_both_releases_bootstrap_a_cluster_that_refuses_no_call(cluster):
    cluster.start("ab", source_tree(PREVIOUS))
    asyncio.run(run_beside_previous_release(cluster))
    assert {version_seen_by(cluster, name) for name in "ab"} == {COMMAND_VERSION_MIN}


@pytest.mark.heavy_if(lambda commit: commit != "16949e80")
@pytest.mark.parametrize("commit", [commit for commit in COMMAND_VERSIONS if commit != PREVIOUS])
def test_an_older_cluster_is_upgraded_only_by_stopping_all_hosts(cluster, commit):
    start_and_write(cluster, source_tree(commit))
    cluster.stop("a")
    cluster.start("a", ROOT)
    advice = f"upgrade the whole cluster to {PREVIOUS_RELEASE} first"
    cluster.until(lambda: advice in cluster.log("a") and advice in cluster.log("b"))
    assert cluster.succeed("status")["leader"] is None

    cluster.stop("abc", kill=True)
    cluster.start("ab", ROOT, f"--command-version-max={COMMAND_VERSIONS[commit]}")
    assert version_seen_by(cluster, "a") == COMMAND_VERSION_MIN
    cluster.start("c", ROOT)
    assert version_seen_by(cluster, "c") == COMMAND_VERSION_MIN
    assert cluster.succeed("health")["ok"]
