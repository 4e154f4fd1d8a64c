"""An agent deletes the result of a call with `retry=` once no copy of the call can arrive."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.messaging.ask_retry import AskRetry
from quorate.hosts.agents.state import deduplication

pytestmark = pytest.mark.runner(run=run)


class Counter(quorate.Agent):
    count = 0

    async def add(self):
        self.count += 1
        return self.count


@asynccontextmanager
async def host_and_counter(hosts):
    async with VirtualCluster.local(hosts) as cluster:
        await list(cluster.hosts.values())[-1].agents.start(Counter, "counter")
        yield cluster.hosts["a"], cluster.hosts["a"].agents.get("counter")


async def stored_results(host):
    await asyncio.sleep(1)  # tidy-ok: virtual time
    return len(host.runtime.group.machine.kv_range(ns=deduplication.NAMESPACE, limit=1000))


@pytest.mark.parametrize("hosts", [1, 2])
async def test_only_generated_ids_are_released(hosts, monkeypatch):
    monkeypatch.setattr(deduplication, "REQUESTS_MAX", 150)
    monkeypatch.setattr(deduplication, "REQUESTS_BYTES_MAX", 400)
    async with host_and_counter(hosts) as (host, counter):
        for _ in range(2):
            assert await counter.options(retry=3, request_id="given").add() == 1
            await asyncio.gather(*(counter.options(retry=3).add() for _ in range(140)))
            assert await stored_results(host) == 1


async def test_a_delayed_copy_does_not_run_again(monkeypatch):
    async with host_and_counter(1) as (host, counter):
        accept, delayed_ids = Activation.accept, []

        def delay_first(activation, message):
            if delayed_ids:
                return accept(activation, message)
            delayed_ids.append(message.options["request_id"])
            return message.fail(quorate.OutcomeUnknown("the link broke"))

        monkeypatch.setattr(Activation, "accept", delay_first)
        assert await counter.options(retry=3).add() == 1
        await stored_results(host)
        assert await counter.options(request_id=delayed_ids[0]).add() == 1, "it ran twice"


def test_injected_bug_a_release_after_an_unknown_outcome(monkeypatch):
    monkeypatch.setattr(AskRetry, "is_releasable", True)
    with pytest.raises(AssertionError, match="it ran twice"):
        run(test_a_delayed_copy_does_not_run_again(monkeypatch))
