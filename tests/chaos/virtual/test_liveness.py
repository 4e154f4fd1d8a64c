"""The subject `liveness`: its checker's rules, seeded runs and injected bugs."""

import asyncio
import os

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.liveness.checker import Call, Checker
from quorate.chaos.selftest.subjects.liveness.configuration import Conditions, draw_options
from quorate.chaos.selftest.subjects.liveness.faults import FAULTS
from quorate.core.coordination.lease_keeper import LeaseKeeper
from quorate.core.errors import UsageError
from quorate.core.group.rpc import KEEPALIVE, PeerRpc
from quorate.core.wire.relay import Relay

pytestmark = pytest.mark.slow

TASK = BatchOptions(("liveness",))
SEEDS = range(6 if os.environ.get("QUORATE_SOAK") else 1)
FOLLOWER_FAULTS = ("broken_link", "one_way_cut", "hung_disk", "slow_lookups")
FINDINGS = {
    "late-lookup-is-discarded": "slow lookups keep",
    "commit-waits-for-all": "did not answer within 3",
    "slow-leader-stays": "did not answer within 15",
    "renewal-waits-for-disk": "the agent call",
}
"""A fragment of the violation that each injected bug must cause."""


def checker_with(*calls: Call, faulty: tuple[str, ...] = ("c",)) -> Checker:
    conditions = Conditions(0.001, 0.001, 1e8, large_writes=False, leader_is_faulty=True)
    return Checker(conditions, "slow_disk", fault_at=0, faulty=faulty, calls=list(calls))


@pytest.mark.parametrize(
    ("call", "is_violation"),
    [
        (Call("key", "a", "b", 2.9, 8, "Timeout"), False),
        (Call("key", "a", "b", 3, 3.1, "Timeout"), True),
        (Call("key", "a", "b", 3, 3.9), False),
        (Call("key", "a", "b", 3, 4.2), True),
        (Call("job", "a", "b", 3), True),
        (Call("key", "c", "b", 5, 6, "Timeout"), False),
        (Call("agent", "a", "c", 14, 19, "Timeout"), False),
        (Call("agent", "a", "c", 15, 19, "Timeout"), True),
        (Call("agent", "a", "c", 15, 16, "OutcomeUnknown", was_interrupted=True), False),
    ],
)
def test_calls_of_healthy_hosts_must_succeed_in_time(call: Call, is_violation: bool) -> None:
    checker = checker_with(
        Call("agent", "a", "c", 1, 2), Call(call.operation, "a", "b", 1, 2), call
    )
    assert bool(list(checker.violations(20))) == is_violation


def test_the_agent_of_a_faulty_host_must_answer_within_15_seconds() -> None:
    checker = checker_with(Call("agent", "a", "c", 14, 15.5))
    assert list(checker.violations(16)) == [
        "the agent of c did not answer within 15 s of the fault"
    ]


@pytest.mark.parametrize(("answered_at", "is_violation"), [(3.0, False), (3.1, True)])
def test_each_operation_must_recover_in_3_seconds(answered_at: float, is_violation: bool) -> None:
    checker = checker_with(
        Call("job", "a", "b", 0, 1, "Timeout"), Call("job", "a", "b", 2, answered_at)
    )
    assert bool(list(checker.violations(4))) == is_violation


@pytest.mark.parametrize(
    ("leaders", "faulty", "is_violation"),
    [("ca", ("c",), False), ("cac", ("c",), True), ("cabd", ("c",), True), ("ca", (), True)],
)
def test_the_leadership_must_settle(
    leaders: str, faulty: tuple[str, ...], is_violation: bool
) -> None:
    checker = checker_with(faulty=faulty)
    checker.leaders = list(leaders)
    assert bool(list(checker.violations(10))) == is_violation


def test_only_the_agent_of_a_faulty_host_may_restart() -> None:
    checker = checker_with()
    checker.activations.update(a=["a", "a"], b=["b"], c=["c", "b"])
    assert list(checker.violations(10)) == ["healthy host a lost its agent, which restarted on a"]


def test_two_hosts_are_refused() -> None:
    with pytest.raises(UsageError, match="at least 3 hosts"):
        BatchOptions(("liveness",), hosts=2).options(0)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("fault", FOLLOWER_FAULTS)
def test_a_faulty_follower_harms_no_healthy_host(fault: str, seed: int) -> None:
    options = draw_options(seed, seconds=5, faults=[fault], leader_is_faulty=False)
    report = TASK.run(options)
    assert report.verdict == "held", report.findings
    assert report.counts["answered"] > 100


@pytest.mark.parametrize("mutant", virtual_mutants("liveness"), ids=lambda mutant: mutant.name)
def test_the_mutant_is_found(mutant: Mutant) -> None:
    task = BatchOptions(("liveness",), plant=mutant.name, hosts=3)
    findings = (text for seed in range(5) for text in task.run(task.options(seed)).findings)
    assert any(FINDINGS[mutant.name] in text for text in findings)


REGRESSIONS = {
    "late renewals on a narrow link": 73,
    "a throttled process": 107,
    "a slow leader under large writes": 119,
    "a voter that is writing its term": 120,
    "syncs of one second": 123,
    "round trips of one second": 6039,
    "two hosts with slow links": 5042,
    "very slow links under large writes": 6093,
    "outages of one second": 5133,
    "a stall during a call": 6221,
    "a split vote on slow links": 7083,
    "renewals behind large writes": 5400,
    "a busy link among narrow ones": 5167,
    "a store's owner behind slow links": 6121,
    "a store's owner that flaps": 6248,
    "slow disks everywhere under large writes": 5274,
    "a job's extension on slow disks, five hosts": 6056,
    "a job's extension on slow disks, three hosts": 5159,
}


def test_the_checker_sees_an_agent_fail_over() -> None:
    options = draw_options(0, seconds=5, faults=["hung_disk"], hosts=3, leader_is_faulty=False)
    assert TASK.run(options).counts["agent_moves"] == 1


@pytest.mark.parametrize("is_hedged", [True, False])
def test_only_hedging_keeps_agents_in_place_while_renewals_are_stuck(
    is_hedged: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask, asked_at = PeerRpc.ask, []

    async def ask_late(self, peer, method, args, timeout_s):
        if method == KEEPALIVE and peer != self.host_id:
            now = asyncio.get_running_loop().time()
            asked_at.append(now)
            if 3 < now - asked_at[0] < 5.2:
                await asyncio.sleep(asked_at[0] + 5.2 - now)
        return await ask(self, peer, method, args, timeout_s)

    monkeypatch.setattr(PeerRpc, "ask", ask_late)
    if not is_hedged:
        monkeypatch.setattr(LeaseKeeper, "_on_hedge", lambda self, peer, args, reply: reply(None))
    options = draw_options(0, seconds=5, faults=["broken_link"], hosts=5, leader_is_faulty=False)
    assert TASK.run(options).counts["agent_moves"] == (0 if is_hedged else 1)


def test_the_busy_link_of_a_host_with_narrow_links_is_not_relayed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    changes: list[object] = []
    monkeypatch.setattr(Relay, "_reset_route", lambda self, peer, route: changes.append(route))
    TASK.run(TASK.options(REGRESSIONS["a busy link among narrow ones"]))
    assert not changes


@pytest.mark.parametrize("case", REGRESSIONS)
def test_a_seed_that_found_a_fault_holds(case: str) -> None:
    faults = [fault for fault in FAULTS if fault != "slow_lookups"]  # as when they were found
    report = TASK.run(draw_options(REGRESSIONS[case], seconds=TASK.seconds, faults=faults))
    assert report.verdict == "held", report.findings


def test_a_link_between_two_hosts_with_slow_lookups_waits_for_both() -> None:
    options = TASK.options(8200041)
    assert "slow_lookups" in options.configuration
    report = TASK.run(options)
    assert report.verdict == "held", report.findings
