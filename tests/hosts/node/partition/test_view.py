"""A host's view of its links reflects only lasting changes."""

import pytest

from quorate.hosts.api.partition_view import Links, PartitionEvent, PartitionView

VOTERS = ("a", "b", "c", "d", "e")


class Scenario:
    """Host a of five; `cut` and `heal` change links, `wait` looks every tenth of a second."""

    settle_s = 0.5

    def __init__(self, voters: tuple[str, ...] = VOTERS) -> None:
        self.view = PartitionView("a", settle_s=self.settle_s, wall=1000.0)
        self.voters = voters
        self.to = dict.fromkeys((v for v in voters if v != "a"), True)
        self.back = dict(self.to)
        self.now = 0.0
        self.events: list[PartitionEvent] = []

    def cut(self, *peers: str, one_way: str = "") -> Scenario:
        for peer in peers:
            self.to[peer] = one_way == "to"
            self.back[peer] = one_way == "from"
        return self

    def heal(self, *peers: str) -> Scenario:
        for peer in peers:
            self.to[peer] = self.back[peer] = True
        return self

    def wait(self, seconds: float) -> Scenario:
        for _ in range(round(seconds * 10)):
            self.now += 0.1
            links = Links(dict(self.to), dict(self.back), self.voters)
            self.events += self.view.observe(links, self.now, 1000 + self.now)
        return self

    @property
    def kinds(self) -> list[tuple[str, tuple[str, ...]]]:
        return [(event.kind, event.peers) for event in self.events]


def test_a_reconnect_is_not_a_partition() -> None:
    scenario = Scenario().wait(1)
    for _ in range(20):
        scenario.cut("b").wait(0.3).heal("b").wait(0.3)
    assert scenario.events == []
    assert scenario.view.status().state == "whole"


def test_a_lasting_partition_is_reported_once_with_its_peers_and_time() -> None:
    scenario = Scenario().wait(1).cut("d", "e").wait(5)
    assert scenario.kinds == [("partitioned", ("d", "e"))]
    event = scenario.events[0]
    assert event.at == pytest.approx(1001.1)
    status = event.status
    assert (status.state, status.reaches_quorum) == ("majority_side", True)
    assert (status.reachable, status.unreachable) == (("b", "c"), ("d", "e"))


def test_the_other_side_is_the_minority_and_alone_is_isolated() -> None:
    scenario = Scenario().wait(1).cut("b", "c", "d").wait(1)
    assert scenario.view.status().state == "minority"
    assert not scenario.view.status().reaches_quorum
    scenario.cut("e").wait(1)
    assert scenario.view.status().state == "isolated"
    assert scenario.kinds[1] == ("partitioned", ("e",))


def test_two_equal_halves_are_both_minorities() -> None:
    scenario = Scenario(("a", "b", "c", "d")).cut("c", "d").wait(1)
    assert scenario.view.status().state == "minority"


def test_one_way_is_no_way_and_says_which() -> None:
    scenario = Scenario().cut("b", one_way="to").cut("c", one_way="from").wait(1)
    assert scenario.view.status().one_way == {"b": "to", "c": "from"}
    assert scenario.kinds == [("partitioned", ("b", "c"))]


def test_a_heal_says_how_long_it_lasted() -> None:
    scenario = Scenario().wait(1).cut("d", "e").wait(10).heal("d").wait(2).heal("e").wait(2)
    assert scenario.kinds[1:] == [("healed", ("d",)), ("healed", ("e",))]
    assert scenario.events[1].lasted_s == pytest.approx(10.5, abs=0.11)
    assert [event.number for event in scenario.events] == [1, 2, 3]
    assert scenario.view.status().state == "whole"
    assert scenario.view.status().since == pytest.approx(1000 + scenario.now, abs=2)


def test_a_blip_of_the_link_is_not_a_heal() -> None:
    scenario = Scenario().cut("b").wait(1).heal("b").wait(0.3).cut("b").wait(2)
    assert scenario.kinds == [("partitioned", ("b",))]


def test_a_removed_member_does_not_count_as_unreachable() -> None:
    scenario = Scenario().cut("e").wait(1)
    scenario.voters = ("a", "b", "c", "d")
    del scenario.to["e"], scenario.back["e"]
    scenario.wait(1)
    assert scenario.view.status().state == "whole"


def test_a_host_alone_is_whole() -> None:
    status = Scenario(("a",)).wait(1).view.status()
    assert (status.state, status.reaches_quorum) == ("whole", True)


def test_without_settling_a_flapping_link_floods(monkeypatch: pytest.MonkeyPatch) -> None:
    """Injected bug: every change counts at once."""
    monkeypatch.setattr(Scenario, "settle_s", 0.0)
    with pytest.raises(AssertionError):
        test_a_reconnect_is_not_a_partition()
    with pytest.raises(AssertionError):
        test_a_blip_of_the_link_is_not_a_heal()


@pytest.mark.parametrize("back_after_s", [0, 0.3])
def test_a_rolling_restart_never_seems_to_lose_the_quorum(back_after_s: float) -> None:
    """The link to a host that has restarted may come up just after the next host stops."""
    scenario = Scenario(("a", "b", "c")).cut("b").wait(2)
    scenario.cut("c").wait(back_after_s).heal("b").wait(2)
    assert scenario.kinds == [("partitioned", ("b",)), ("healed", ("b",)), ("partitioned", ("c",))]
    assert all(event.status.reaches_quorum for event in scenario.events)


def test_one_peer_returning_as_another_is_lost_does_not_bring_the_quorum_back() -> None:
    scenario = Scenario().cut("b", "c", "d").wait(2)
    since = scenario.view.status().since
    scenario.cut("e").wait(0.3).heal("b").wait(2)
    assert scenario.kinds[1:] == [("healed", ("b",)), ("partitioned", ("e",))]
    assert [event.status.state for event in scenario.events] == ["minority"] * 3
    assert scenario.view.status().since == since


def test_peers_that_are_reported_before_they_settle_are_sorted() -> None:
    scenario = Scenario().cut("b", "c").wait(2)
    scenario.cut("e").wait(0.1).heal("c").wait(0.1).heal("b").wait(2)
    assert scenario.kinds[1:] == [("healed", ("b", "c")), ("partitioned", ("e",))]
