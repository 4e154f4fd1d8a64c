"""Fails a test if it, or a Python process that it started, tried to connect outside loopback."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.loopback import loopback_guard
from tests.loopback.loopback_guard import REPORT_VARIABLE

REPORT = pytest.StashKey[Path]()


def pytest_configure(config):
    descriptor, report = tempfile.mkstemp(prefix="refused-connections-")
    os.close(descriptor)
    config.stash[REPORT] = Path(report)
    config.add_cleanup(Path(report).unlink)
    os.environ[REPORT_VARIABLE] = report
    loopback_guard.install()
    start_process = subprocess.Popen.__init__

    # Many tests give a child its own PYTHONPATH, so inheriting the variable is not enough.
    def start_guarded(self, *args, env=None, **options):
        env = {REPORT_VARIABLE: report, **(os.environ if env is None else env)}
        paths = filter(None, (env.get("PYTHONPATH"), Path(__file__).parent))
        env["PYTHONPATH"] = os.pathsep.join(map(str, paths))
        start_process(self, *args, env=env, **options)

    subprocess.Popen.__init__ = start_guarded


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    yield
    report = item.config.stash[REPORT]
    if refusals := report.read_text(encoding="utf-8"):
        report.write_text("", encoding="utf-8")
        pytest.fail("\n".join(dict.fromkeys(refusals.splitlines())), pytrace=False)
