"""A new folder's parent is synced before anything is acknowledged. Otherwise a power loss could
remove the whole journal.
"""

import os
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from quorate import Host
from quorate.core.storage import folder as storage_folder
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets


class Names:
    """When each folder was made, and when it was last synced."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._steps = count()
        self.made: dict[Path, int] = {}
        self.synced: dict[Path, int] = {}
        self._mkdir, self._fsync = os.mkdir, os.fsync
        patch.setattr(os, "mkdir", self.mkdir)
        patch.setattr(os, "fsync", self.fsync)

    def mkdir(self, path: Any, *rest: Any, **options: Any) -> None:
        self._mkdir(path, *rest, **options)
        self.made[Path(path).resolve()] = next(self._steps)

    def fsync(self, handle: int) -> None:
        self._fsync(handle)
        self.synced[Path(f"/proc/self/fd/{handle}").resolve()] = next(self._steps)

    def lost_by_a_power_loss(self) -> set[str]:
        return {
            path.name for path, at in self.made.items() if self.synced.get(path.parent, -1) < at
        }


async def acknowledge_all_over(data: Path) -> None:
    async with Host.open(data, **FAST) as host:
        await host.kv.put("k", 1)
        await host.store("s", consistency="eventual").put("k", 1)


def test_every_name_is_on_the_disk_before_the_first_acknowledgement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = Names(monkeypatch)
    run_real(acknowledge_all_over(tmp_path / "new" / "deep" / "a"))
    assert {"new", "deep", "a", "log", "state", "stores", "snapshots"} <= {
        path.name for path in names.made
    }
    assert names.lost_by_a_power_loss() == set()


def test_names_left_by_a_process_that_died_before_syncing_them_are_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = Names(monkeypatch)
    (tmp_path / "new" / "a" / "log").mkdir(parents=True)
    assert names.lost_by_a_power_loss() == {"new", "a", "log"}
    run_real(acknowledge_all_over(tmp_path / "new" / "a"))
    assert names.lost_by_a_power_loss() == set()


def test_a_host_that_syncs_no_names_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The injected bug."""
    monkeypatch.setattr(storage_folder, "_sync_name", lambda path: None)
    names = Names(monkeypatch)
    run_real(acknowledge_all_over(tmp_path / "a"))
    assert {"a", "log"} <= names.lost_by_a_power_loss()
