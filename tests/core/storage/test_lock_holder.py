"""The error for a locked folder names the holder and says what to do."""

import os
from pathlib import Path

import pytest

from quorate.core.storage import lock_holder
from quorate.core.storage.lock_holder import describe

NOBODY = str((1 << 22) + 1)
"""More than any process's number."""


@pytest.fixture
def lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(lock_holder, "PROCESSES", tmp_path / "proc")
    (tmp_path / "LOCK").touch()
    return tmp_path / "LOCK"


def has_open(lock: Path, number: str, name: str) -> None:
    descriptors = lock.parent / "proc" / number / "fd"
    descriptors.mkdir(parents=True)
    (descriptors / "0").symlink_to("/dev/null")
    (descriptors / "7").symlink_to(lock)
    (descriptors.parent / "comm").write_text(f"{name}\n")


def test_the_error_advises_stopping_a_live_holder(lock: Path) -> None:
    has_open(lock, NOBODY, "quorate")
    assert describe(lock, NOBODY) == f"in use by process {NOBODY}: stop that host first"
    assert describe(lock, str(os.getpid())) == "in use by this process: stop that host first"


def test_a_dead_holder_is_named_as_dead_and_so_is_who_keeps_its_lock(lock: Path) -> None:
    has_open(lock, "71", "worker")
    has_open(lock, "72", "worker")
    description = describe(lock, NOBODY)
    assert f"process {NOBODY}, which used it, is dead" in description
    assert description.endswith("stop process 71 (worker) and 72 (worker) first")


def test_the_error_claims_nothing_about_an_invisible_holder(lock: Path) -> None:
    description = describe(lock, NOBODY)
    assert (
        "is not visible here" in description
        and "a process that it started as another user" in description
    )
    assert "process unknown" in describe(lock, "")
    has_open(lock, "71", "someone")
    assert "process 71 (someone)" in describe(lock, "no number")
