"""A pytest plugin that limits each test's time, and writes the outcomes to `OUTCOMES_FILE`.

`ONLY_TESTS` is a JSON list of the tests to run, or an empty list for all of them.
"""

import json
import os
from pathlib import Path

import pytest

TEST_MAX_S = 180
outcomes = {}


def pytest_collection_modifyitems(items):
    if only := json.loads(os.environ["ONLY_TESTS"]):
        items[:] = [item for item in items if item.nodeid in only]
    for item in items:
        item.add_marker(pytest.mark.timeout(TEST_MAX_S), append=False)


def pytest_runtest_logreport(report):
    if report.when == "call" or not report.passed:
        outcomes[report.nodeid] = report.outcome


def pytest_sessionfinish():
    Path(os.environ["OUTCOMES_FILE"]).write_text(json.dumps(outcomes))
