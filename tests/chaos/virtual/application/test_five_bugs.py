"""The plain marker finds five typical bugs within 20 seeds, and passes the correct application."""

import os
import re
from pathlib import Path

import pytest

from tests.chaos.virtual.application.running import run_pytest
from tests.chaos.virtual.application.shop import BUGS

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent


def test_each_bug_is_found_within_20_seeds():
    said = run_pytest(HERE, "shop.py", "-k", "not correct", "--quorate-shrink=0").stdout
    found = re.findall(r"^FAILED \S+\[(\w+)-seed\d+\] - (\w+: \w+)", said, re.MULTILINE)
    assert sorted(found) == sorted((bug, f"AssertionError: {bug}") for bug in BUGS), said


def test_the_correct_application_passes():
    seeds = "20" if os.environ.get("QUORATE_SOAK") else "1"
    done = run_pytest(HERE, "shop.py", "-k", "correct", SHOP_SEEDS=seeds)
    assert done.returncode == 0, done.stdout
    assert f"{seeds} passed" in done.stdout
