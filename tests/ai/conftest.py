"""No test sees what another one asked."""

import pytest

from tests.ai.models import ASKED, PAID


@pytest.fixture(autouse=True)
def nothing_asked():
    ASKED.clear()
    PAID.clear()
