"""The job commands: order and fairness, waiting lists, bounded work, and malformed commands."""

from functools import partial
from itertools import count
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.errors import UsageError
from quorate.core.machine import commands, limits, ops
from quorate.core.machine.jobs import job_commands as jc
from quorate.core.machine.jobs import queue, table
from quorate.core.machine.jobs.job_rows import EXPIRED, NOT_STARTED, STATUSES
from quorate.core.machine.machine import Machine
from quorate.core.machine.results import MALFORMED
from quorate.core.machine.store import JOBS
from tests.core.machine.dict_store import DictStore
from tests.core.machine.harness import MachineHarness

pytestmark = pytest.mark.slow

NOW = 1000
_takers = count(1)


def put(
    harness: MachineHarness, ids: Any, *, key: str = "", priority: int = 1, expires_ms: int = 0
) -> None:
    options = (priority, 0, expires_ms, key, None)
    assert harness.do(jc.put("q", NOW, [(id_, b"v", options) for id_ in ids]))[1] == []


def take(harness: MachineHarness, number: int, now_ms: int = NOW, **more: Any) -> list[str]:
    wish = jc.Take(0, number, 500, next(_takers))._replace(**more)
    return harness.do(jc.exchange("q", now_ms, [], wish))[2]


def report(harness: MachineHarness, ids: Any, verb: str = "done", said: Any = b"r") -> None:
    reports = [(id_, harness.machine.jobs.row("q", id_).token, verb, said) for id_ in ids]
    assert harness.do(jc.exchange("q", NOW, reports))[1] == []


def expire(harness: MachineHarness, id_: str) -> None:
    harness.do(jc.expire_takes(NOW, [("q", id_, harness.machine.jobs.row("q", id_).revision)]))


def names(prefix: str, number: int) -> list[str]:
    return [f"{prefix}{at:04}" for at in range(number)]


class CountingStore(DictStore):
    read = 0

    def get(self, table: str, key: bytes) -> bytes | None:
        self.read += 1
        return super().get(table, key)

    def scan(self, *args: Any, **options: Any) -> list[tuple[bytes, bytes]]:
        rows = super().scan(*args, **options)
        self.read += len(rows)
        return rows


def restart_counting(harness: MachineHarness) -> CountingStore:
    store = harness.store = CountingStore(harness.image())
    harness.machine = Machine(store)
    return store


@pytest.mark.parametrize("is_injected", [False, True])
def test_keys_take_turns(is_injected: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    set_turn = queue.Stage.set_turn

    def stays_first(stage: Any, group: Any, priority: int, *, is_in: bool) -> None:
        if not (is_in and group.turns[priority]):
            set_turn(stage, group, priority, is_in=is_in)

    if is_injected:
        monkeypatch.setattr(queue.Stage, "set_turn", stays_first)
    harness = MachineHarness()
    put(harness, names("a", 300), key="a")
    put(harness, names("b", 2), key="b")
    put(harness, names("c", 3))
    taken = take(harness, 4)
    harness.restart()
    order = "".join(id_[0] for id_ in taken + take(harness, 6))
    assert (order == "abcabcacaa") is not is_injected


def test_no_priority_starves() -> None:
    harness = MachineHarness()
    for priority, prefix in enumerate("hnl"):
        put(harness, names(prefix, 100), priority=priority)
    assert "".join(id_[0] for id_ in take(harness, 32)) == "hhhhhhhn" * 3 + "hhhhhhln"


def limited_to_one(version: int = commands.KEY_ORDER_VERSION) -> MachineHarness:
    harness = MachineHarness()
    harness.run(commands.tick(1, 1, NOW, 0, version), jc.set_rules("q", {"key_limit": 1}))
    return harness


@pytest.mark.parametrize("version", [8, commands.KEY_ORDER_VERSION])
def test_no_priority_of_a_key_starves_under_a_limit(version: int) -> None:
    """Two keys alternate, so one of them is busy at every even pick."""
    harness = limited_to_one(version)
    put(harness, names("h", 100), key="a", priority=0)
    put(harness, ["normal"], key="a")
    put(harness, ["low"], key="a", priority=2)
    put(harness, names("b", 100), key="b", priority=0)
    taken = take(harness, 2)
    for _ in range(70):
        report(harness, taken[-2:-1])
        taken += take(harness, 1)
        harness.restart()
    assert ({"normal", "low"} <= set(taken)) is (version > 8)


@pytest.mark.parametrize("end", ["done", "give up", "cancel"])
def test_a_job_holds_its_key_until_it_ends(end: str) -> None:
    harness = limited_to_one()
    put(harness, "a", key="k", priority=2)
    report(harness, take(harness, 1), "fail", "no")
    harness.restart()
    put(harness, "b", key="k", priority=0)
    put(harness, "x", key="other")
    assert take(harness, 5) == ["x"]
    harness.do(jc.sweep(NOW + 1000))
    assert harness.machine.jobs.ready("q") == {0: 1}
    assert take(harness, 1, id="b", revision=harness.machine.jobs.row("q", "b").revision) == []
    assert take(harness, 5) == ["a"]
    if end == "cancel":
        expire(harness, "a")
        assert take(harness, 5) == []
        harness.do(jc.cancel("q", NOW, "a"))
    else:
        report(harness, "a", end, b"r" if end == "done" else "no")
    assert take(harness, 5) == ["b"]


def test_jobs_from_before_the_switch_hold_their_key_from_their_next_attempt() -> None:
    harness = limited_to_one(8)
    put(harness, "abc", key="k")
    report(harness, take(harness, 1), "fail", "no")
    assert take(harness, 5) == ["b"]
    assert len(harness.do(jc.put("q", NOW, [("a", b"v", None)]))) == 2
    harness.restart()
    harness.do(commands.tick(1, 1, NOW, 0, commands.KEY_ORDER_VERSION))
    assert harness.do(jc.put("q", NOW, [("a", b"v", None)]))[1:] == [[], [0]]
    report(harness, "b", "fail", "no")
    assert take(harness, 5) == []
    harness.do(jc.sweep(NOW + 1000))
    for id_ in "bac":
        assert take(harness, 5) == [id_]
        report(harness, id_)


def test_startup_and_takes_do_not_read_the_backlog() -> None:
    harness = MachineHarness()
    harness.do(jc.set_rules("q", {"key_limit": 1}))
    for key in names("k", 300):
        put(harness, names(key, 5), key=key)
    running = take(harness, 1000)
    assert len(running) == 300
    put(harness, names("z", 1000))
    store = restart_counting(harness)
    assert store.read < len(running) * 2 + 20
    store.read = 0
    assert take(harness, 2) == names("z", 2)
    assert harness.machine.jobs.figures("q", NOW + 2000)["oldest_s"] > 1.9
    assert store.read < 400


def test_a_job_has_one_row_no_event_and_no_value_in_a_session() -> None:
    harness, value = MachineHarness(), b"a value that must be stored once"
    harness.do(jc.put("q", NOW, [(id_, value, None) for id_ in names("a", 640)]))
    taken = take(harness, 640)
    assert harness.machine.entry_events == []
    stored = b"".join(b"".join(table.values()) for table in harness.image().values())
    assert stored.count(value) == 640
    report(harness, taken)
    assert len(harness.image()[JOBS]) == 640 + 10 + 2
    assert harness.machine.read_events(1) == ([], harness.machine.revision + 1)


def test_a_reader_cannot_change_the_state() -> None:
    harness = MachineHarness()
    harness.do(jc.put("q", NOW, [("a", b"v", (1, 0, 0, "", {"c": "x"}))]))
    take(harness, 1)
    harness.machine.jobs.get("q", "a")[0].carried.clear()
    report(harness, "a")
    assert harness.machine.jobs.row("q", "a").carried == {"c": "x"}


def test_an_extension_does_not_rewrite_a_large_value() -> None:
    harness = MachineHarness()
    harness.do(jc.put("q", NOW, [("a", bytes(1_000_000), None)]))
    report(harness, take(harness, 1), "extend")
    assert sum(map(len, harness.machine._fx.parts)) < 500


def test_one_waiter_is_called_and_the_dead_lose_their_places() -> None:
    harness = MachineHarness()
    for waiter in range(1, 28):
        assert take(harness, 2, waiter=waiter) == []

    def called() -> list[int]:
        return [one for one in range(1, 28) if harness.machine.jobs.turn("q", 0, one)[0] == 0]

    assert harness.machine.jobs.turn("q", 0, 1)[0] is None
    put(harness, ["a"])
    assert harness.machine._fx.job_changes == {"q": []}
    assert called() == [1]
    assert take(harness, 2, waiter=1) == ["a"]
    harness.restart()
    put(harness, "bcd")
    assert called() == [2, 3]
    wait_s, mark = harness.machine.jobs.turn("q", 0, 5)
    assert 0 < wait_s < harness.machine.jobs.turn("q", 0, 1)[0] < 0.5
    assert take(harness, 1) == ["b"]
    assert harness.machine.jobs.turn("q", 0, 5)[1] == mark  # waiter 2 has still not come
    assert take(harness, 2, waiter=5, mode=jc.OVERDUE) == ["c", "d"]
    put(harness, ["e"])
    assert called() == [2, 3, 4, 5, 6]  # those who are not listed, and the first who is


def test_a_take_whose_answer_was_lost_costs_no_attempt() -> None:
    harness = MachineHarness()
    put(harness, "ab")
    assert take(harness, 2, taker=7) == ["a", "b"]
    expire(harness, "a")
    assert harness.machine.jobs.row("q", "a").errors[0].startswith(EXPIRED)
    harness.restart()
    assert take(harness, 2, taker=7, mode=jc.REPEATED) == ["b"]
    row = harness.machine.jobs.row("q", "a")
    assert (row.status, row.due_ms, row.failures, row.deaths) == ("waiting", 0, 0, 0)


def test_a_suspect_is_offered_and_claimed_by_name() -> None:
    harness = MachineHarness()
    harness.do(jc.set_rules("q", {"delay_s": 0, "key_limit": 1}))
    put(harness, "ab", key="k")
    expire(harness, *take(harness, 2))
    assert take(harness, 2, taker=8, confirm=jc.CONFIRM_SUSPECTS) == ["a"]
    expire(harness, "a")
    assert take(harness, 2, taker=8, mode=jc.REPEATED) == []
    row = harness.machine.jobs.row("q", "a")
    assert (row.failures, row.deaths) == (1, 1)  # the offer neither counted nor refunded
    assert take(harness, 1, id="a", revision=row.revision - 1) == []
    assert take(harness, 1, id="a", revision=row.revision, confirm=jc.CONFIRM_ALL) == ["a"]
    assert take(harness, 1, id="b", revision=harness.machine.jobs.row("q", "b").revision) == []
    token = harness.machine.jobs.row("q", "a").token
    assert take(harness, 1, id="a", revision=token) == ["a"]
    assert take(harness, 1, id="a", revision=token) == []
    assert harness.machine.jobs.row("q", "a").token == token > row.token


def test_an_expired_job_never_starts_and_can_be_retried() -> None:
    harness = MachineHarness()
    put(harness, "abc", expires_ms=100)
    assert take(harness, 1, NOW + 99) == ["a"]
    assert take(harness, 5, NOW + 100) == []
    assert harness.machine._fx.job_changes == {"q": ["b", "c"]}
    assert harness.machine.jobs.row("q", "b").errors == [NOT_STARTED]
    assert harness.do(jc.retry("q", NOW + 200, "b", "once"))[1] == ""
    assert take(harness, 5, NOW + 200) == ["b"]
    assert harness.do(jc.retry("q", NOW + 200, "b", "once"))[1] == ""
    assert harness.do(jc.retry("q", NOW + 200, "b", "twice"))[1] == "running"


def test_purges_and_sweeps_work_in_batches() -> None:
    harness = MachineHarness()
    put(harness, names("a", 1000))
    put(harness, names("b", 1000))
    report(harness, take(harness, 1000))
    late_ms = harness.machine.jobs.due_ms() + limits.JOB_WAIT_MS_MAX
    cursor, batches = "", []
    while cursor is not None:
        _, deleted, cursor = harness.do(jc.purge("q", NOW, ["waiting"], cursor))
        batches.append(deleted)
    assert batches == [0, 0, 500, 500, 0]
    harness.do(jc.sweep(late_ms))
    assert 400 < len(harness.machine.jobs.rows("q", "", 2000)) <= 500


def test_an_empty_queue_leaves_only_its_options() -> None:
    harness = MachineHarness()
    harness.do(jc.set_rules("q", {"tries": 2}))
    for name in ("q", *names("n", 20)):
        harness.run(jc.put(name, NOW, [("a", b"", None)]), jc.cancel(name, NOW, "a"))
    assert harness.machine.jobs.queues("n0018", 5) == ["n0019", "q"]
    while (due_ms := harness.machine.jobs.due_ms()) is not None:
        harness.do(jc.sweep(due_ms))
    harness.restart()
    assert harness.machine.jobs.queues("", 5) == []
    assert sorted(harness.image()[JOBS]) == [b"oq*", b"s"]
    assert harness.machine.jobs.rules("q").tries == 2


def test_tokens_grow_across_a_restore() -> None:
    harness = MachineHarness()
    put(harness, "a")
    take(harness, 1)
    harness.restart()
    harness.machine.skip_revisions(harness.machine.revision, 10**15)
    report(harness, "a", "release", 0)
    take(harness, 1)
    assert harness.machine.jobs.row("q", "a").token > 10**15


def test_the_longest_names_fit_a_stored_key() -> None:
    harness = MachineHarness()
    name, id_ = "q" * limits.JOB_QUEUE_BYTES_MAX, "i" * limits.JOB_ID_BYTES_MAX
    options = (1, 0, limits.JOB_WAIT_MS_MAX, "k" * limits.JOB_KEY_BYTES_MAX, None)
    assert harness.do(jc.put(name, limits.JOB_TIME_MS_MAX, [(id_, b"", options)]))[1] == []
    assert max(map(len, harness.image()[JOBS])) <= 511


VALID = (
    jc.put("q", NOW, [("c", b"v", (0, 5, 5, "k", {"c": "x"})), ("d", b"v", None)]),
    jc.exchange(
        *("q", NOW),
        [("a", 2, "extend", None), ("a", 2, "release", 1), ("b", 2, "fail", "why")],
        jc.Take(0, 1, 500, 9, 1, 1, 0, 0, "", 0),
    ),
    jc.exchange("q", NOW, [("a", 2, "done", b"r")], jc.Take(0, 1, 500, 9, id="b", revision=2)),
    jc.retry("q", NOW, "a", "r"),
    jc.cancel("q", NOW, "a"),
    jc.set_rules("q", {"tries": 2, "ttl_s": 1, "stages": [[1, 0, 0]], "stages_on": [""], "on": ""}),
    jc.purge("q", NOW, STATUSES, "", True),
    jc.sweep(NOW),
    jc.expire_takes(NOW, [("q", "a", 2)]),
)
ODD = (
    None,
    True,
    -1,
    0,
    2**63 - 1,
    2**64,
    0.5,
    float("nan"),
    "",
    "*",
    "x" * 300,
    b"",
    [],
    {},
    [[]],
)


def variants(value: Any) -> Any:
    """Yield the value with each of its parts replaced by each odd value, or left out."""
    yield from ODD
    if isinstance(value, dict):
        for key, part in value.items():
            yield from ({**value, key: other} for other in variants(part))
    elif isinstance(value, list | tuple):
        for at, part in enumerate(value):
            yield [*value[:at], *value[at + 1 :]]
            yield from ([*value[:at], other, *value[at + 1 :]] for other in variants(part))


MUTATED = [
    (command[0], *arguments)
    for command in VALID
    for arguments in variants(command[1:])
    if isinstance(arguments, list)
]


def test_a_command_is_malformed_exactly_if_validation_refuses_it() -> None:
    for command in MUTATED:
        harness = MachineHarness()
        put(harness, "ab")
        take(harness, 2, taker=1)
        result = harness.run(command, *VALID)[0]
        harness.restart()
        if result == MALFORMED:
            with pytest.raises(UsageError):
                commands.validate(command)
        else:
            commands.validate(command)


@settings(max_examples=30, deadline=None)
@given(st.lists(st.sampled_from(MUTATED) | st.sampled_from(VALID), min_size=10, max_size=40))
def test_no_sequence_of_odd_commands_stops_the_machine(some: list[jc.Command]) -> None:
    harness = MachineHarness()
    harness.run(*some, jc.sweep(limits.JOB_TIME_MS_MAX))
    harness.restart()


def test_a_tick_records_the_version_for_ever() -> None:
    harness = MachineHarness()
    harness.do(commands.tick(1, 1, NOW, 0))
    assert harness.machine.log_version == 0
    harness.run(commands.tick(1, 1, NOW, 0, 6), commands.tick(1, 1, NOW, 0))
    assert harness.do((ops.TICK, 1, 1, NOW, 0, "7")) == MALFORMED
    harness.restart()
    assert harness.machine.log_version == 6


@pytest.mark.parametrize(("finished", "expected"), [("", 3), ("a", 3), ("ab", 6)])
def test_a_take_with_several_reports_is_not_cut_to_a_share(finished: str, expected: int) -> None:
    harness = MachineHarness()
    harness.do(commands.tick(1, 1, NOW, 0, commands.SHARED_BATCH_VERSION))
    put(harness, "ab")
    assert take(harness, 8, waiter=1) == ["a", "b"]
    assert take(harness, 8, waiter=2) == []
    put(harness, names("new", 6))
    reports = [(id_, harness.machine.jobs.row("q", id_).token, "done", b"r") for id_ in finished]
    request = jc.Take(0, 6, 500, next(_takers), waiter=1)
    assert len(harness.do(jc.exchange("q", NOW, reports, request))[2]) == expected


@pytest.mark.parametrize("extra", [(False,), (1,), (True, True)])
def test_a_put_with_an_invalid_trailing_field_is_malformed(extra: tuple[object, ...]) -> None:
    assert MachineHarness().do((*jc.put("q", NOW, [("a", b"v", None)]), *extra)) == MALFORMED


def test_few_finished_jobs_stay_decoded():
    harness, ids = MachineHarness(), [f"j{n:03}" for n in range(3 * table.RECENT_DONE_JOBS_MAX)]
    put(harness, [*ids, "waiting"])
    report(harness, take(harness, len(ids)))
    jobs = harness.machine.jobs
    kept = [*ids[-table.RECENT_DONE_JOBS_MAX :], "waiting"]
    assert sorted(jobs._table.recent) == [("q", id_) for id_ in kept]
    assert {(row.status, value) for row, value in map(partial(jobs.get, "q"), ids)} == {
        ("done", b"r")
    }


@pytest.mark.parametrize("version", [11, 12])
def test_a_worker_that_returns_through_another_host_gets_the_job_of_its_lost_offer(version):
    """Another host has withdrawn its take meanwhile. Version 11 left the job until its TTL."""
    harness = MachineHarness()
    harness.do(commands.tick(1, 1, NOW, 0, version))

    def standing_take(host, waiter=7):
        terms = jc.Take(0, 8, 10_000, next(_takers), process=4, waiter=waiter)
        return harness.do(jc.exchange("q", NOW, [], terms, host))[2]

    assert standing_take("dead/1") == []
    put(harness, ["lost"])
    harness.do(jc.exchange("q", NOW, [], jc.Take(0, 0, 1, next(_takers), waiter=7)))
    assert standing_take("b/1", waiter=11) == []
    put(harness, ["next"])
    assert harness.machine.jobs.waiters("q", 0)[11].offered == ["next"]
    assert standing_take("b/1") == ["lost"] * (version == 12)
