"""The actions that result from an agent's health checks."""

import sys
from typing import Any

import pytest

from quorate.core.errors import CorruptStorage
from quorate.hosts.agents.activation.cpu_meter import CpuMeter
from quorate.hosts.agents.health import state_copies
from quorate.hosts.agents.health.memory import weigh
from quorate.hosts.agents.health.rules import (
    CLEAN_AGAIN_S,
    STUCK_CHECKS,
    THROTTLE_LONGEST_S,
    HealthHistory,
    HealthSample,
    RemedyAction,
    evaluate,
)
from quorate.hosts.agents.health.state_copies import Row, StateCopy

MB = 1024 * 1024


class Watch:
    """Checks one agent once a second."""

    def __init__(self) -> None:
        self.history = HealthHistory()
        self.at = 100.0
        self.turns = 0

    def check(self, times: int = 1, **seen: Any) -> list[tuple[str, float]]:
        """The (remedy, throttle) of each action that this many checks produce."""
        actions: list[RemedyAction] = []
        for _ in range(times):
            self.at += 1.0
            self.turns += 1
            given: dict[str, Any] = {
                "at": self.at,
                "late": False,
                "lag_s": 0.0,
                "turns": self.turns,
                "queued": 0,
                "running_s": 0.0,
                "turn_limit_s": 30.0,
                "may_run": True,
                "busy_ratio": 0.0,
                "used_bytes": 0,
                "allowed_bytes": 10 * MB,
                "corrupt": "",
                **seen,
            }
            actions += evaluate(self.history, HealthSample(**given))
        return [(action.remedy, action.throttle_s) for action in actions]


# --- memory ---------------------------------------------------------------------------------------


def test_an_agent_that_uses_too_much_is_asked_to_clean_up_and_not_at_every_look() -> None:
    watch = Watch()
    assert watch.check(5, used_bytes=8 * MB) == []
    assert watch.check(20, used_bytes=9 * MB) == [("clean_up", 0.0)]
    assert watch.history.findings == ["high_memory"]
    assert watch.check(used_bytes=int(8.5 * MB)) == [] and watch.history.findings == ["high_memory"]
    assert watch.check(used_bytes=7 * MB) == [] and watch.history.findings == []
    assert watch.check(used_bytes=9 * MB) == [("clean_up", 0.0)]


def test_an_agent_that_goes_up_and_down_around_the_line_is_cleaned_once() -> None:
    watch = Watch()
    actions = [watch.check(used_bytes=(9 if n % 2 else 8.5) * MB) for n in range(20)]
    assert sum(map(len, actions)) == 1


def test_an_agent_that_stays_above_its_memory_limit_is_restarted() -> None:
    watch = Watch()
    seconds = int(CLEAN_AGAIN_S)
    actions = watch.check(4 * seconds, used_bytes=12 * MB)
    assert [remedy for remedy, _ in actions] == ["clean_up"] * 3 + ["restart"]
    assert watch.check(4 * seconds, used_bytes=int(9.5 * MB), allowed_bytes=10 * MB)
    assert "restart" not in [r for r, _ in watch.check(10 * seconds, used_bytes=int(9.5 * MB))]


# --- the loop's time ------------------------------------------------------------------------------


def test_an_agent_that_delays_others_is_throttled_progressively_and_released() -> None:
    watch = Watch()
    hog = {"busy_ratio": 0.9, "lag_s": 0.2}
    assert watch.check(2, **hog) == []
    assert watch.check(1, **hog) == [("throttle", 0.02)]
    assert watch.check(6, **hog) == [("throttle", 0.04), ("throttle", 0.08)]
    assert watch.check(100, **hog)[-1] == ("throttle", THROTTLE_LONGEST_S)
    assert watch.history.findings == ["high_cpu"]
    assert watch.check(20, busy_ratio=0.4) == []  # neither high nor fine: it stays
    assert watch.check(3, busy_ratio=0.1) == [("throttle", THROTTLE_LONGEST_S / 2)]
    assert watch.check(100, busy_ratio=0.1)[-1] == ("throttle", 0.0)
    assert watch.history.findings == []


def test_a_busy_agent_on_an_idle_host_is_not_throttled() -> None:
    assert Watch().check(100, busy_ratio=1.0, lag_s=0.01) == []


def test_a_short_burst_is_no_finding() -> None:
    watch = Watch()
    for _ in range(20):
        assert watch.check(2, busy_ratio=0.9, lag_s=0.2) == []
        assert watch.check(1) == []


# --- answering ------------------------------------------------------------------------------------


def test_a_turn_that_does_not_end_though_interrupted() -> None:
    watch = Watch()
    assert watch.check(1, running_s=34.0) == []
    assert watch.check(1, running_s=36.0) == []
    assert watch.check(1, running_s=37.0) == [("restart", 0.0)]
    assert Watch().check(100, running_s=1e6, turn_limit_s=None) == []


def test_a_mailbox_that_does_not_move() -> None:
    watch = Watch()
    stuck: dict[str, Any] = {"queued": 3, "turns": 7}
    assert watch.check(STUCK_CHECKS, **stuck) == []
    assert watch.check(1, **stuck) == [("restart", 0.0)]
    assert Watch().check(100, **{**stuck, "may_run": False}) == []
    assert Watch().check(100, **{**stuck, "running_s": 5.0}) == []
    assert Watch().check(100, queued=3) == []  # it moves
    assert Watch().check(100, turns=7) == []  # nothing waits


def test_an_agent_whose_turns_delay_the_health_checks_is_throttled_too() -> None:
    watch = Watch()
    hog = {"busy_ratio": 0.9, "lag_s": 1.1, "late": True}
    assert watch.check(3, **hog) == [("throttle", 0.02)]
    assert watch.check(100, **hog)[-1] == ("throttle", THROTTLE_LONGEST_S)
    other = Watch()
    assert other.check(2, **hog) + other.check(1, late=True) + other.check(2, **hog) == []


def test_a_host_that_is_starved_itself_blames_nobody_for_what_did_not_happen() -> None:
    watch = Watch()
    assert watch.check(50, late=True, running_s=1e6) == []
    assert watch.check(50, late=True, queued=3, turns=7) == []
    assert watch.check(50, late=True, busy_ratio=0.4, lag_s=5.0) == []
    assert watch.check(1, running_s=1e6) == []  # and one check afterwards is not enough


def test_corrupted_state_is_restored_before_anything_else() -> None:
    watch = Watch()
    actions = watch.check(corrupt="2 and 2 is 5", used_bytes=20 * MB, running_s=1e6)
    assert actions == [("restore", 0.0)]


# --- weights --------------------------------------------------------------------------------------


def test_weights_are_near_the_truth() -> None:
    assert weigh(["x" * 1000]) == sys.getsizeof("x" * 1000)
    assert weigh([[b"y" * 100_000 for _ in range(50)]]) == pytest.approx(50 * 100_000, rel=0.02)
    large = {n: b"z" * 1000 + bytes([n % 256]) * (n % 7) for n in range(20_000)}
    assert weigh([large]) == pytest.approx(20_000 * 1100, rel=0.2)


def test_weighing_ends_whatever_it_meets() -> None:
    ring: list[Any] = []
    ring.append(ring)
    assert weigh([ring]) < 1000
    deep: list[Any] = []
    for _ in range(100_000):
        deep = [deep]
    weigh([deep])

    class Thing:
        def __init__(self) -> None:
            self.data = "d" * 5000
            self.cls = Thing
            self.module = sys

    assert 5000 < weigh([Thing()]) < 10_000


# --- the meter ------------------------------------------------------------------------------------


def test_the_meter_counts_running_and_not_waiting() -> None:
    now = [0.0]
    seen: list[Any] = []

    class Later:
        def __await__(self) -> Any:
            return (yield "wanted")

    async def work() -> str:
        now[0] += 2.0
        seen.append(await Later())
        now[0] += 3.0
        try:
            await Later()
        except ValueError as error:
            seen.append(error)
        return "done"

    meter = CpuMeter(lambda: now[0])
    driven: Any = meter.drive(work())
    assert driven.send(None) == "wanted"
    now[0] += 100.0
    assert driven.send("given") == "wanted"
    now[0] += 100.0
    with pytest.raises(StopIteration) as ended:
        driven.throw(ValueError("no"))
    assert ended.value.value == "done"
    assert meter.used_s == 5.0 and seen[0] == "given" and str(seen[1]) == "no"


def test_the_meter_lets_errors_and_ends_through() -> None:
    async def fails() -> None:
        raise KeyError("x")

    meter = CpuMeter(lambda: 0.0)
    driven: Any = meter.drive(fails())
    with pytest.raises(KeyError):
        driven.send(None)
    closed: list[bool] = []

    class Later:
        def __await__(self) -> Any:
            yield "wanted"

    async def waits() -> None:
        try:
            await Later()
        finally:
            closed.append(True)

    driven = meter.drive(waits())
    driven.send(None)
    driven.close()
    assert closed == [True]


# --- backups --------------------------------------------------------------------------------------


def made(number: int) -> StateCopy:
    rows = [Row("a", True, b"\x01"), Row("b", False, b"\x02")]
    return StateCopy(number, 1.5, 7, rows, b"\xf6")


def test_a_backup_comes_back_as_it_was() -> None:
    assert state_copies.unpack(state_copies.pack(made(3))) == made(3)


def test_one_wrong_bit_anywhere_is_noticed() -> None:
    data = state_copies.pack(made(3))
    for at in range(len(data)):
        for bit in (1, 128):
            wrong = bytearray(data)
            wrong[at] ^= bit
            with pytest.raises(CorruptStorage):
                state_copies.unpack(bytes(wrong))
    for size in range(len(data)):
        with pytest.raises(CorruptStorage):
            state_copies.unpack(data[:size])


def test_the_last_whole_one_counts() -> None:
    old, new = state_copies.pack(made(4)), state_copies.pack(made(5))
    assert state_copies.newest([old, new]) == made(5)
    assert state_copies.newest([old, new[:-1]]) == made(4)
    assert state_copies.newest([old[:-1], None]) is None
    places = [state_copies.place_of(number) for number in range(4)]
    assert places[0] != places[1] and places[:2] == places[2:]
