"""S1 to S4: what moves the commit index, what truncates, what counts as acknowledged, who is a
member."""

from typing import Any

from tests.core.raft.contracts.base import PySyncObjCluster, virtual_time
from tests.core.raft.contracts.quorate_engine import QuorateCluster

# --- S1: a message that speaks of a snapshot advances the commit index over an unverified tail ----


def old_tail_under_a_snapshot(cluster: Any) -> tuple[bool, bool]:
    """(the lost write was acknowledged, it was applied by its host)"""
    cluster.elect("a")
    cluster.write("a", "base")
    cluster.run(0.5)
    cluster.isolate("a")
    lost = cluster.write("a", "LOST")
    cluster.run(0.1, skip="bc")
    cluster.elect("b", skip="a")
    for number in range(40):
        cluster.write("b", f"b{number}")
        cluster.run(0.01, skip="a")
    cluster.run(0.5, skip="a")
    cluster.compact("b")
    cluster.run(0.5, skip="a")
    cluster.let_stand("")
    cluster.heal("a")
    for _ in range(60):
        cluster.tick("b")
        cluster.deliver("b", "a", 1)
        cluster.tick("a", 0.0)
        cluster.deliver("a", "b")
    return lost.acked, "LOST" in cluster.values("a")


def test_s1_base_acknowledges_a_write_that_no_majority_has() -> None:
    with virtual_time() as clock:
        assert old_tail_under_a_snapshot(PySyncObjCluster(clock)) == (True, True)


def test_s1_ours_does_not() -> None:
    cluster = QuorateCluster(trailing_entries=1, compact_slack_entries=1)
    assert old_tail_under_a_snapshot(cluster) == (False, False)
    cluster.run(3.0)
    assert any(message["type"] == "snapshot" for _, _, message in cluster.sent)
    assert cluster.values("a") == cluster.values("b") == cluster.values("c")


# --- S2: append_entries truncates without a conflict ----------------------------------------------


def late_heartbeat(cluster: Any) -> tuple[bool, bool]:
    """(the write was acknowledged, it survives its leader)"""
    cluster.elect("a")
    cluster.run(0.3)
    old = cluster.heartbeat("a", "b")
    cluster.isolate("c")
    paid = cluster.write("a", "PAID")
    cluster.run(0.09, skip="c")
    cluster.inject("a", "b", old)
    cluster.tick("b", 0.001)
    kept = "b" in cluster.copies("PAID")
    acked = paid.acked
    cluster.isolate("a")
    cluster.heal("c", "b")
    cluster.let_stand("c")
    cluster.run(3.0, skip="a")
    return acked, kept


def test_s2a_base_forgets_acknowledged_entries_on_a_late_heartbeat() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock)
        assert late_heartbeat(cluster) == (True, False)
        assert "PAID" not in cluster.values("c")


def test_s2a_ours_keeps_them() -> None:
    cluster = QuorateCluster()
    assert late_heartbeat(cluster) == (True, True)
    cluster.let_stand("b")
    cluster.run(2.0, skip="a")
    assert cluster.values("b") == cluster.values("c") == ["PAID"]


def backlog_sent_twice(cluster: Any, number: int) -> list[str]:
    """FIFO links only: the leader dies after `number` of its messages arrived. Lost acknowledged
    writes."""
    cluster.elect("a")
    cluster.run(0.3)
    cluster.isolate("c")
    cluster.lossy = {("a", "b")}
    calls = {f"w{n}": cluster.write("a", f"w{n}") for n in range(8)}
    cluster.tick("a")
    cluster.lossy = set()
    for _ in range(3):
        cluster.tick("a", 0.11)
    cluster.deliver("a", "b")
    cluster.tick("b", 0.001)
    for _ in range(2):
        cluster.deliver("b", "a", 1)
        cluster.tick("a", 0.11)
    cluster.deliver("a", "b", number)
    cluster.tick("b", 0.001)
    cluster.deliver("b", "a")
    cluster.tick("a", 0.02)
    acked = [value for value, call in calls.items() if call.acked]
    cluster.deliver("a", "b", 1)
    cluster.tick("b", 0.001)
    cluster.isolate("a")
    cluster.heal("c", "b")
    cluster.let_stand("b")
    cluster.run(3.0, skip="a")
    cluster.write("b", "after")
    cluster.run(1.0, skip="a")
    return [value for value in acked if value not in cluster.values("b")]


def test_s2b_base_loses_acknowledged_writes_on_fifo_links() -> None:
    with virtual_time() as clock:
        lost = [
            backlog_sent_twice(PySyncObjCluster(clock, appendEntriesBatchSizeBytes=64), number)
            for number in range(6)
        ]
    assert any(lost)


def test_s2b_ours_loses_none_wherever_the_leader_dies() -> None:
    for number in range(8):
        cluster = QuorateCluster(append_bytes_max=64, entry_bytes_max=64)
        assert backlog_sent_twice(cluster, number) == []
        assert cluster.values("b") == cluster.values("c")


# --- S3: an acknowledgement carries no term -------------------------------------------------------


def old_acks_arrive(cluster: Any) -> tuple[bool, int]:
    """(a write was acknowledged, on how many disks it was then), five hosts"""
    hold = (("b", "a"), ("a", "b"))
    cluster.elect("a")
    cluster.run(0.3)
    for host_id in "ab":
        cluster.isolate(host_id, "cde")
    for number in range(7):
        cluster.write("a", f"old{number}")
    cluster.tick("a")
    cluster.deliver("a", "b")
    cluster.tick("b", 0.005)
    cluster.elect("d", hold=hold, skip="ab")
    cluster.run(0.3, hold=hold, skip="ab")
    cluster.heal("a", "cde")
    cluster.run(0.7, hold=hold, skip="b")
    cluster.isolate("d")
    cluster.elect("a", hold=hold, skip="bd")
    cluster.run(0.3, hold=hold, skip="bd")
    cluster.isolate("e")
    cluster.deliver("b", "a")
    calls = [cluster.write("a", f"PAID{number}") for number in range(4)]
    cluster.run(0.4, hold=hold, skip="bde")
    return calls[0].acked, len(cluster.copies("PAID0"))


def test_s3_base_commits_on_the_acknowledgement_of_another_term() -> None:
    with virtual_time() as clock:
        assert old_acks_arrive(PySyncObjCluster(clock, "abcde")) == (True, 2)


def test_s3_ours_does_not_count_it() -> None:
    acked, copies = old_acks_arrive(QuorateCluster("abcde"))
    assert not acked and copies <= 2


# --- S4: the membership guard is dead code --------------------------------------------------------


def lonely_leader_removes_the_others(cluster: Any) -> tuple[bool, bool]:
    """(the minority's write was acknowledged, the majority's was)"""
    cluster.elect("a")
    cluster.write("a", "base")
    cluster.run(0.5)
    cluster.isolate("a")
    cluster.remove("a", "b")
    cluster.remove("a", "c")
    minority = cluster.write("a", "minority")
    cluster.elect("b", skip="a")
    majority = cluster.write("b", "majority")
    cluster.run(1.0)
    return minority.acked, majority.acked


def test_s4_base_splits_its_brain() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, dynamicMembershipChange=True)
        assert lonely_leader_removes_the_others(cluster) == (True, True)


def test_s4_ours_takes_one_change_at_a_time() -> None:
    cluster = QuorateCluster()
    assert lonely_leader_removes_the_others(cluster) == (False, True)
    cluster.heal("a")
    cluster.run(3.0)
    assert cluster.values("a") == cluster.values("b") == ["base", "majority"]
