"""A run whose undo has failed, or never ran, outlasts the retention."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs import retention
from quorate.hosts.runs.run import erase
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

BANK = {"is_down": True}


async def charge():
    return "receipt"


async def refund(receipt):
    if BANK["is_down"]:
        raise ConnectionError


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self, wait_s=0):
        await quorate.step("charge", charge, undo=refund, undo_retry=1)
        await quorate.sleep(wait_s)
        raise OSError


async def problems(host):
    return [problem.kind for problem in (await host.health()).problems]


@pytest.mark.parametrize("case", ["cancel", "delete", "erase", "orphan", "earlier release"])
async def test_a_run_is_kept_while_it_owes_an_undo(monkeypatch, case):
    monkeypatch.setattr("quorate.hosts.node.health.blocked_work.OLD_S", 10)
    monkeypatch.setattr(retention, "KEPT_S", 10)
    monkeypatch.setattr(retention, "NOBODY_S", 1)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        shop = await host.agents.start(Shop, "shop")
        BANK["is_down"] = False
        await host.runs.start(shop.order(), request_id="undone")
        await pause(1)
        BANK["is_down"] = True
        with monkeypatch.context() as patch:
            if case == "earlier release":
                patch.setattr(retention, "owes_undo", lambda *_: False)
            run = await host.runs.start(shop.order(99 * (case == "orphan")), request_id="owing")
            await pause(1)
        if case == "orphan":
            await host.agents.stop("shop")
        assert not await problems(host)
        await pause(20)
        assert [one.id for one in await host.runs.list()] == ["owing"]
        assert (run.not_undone(), await problems(host)) == (["charge"], ["undo_failed"])
        BANK["is_down"] = False
        await {"cancel": run.cancel, "erase": lambda: erase(run)}.get(case, run.delete)()
        await pause(15)
        assert not await host.runs.list() and not await problems(host)
        assert not host.runtime.group.machine.kv_range(ns=retention.ENDED)


def test_a_collector_that_ignores_undos_is_found(monkeypatch):
    monkeypatch.setattr(retention, "owes_undo", lambda *_: False)
    with pytest.raises(AssertionError):
        run_test(test_a_run_is_kept_while_it_owes_an_undo, monkeypatch=monkeypatch, case="cancel")
