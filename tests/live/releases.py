"""The source trees of the earlier releases, taken from the Git history."""

import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.chaos.process.environment import child_environment
from tests.tidy.source import ROOT

PREVIOUS = "c9d994db9"
"""The commit of `PREVIOUS_RELEASE`."""
COMMAND_VERSIONS = {
    "78b4aa7": 3,
    "c28c9a2": 4,
    "faa06acc": 7,
    "f6475690": 9,
    "650d17a1": 10,
    "16949e80": 11,
    PREVIOUS: 12,
}
TREES = (ROOT / "build" / "releases").resolve()
"""Shared by all tests, so that each release is compiled to bytecode only once."""


def source_tree(commit):
    """Return the root of a release, which must not be changed. Skip the test in a shallow clone."""
    tree = TREES / commit
    if not tree.exists():
        words = ["git", "-C", ROOT, "archive", commit]
        archive = subprocess.run(words, capture_output=True, check=False)
        if archive.returncode:
            pytest.skip(f"commit {commit} is not in this clone: git fetch --unshallow brings it")
        TREES.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=TREES) as unpacked:
            subprocess.run(["tar", "-x", "-C", unpacked], input=archive.stdout, check=True)
            with suppress(OSError):  # another worker was faster
                Path(unpacked).rename(tree)
    return tree


def run_python(tree, *words):
    """Run Python with the quorate of `tree`, and return the finished process."""
    return subprocess.run(
        [sys.executable, *map(str, words)],
        cwd=tree,
        env=child_environment(tree),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def file_contents(folder):
    """Return every file's bytes, except for the locks, which any attempt to open rewrites."""
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in files if "lock" not in path.name.lower()}
