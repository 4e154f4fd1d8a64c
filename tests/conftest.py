"""Setup shared by all tests.

Property tests use the same examples every time, so that failures are reproducible. Soak runs
(`QUORATE_SOAK=1`) use new examples.

In-process hosts use a clock that excludes time spent waiting for a CPU (`fair_time.py`).

Child processes receive Ctrl-C even if the tests run as a background job of a shell, which normally
makes them ignore it.
"""

import gc
import os
import signal

import pytest
from hypothesis import Phase, settings

from quorate.core.system.lazy_imports import resolve_lazy_imports
from quorate.core.telemetry import usage_warnings
from quorate.hosts.settings.interpreter import tune_interpreter
from tests import async_tests, fair_time, groups, heavy, hypothesis_constants
from tests.loopback import plugin as loopback_plugin

# Explaining a failure traces every line of every example, which holds up hosts in this process.
PHASES = [phase for phase in Phase if phase is not Phase.explain]
settings.register_profile("same", derandomize=True, database=None, deadline=None, phases=PHASES)
settings.register_profile("soak", deadline=None, print_blob=True, phases=PHASES)
settings.load_profile("soak" if os.environ.get("QUORATE_SOAK") == "1" else "same")
hypothesis_constants.install()

# This plugin comes with LangGraph, and takes a third of the startup of a nested pytest.
os.environ["PYTEST_ADDOPTS"] = f"-p no:langsmith_plugin {os.environ.get('PYTEST_ADDOPTS', '')}"

fair_time.install()
tune_interpreter()  # these processes run almost nothing but hosts

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure(config):
    config.pluginmanager.register(async_tests)
    config.pluginmanager.register(groups)
    config.pluginmanager.register(heavy)
    config.pluginmanager.register(loopback_plugin)


def pytest_collection_finish():
    # A lazy import that a test resolved while it patches the target would keep the patch.
    resolve_lazy_imports()


@pytest.fixture
def usage_log(caplog):
    """Return a function that lists the texts of the usage warnings of this test."""
    return lambda: [one.getMessage() for one in caplog.records if one.name == "quorate.usage"]


@pytest.fixture
def quick_unloading(monkeypatch):
    """Make a waiting run leave memory within 5 s instead of 45."""
    monkeypatch.setattr("quorate.hosts.runs.local_runs.IN_MEMORY_S", 3)


@pytest.hookimpl(wrapper=True)
def pytest_assertrepr_compare():
    # If either variable is set, pytest diffs both operands in full. That takes minutes for large
    # values, even if the test expects the assertion to fail because it injected a bug.
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("CI", raising=False)
        patch.delenv("BUILD_NUMBER", raising=False)
        return (yield)


def pytest_runtest_protocol(item):
    usage_warnings.warned.clear()
    # A stopped cluster is one large cycle. Left to the collector's thresholds, gigabytes of them
    # pile up. Freezing the survivors limits the next collection to one test's objects.
    if item.get_closest_marker("computed"):
        gc.collect()
        gc.collect()  # the cleanup code of a coroutine can revive its cycle once
        gc.freeze()
