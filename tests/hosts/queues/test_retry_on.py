"""`Retry(on=)` is stored with a queue and applies to workers that omit `retry`."""

import asyncio

import pytest

from quorate import Retry, Stage
from tests.hosts.queues.support import on_three_hosts

RETRY = Retry(3, on=OSError)
ERRORS = {"listed": ConnectionError, "other": KeyError}


async def fail(kind):
    raise ERRORS[kind]()


async def attempts(queue):
    """Return how often a job of each kind in `ERRORS` is attempted."""
    jobs = [await queue.put(kind) for kind in ERRORS]
    await asyncio.gather(*jobs, return_exceptions=True)
    return [job.attempts for job in jobs]


@on_three_hosts
async def test_a_worker_without_a_policy_uses_the_stored_one(cluster, beside):
    host = cluster.hosts["a"]
    beside(cluster.hosts["b"].queue("q").work(fail))
    assert await attempts(host.queue("q", retry=RETRY)) == [3, 1]
    assert await attempts(host.queue("q", ttl=60)) == [3, 1]
    assert await attempts(host.queue("q", retry=Retry(3, on=()))) == [1, 1]
    assert await attempts(host.queue("q", retry=2)) == [2, 2]


@on_three_hosts
async def test_a_worker_with_a_policy_uses_its_own_classes(cluster, beside):
    beside(cluster.hosts["b"].queue("q", retry=Retry(3, on=KeyError)).work(fail))
    assert await attempts(cluster.hosts["a"].queue("q", retry=RETRY)) == [1, 3]


@on_three_hosts
async def test_a_stage_uses_its_own_policy_or_else_that_of_the_pipeline(cluster, beside):
    host = cluster.hosts["a"]
    pipeline = host.pipeline("p", fail, retry=RETRY)
    beside(pipeline.work())
    assert await attempts(pipeline) == [3, 1]
    assert await attempts(host.pipeline("p", Stage(fail, retry=Retry(2, on=KeyError)))) == [1, 2]
    assert await attempts(host.pipeline("p", Stage(fail, retry=2))) == [2, 2]


@pytest.mark.parametrize(
    ("producer", "worker", "expected"),
    [("app", "app", 3), ("__main__", "app", 3), ("app", "__main__", 3), ("app", "other", 1)],
)
def test_classes_are_matched_by_name(producer, worker, expected, monkeypatch):
    listed, raised = (type("Busy", (Exception,), {"__module__": one}) for one in (producer, worker))
    monkeypatch.setitem(ERRORS, "listed", raised)

    @on_three_hosts
    async def scenario(cluster, beside):
        beside(cluster.hosts["b"].queue("q").work(fail))
        queue = cluster.hosts["a"].queue("q", retry=Retry(3, on=listed))
        assert await attempts(queue) == [expected, 1]

    scenario()
