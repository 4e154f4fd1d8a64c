"""An agent whose class no host has waits, and the class is named with the remedy."""

import pytest

import quorate
from quorate.hosts.runs.retention import NOBODY_S
from tests.hosts.cli.deploy_check.clusters import deploy, running
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


class Order(quorate.Agent):
    kind = "shop:Order"
    version = 2

    async def ping(self):
        return "pong"

    @quorate.durable
    async def ship(self):
        return await quorate.receive("address")


class Moved(Order):
    kind = "store:Order"


class Downgraded(Order):
    version = 1


@pytest.mark.parametrize(
    ("hosts", "wrong", "reason"),
    [
        (1, Moved, "former_kinds = ('shop:Order',)"),
        (3, Moved, "no host has the class 'shop:Order'"),
        (5, Downgraded, "no host has version 2 of the class 'shop:Order'"),
    ],
)
async def test_a_missing_class_is_named_and_its_runs_survive(hosts, wrong, reason, caplog):
    async with running(Order, hosts=hosts) as cluster:
        host = cluster.hosts["a"]
        await host.runs.start(host.agents.get(Order, "order:1").ship(), request_id="shipping")
        host = await deploy(cluster, wrong)
        with pytest.raises(quorate.Timeout) as failed:
            await host.agents.get("order:1").options(timeout=1).ping()
        assert reason in str(failed.value)
        host.agents.get("order:1").tell.ping()
        await host.runs.get("shipping").send("address", "Elm Street")
        await pause(NOBODY_S + 15)
        [letter] = host.agents.dead_letters()
        assert reason in letter.why
        [warning] = [text for text in caplog.messages if "open runs wait" in text]
        assert reason in warning
        [problem] = (await host.health()).problems
        assert problem.kind == "agents_unplaced" and reason in " ".join(problem)
        assert problem.text.startswith("1 agent with 1 open run cannot run: no host has")

        host = await deploy(cluster, Order)
        assert await host.runs.get("shipping") == "Elm Street"
        assert await host.health()
