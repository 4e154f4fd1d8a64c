"""Most seeds find the typical bugs of short runs, wherever the agent was started."""

import re
from collections import Counter
from pathlib import Path

import pytest

from tests.chaos.virtual.application.payments import BUGS
from tests.chaos.virtual.application.running import run_pytest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
SEEDS = 5


def test_most_seeds_find_each_bug():
    options = ("-k", "shared and not correct", "--quorate-shrink=0")
    said = run_pytest(HERE, "payments.py", *options, PAYMENT_SEEDS=str(SEEDS)).stdout
    found = Counter(re.findall(r"^FAILED \S+?(\w+)-shared\S+ - .*charged twice", said, re.M))
    assert [bug for bug in BUGS if found[bug] <= SEEDS / 2] == [], said


def test_the_correct_runs_pass():
    done = run_pytest(HERE, "payments.py", "-k", "correct", PAYMENT_SEEDS="2")
    assert "4 passed" in done.stdout, done.stdout


def test_aimed_kills_do_not_take_a_correct_run_to_its_crash_limit():
    done = run_pytest(HERE, "payments.py", "-k", "seed17-correct-own", "--quorate-shrink=0")
    assert "1 passed" in done.stdout, done.stdout
