"""Records the processor time of the expensive `computed` cases, which `make test` omits.

`cpu_times.txt` has the path of each file, followed by an indented line for each of its cases.
"""

import os
from collections import defaultdict
from pathlib import Path

import pytest

FILE = Path(__file__).with_name("cpu_times.txt")
LISTED_S_MIN = 0.1
HEADER = (
    f"# Processor seconds of the cases that need {LISTED_S_MIN} or more. Made by `make cpu-times`."
)


def read(file=FILE):
    """Return the recorded seconds by test ID."""
    seconds_by_id, path = {}, ""
    for line in file.read_text(encoding="utf-8").splitlines()[1:]:
        if line.startswith(" "):
            seconds, _, case = line.lstrip().partition(" ")
            seconds_by_id[f"{path}::{case}"] = float(seconds)
        else:
            path = line
    return seconds_by_id


def write(seconds_by_id, file=FILE):
    lines_by_path = defaultdict(list)
    for test_id, seconds in sorted(seconds_by_id.items()):
        if seconds >= LISTED_S_MIN:
            path, _, case = test_id.partition("::")
            lines_by_path[path].append(f"  {seconds:.1f} {case}\n")
    sections = (f"{path}\n{''.join(lines)}" for path, lines in lines_by_path.items())
    file.write_text(f"{HEADER}\n{''.join(sections)}", encoding="utf-8")


def used_s():
    """Return the processor time of this process and of its ended children."""
    return sum(os.times()[:4])


class Recorder:
    """A plugin that measures in each xdist worker, and writes the file in the main process."""

    def __init__(self):
        self.seconds_by_id = {}
        self.began_s = 0.0

    def pytest_runtest_logstart(self):
        self.began_s = used_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.cpu_s = used_s() - self.began_s
        return report

    def pytest_runtest_logreport(self, report):
        if report.when == "teardown":
            self.seconds_by_id[report.nodeid] = report.cpu_s

    def pytest_sessionfinish(self, session, exitstatus):
        is_complete = exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
        if is_complete and not hasattr(session.config, "workerinput"):
            write(self.seconds_by_id)
