"""The job commands: order and fairness, waiting lists, bounded work, and malformed commands."""

from __future__ import annotations

from itertools import count
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.errors import UsageError
from quorate.core.machine import commands, limits, ops
from quorate.core.machine.dict_store import DictStore
from quorate.core.machine.jobs import job_commands as jc
from quorate.core.machine.jobs import queue
from quorate.core.machine.jobs.job_rows import EXPIRED, NOT_STARTED, STATUSES
from quorate.core.machine.machine import Machine
from quorate.core.machine.results import MALFORMED
from quorate.core.machine.store import JOBS
from tests.core.machine.harness import World

NOW = 1000
_takers = count(1)


def put(world: World, ids: Any, *, key: str = "", priority: int = 1, expires_ms: int = 0) -> None:
    options = (priority, 0, expires_ms, key, None)
    assert world.do(jc.put("q", NOW, [(id_, b"v", options) for id_ in ids]))[1] == []


def take(world: World, number: int, now_ms: int = NOW, **more: Any) -> list[str]:
    wish = jc.Take(0, number, 500, next(_takers))._replace(**more)
    return world.do(jc.exchange("q", now_ms, [], wish))[2]


def report(world: World, ids: Any, verb: str = "done", said: Any = b"r") -> None:
    reports = [(id_, world.machine.jobs.row("q", id_).token, verb, said) for id_ in ids]
    assert world.do(jc.exchange("q", NOW, reports))[1] == []


def expire(world: World, id_: str) -> None:
    world.do(jc.expire_takes(NOW, [("q", id_, world.machine.jobs.row("q", id_).revision)]))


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


def restart_counting(world: World) -> CountingStore:
    store = world.store = CountingStore(world.image())
    world.machine = Machine(store)
    return store


@pytest.mark.parametrize("is_injected", [False, True])
def test_keys_take_turns(is_injected: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    set_turn = queue.Stage.set_turn

    def stays_first(stage: Any, group: Any, priority: int, *, is_in: bool) -> None:
        if not (is_in and group.turns[priority]):
            set_turn(stage, group, priority, is_in=is_in)

    if is_injected:
        monkeypatch.setattr(queue.Stage, "set_turn", stays_first)
    world = World()
    put(world, names("a", 300), key="a")
    put(world, names("b", 2), key="b")
    put(world, names("c", 3))
    taken = take(world, 4)
    world.restart()
    order = "".join(id_[0] for id_ in taken + take(world, 6))
    assert (order == "abcabcacaa") is not is_injected


def test_no_priority_starves() -> None:
    world = World()
    for priority, prefix in enumerate("hnl"):
        put(world, names(prefix, 100), priority=priority)
    assert "".join(id_[0] for id_ in take(world, 32)) == "hhhhhhhn" * 3 + "hhhhhhln"


def limited_to_one(version: int = commands.KEY_ORDER_VERSION) -> World:
    world = World()
    world.run(commands.tick(1, 1, NOW, 0, version), jc.set_rules("q", {"key_limit": 1}))
    return world


@pytest.mark.parametrize("version", [8, commands.KEY_ORDER_VERSION])
def test_no_priority_of_a_key_starves_under_a_limit(version: int) -> None:
    """Two keys alternate, so one of them is busy at every even pick."""
    world = limited_to_one(version)
    put(world, names("h", 100), key="a", priority=0)
    put(world, ["normal"], key="a")
    put(world, ["low"], key="a", priority=2)
    put(world, names("b", 100), key="b", priority=0)
    taken = take(world, 2)
    for _ in range(70):
        report(world, taken[-2:-1])
        taken += take(world, 1)
        world.restart()
    assert ({"normal", "low"} <= set(taken)) is (version > 8)


@pytest.mark.parametrize("end", ["done", "give up", "cancel"])
def test_a_job_holds_its_key_until_it_ends(end: str) -> None:
    world = limited_to_one()
    put(world, "a", key="k", priority=2)
    report(world, take(world, 1), "fail", "no")
    world.restart()
    put(world, "b", key="k", priority=0)
    put(world, "x", key="other")
    assert take(world, 5) == ["x"]
    world.do(jc.sweep(NOW + 1000))
    assert set(world.machine.jobs.takeable("q", 0)) == {"a"}
    assert take(world, 1, id="b", revision=world.machine.jobs.row("q", "b").revision) == []
    assert take(world, 5) == ["a"]
    if end == "cancel":
        expire(world, "a")
        assert take(world, 5) == []
        world.do(jc.cancel("q", NOW, "a"))
    else:
        report(world, "a", end, b"r" if end == "done" else "no")
    assert take(world, 5) == ["b"]


def test_jobs_from_before_the_switch_hold_their_key_from_their_next_attempt() -> None:
    world = limited_to_one(8)
    put(world, "abc", key="k")
    report(world, take(world, 1), "fail", "no")
    assert take(world, 5) == ["b"]
    assert len(world.do(jc.put("q", NOW, [("a", b"v", None)]))) == 2
    world.restart()
    world.do(commands.tick(1, 1, NOW, 0, commands.KEY_ORDER_VERSION))
    assert world.do(jc.put("q", NOW, [("a", b"v", None)]))[1:] == [[], [0]]
    report(world, "b", "fail", "no")
    assert take(world, 5) == []
    world.do(jc.sweep(NOW + 1000))
    for id_ in "bac":
        assert take(world, 5) == [id_]
        report(world, id_)


def test_startup_and_takes_do_not_read_the_backlog() -> None:
    world = World()
    world.do(jc.set_rules("q", {"key_limit": 1}))
    for key in names("k", 300):
        put(world, names(key, 5), key=key)
    running = take(world, 1000)
    assert len(running) == 300
    put(world, names("z", 1000))
    store = restart_counting(world)
    assert store.read < len(running) * 2 + 20
    store.read = 0
    assert take(world, 2) == names("z", 2)
    assert world.machine.jobs.figures("q", NOW + 2000)["oldest_s"] > 1.9
    assert store.read < 400


def test_a_job_has_one_row_no_event_and_no_value_in_a_session() -> None:
    world, value = World(), b"a value that must be stored once"
    world.do(jc.put("q", NOW, [(id_, value, None) for id_ in names("a", 640)]))
    taken = take(world, 640)
    assert world.machine.entry_events == []
    stored = b"".join(b"".join(table.values()) for table in world.image().values())
    assert stored.count(value) == 640
    report(world, taken)
    assert len(world.image()[JOBS]) == 640 + 10 + 2
    assert world.machine.read_events(1) == ([], world.machine.revision + 1)


def test_a_reader_cannot_change_the_state() -> None:
    world = World()
    world.do(jc.put("q", NOW, [("a", b"v", (1, 0, 0, "", {"c": "x"}))]))
    take(world, 1)
    world.machine.jobs.get("q", "a")[0].carried.clear()
    report(world, "a")
    assert world.machine.jobs.row("q", "a").carried == {"c": "x"}


def test_an_extension_does_not_rewrite_a_large_value() -> None:
    world = World()
    world.do(jc.put("q", NOW, [("a", bytes(1_000_000), None)]))
    report(world, take(world, 1), "extend")
    assert sum(map(len, world.machine._fx.parts)) < 500


def test_one_waiter_is_called_and_the_dead_lose_their_places() -> None:
    world = World()
    for waiter in range(1, 28):
        assert take(world, 2, waiter=waiter) == []

    def called() -> list[int]:
        return [one for one in range(1, 28) if world.machine.jobs.turn("q", 0, one)[0] == 0]

    assert world.machine.jobs.turn("q", 0, 1)[0] is None
    put(world, ["a"])
    assert world.machine._fx.job_changes == {"q": []}
    assert called() == [1]
    assert take(world, 2, waiter=1) == ["a"]
    world.restart()
    put(world, "bcd")
    assert called() == [2, 3]
    wait_s, mark = world.machine.jobs.turn("q", 0, 5)
    assert 0 < wait_s < world.machine.jobs.turn("q", 0, 1)[0] < 0.5
    assert take(world, 1) == ["b"]
    assert world.machine.jobs.turn("q", 0, 5)[1] == mark  # waiter 2 has still not come
    assert take(world, 2, waiter=5, mode=jc.OVERDUE) == ["c", "d"]
    put(world, ["e"])
    assert called() == [2, 3, 4, 5, 6]  # those who are not listed, and the first who is


def test_a_take_whose_answer_was_lost_costs_no_attempt() -> None:
    world = World()
    put(world, "ab")
    assert take(world, 2, taker=7) == ["a", "b"]
    expire(world, "a")
    assert world.machine.jobs.row("q", "a").errors[0].startswith(EXPIRED)
    world.restart()
    assert take(world, 2, taker=7, mode=jc.REPEATED) == ["b"]
    row = world.machine.jobs.row("q", "a")
    assert (row.status, row.due_ms, row.failures, row.deaths) == ("waiting", 0, 0, 0)


def test_a_suspect_is_offered_and_claimed_by_name() -> None:
    world = World()
    world.do(jc.set_rules("q", {"delay_s": 0, "key_limit": 1}))
    put(world, "ab", key="k")
    expire(world, *take(world, 2))
    assert take(world, 2, taker=8, confirm=jc.CONFIRM_SUSPECTS) == ["a"]
    expire(world, "a")
    assert take(world, 2, taker=8, mode=jc.REPEATED) == []
    row = world.machine.jobs.row("q", "a")
    assert (row.failures, row.deaths) == (1, 1)  # the offer neither counted nor refunded
    assert take(world, 1, id="a", revision=row.revision - 1) == []
    assert take(world, 1, id="a", revision=row.revision, confirm=jc.CONFIRM_ALL) == ["a"]
    assert take(world, 1, id="b", revision=world.machine.jobs.row("q", "b").revision) == []
    token = world.machine.jobs.row("q", "a").token
    assert take(world, 1, id="a", revision=token) == ["a"]
    assert take(world, 1, id="a", revision=token) == []
    assert world.machine.jobs.row("q", "a").token == token > row.token


def test_an_expired_job_never_starts_and_can_be_retried() -> None:
    world = World()
    put(world, "abc", expires_ms=100)
    assert take(world, 1, NOW + 99) == ["a"]
    assert take(world, 5, NOW + 100) == []
    assert world.machine._fx.job_changes == {"q": ["b", "c"]}
    assert world.machine.jobs.row("q", "b").errors == [NOT_STARTED]
    assert world.do(jc.retry("q", NOW + 200, "b", "once"))[1] == ""
    assert take(world, 5, NOW + 200) == ["b"]
    assert world.do(jc.retry("q", NOW + 200, "b", "once"))[1] == ""
    assert world.do(jc.retry("q", NOW + 200, "b", "twice"))[1] == "running"


def test_purges_and_sweeps_work_in_batches() -> None:
    world = World()
    put(world, names("a", 1000))
    put(world, names("b", 1000))
    report(world, take(world, 1000))
    late_ms = world.machine.jobs.due_ms() + limits.JOB_WAIT_MS_MAX
    cursor, batches = "", []
    while cursor is not None:
        _, deleted, cursor = world.do(jc.purge("q", NOW, ["waiting"], cursor))
        batches.append(deleted)
    assert batches == [0, 0, 500, 500, 0]
    world.do(jc.sweep(late_ms))
    assert 400 < len(world.machine.jobs.rows("q", "", 2000)) <= 500


def test_an_empty_queue_leaves_only_its_options() -> None:
    world = World()
    world.do(jc.set_rules("q", {"tries": 2}))
    for name in ("q", *names("n", 20)):
        world.run(jc.put(name, NOW, [("a", b"", None)]), jc.cancel(name, NOW, "a"))
    assert world.machine.jobs.queues("n0018", 5) == ["n0019", "q"]
    while (due_ms := world.machine.jobs.due_ms()) is not None:
        world.do(jc.sweep(due_ms))
    world.restart()
    assert world.machine.jobs.queues("", 5) == []
    assert sorted(world.image()[JOBS]) == [b"oq*", b"s"]
    assert world.machine.jobs.rules("q").tries == 2


def test_tokens_grow_across_a_restore() -> None:
    world = World()
    put(world, "a")
    take(world, 1)
    world.restart()
    world.machine.skip_revisions(world.machine.revision, 10**15)
    report(world, "a", "release", 0)
    take(world, 1)
    assert world.machine.jobs.row("q", "a").token > 10**15


def test_the_longest_names_fit_a_stored_key() -> None:
    world = World()
    name, id_ = "q" * limits.JOB_QUEUE_BYTES_MAX, "i" * limits.JOB_ID_BYTES_MAX
    options = (1, 0, limits.JOB_WAIT_MS_MAX, "k" * limits.JOB_KEY_BYTES_MAX, None)
    assert world.do(jc.put(name, limits.JOB_TIME_MS_MAX, [(id_, b"", options)]))[1] == []
    assert max(map(len, world.image()[JOBS])) <= 511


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
        world = World()
        put(world, "ab")
        take(world, 2, taker=1)
        result = world.run(command, *VALID)[0]
        world.restart()
        if result == MALFORMED:
            with pytest.raises(UsageError):
                commands.validate(command)
        else:
            commands.validate(command)


@settings(max_examples=30, deadline=None)
@given(st.lists(st.sampled_from(MUTATED) | st.sampled_from(VALID), min_size=10, max_size=40))
def test_no_sequence_of_odd_commands_stops_the_machine(some: list[jc.Command]) -> None:
    world = World()
    world.run(*some, jc.sweep(limits.JOB_TIME_MS_MAX))
    world.restart()


def test_a_tick_records_the_version_for_ever() -> None:
    world = World()
    world.do(commands.tick(1, 1, NOW, 0))
    assert world.machine.log_version == 0
    world.run(commands.tick(1, 1, NOW, 0, 6), commands.tick(1, 1, NOW, 0))
    assert world.do((ops.TICK, 1, 1, NOW, 0, "7")) == MALFORMED
    world.restart()
    assert world.machine.log_version == 6
