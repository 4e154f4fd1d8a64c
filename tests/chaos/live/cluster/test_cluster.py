"""A cluster of minimal workers: the settings that they receive, and their cleanup."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.cluster.links import Condition
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.chaos.process.errors import ChildFailed, LabError

pytestmark = pytest.mark.processes

MODULE = "tests.chaos.live.cluster.small_worker"


def run_with_cluster(
    scenario: Callable[[LabCluster], Awaitable[None]],
    binary: Path,
    folder: Path,
    **more: Any,
) -> list[int]:
    """Run a scenario on a three-host cluster. Return the IDs of all processes that it started."""
    pids: list[int] = []

    def on_event(host: str, event: dict[str, Any]) -> None:
        if event.get("k") == "ready":
            pids.append(int(event["pid"]))

    async def run() -> None:
        server = ToxiproxyServer(binary)
        async with asyncio.timeout(300), server:
            async with LabCluster(
                folder, hosts="abc", on_event=on_event, server=server, module=MODULE, **more
            ) as cluster:
                await scenario(cluster)
            assert await server.api.proxies() == {}

    asyncio.run(run())
    return pids


def alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@pytest.mark.runner(
    run=run_with_cluster,
    forward=["toxiproxy_binary", "tmp_path"],
    plant="P1",
    settings={"heartbeat_s": 0.1},
    worker={"workload": "mine"},
)
async def test_a_host_receives_its_settings(
    cluster: LabCluster, /, toxiproxy_binary: Path, tmp_path: Path
) -> None:
    received = (await cluster.order("b", "settings"))["settings"]
    assert received["workload"] == "mine" and received["plant"] == "P1"
    assert received["incarnation"] == 1 and received["peers"] == ["a", "b", "c"]
    host = received["host"]
    assert host["host_id"] == "b" and host["heartbeat_s"] == 0.1
    assert host["listen"] == host["peers"]["b"] == cluster.addresses["b"]
    assert host["dial"] == {
        "a": cluster.links.dialled["b", "a"],
        "c": cluster.links.dialled["b", "c"],
    }
    await cluster.restart("b")
    again = (await cluster.order("b", "settings"))["settings"]
    assert again["incarnation"] == 2 and again["host"] == host


@pytest.mark.runner(run=run_with_cluster, forward=["toxiproxy_binary", "tmp_path"])
async def test_heal_makes_everything_as_new(
    cluster: LabCluster, /, toxiproxy_binary: Path, tmp_path: Path
) -> None:
    await cluster.links.apply(dict.fromkeys(cluster.links.pairs, Condition("refused")))
    await cluster.kill("a")
    cluster.pause("b")
    with pytest.raises(ChildFailed):  # the kernel takes its time
        await cluster.order("b", "anything", 0.3)
    assert cluster.standing("b")
    assert not cluster.standing("c")
    assert (cluster.up, cluster.down, cluster.answering) == ({"b", "c"}, {"a"}, ["c"])
    with pytest.raises(ChildFailed):
        await cluster.order("a", "anything")
    await cluster.heal()
    assert cluster.answering == ["a", "b", "c"] and not cluster.links.affected
    assert [cluster.lives(host) for host in cluster.hosts] == [2, 1, 1]
    assert (await cluster.order("b", "anything"))["ok"]
    assert await cluster.leader() in cluster.hosts


def test_nothing_is_left_running_not_even_what_stands_still(
    toxiproxy_binary: Path, tmp_path: Path
) -> None:
    async def scenario(cluster: LabCluster) -> None:
        cluster.pause("a")
        await cluster.kill("b")
        await cluster.start_host("b")
        raise RuntimeError("in the middle")

    pids: list[int] = []
    with pytest.raises(RuntimeError, match="in the middle"):
        pids += run_with_cluster(scenario, toxiproxy_binary, tmp_path)
    assert not any(map(alive, pids))


@pytest.mark.runner(run=run_with_cluster, forward=["toxiproxy_binary", "tmp_path"])
async def test_a_host_that_is_being_stopped_is_started_again_only_when_it_ended(
    cluster: LabCluster, /, toxiproxy_binary: Path, tmp_path: Path
) -> None:
    stopping = asyncio.ensure_future(cluster.terminate("a"))
    await asyncio.sleep(0)
    stopping.cancel()
    await cluster.start_host("a")
    assert cluster.lives("a") == 2 and (await cluster.order("a", "anything"))["ok"]


def test_a_host_that_does_not_start_is_an_error_with_the_end_of_its_log(
    toxiproxy_binary: Path, tmp_path: Path
) -> None:
    async def scenario(cluster: LabCluster) -> None:
        raise AssertionError("it started")

    with pytest.raises(LabError, match=r"(?s)did not start.*cannot start.*the reason is here"):
        run_with_cluster(scenario, toxiproxy_binary, tmp_path, plant="fails")
