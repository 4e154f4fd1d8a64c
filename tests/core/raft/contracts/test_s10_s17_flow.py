"""S10, S11, S15, S16, S17: failed snapshots, deposed leaders, versions, floods and livelock."""

from typing import Any

import pytest
from pysyncobj import pickle as base_codec
from pysyncobj.syncobj import replicated

from quorate.core.machine import commands
from quorate.core.machine.commands import COMMAND_VERSION, UnsupportedCommand
from quorate.core.raft.progress import Mode
from quorate.core.values import codec
from tests.core.raft.contracts.base import BaseHost, PySyncObjCluster, virtual_time
from tests.core.raft.contracts.quorate_engine import QuorateCluster

# --- S10: a snapshot that fails is acknowledged ---------------------------------------------------


def _diverge(cluster: Any) -> int:
    """a keeps five writes that nobody else has; b leads, is 40 writes ahead and has compacted. The
    end of a's log."""
    cluster.elect("a")
    cluster.run(0.3)
    cluster.isolate("a")
    for number in range(5):
        cluster.write("a", f"divergent{number}")
    cluster.run(0.1, skip="bc")
    cluster.elect("b", skip="a")
    for number in range(40):
        cluster.write("b", f"w{number}")
        cluster.run(0.02, skip="a")
    cluster.run(0.5, skip="a")
    cluster.compact("b")
    cluster.run(0.5, skip="a")
    cluster.let_stand("")
    cluster.heal("a")
    host = cluster.hosts["a"]
    return host.last_index if isinstance(host, BaseHost) else host.journal.last_index


def test_s10_base_acknowledges_a_snapshot_that_failed_to_load(tmp_path: Any) -> None:
    def write(name: str, data: Any) -> None:
        with open(name, "wb") as file:
            file.write(base_codec.dumps(data))

    def read(name: str) -> Any:
        raise OSError("bad checksum")

    class Filed(BaseHost):
        def __init__(self, cluster: PySyncObjCluster, host_id: str, ids: str, **conf: Any) -> None:
            path = str(tmp_path / host_id)
            files = {"journalFile": f"{path}.journal", "fullDumpFile": f"{path}.dump"}
            super().__init__(
                cluster, host_id, ids, **conf, **files, serializer=write, deserializer=read
            )

    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, cls=Filed)
        tail = _diverge(cluster)
        for _ in range(4):
            cluster.tick("b", 0.11)
            cluster.deliver("b", "a")
            cluster.deliver("a", "b")
        b: Any = cluster.hosts["b"]
        match = {node.id: index for node, index in b._SyncObj__raftMatchIndex.items()}
        assert match["a"] >= tail and cluster.values("a") == []


def test_s10_ours_asks_again_and_counts_nothing_before_it_is_installed() -> None:
    cluster = QuorateCluster(trailing_entries=1, compact_slack_entries=1, snapshot_chunk_bytes=1000)
    _diverge(cluster)
    a, b = cluster.hosts["a"], cluster.hosts["b"]
    a.disk.flips_a_bit = True
    for _ in range(2000):
        cluster.run(0.005)
        if a.driver.receiver.failures:
            break
        assert b.node.leadership.progress["a"].match <= 2
    assert (
        a.driver.receiver.failures == 1
        and b.node.leadership.progress["a"].mode is not Mode.REPLICATE
    )
    cluster.run(6.0)
    assert cluster.values("a") == cluster.values("b") == [f"w{number}" for number in range(40)]
    assert a.state.machine.digest == b.state.machine.digest


# --- S11: a deposed leader is never told ----------------------------------------------------------


def test_s11_base_has_two_leaders_for_half_a_minute_and_the_old_one_reads_old_values() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock)
        cluster.elect("a")
        cluster.write("a", "v1")
        cluster.run(0.5)
        cluster.isolate("a")
        cluster.elect("b", skip="a")
        cluster.write("b", "v2")
        cluster.run(20.0)
        assert cluster.hosts["a"].leads and cluster.hosts["b"].leads
        assert cluster.values("a")[-1] == "v1"


def test_s11_ours_reads_nothing_that_a_majority_did_not_confirm() -> None:
    cluster = QuorateCluster()
    leader = cluster.elect("a")
    cluster.write("a", "v1")
    cluster.run(0.5)
    reads: list[tuple[Any, Any]] = []
    leader.driver.read_index(lambda index, refusal: reads.append((index, refusal)))
    cluster.run(0.1)
    assert reads[0][0] is not None
    cluster.isolate("a")
    for _ in range(20):
        leader.driver.read_index(lambda index, refusal: reads.append((index, refusal)))
        cluster.run(0.1)
    assert not leader.leads and len(reads) == 21
    assert all(index is None for index, _ in reads[1:])


def _terms_while_a_link_is_cut(cluster: Any, term_of: Any) -> int:
    cluster.elect("a")
    cluster.run(0.5)
    for host in cluster.hosts.values():
        if isinstance(host, BaseHost):
            host._SyncObj__raftElectionDeadline = cluster.clock.now + 1
        else:
            host.node.election_deadline = host.incarnation.monotonic() + 1
    cluster.isolate("c", "a")
    before = term_of("b")
    cluster.run(30.0)
    return term_of("b") - before


def test_s11_base_deposes_a_healthy_leader_when_one_link_is_cut() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock)
        assert _terms_while_a_link_is_cut(cluster, lambda i: cluster.hosts[i].raftCurrentTerm) >= 1


def test_s11_ours_keeps_its_leader() -> None:
    cluster = QuorateCluster()
    assert _terms_while_a_link_is_cut(cluster, lambda i: cluster.hosts[i].node.term) == 0


# --- S15: a version that a host does not know -----------------------------------------------------


class Upgraded(BaseHost):
    """Has a second version of something."""

    @replicated(ver=1)  # type: ignore[call-arg]
    def put2(self, value: Any) -> None:
        self.values.append(value)


def test_s15_base_applies_entries_twice_on_the_host_that_is_too_old() -> None:
    def some_old(cluster: PySyncObjCluster, host_id: str, ids: str, **conf: Any) -> BaseHost:
        return (BaseHost if host_id == "c" else Upgraded)(cluster, host_id, ids, **conf)

    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, cls=some_old)
        cluster.elect("a")
        cluster.hosts["a"].setCodeVersion(1)
        cluster.run(0.3)
        for number in range(4):
            cluster.write("a", number)
            cluster.run(0.3)
        assert cluster.values("a") == [0, 1, 2, 3]
        assert len(cluster.values("c")) > len(set(cluster.values("c")))


def test_s15_ours_stops_the_host_that_is_too_old() -> None:
    cluster = QuorateCluster()
    leader = cluster.elect("a")
    cluster.write("a", "before")
    cluster.run(0.3)
    put = commands.put("k/9999", b"newer")
    batch = codec.loads(commands.encode_batch(99, 0, [(1, *commands.open_session(1)), (2, *put)]))
    leader.driver.submit(codec.dumps([COMMAND_VERSION + 1, *batch[1:]]), lambda reason: None)
    cluster.run(0.5)
    assert isinstance(leader.fatal, UnsupportedCommand)
    cluster.isolate("a")
    cluster.let_stand("b")
    cluster.run(3.0)
    assert isinstance(cluster.hosts["b"].fatal, UnsupportedCommand)
    for host_id in "abc":
        host = cluster.hosts[host_id]
        assert cluster.values(host_id) == ["before"]
        assert host.state.applied_index < host.journal.last_index, "nobody steps over the entry"


# --- S16: a flood while a snapshot is made --------------------------------------------------------


def test_s16_base_floods_a_follower_while_a_snapshot_is_made() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, appendEntriesUseBatch=True)
        cluster.elect("a")
        cluster.isolate("c")
        for number in range(20):
            cluster.write("a", number)
        cluster.run(0.5)
        cluster.compact("a")
        cluster.run(0.3)
        cluster.heal("c")
        cluster.hosts["c"].be_patient(clock)
        clock.step = 1e-4
        a: Any = cluster.hosts["a"]
        a._SyncObj__serializer._Serializer__pid = -3  # a fork()ed serializer is still busy
        cluster.sent.clear()
        a.doTick(0)
        for _ in range(3):
            cluster.deliver("a", "c")
            cluster.deliver("c", "a")
            clock.now += 0.2
            a.doTick(0)
        assert sum(target == "c" for _, target, _ in cluster.sent) > 1000


def test_s16_ours_sends_heartbeats_and_nothing_else_meanwhile() -> None:
    cluster = QuorateCluster(trailing_entries=1, compact_slack_entries=1)
    leader = cluster.elect("a")
    cluster.isolate("c")
    for number in range(20):
        cluster.write("a", f"w{number}")
        cluster.run(0.02)
    cluster.compact("a")
    cluster.run(0.5)
    leader.disk.model.latency_min_s = leader.disk.model.latency_max_s = 1.0  # an export takes 1 s
    cluster.let_stand("")
    cluster.heal("c")
    cluster.sent.clear()
    cluster.run(0.8)
    assert leader.node.leadership.wants_snapshot() == ["c"]
    assert sum(target == "c" for _, target, _ in cluster.sent) < 30
    cluster.run(3.0)
    assert cluster.values("c") == cluster.values("a")


# --- S17: a diverged follower and a long backlog --------------------------------------------------


def _long_backlog(cluster: Any) -> tuple[float, float]:
    """(seconds until a caught up, at most 20; megabytes sent to it)"""
    cluster.elect("a")
    cluster.write("a", "base")
    cluster.run(0.5)
    cluster.isolate("a")
    for number in range(5):
        cluster.write("a", f"stale{number}")
    cluster.run(0.1, skip="bc")
    cluster.elect("b", skip="a")
    for number in range(40):
        cluster.write("b", f"{number:03d}" + "y" * 8000)
        cluster.run(0.02, skip="a")
    cluster.run(0.5, skip="a")
    cluster.let_stand("")
    if isinstance(cluster, PySyncObjCluster):
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        a._SyncObj__setState(0)
    cluster.heal("a")
    if isinstance(cluster, PySyncObjCluster):
        node = next(node for node in b.otherNodes if node.id == "a")
        b._SyncObj__raftNextIndex[node] = a.last_index + 1
    cluster.sent.clear()
    seconds = 0.0
    while seconds < 20 and len(cluster.values("a")) < len(cluster.values("b")):
        cluster.run(0.05)
        seconds += 0.05
    sent = sum(len(str(message)) for _, target, message in cluster.sent if target == "a")
    return seconds, sent / 1e6


def test_s17_base_never_repairs_the_follower() -> None:
    with virtual_time() as clock:
        seconds, megabytes = _long_backlog(PySyncObjCluster(clock))
    assert seconds >= 19.9 and megabytes > 20


@pytest.mark.parametrize("append_bytes", [4_000, 64 * 1024])
def test_s17_ours_repairs_it_at_once(append_bytes: int) -> None:
    cluster = QuorateCluster(append_bytes_max=append_bytes)
    seconds, megabytes = _long_backlog(cluster)
    assert seconds < 3 and megabytes < 2
