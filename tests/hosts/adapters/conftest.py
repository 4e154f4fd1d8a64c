"""Fixtures for the tests of the adapters."""

import pytest


@pytest.fixture
def run(quorate_cluster):
    """Run `scenario(host)`."""
    return lambda scenario: quorate_cluster.run(scenario(quorate_cluster.hosts["a"]), timeout=3000)


@pytest.fixture
def host(quorate_cluster):
    return quorate_cluster.hosts["a"]
