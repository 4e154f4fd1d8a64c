"""S5 to S9: raising while applying, restarts that throw a log away, commit ahead of the log, a
journal without a snapshot, calls that never end.
"""

import shutil
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, ClassVar, cast

from pysyncobj.journal import FileJournal
from pysyncobj.syncobj import replicated

from quorate.core.errors import QuorateError
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.submitter import Submitter
from quorate.core.machine import commands
from quorate.core.machine.results import is_session_expired
from quorate.core.raft.journal_records import KEY
from quorate.core.raft.state import Results
from quorate.core.values import codec
from tests.core.raft.contracts.base import BaseHost, Clock, PySyncObjCluster, virtual_time
from tests.core.raft.contracts.quorate_engine import OurHost, QuorateCluster

# --- S5: raising while applying -------------------------------------------------------------------


class Poisoned(BaseHost):
    """A host with a replicated method that raises."""

    calls: ClassVar[Counter[str]] = Counter()

    @replicated
    def boom(self) -> None:
        Poisoned.calls[self.host_id] += 1
        raise ValueError("poison")


def test_s5a_base_is_wedged_for_ever_by_one_poisonous_command() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, cls=Poisoned)
        cluster.elect("a")
        Poisoned.calls.clear()
        cluster.hosts["a"].boom()  # type: ignore[attr-defined]
        good = cluster.write("a", "good")
        for _ in range(300):
            clock.now += 0.02
            for host in cluster.hosts.values():
                with suppress(ValueError):
                    host.doTick(0)
            for link in list(cluster.queues):
                cluster.deliver(*link)
    assert not good.ended and Poisoned.calls["a"] > 100 and Poisoned.calls["b"] > 100


def test_s5a_ours_answers_poison_and_goes_on() -> None:
    cluster = QuorateCluster()
    leader = cluster.elect("a")
    for poison in (b"", b"\xff\xff", codec.dumps([1, 9, 0, [[2, 10, "", 5, 6, 7]]])):
        leader.driver.submit(poison, lambda reason: None)
    cluster.write("a", "good")
    cluster.run(1.0)
    assert all(cluster.values(host_id) == ["good"] for host_id in "abc")


def test_s5b_base_applies_twice_when_a_callback_raises() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock)
        cluster.elect("a")
        calls = count(1)

        def raising(_: object, __: object) -> None:
            if next(calls) == 1:
                raise RuntimeError("Event loop is closed")

        cluster.hosts["a"].put("once", callback=raising)
        for _ in range(30):
            clock.now += 0.02
            for host in cluster.hosts.values():
                with suppress(RuntimeError):
                    host.doTick(0)
            for link in list(cluster.queues):
                cluster.deliver(*link)
        assert cluster.values("a") == ["once", "once"] and cluster.values("b") == ["once"]


def test_s5b_ours_stops_the_host_and_applies_once() -> None:
    cluster = QuorateCluster()
    leader = cluster.elect("a")

    def raising(index: int) -> None:
        raise RuntimeError("Event loop is closed")

    leader.applied_hook = raising
    cluster.write("a", "once")
    cluster.run(1.0)
    assert isinstance(leader.fatal, RuntimeError)
    leader.applied_hook = None
    cluster.let_stand("b")
    cluster.kill("a")
    cluster.restart("a")
    cluster.run(3.0)
    assert all(cluster.values(host_id) == ["once"] for host_id in "abc")


# --- S6: a restart throws the journal away --------------------------------------------------------


def test_s6_base_deletes_acknowledged_entries_at_a_restart(tmp_path: Path) -> None:
    def files(folder: Path, host_id: str) -> dict[str, Any]:
        return {
            "journalFile": str(folder / f"{host_id}.journal"),
            "fullDumpFile": str(folder / f"{host_id}.dump"),
        }

    class Filed(BaseHost):
        def __init__(self, cluster: PySyncObjCluster, host_id: str, ids: str, **conf: Any) -> None:
            super().__init__(cluster, host_id, ids, **conf, **files(tmp_path, host_id))

    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, cls=Filed)
        cluster.elect("a")
        for number in range(10):
            cluster.write("a", number)
        cluster.run(0.5)
        b: Any = cluster.hosts["b"]
        b._SyncObj__forceLogCompaction = True
        b._SyncObj__tryLogCompaction()  # the dump is there, the journal is not compacted yet
        cluster.isolate("c")
        paid = cluster.write("a", "PAID")
        cluster.tick("a")
        cluster.deliver("a", "b")
        cluster.deliver("b", "a")
        cluster.tick("a")
        before = b.last_index
        b.log.flush()
        copy = tmp_path / "copy"
        copy.mkdir()
        for name in ("b.journal", "b.journal.meta", "b.dump"):
            if (tmp_path / name).exists():
                shutil.copy(tmp_path / name, copy / name)
        again = BaseHost(PySyncObjCluster(clock, "x"), "b", "abc", **files(copy, "b"))
        again.doTick(0)
        assert paid.acked and again.last_index < before


def test_s6_ours_keeps_them_whatever_became_durable_first() -> None:
    cluster = QuorateCluster()
    cluster.elect("a")
    for number in range(10):
        cluster.write("a", f"w{number}")
        cluster.run(0.02)
    b = cluster.hosts["b"]
    b.state.flush(lambda error: None)
    cluster.run(0.3)  # the state is ahead of the journal's base now
    cluster.isolate("c")
    paid = cluster.write("a", "PAID")
    cluster.run(0.2)
    before = b.journal.last_index
    cluster.kill("b")
    b = cluster.restart("b")
    assert paid.acked and b.journal.last_index == before
    cluster.isolate("a")
    cluster.heal("c", "b")
    cluster.elect("b", skip="a")
    cluster.run(1.0, skip="a")
    assert cluster.values("c")[-1] == cluster.values("b")[-1] == "PAID"


# --- S7: the commit index is ahead of the log -----------------------------------------------------


def test_s7_base_commits_alone_after_its_meta_outlived_its_journal(tmp_path: Path) -> None:
    for host_id in "abc":
        journal = FileJournal(str(tmp_path / f"{host_id}.journal"))
        for index, term in ((1, 0), (2, 1), (3, 1)):
            journal.add(b"\x01", index, term)
        journal.setCurrentTerm(1, "a")
        journal.setRaftCommitIndex(8)
        journal.onOneSecondTimer()
        journal._destroy()

    class Filed(BaseHost):
        def __init__(self, cluster: PySyncObjCluster, host_id: str, ids: str, **conf: Any) -> None:
            path = str(tmp_path / f"{host_id}.journal")
            super().__init__(cluster, host_id, ids, **conf, journalFile=path)

    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock, cls=Filed)
        cluster.let_stand("a")
        cluster.tick("a")
        cluster.deliver("a", "b")
        cluster.deliver("b", "a")
        assert cluster.hosts["a"].leads
        cluster.isolate("a")
        alone = cluster.write("a", "alone")
        for _ in range(5):
            cluster.tick("a")
        assert alone.acked


def test_s7_ours_never_commits_beyond_its_log() -> None:
    cluster = QuorateCluster()
    cluster.elect("a")
    cluster.run(0.3)
    for host_id in "abc":
        cluster.kill(host_id)
        log = cluster.hosts[host_id].disk.log
        assert log is not None
        for key in [key for key in log.tables["log"] if key > KEY.pack(2)]:
            del log.tables["log"][key]
        term, vote, _ = codec.loads(log.tables["meta"][b"hard"])
        log.tables["meta"][b"hard"] = codec.dumps([term, vote, 8])
    for host_id in "abc":
        host = cluster.restart(host_id)
        assert host.node.commit_index <= host.journal.last_index
    leader = cluster.elect("a")
    cluster.isolate("a")
    alone = cluster.write("a", "alone")
    cluster.run(0.6, skip="bc")
    assert not alone.acked and leader.node.commit_index < leader.journal.last_index


# --- S8: a journal without a snapshot on disk -----------------------------------------------------


def _alone(clock: Clock, path: str) -> tuple[PySyncObjCluster, BaseHost]:
    cluster = PySyncObjCluster(clock, "a", journalFile=path)
    cluster.hosts["a"].stand()
    return cluster, cluster.hosts["a"]


def test_s8_base_comes_back_empty_after_a_clean_restart(tmp_path: Path) -> None:
    path = str(tmp_path / "a.journal")
    with virtual_time() as clock:
        cluster, host = _alone(clock, path)
        cluster.tick("a", 0.0)
        for number in range(50):
            cluster.write("a", number)
        cluster.run(0.5)
        assert len(host.values) == 50
        host.forceLogCompaction()
        cluster.run(1.5)
        host.log.flush()
        host.log._destroy()
        cluster, host = _alone(clock, path)
        cluster.run(2.0)
        after = cluster.write("a", "after")
        cluster.run(2.0)
        assert host.values == [] and not after.acked


def test_s8_ours_has_everything_after_any_restart() -> None:
    cluster = QuorateCluster("a", trailing_entries=1, compact_slack_entries=1)
    cluster.elect("a")
    for number in range(50):
        cluster.write("a", f"w{number}")
        cluster.run(0.02)
    cluster.compact("a")
    cluster.run(0.5)
    assert cluster.hosts["a"].journal.base_index > 40
    cluster.kill("a")
    cluster.restart("a")
    cluster.run(2.0)
    after = cluster.write("a", "after")
    cluster.run(0.5)
    assert len(cluster.values("a")) == 51 and after.acked


# --- S9: calls that never end ---------------------------------------------------------------------


def test_s9_base_never_answers_a_forwarded_call_whose_request_or_reply_was_lost() -> None:
    with virtual_time() as clock:
        cluster = PySyncObjCluster(clock)
        cluster.elect("a")
        request = cluster.write("b", "x")
        cluster.tick("b")
        _lose(cluster, "b", "a")
        cluster.run(30.0)
        reply = cluster.write("b", "y")
        cluster.tick("b")
        cluster.deliver("b", "a")
        cluster.tick("a")
        _lose(cluster, "b", "a")
        cluster.run(30.0)
        assert not request.ended and not reply.ended
        assert "y" in cluster.values("b")


def _lose(cluster: Any, one: str, other: str) -> None:
    """What is on the way is lost with the connection, which comes back."""
    cluster.isolate(one, other)
    cluster.heal(one, other)


class Answer:
    """What a caller waits for: a future without an event loop."""

    def __init__(self) -> None:
        self.result: Any = None
        self.error: QuorateError | None = None

    def done(self) -> bool:
        return self.result is not None or self.error is not None

    def set_result(self, result: Any, /) -> None:
        self.result = result

    def set_exception(self, exception: Any, /) -> None:
        self.error = exception


def _caller(host: OurHost) -> Callable[[str], Answer]:
    """Writes a key through the product's own submitter, with 4 s for each call."""
    incarnation = host.incarnation
    assert incarnation is not None
    submitter = Submitter(
        driver=host.driver,
        encode=lambda session, ack_low, batch, _: commands.encode_batch(session, ack_low, batch),
        open_command=lambda session: commands.open_session(host.state.applied_index),
        is_session_expired=is_session_expired,
        new_session_id=count(1).__next__,
        clock=incarnation,
        scheduler=incarnation,
        deadlines=Deadlines(incarnation, incarnation),
        make_future=cast(Any, Answer),
    )
    submitter.on_leader_change(host.node.leader)

    def on_applied(index: int, term: int, results: Results) -> None:
        submitter.on_applied(index, term, results)

    host.on_applied = on_applied  # type: ignore[method-assign]

    def put(key: str) -> Answer:
        return cast(Any, submitter.submit_nowait(commands.put(key, b"x"), 10, 4.0).waiter)

    return put


def test_s9_ours_ends_every_call_and_applies_it_once() -> None:
    cluster = QuorateCluster()
    cluster.elect("a")
    host = cluster.hosts["b"]
    put = _caller(host)
    request = put("w/1")
    cluster.tick("b")
    assert cluster.queues[("b", "a")]
    _lose(cluster, "b", "a")
    cluster.run(3.0)
    reply = put("w/2")
    cluster.tick("b")
    cluster.deliver("b", "a")
    cluster.tick("a")
    _lose(cluster, "b", "a")
    cluster.run(3.0)
    assert request.result is not None and reply.result is not None
    records = host.state.machine.kv_range(prefix="w/")
    assert [record.version for record in records] == [1, 1]
    cluster.isolate("b")
    lonely = put("w/3")
    cluster.run(4.5)
    assert lonely.error is not None and lonely.error.outcome != "applied"
