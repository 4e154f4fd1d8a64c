"""The check that a link's latency is in effect."""

import pytest

from quorate.chaos.experiment.link_check import _leaks
from quorate.chaos.live.cluster.links import Condition


@pytest.mark.parametrize(("age_s", "leaks"), [(4, False), (13, True)])
def test_a_short_round_trip_counts_only_once_a_delayed_ping_can_have_returned(
    age_s: float, leaks: bool
) -> None:
    counters = {"heard": 0.0, "rtt_ms": 1.0}
    assert _leaks(Condition("slow", latency_ms=5000), counters, counters, 0.25, age_s) == leaks
