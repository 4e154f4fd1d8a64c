"""Measures the processor time of the tests, and prints the total of each run.

`--record-cpu-times` updates `cpu_times.txt`, which has the path of each file, followed by an
indented line for each of its expensive cases. `make test` omits the computed ones among them.
"""

import os
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

FILE = Path(__file__).with_name("cpu_times.txt")
LISTED_S_MIN = 0.15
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


RECORDED_S = read()


def write(seconds_by_id, file=FILE):
    lines_by_path = defaultdict(list)
    for test_id, seconds in sorted(seconds_by_id.items()):
        if seconds >= LISTED_S_MIN:
            path, _, case = test_id.partition("::")
            lines_by_path[path].append(f"  {seconds:.1f} {case}\n")
    sections = (f"{path}\n{''.join(lines)}" for path, lines in lines_by_path.items())
    file.write_text(f"{HEADER}\n{''.join(sections)}", encoding="utf-8")


def update(seconds_by_id, file=FILE):
    """Replace the times of these cases, and keep those of the other tests that still exist."""
    kept = {test_id: seconds for test_id, seconds in read(file).items() if exists(test_id)}
    write(kept | seconds_by_id, file)


def exists(test_id):
    """Return whether the function of a test case is defined, without importing it."""
    path, *_, function = test_id.partition("[")[0].split("::")
    return f"def {function}(" in _text_of(path)


@cache
def _text_of(path):
    file = FILE.parents[1] / path
    return file.read_text(encoding="utf-8") if file.exists() else ""


def id_of(item):
    """Return the ID of a case without the group that `--dist loadgroup` appends to it."""
    group = item.get_closest_marker("xdist_group")
    return item.nodeid.removesuffix(f"@{group.args[0]}") if group else item.nodeid


def used_s():
    """Return the processor time of this process and of its ended children."""
    return sum(os.times()[:4])


class Recorder:
    """A plugin that measures in each xdist worker, and reports in the main process."""

    def __init__(self):
        self.seconds_by_id = {}
        self.skipped_ids = set()
        self.began_s = 0.0

    def pytest_runtest_logstart(self):
        self.began_s = used_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        report.test_id = id_of(item)
        report.cpu_s = used_s() - self.began_s
        return report

    def pytest_runtest_logreport(self, report):
        if not hasattr(report, "cpu_s"):  # xdist makes the report of a worker that crashed
            return
        if report.skipped:
            self.skipped_ids.add(report.test_id)
        elif report.when == "teardown" and report.test_id not in self.skipped_ids:
            self.seconds_by_id[report.test_id] = report.cpu_s

    def pytest_terminal_summary(self, terminalreporter, config):
        if config.option.markexpr:
            total_s = sum(self.seconds_by_id.values())
            terminalreporter.line(f"{config.option.markexpr}: {total_s:.0f} s of processor time")

    def pytest_sessionfinish(self, session):
        config = session.config
        if config.getoption("--record-cpu-times") and not hasattr(config, "workerinput"):
            update(self.seconds_by_id)
