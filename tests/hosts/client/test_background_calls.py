"""A client's jobs resend their refused calls, and its retried asks release their results."""

import asyncio

import pytest

import quorate
import quorate.sync
from quorate.core.overload_errors import OverloadTimeout
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.state.deduplication import NAMESPACE
from quorate.hosts.topics.publisher import Publisher
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario, until

pytestmark = pytest.mark.processes


class Page(quorate.Agent):
    async def read(self) -> str:
        return "text"


def refuse_first(monkeypatch, owner, name):
    """Refuse the first call of a method. The list receives the arguments of every call."""
    method, calls = getattr(owner, name), []

    def refusing(self, *args):
        calls.append(args)
        if len(calls) == 1:
            raise OverloadTimeout("it is overloaded", retry_after=0.01)
        return method(self, *args)

    monkeypatch.setattr(owner, name, refusing)
    return calls


@scenario
async def test_a_plain_handler_of_a_client_resends_its_calls(monkeypatch):
    async with hosts(1) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await cluster.hosts["a"].agents.start(Page, "page")
        asks = refuse_first(monkeypatch, Activation, "accept")
        publishes = refuse_first(monkeypatch, Publisher, "publish")
        starts = []

        def handle(value):
            starts.append(value)
            with quorate.sync.connect(ports(cluster), **PATIENT) as blocking:
                blocking.topic("news").publish("subject", value)
                return blocking.agents.get("page").read()

        worker = asyncio.create_task(client.queue("jobs").work(handle))
        assert await (await client.queue("jobs").put(1)) == "text"
        worker.cancel()
        assert (len(starts), len(asks), len(publishes)) == (1, 2, 2)
        assert asks[1][0].options["patient"]
        assert asks[1][0].options["wait_s"] > 0


@scenario
async def test_the_result_of_a_retried_ask_is_released():
    async with hosts(1) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        host = cluster.hosts["a"]
        await host.agents.start(Page, "page")
        await client.agents.get("page").options(request_id="given").read()
        await client.agents.get("page").options(retry=3).read()
        await until(lambda: len(host.runtime.group.machine.kv_range(ns=NAMESPACE, limit=9)) == 1)
