"""A run is a function of its seed, whatever ran before it in the process, and whatever the order of
sets.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import quorate
from quorate.chaos.selftest.seeds import BatchOptions

pytestmark = pytest.mark.slow

SUBJECTS = ("agents", "group", "stores")
HASHES = """
import sys
from quorate.chaos.selftest.seeds import BatchOptions
for name in sys.argv[1:]:
    task = BatchOptions((name,), seconds=2.0)
    print(task.run(task.options(3)).hash)
"""


def in_a_process_of_its_own(hash_seed: str, folder: Path) -> list[str]:
    return subprocess.run(
        [sys.executable, "-c", HASHES, *SUBJECTS],
        env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(folder)},
        cwd=folder,
        capture_output=True,
        text=True,
        check=True,
    ).stdout.split()


def test_a_seed_gives_the_same_run_in_every_process_and_checkout(tmp_path: Path) -> None:
    (tmp_path / "quorate").symlink_to(Path(quorate.__file__).parent)
    tasks = [BatchOptions((name,), seconds=2.0) for name in SUBJECTS]
    hashes = [task.run(task.options(3)).hash for task in tasks]
    assert len(set(hashes)) == len(SUBJECTS)
    assert in_a_process_of_its_own("4711", tmp_path) == hashes
