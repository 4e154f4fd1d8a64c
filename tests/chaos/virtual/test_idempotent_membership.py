"""Membership and leadership changes are idempotent under one request ID, across hosts."""

from typing import Any

import pytest

from quorate import MembershipRefused, NotFound
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.command_versions import COMMANDS, CommandVersions
from quorate.hosts.node.runtime.runtime import Runtime
from tests.chaos.virtual.support import FAST, run, run_seeded


@pytest.mark.runner(3, run=run_seeded, seed=6, **FAST)
async def test_a_request_changes_the_members_once(cluster: VirtualCluster, /) -> None:
    a, b, c = cluster.hosts.values()
    joining = cluster.make("d", join=True)
    await joining.start()
    cluster.hosts["d"] = joining
    for host in (a, b):
        member = await host.members.add("d", "d:1", request_id="r-1", retry=2)
        assert member.role == "voter"
    for host in (a, c):
        await host.members.promote("d", request_id="r-1")
        await host.members.readdress("d", "d:1", retry=2)
    for host in (b, c):
        await host.members.remove("d", request_id="r-2")
    assert (await a.members.add("d", "d:1", request_id="r-1")).id == "d"
    assert a.members.get("d") is None, "who was removed since is not added again"
    with pytest.raises(NotFound):
        await a.members.remove("d", request_id="r-3")
    await cluster.restart("e", join=True)
    for host in (a, b):
        assert (await host.members.replace("c", "e", "e:1", request_id="r-4")).role == "voter"
    assert [member.id for member in b.members.list()] == ["a", "b", "e"]
    leader = await a.transfer_leadership(request_id="r-1")
    assert await b.transfer_leadership(request_id="r-1", retry=2) == leader


@pytest.mark.parametrize("injected", [False, True])
def test_a_host_that_would_stop_at_the_log_is_refused(
    injected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Injected bug: any host that proves its ID gets the log."""
    cluster = VirtualCluster(3, dict(FAST), seed=7)
    tell = Runtime.tell

    def as_released(self: Runtime, *peer: str) -> Any:
        metadata = tell(self, *peer)
        return (
            metadata
            if self.host_id != "d"
            else {k: v for k, v in metadata.items() if k != COMMANDS}
        )

    monkeypatch.setattr(Runtime, "tell", as_released)
    if injected:
        monkeypatch.setattr(CommandVersions, "why_rejected", lambda *_: "")

    async def scenario() -> None:
        b = cluster.hosts["b"]
        await b.kv.put("k", 1, request_id="r-1")
        joining = await cluster.restart("d", join=True)
        if injected:
            await b.members.add("d", "d:1")
            await joining.ready()
            assert joining.status()["command_version"] > 3, "an old release would have stopped"
            return
        with pytest.raises(MembershipRefused, match="host d runs a release before"):
            await b.members.add("d", "d:1")
        assert b.members.get("d") is None and not joining.runtime.group.machine.applied_index
        monkeypatch.undo()
        await cluster.restart("d", join=True)
        assert (await b.members.add("d", "d:1")).role == "voter"

    run(cluster, scenario())
