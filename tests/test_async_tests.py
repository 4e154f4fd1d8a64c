"""An `async def` test really runs under each kind of runner, and can fail."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

FAILING_TESTS = """
import asyncio
import pytest
from tests.async_tests import run_test

@pytest.fixture
def module():
    return asyncio

def supply(scenario, first, second):
    asyncio.run(scenario(first + second))

async def test_default():
    raise KeyError(type(asyncio.get_running_loop()).__name__)

@pytest.mark.runner(fixture="module")
async def test_fixture(module):
    raise KeyError("by a fixture")

@pytest.mark.runner(1, run=supply, second=2)
async def test_supplied(total, /, module):
    raise KeyError(f"{total} and {module.__name__}")

@pytest.mark.parametrize("first", [10])
@pytest.mark.runner(2, run=supply, forward=["first"])
async def test_forwarded(total, /, first):
    raise KeyError(f"{total} in all")

def test_calling_another():
    run_test(test_forwarded, first=20)

def test_calling_another_without_running_it():
    test_default()
"""


def test_each_runner_reports_the_failure_of_its_test(tmp_path):
    file = tmp_path / "test_failing.py"
    file.write_text(FAILING_TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.async_tests", str(file)]
    result = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True)
    assert "6 failed" in result.stdout
    for text in ("SharedLoop", "by a fixture", "3 and asyncio", "12 in all", "22 in all"):
        assert f"KeyError: '{text}'" in result.stdout
