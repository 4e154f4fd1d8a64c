"""Jobs that earlier releases stored as keys move to the table `jobs` while their queue works."""

from typing import Any

import pytest

from quorate.core.machine import commands as c
from quorate.core.machine import limits
from quorate.core.machine.jobs import job_commands as jc
from quorate.core.machine.jobs import migration as old
from quorate.core.machine.jobs.job_rows import STATUSES, JobRow
from quorate.core.machine.jobs.jobs import JobApplier
from quorate.core.machine.results import JOBS_MOVED
from quorate.core.machine.store import JOBS
from quorate.core.values import codec
from tests.core.machine.harness import MachineHarness
from tests.inspection import kv_count

NOW = 5000
FIELDS = (13, 14, 20)
"""The lengths that a stored row has had."""


def old_put(id_: str, row: JobRow, fields: int = 20, value: bytes = b"") -> c.Command:
    """The transaction with which an earlier release creates a job in this state."""
    key, one = f"q*{id_}", codec.dumps(None)
    then = [
        c.put(key, codec.dumps(list(row[:fields])), ns=old.JOBS),
        c.put(key, value or id_.encode(), ns=old.VALUES),
        c.put("q*put", one, ns=old.COUNTS),
    ]
    due = f"{row.due_ms:014x}*{key}"
    if row.status == "running":
        then.append(c.put(key, codec.dumps(row.ttl_ms), ns=old.TAKEN))
    elif row.status == "done":
        then += [c.put(due, one, ns=old.DONE), c.put("q*left", one, ns=old.COUNTS)]
    elif row.status == "failed":
        then.append(c.put("q*aside", one, ns=old.COUNTS))
    elif row.due_ms:
        then += [c.put(due, one, ns=old.LATER), c.put(due, one, ns=old.DELAYED)]
    else:
        lane = f"q*{row.stage:02x}{row.priority}"
        then.append(c.put(f"{lane}*{row.at_us:016x}*{id_}", one, ns=old.READY))
    return c.txn([c.compare(key, "mod", "=", 0, old.JOBS)], then)


def old_world(ready: int = 3) -> MachineHarness:
    harness = MachineHarness()
    harness.do(c.put("q", codec.dumps([2, 0.1, 10.0, 60.0, 10_000, []]), ns=old.QUEUES))
    harness.do(c.put("unused", codec.dumps([5, 0.1, 10.0, 3600.0, 1_000_000, []]), ns=old.QUEUES))
    harness.run(*(old_put(f"r{999 - at}", JobRow(1, at), FIELDS[at % 3]) for at in range(ready)))
    harness.run(
        old_put("running", JobRow(1, 1, {"c": "x"}, "running", token=3, taker=7, ttl_ms=500)),
        old_put("delayed", JobRow(0, 1, due_ms=NOW + 100), value=bytes(5000)),
        old_put("done", JobRow(1, 1, None, "done", NOW + 200, token=2, accepted=[2])),
        old_put("failed", JobRow(1, 1, None, "failed", failures=2, errors=["a", "b"])),
    )
    return harness


def seen(harness: MachineHarness) -> Any:
    jobs = harness.machine.jobs
    listed = jobs.rows("q", "", 2000)
    figures = {**jobs.figures("q", NOW), "oldest_s": None}
    values = [jobs.get("q", id_) for id_, _ in listed]
    return listed, values, figures, codec.dumps(list(jobs.rules("q"))), jobs.queues("", 9)


def finish(harness: MachineHarness) -> int:
    sweeps = 0
    while harness.machine.jobs.due_ms() == 0:
        harness.do(jc.sweep(NOW))
        sweeps += 1
    return sweeps


def test_readers_see_the_same_jobs_before_during_and_after_the_move() -> None:
    harness = old_world(300)
    before, sweeps = seen(harness), 0
    assert (len(before[0]), before[2]["depth"], before[2]["failed"]) == (304, 302, 1)
    while harness.machine.jobs.due_ms() == 0:
        harness.do(jc.sweep(NOW))
        assert len(harness.machine.entry_events) <= 8 * 3 * limits.JOBS_MOVED_MAX
        harness.restart()
        assert seen(harness) == before
        sweeps += 1
    assert sweeps == 2
    assert kv_count(harness.machine) == 0
    assert b"ounused*" not in harness.image()[JOBS]
    assert harness.machine.jobs.due_ms() == NOW + 100
    harness.do(jc.sweep(NOW + 200))
    assert harness.machine.jobs.row("q", "done") is None
    taken = harness.do(jc.exchange("q", NOW, [], jc.Take(0, 1000, 500, 1)))[2]
    assert taken == ["delayed", *(f"r{999 - at}" for at in range(300))]


def test_a_running_job_keeps_its_token_and_the_next_token_is_higher() -> None:
    harness = old_world()
    again = jc.Take(0, 1, 500, 7, mode=jc.REPEATED, id="running")
    assert harness.do(jc.exchange("q", NOW, [], again))[2] == ["running"]
    reports = [("done", 2, "done", b""), ("running", 3, "extend", None), ("r999", 3, "done", b"")]
    assert harness.do(jc.exchange("q", NOW, reports))[1] == [2]
    harness.do(jc.exchange("q", NOW, [("running", 3, "release", 0)]))
    finish(harness)
    revision, _, taken = harness.do(jc.exchange("q", NOW, [], jc.Take(0, 9, 500, 8)))
    assert sorted(taken) == ["r997", "r998", "r999", "running"]
    assert harness.machine.jobs.row("q", "running").token == revision > 3


@pytest.mark.parametrize("is_injected", [False, True])
def test_a_late_transaction_neither_loses_nor_duplicates_a_job(
    is_injected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if is_injected:
        monkeypatch.setattr(JobApplier, "guarding", lambda _, run: run)
    harness = old_world()
    harness.do(c.tick(1, 1, NOW, 0, 6))
    assert harness.do(old_put("early", JobRow(1, 9)))[1] is True
    harness.do(jc.put("q", NOW, [("early", b"second", None), ("new", b"", None)]))
    finish(harness)
    harness.restart()
    assert harness.machine.jobs.get("q", "early")[1] == b"early"
    assert harness.machine.jobs.figures("q", NOW)["put_total"] == 9
    answers = harness.run(old_put("late", JobRow(1, 9)), old_put("early", JobRow(1, 9)))
    assert (answers == [JOBS_MOVED] * 2) is not is_injected


def test_a_deleted_queue_does_not_come_back_from_the_old_rows() -> None:
    harness, cursor = old_world(400), ""
    while cursor is not None:
        cursor = harness.do(jc.purge("q", NOW, STATUSES, cursor, delete=True))[2]
    harness.restart()
    assert seen(harness)[0] == []
    assert (harness.machine.jobs.rules("q").tries, harness.machine.jobs.queues("", 9)) == (
        5,
        ["unused"],
    )


def test_large_values_move_a_few_at_a_time() -> None:
    harness = old_world(0)
    harness.run(*(old_put(f"r{at}", JobRow(1, at), value=bytes(1_000_000)) for at in range(12)))
    assert finish(harness) == 3


@pytest.mark.parametrize(
    "data",
    [b"\xff", *map(codec.dumps, (5, {}, [], [9, 1], [1, -1], [1, 0.5], [1, 1, None, "odd"]))],
)
def test_a_row_that_no_release_wrote_becomes_a_failed_job(data: bytes) -> None:
    harness = MachineHarness()
    keys = ("q*a", "q", "*", "x" * 400 + "*a")
    harness.run(*(c.put(key, data, ns=ns) for ns in old.NAMESPACES for key in keys))
    finish(harness)
    harness.restart()
    assert kv_count(harness.machine) == 0
    assert harness.machine.jobs.row("q", "a").errors == [old.UNREADABLE]
