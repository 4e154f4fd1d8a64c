"""Drains, labels and capacities that are set through the API are stored."""

import pytest

import quorate
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.agents.directory.host_lease import HostLease
from tests.hosts.node.host.support import Cart, on_cluster, serve
from tests.hosts.runs.hosts import pause

pytestmark = [pytest.mark.sockets, pytest.mark.runner(3, run=on_cluster)]


def row_of(host, host_id):
    return next(row for row in host.agents.hosts() if row["id"] == host_id)


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("end", ["kill", "stop_host"])
@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_a_restarted_host_never_publishes_overridden_settings(
    cluster, /, count, end, monkeypatch
):
    published, tell = [], HostLease._tell

    async def recording(self, timeout_s):
        published.append(self._row())
        await tell(self, timeout_s)

    await serve(*cluster.hosts.values())
    agents = list(cluster.hosts.values())[-1].agents
    await agents.set_labels({"zone": "eu"}, "a")
    await agents.set_capacity({"gpu": 2}, "a")
    await agents.drain("a")
    await getattr(cluster, end)("a")
    monkeypatch.setattr(HostLease, "_tell", recording)
    host = await cluster.restart("a", labels={"zone": "file"}, capacity={"gpu": 9})
    await serve(host)
    rows = {(r.draining, r.labels["zone"], r.capacity["gpu"]) for r in published if r.id == "a"}
    assert rows == {(True, "eu", 2)}

    await host.request("hosts.reset", id="a")
    row = row_of(host, "a")
    assert (row["draining"], row["labels"]["zone"], row["capacity"]["gpu"]) == (True, "file", 9)
    await host.agents.undrain()
    assert not row_of(host, "a")["draining"]
    assert host_overrides.read(host.runtime.group, "a") == {}


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_a_host_can_be_drained_while_it_is_down(cluster, /, count):
    await serve(*cluster.hosts.values())
    agents = cluster.hosts["a"].agents
    await cluster.kill("b")
    await pause(0.1)
    assert await agents.drain("b") == 0
    await serve(await cluster.restart("b"))
    for number in range(20):
        await agents.start(Cart, f"cart:{number}")
    assert not await agents.list(host="b")
    with pytest.raises(quorate.NotFound, match="not a member"):
        await agents.drain("nobody")


async def test_the_drain_of_a_graceful_stop_is_not_stored(cluster, /):
    await serve(*cluster.hosts.values())
    for number in range(12):
        await cluster.hosts["a"].agents.start(Cart, f"cart:{number}")
    assert await cluster.hosts["a"].agents.list(host="b")
    await cluster.stop_host("b")
    await serve(await cluster.restart("b"))
    assert not row_of(cluster.hosts["a"], "b")["draining"]


@pytest.mark.parametrize("remover", ["a", "c"])
async def test_a_member_that_is_added_again_has_no_overrides(cluster, /, remover):
    host, other = cluster.hosts["a"], cluster.hosts["c"]
    await serve(*cluster.hosts.values())
    await host.agents.drain("b")
    await host.agents.drain("c")
    await cluster.hosts[remover].members.remove("c")
    await pause(8)
    await host.members.add("c", other.address)
    await pause(5)
    assert not row_of(host, "c")["draining"]
    assert row_of(host, "b")["draining"]


async def test_a_host_follows_an_override_that_nobody_announces(cluster, /):
    host = cluster.hosts["a"]
    await serve(*cluster.hosts.values())
    await host_overrides.store(host.runtime.group, "b", {"draining": True}, 5)
    await pause(1)
    assert row_of(host, "b")["draining"]


@pytest.mark.runner(1, run=on_cluster)
async def test_a_setting_that_could_not_be_published_is_not_stored(cluster, /):
    host = cluster.hosts["a"]
    with pytest.raises(quorate.UsageError, match="256 KiB"):
        await host.agents.set_labels({"zone": "x" * (2 << 20)})
    with pytest.raises(quorate.UsageError, match="nan"):
        await host.agents.set_capacity({"gpu": float("nan")})
    assert host_overrides.read(host.runtime.group, "a") == {}


async def test_health_warns_while_every_host_is_drained(cluster, /):
    host = cluster.hosts["a"]
    await serve(*cluster.hosts.values())
    for name in cluster.hosts:
        assert await host.health()
        await host.agents.drain(name)
    (problem,) = (await host.health()).problems
    assert problem.kind == "agents_unplaced" and "every host is drained" in problem.text
    await host.agents.undrain("b")
    assert await host.health()
