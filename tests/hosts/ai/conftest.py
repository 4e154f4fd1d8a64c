"""Isolates the tests from each other's model requests."""

import pytest

from tests.hosts.ai.models import ASKED, PAID


@pytest.fixture(autouse=True)
def nothing_asked():
    ASKED.clear()
    PAID.clear()
