"""The lag monitor tells a slow member from a slow group."""

from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.raft.slow_member import LagMonitor
from tests.amounts import amount

TICK_S = 0.05


class Member:
    """A member under constant load, whose group commits an entry `majority_s` after its arrival."""

    def __init__(self):
        self.lag = LagMonitor(0.0)
        self.ticks = self.durable = self.writing = self.began = 0
        self.states = [False]

    def run(self, seconds, *, sync_s, majority_s):
        for _ in range(round(seconds / TICK_S)):
            self.ticks += 1
            if (self.ticks - self.began) * TICK_S >= sync_s:
                self.lag.on_synced()
                self.durable, self.writing, self.began = self.writing, self.ticks, self.ticks
            committed = max(0, self.ticks - round(majority_s / TICK_S))
            self.lag.tick(
                self.ticks * TICK_S,
                received=self.ticks,
                committed=committed,
                durable=self.durable,
                syncing=self.began < self.ticks,
            )
            if bool(self.lag.stalled) != self.states[-1]:
                self.states.append(bool(self.lag.stalled))


@settings(max_examples=amount(30, soak=100))
@given(st.floats(0.05, 9), st.floats(0.75, 1.5))
def test_equally_slow_disks_stall_no_member(sync_s, ratio):
    member = Member()
    member.run(40, sync_s=sync_s, majority_s=sync_s * ratio)
    assert member.states == [False]


@settings(max_examples=amount(30, soak=100))
@given(st.floats(2.6, 100))
def test_a_slow_disk_stalls_its_member_once(sync_s):
    member = Member()
    member.run(3, sync_s=sync_s, majority_s=0)
    assert "disk" in member.lag.stalled
    member.run(60, sync_s=sync_s, majority_s=0)
    assert member.states == [False, True]


def seconds_until_lag(commits_s):
    """Return how long a hung disk goes unnoticed, after commits that took `commits_s`."""
    lag, ticks = LagMonitor(0.0), 0

    def tick(received, committed, durable):
        nonlocal ticks
        ticks += 1
        lag.tick(
            ticks * TICK_S, received=received, committed=committed, durable=durable, syncing=True
        )

    for index, commit_s in enumerate(commits_s):
        for _ in range(round(commit_s / TICK_S)):
            tick(index + 1, index, index)
        tick(index + 1, index + 1, index + 1)
    began, written = ticks, len(commits_s)
    while not lag.disk_lag_s:
        tick(written + 1, written + 1, written)
    return round((ticks - began) * TICK_S)


def test_a_lag_is_compared_with_the_recent_slow_commits():
    assert seconds_until_lag([2, 0.1, 2, 0.1]) == 4


def test_a_single_slow_commit_or_old_ones_do_not_delay_the_detection():
    assert seconds_until_lag([0, 5, 0]) == 0
    assert seconds_until_lag([2, 2, *[0] * 16]) == 0


def test_the_last_member_to_write_does_not_lag_when_all_disks_hang():
    lag = LagMonitor(0.0)
    lag.tick(0.0, received=1, committed=1, durable=0, syncing=True)
    for ticks in range(1, 400):
        lag.tick(ticks * TICK_S, received=2, committed=1, durable=0, syncing=True)
    assert not lag.stalled and not lag.lag_s


def test_recovery_takes_longer_after_each_relapse():
    member = Member()
    waits = []
    for _ in range(3):
        member.run(3, sync_s=100, majority_s=0)
        began = member.ticks
        while member.lag.stalled:
            member.run(TICK_S, sync_s=0, majority_s=0)
        waits.append(round((member.ticks - began) * TICK_S))
    assert waits == [3, 6, 12]


def test_a_blocked_event_loop_is_not_a_slow_disk():
    lag = LagMonitor(0.0)
    for now in (0.1, 30.0):
        lag.tick(now, received=1, committed=1, durable=0, syncing=True)
    assert not lag.why_slow()
