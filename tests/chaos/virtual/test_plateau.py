"""Rows, bytes, objects, tasks and metric series reach a plateau while every feature churns.

Retention periods of hours and days are shortened, and so are the bounded histories, so that they
fill in the first rounds. `QUORATE_SOAK=1` runs more rounds.
"""

import asyncio
import gc
import os
from collections import Counter, deque
from pprint import pformat

import pytest

from quorate.chaos.selftest.endurance import short_histories
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.consistency.replica.key_states import StoreStates
from quorate.consistency.ring import context
from quorate.hosts.topics.consumer_groups import GroupConsumer
from quorate.hosts.topics.retention import Retention
from tests import churn
from tests.inspection import exposition

pytestmark = pytest.mark.slow

SOAK = bool(os.environ.get("QUORATE_SOAK"))
THINGS = 6
"""Of each feature in one round."""
QUIET_S = 200 if SOAK else 100
"""After each round, every retention period passes."""
TIMERS = {"heartbeat_s": 1.0, "election_min_s": 4.0, "election_max_s": 8.0, "timeout_s": 30.0}
SHORTENED = {
    "core.group.request_id_expiry.KEPT_S": 30.0,
    "hosts.topics.deletion.REMEMBERED_MS": 30_000,
    "hosts.api.agents.PROXIES_KEPT": 2,
    "hosts.agents.directory.directory.ENDED_RECORDS_MAX": 2,
    "hosts.agents.ownership.ownership.REASONS_KEPT": 2,
    "consistency.store.tombstones.PASS_S": 20.0,
    "consistency.replica.key_states.POINTS_MAX": 2,
}
HISTORIES = ("log", "events")
"""Tables with limits of their own, which tests/core checks."""
DIGESTS = b"digests"
"""A row that holds a ring of fixed length."""
ROW_BYTES_MIN = 16


def measure(hosts):
    """Return the size of everything that could accumulate, summed over the hosts."""
    sizes = Counter()
    for host in hosts:
        sizes["metric series"] += exposition(host).count(b"\nquorate_")
        for image in host.runtime.folder.images():
            for name, table in image.tables.items():
                if name not in HISTORIES:
                    rows = [len(key) + len(value) for key, value in table.items() if key != DIGESTS]
                    sizes[f"rows of {name}"] += len(rows)
                    sizes[f"bytes of {name}"] += sum(rows)
    sizes["tasks"] = len(asyncio.all_tasks())
    gc.collect()
    for cls, count in Counter(map(type, gc.get_objects())).items():
        module = str(cls.__module__)
        if module.startswith("quorate.") and not module.startswith("quorate.chaos."):
            sizes[f"objects of {module}.{cls.__qualname__}"] = count
    return sizes


def leaks(samples):
    """Return what grew in the second half of the rounds by at least half an item for each thing."""
    half = len(samples) // 2
    early, late = samples[:half], samples[half:]
    things = THINGS * len(late)
    growth = {name: late[-1][name] - max(sample[name] for sample in early) for name in late[-1]}
    return {
        name: [sample[name] for sample in samples]
        for name, more in growth.items()
        if more >= things / 2 * (ROW_BYTES_MIN if name.startswith("bytes") else 1)
    }


async def churn_in_rounds(features, rounds, host_count):
    samples = []
    async with VirtualCluster.local(host_count, **TIMERS) as cluster:
        hosts = list(cluster.hosts.values())
        await asyncio.gather(*map(churn.prepare, hosts))
        await hosts[0].runs.set_retention(churn.RETENTION_S)
        for round_ in range(rounds):
            for number in range(THINGS):
                host, name = hosts[number % host_count], f"thing-{round_:03}-{number}"
                await asyncio.gather(*(feature(host, name) for feature in features))
            await asyncio.sleep(QUIET_S)
            samples.append(measure(hosts))
    return samples


@pytest.fixture(autouse=True)
def _short_retention(monkeypatch):
    with short_histories(), monkeypatch.context() as patch:
        for name, value in SHORTENED.items():
            patch.setattr(f"quorate.{name}", value)
        # The recent anti-entropy reports.
        patch.setattr(context, "deque", lambda maxlen: deque(maxlen=2))
        yield


def test_every_feature_reaches_a_plateau():
    found = leaks(run(churn_in_rounds(churn.FEATURES, 24 if SOAK else 4, 3)))
    assert not found, pformat(found)


def test_injected_leaks_are_found(monkeypatch):
    sleepers = []

    async def leak(host, name):
        await host.queue(name).put(1)
        await host.kv.put(name, 1)
        sleepers.append(asyncio.create_task(asyncio.sleep(1e6)))

    monkeypatch.setattr(GroupConsumer, "_retire", lambda self: None)
    found = leaks(run(churn_in_rounds([churn.topics, leak], 4, 1)))
    share = "objects of quorate.hosts.topics.consumer_groups.GroupConsumer"
    assert {share, "rows of kv", "bytes of kv", "tasks", "metric series"} <= found.keys()


@pytest.mark.parametrize("has_bug", [False, True], ids=["correct", "injected bug"])
async def test_a_deleted_key_leaves_no_cached_hash_point(monkeypatch, has_bug):
    remove = StoreStates.remove

    def remove_and_hash(self, key):
        remove(self, key)
        self.point(key)

    if has_bug:
        monkeypatch.setattr(StoreStates, "remove", remove_and_hash)
    async with VirtualCluster.local(1, **TIMERS) as cluster:
        host = cluster.hosts["a"]
        await churn.stores(host, "key")
        await asyncio.sleep(QUIET_S)
        states = host.runtime.stores.replica.key_states.store("eventual")
        assert ("key" in states.points) == has_bug


@pytest.mark.parametrize("has_bug", [False, True], ids=["correct", "injected bug"])
async def test_a_deleted_topic_leaves_no_timer(monkeypatch, has_bug):
    async with VirtualCluster.local(1, **TIMERS) as cluster:
        host = cluster.hosts["a"]
        await host.topic("orders").publish("placed", 1, consistency="strong")
        await asyncio.sleep(5)  # retention now waits for the message to expire
        if has_bug:
            monkeypatch.setattr(Retention, "check_later", lambda self, topic: None)
        await host.topic("orders").delete()
        await asyncio.sleep(5)
        topics = host.runtime.topics
        assert any(names == ("orders",) for _, names in topics.background._timers) == has_bug
        assert ("orders" in topics._router._handlers) == has_bug
