"""A value that is far over a limit is refused quickly, and with little memory."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.processes
def test_every_interface_raises_limit_exceeded_under_a_memory_limit():
    command = [sys.executable, "-m", "tests.hosts.oversized_values"]
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True, timeout=120)
