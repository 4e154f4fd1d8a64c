"""A host does not replace a missing database with an empty one."""

import shutil
from pathlib import Path

import pytest

from quorate import CorruptStorage, Host
from tests.scenarios import FAST, run_real

PARTS = ("log", "state", "state/state-000001", "stores", "stores/log", "stores/state")


async def value_in(data: Path) -> object:
    async with Host("a", data=data, **FAST) as host:
        return await host.store("s", consistency="eventual").get("k")


@pytest.mark.runner(run=run_real)
@pytest.mark.parametrize("has_marker", [True, False])
async def test_a_missing_or_emptied_subfolder_is_damage(tmp_path: Path, has_marker: bool) -> None:
    original, data = tmp_path / "original", tmp_path / "copy"
    async with Host("a", data=original, **FAST) as host:
        await host.store("s", consistency="eventual").put("k", 1)
    if not has_marker:  # as in the folders of earlier releases
        (original / "stores-used").unlink()
    for part in PARTS:
        shutil.copytree(original, data)
        shutil.rmtree(data / part)
        for _ in ("missing", "empty"):
            with pytest.raises(CorruptStorage, match="is missing"):
                await value_in(data)
            (data / part).mkdir(exist_ok=True)
        shutil.rmtree(data)
    shutil.rmtree(original / "snapshots")  # they can be made again
    assert await value_in(original) == 1
