"""Fixtures for the tests that run real processes."""

from collections.abc import Iterator

import pytest

from tests.live.three_hosts import ThreeHosts


@pytest.fixture(scope="module")
def three_hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ThreeHosts]:
    """Three host processes with a leader, shared by the tests of a module."""
    with ThreeHosts(tmp_path_factory.mktemp("three_hosts")) as hosts:
        yield hosts
