"""The advice to upgrade is not added to the errors of a current host."""

import pytest

from quorate.core.old_releases import with_upgrade_advice


@pytest.mark.parametrize(
    ("of_old_host", "of_current_host"),
    [
        (
            "status='open': expected one of waiting, running, suspended, done",
            "status='open': expected one of waiting, running, done",  # of jobs
        ),
        (
            "level='latest': expected one of linearizable, session, local",
            "level='latest': expected one of linearizable, local",  # of the key-value store
        ),
    ],
)
def test_a_value_that_no_release_accepts_gets_no_advice(of_old_host, of_current_host):
    assert "upgrade the hosts" in with_upgrade_advice(of_old_host)
    assert with_upgrade_advice(of_current_host) == of_current_host
