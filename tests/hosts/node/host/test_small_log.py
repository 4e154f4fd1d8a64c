"""A small `log_map_bytes_max` slows writes but never stops them: entries are removed in time."""

from pathlib import Path
from typing import Any

import pytest

from quorate import Host
from quorate.core.raft.config import LOG_MAP_BYTES_MIN, RaftConfig
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets

VALUE = bytes(500_000)


async def write_more_than_fits(folder: Path) -> dict[str, Any]:
    """What the log's store says after twice its size was written."""
    async with Host.open(folder, log_map_bytes_max=1_000_000, **FAST) as host:
        for _ in range(2 * LOG_MAP_BYTES_MIN // len(VALUE)):
            await host.kv.put("page", VALUE)
        return host.runtime.folder.log.statistics()


def test_a_small_log_makes_room_in_time(tmp_path: Path) -> None:
    log = run_real(write_more_than_fits(tmp_path))
    assert log["full"] == 0
    assert log["used_bytes"] < LOG_MAP_BYTES_MIN


def test_a_log_that_does_not_know_its_room_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the injected bug, the log fills up before any space is freed."""
    monkeypatch.setattr(RaftConfig, "within", lambda self, log_map_bytes_max: self)
    assert run_real(write_more_than_fits(tmp_path))["full"] > 0
