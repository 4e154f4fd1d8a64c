"""A host coexists with its program's interpreter, editor and tests."""

import subprocess
import sys
from collections.abc import Mapping
from typing import get_type_hints

import pytest

import quorate
from quorate.consistency.cache.options import CacheOptions
from quorate.hosts.settings.keywords import CacheKeywords

pytestmark = pytest.mark.sockets

OTHERS_TESTS = """
import gc, sys

BEFORE = gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()

def test_with_a_host(quorate_cluster):
    assert (gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()) == BEFORE

def test_of_a_browser(history):
    pass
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
