"""The folders of a released cluster, one of them of a killed host, open whole."""

import json
from pathlib import Path

import pytest

from quorate import Cluster
from tests import fair_time
from tests.released import contents
from tests.released.support import ARCHIVES, unpack
from tests.scenarios import run_real

pytestmark = [pytest.mark.sockets, pytest.mark.quick]


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
@pytest.mark.runner(run=run_real)
async def test_a_stored_cluster_opens_whole(archive: Path, tmp_path: Path, monkeypatch) -> None:
    fair_time.install_wall_clock(monkeypatch)
    unpack(archive, tmp_path)
    shown = json.loads((tmp_path / "shown.json").read_text(encoding="utf-8"))
    for opening in ("first", "second"):  # what the first one wrote is as good
        async with Cluster.local(3, folder=tmp_path) as cluster:
            for host in cluster.hosts.values():
                host.agents.register(contents.Cart)
            for host in cluster.hosts.values():
                assert await contents.read(host) == shown[host.id], f"{opening}, {host.id}"


def test_there_is_something_to_open() -> None:
    assert ARCHIVES
