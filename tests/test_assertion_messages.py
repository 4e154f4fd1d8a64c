"""CI does not make pytest compute the full diff of a failed comparison."""

import os

import pytest


def failure_message():
    with pytest.raises(AssertionError) as failure:
        assert list(range(3)) == list(range(1, 4))
    return str(failure.value)


@pytest.mark.parametrize("variable", ["CI", "BUILD_NUMBER"])
def test_a_failed_comparison_has_the_same_message_in_ci(variable, monkeypatch):
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.delenv("BUILD_NUMBER", raising=False)
    local_message = failure_message()

    monkeypatch.setenv(variable, "1")
    assert failure_message() == local_message
    assert os.environ[variable] == "1"  # a missing browser must still fail in CI
