"""The log of a process, and of real links."""

import json
import logging

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.client.cluster_support import scenario, until
from tests.live.processes import HostProcess

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("level", ["INFO", "error"])
def test_the_command_writes_json_from_its_level_on(tmp_path, level):
    words = ["--id=a", f"--data={tmp_path / 'a'}", "--log-format=json", f"--log-level={level}"]
    host = HostProcess(words, tmp_path / "log")
    assert host.stop() == 0
    logged = {
        line.get("event"): line for line in map(json.loads, host.log.read_text().splitlines())
    }
    if level == "error":
        assert not logged
    else:
        assert logged["host.started"]["address"] == host.ready["listen"]
        assert logged["host.stopped"]["level"] == "info"


@scenario
async def test_a_repeatedly_refused_peer_is_logged_once(tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "quorate.wire")
    peers = dict(zip("ab", free_addresses(2), strict=True))

    def levels():
        refusals = [one for one in caplog.records if one.msg.startswith("connection from")]
        return [one.levelname for one in refusals if "cluster" in one.getMessage()]

    a, b = (quorate.Host(id_, data=tmp_path / id_, peers=peers, cluster=id_) for id_ in peers)
    async with a, b:
        await until(lambda: len(levels()) >= 4)
    assert 1 <= levels().count("WARNING") <= len(peers)
