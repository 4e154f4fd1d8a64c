"""The work of simulated hosts is attributed correctly, and is the same in every run."""

from contextlib import closing

import pytest

import quorate
from quorate.bench.guard import check as guard
from quorate.bench.guard.operation_counts import OPERATIONS, SHAPES
from quorate.bench.simulated.cluster import metered_cluster
from quorate.bench.simulated.costs import BurstRunner, commit_wait_ms
from quorate.bench.simulated.loads import Subject, perform, start_agents

pytestmark = pytest.mark.slow


def test_work_is_charged_to_the_hosts_that_did_it() -> None:
    with metered_cluster(3, [Subject]) as cluster:
        start_agents(cluster, 1)
        before = cluster.usage()
        perform(cluster, "ask", 1, 50)
        caller, callee, bystander = cluster.usage_since(before).values()
    assert min(caller.messages, callee.messages) >= 50
    assert min(caller.sent_bytes, callee.sent_bytes) >= 50 * 100
    assert min(caller.cpu_s, callee.cpu_s) > 0
    assert bystander.messages < 25


def test_asks_and_eventual_turns_need_no_more_messages_with_more_hosts() -> None:
    def messages(hosts: int) -> list[float]:
        found: list[float] = []
        with metered_cluster(hosts, [Subject]) as cluster:
            start_agents(cluster, hosts)
            for operation, rounds in (("ask", 30), ("eventual turn", 120)):
                perform(cluster, operation, hosts, 1)
                cluster.advance(1.0)
                before = cluster.usage()
                perform(cluster, operation, hosts, rounds)
                sent = sum(used.messages for used in cluster.usage_since(before).values())
                found.append(sent / (hosts * rounds))
        return found

    for few, many in zip(messages(6), messages(12), strict=True):
        assert many < 1.25 * few


def test_a_failed_call_fails_the_measurement() -> None:
    async def fail(host: quorate.Host) -> None:
        raise LookupError("no such thing")

    with metered_cluster(1, [Subject]) as cluster, pytest.raises(RuntimeError, match="no such"):
        cluster.on_hosts(fail)


def test_learners_join_and_apply_every_job() -> None:
    with closing(BurstRunner()) as bursts:
        bursts.start(hosts=3, learners=2)
        bursts.prepare("job", bursts=2)
        first, last = bursts.burst(), bursts.burst()
    for burst in (first, last):
        assert burst["leader_bytes"] > 100  # the value goes to the learners
        assert burst["follower_cpu_us"] > 0


def test_the_wait_for_a_commit_is_at_most_that_for_its_notice() -> None:
    assert 0 <= commit_wait_ms() <= 2


def test_the_guard_has_a_baseline_for_every_operation() -> None:
    counts = guard.read(guard.EXPECTED)["counts"]["CPython 3.15"]
    for operation in OPERATIONS:
        for callers, _ in SHAPES:
            assert counts[f"steps of the interpreter, {operation}, {callers} at once"] > 0
