"""Finds a real Toxiproxy server for the tests, or builds it once. CI requires it."""

import asyncio
import os
from pathlib import Path

import pytest

from quorate.chaos.live.toxiproxy.find import BINARY, find_server
from quorate.chaos.live.toxiproxy.install import install_server


@pytest.fixture(scope="session")
def toxiproxy_binary() -> Path:
    """Return the path of the server binary.

    Fails if the binary cannot be found or built, because skipped chaos tests would prove nothing.
    """
    found = find_server()
    if found is not None:
        return found
    if os.environ.get("QUORATE_NO_BUILD"):
        pytest.fail(f"there is no {BINARY} and QUORATE_NO_BUILD is set")
    return asyncio.run(install_server(echo=print))
