"""Setup shared by all tests.

Property tests use the same examples every time, so that failures are reproducible. Soak runs
(`QUORATE_SOAK=1`) use new examples.

The tests in `slow.txt` are skipped, except in soak runs.

In-process hosts use a clock that excludes time spent waiting for a CPU (`fair_time.py`).

Child processes receive Ctrl-C even if the tests run as a background job of a shell, which normally
makes them ignore it.
"""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
from hypothesis import Phase, settings
from hypothesis.internal.conjecture import providers

from quorate.hosts.settings.interpreter import tune_interpreter
from tests import fair_time

# Explaining a failure traces every line of every example, which holds up hosts in this process.
PHASES = [phase for phase in Phase if phase is not Phase.explain]
settings.register_profile("same", derandomize=True, database=None, deadline=None, phases=PHASES)
settings.register_profile("soak", deadline=None, print_blob=True, phases=PHASES)
settings.load_profile("soak" if os.environ.get("QUORATE_SOAK") == "1" else "same")
if os.environ.get("QUORATE_SOAK") != "1":
    # It also draws the constants of loaded modules, and those depend on what a worker ran before.
    providers._get_local_constants = lambda: providers._local_constants

fair_time.install()
tune_interpreter()  # these processes run almost nothing but hosts

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

SLOW = {
    line
    for line in Path(__file__).with_name("slow.txt").read_text().splitlines()
    if not line.startswith("#")
}


def pytest_itemcollected(item):
    is_slow = item.nodeid in SLOW or item.nodeid.partition("[")[0] in SLOW
    if is_slow and os.environ.get("QUORATE_SOAK") != "1":
        item.add_marker(pytest.mark.skip(reason="slow: set QUORATE_SOAK=1"))
