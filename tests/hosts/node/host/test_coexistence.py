"""A host coexists with its program's interpreter, editor and tests."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import get_type_hints

import pytest

import quorate
from quorate.consistency.cache.options import CacheOptions
from quorate.hosts.settings.keywords import CacheKeywords

pytestmark = pytest.mark.sockets

OTHERS_TESTS = """
import gc, sys

gc.callbacks.clear()  # see tests/loopback/startup_freeze.py
gc.unfreeze()
BEFORE = gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()

def test_with_a_host(quorate_cluster):
    assert (gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()) == BEFORE

def test_of_a_browser(history):
    pass
"""

UNRELATED_TESTS = """
import sys

class ApiError(Exception):
    def __str__(self):
        raise KeyError("message")

def test_fails_with_a_broken_error():
    raise ApiError

def test_records_an_unhashable_property(record_property):
    record_property(["name"], 1)

def test_uses_the_fixtures_of_another_plugin(cluster, history):
    assert (cluster, history) == ("theirs", "theirs")

def test_runs_without_the_engine():
    assert not {"pysyncobj", "lmdb", "aiohttp", "quorate.hosts.node.host"} & sys.modules.keys()
"""
OTHER_PLUGIN = """
import pytest

cluster = pytest.fixture(lambda: "theirs", name="cluster")
history = pytest.fixture(lambda: "theirs", name="history")
"""
VIRTUAL_TEST = """
import pytest
from test_theirs import ApiError

@pytest.mark.quorate(virtual=True)
async def test_fails_in_virtual_time(quorate_cluster):
    raise ApiError
"""


def test_the_keywords_are_the_settings():
    settings = get_type_hints(quorate.Settings)
    for name in ("tls", "admin_tls"):
        settings[name] |= Mapping[str, str]
    assert get_type_hints(quorate.HostSettings) == settings, "see hosts/settings/keywords.py"
    short = dict.fromkeys(("ttl", "stale", "error_ttl"), float)
    assert get_type_hints(CacheKeywords) == get_type_hints(CacheOptions) | short


def test_the_interpreter_is_left_alone_and_a_common_name_starts_no_laboratory(tmp_path):
    (tmp_path / "test_theirs.py").write_text(OTHERS_TESTS)
    command = [sys.executable, "-m", "pytest", "-q"]
    said = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300).stdout
    assert "1 passed, 1 error" in said
    assert "use chaos_history" in said


def test_the_pytest_plugins_do_not_disturb_other_tests(tmp_path):
    (tmp_path / "test_theirs.py").write_text(UNRELATED_TESTS)
    (tmp_path / "test_virtual.py").write_text(VIRTUAL_TEST)
    (tmp_path / "other_plugin.py").write_text(OTHER_PLUGIN)
    plugins = ("other_plugin", "quorate.hosts.testing.pytest_plugin", "quorate.chaos.pytest_plugin")
    session = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *(f"-p{plugin}" for plugin in plugins)],
        cwd=tmp_path,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert "2 failed, 3 passed" in session.stdout, session.stdout + session.stderr


def changes_to_the_standard_library(first_import):
    program = Path(__file__).with_name("stdlib_changes.py")
    command = [sys.executable, "-P", program, first_import]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=300).stdout)


@pytest.mark.parametrize(
    "first_import", ["quorate", "quorate.chaos.selftest.controls.virtual.host"]
)
def test_a_host_leaves_the_standard_library_as_it_was(first_import):
    # docs/reference/tracing.md promises the fields that this factory adds to every record.
    assert changes_to_the_standard_library(first_import) == ["logging._logRecordFactory"]


def test_the_changes_of_plain_pysyncobj_are_detected():
    changes = changes_to_the_standard_library("pysyncobj")
    assert {"socket.inet_ntop", "pickle._Unpickler.dispatch[84]"} <= set(changes)
