"""The catalogue of faults agrees with its two back ends."""

from quorate.chaos.faults.catalogue import CATALOGUE, LIVE, VIRTUAL
from quorate.chaos.live.faults.catalogue import FAULTS
from quorate.chaos.virtual.faults import KINDS


def test_each_back_end_injects_exactly_its_faults() -> None:
    assert sorted(FAULTS) == sorted(LIVE) == sorted(kind.live for kind in CATALOGUE if kind.live)
    assert list(KINDS) == list(VIRTUAL) == [kind.virtual for kind in CATALOGUE if kind.virtual]


def test_the_simulator_keeps_the_order_on_which_stored_seeds_depend() -> None:
    assert list(KINDS) == [
        *("kill", "kill_leader", "kill_some", "kill_all", "pause", "pause_leader"),
        *("isolate", "isolate_leader", "halves", "bridge", "one_way", "cut_pair", "flap"),
        *("reset", "slow", "clock", "slow_disk", "full_disk", "failing_disk", "wipe", "put_back"),
    ]
