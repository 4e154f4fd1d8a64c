"""Runs a user's tests in a pytest process of their own."""

import os
import subprocess
import sys
from pathlib import Path

import quorate

PROCESS_S = 900
ROOT = Path(quorate.__file__).parent.parent
FEW_PLUGINS = {  # the others take longer to import than a seed takes to run
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTEST_PLUGINS": "quorate.hosts.testing.pytest_plugin,quorate.chaos.pytest_plugin",
}


def environment(**more):
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    return {**kept, **FEW_PLUGINS, "PYTHONPATH": str(ROOT), "COLUMNS": "200", **more}


def run_pytest(folder, *words, **variables):
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", *words],
        cwd=folder,
        env=environment(**variables),
        capture_output=True,
        text=True,
        timeout=PROCESS_S,
        check=False,
    )
