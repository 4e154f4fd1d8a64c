"""Diagnostics describe the present."""

import pytest

from quorate.core.telemetry.error_logging import PERSISTENT_S, PersistentErrors
from quorate.hosts.operations.formatting.tables import reachability


@pytest.mark.parametrize(("silent_s", "is_heard"), [(1.1, True), (15.0, False)])
def test_an_open_connection_is_no_sign_of_life(silent_s, is_heard):
    link = {"connected": True, "inbound": True, "last_heard_s": silent_s, "rtt_ms": 77}
    row = reachability({"a": {"b": link}}).splitlines()[-1].split()
    assert (row[3] == "yes", "77" in row) == (is_heard, is_heard)


def test_an_error_ends_when_its_work_leaves_the_host():
    times, agents = [0.0], {"shop"}
    errors = PersistentErrors(lambda: times[-1], lambda: True)
    for _ in range(2):
        errors.failed("a commit", OSError(), is_pending=lambda: "shop" in agents)
        times.append(PERSISTENT_S)
    assert errors.current()
    agents.clear()
    assert not errors.current()
    errors.failed("a commit", OSError())  # after its return, the time counts from zero
    assert not errors.current()
