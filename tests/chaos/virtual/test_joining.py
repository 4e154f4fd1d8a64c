"""A new host joins a running cluster, and never starts a second one."""

from __future__ import annotations

import asyncio

import pytest

from quorate import Timeout
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.chaos.virtual.links import VirtualLinks
from quorate.hosts.node.bootstrap.bootstrap import decide


@pytest.mark.parametrize("injected", [False, True])
def test_hosts_that_a_cluster_refuses_never_bootstrap(injected, monkeypatch):
    """Injected bug: a refusal counts as no answer."""
    if injected:
        monkeypatch.setattr(VirtualLinks, "refusal", lambda *_: "")

    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            peers = {host_id: f"{host_id}:1" for host_id in "ade"}
            extra = await cluster.restart("d", peers=peers, found=True)
            await cluster.restart("e", peers=peers, found=True)
            await asyncio.sleep(5)
            assert bool(extra.members.list()) == injected
            if not injected:
                with pytest.raises(Timeout, match="not a member. To join"):
                    await extra.ready(1)

    run(scenario())


@pytest.mark.parametrize("code", ["unknown", "cluster", "authentication", "wrong_host"])
def test_a_refused_host_is_not_advised_to_bootstrap(code):
    answers = {"b": None, "c": None}
    verdict = decide("a", "mine", answers, ahead=False, waited_s=9.0, refusals={"b": code})
    assert verdict.folders is None
    assert "found" not in verdict.waits_for
