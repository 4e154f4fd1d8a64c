"""New events neither hide behind lost events nor reuse their positions."""

import shutil

import pytest

import quorate
from quorate.core.group.group import Group
from quorate.core.machine.machine import Machine
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.slow

SETTINGS = {**FAST, "timeout_s": 30, "stop_timeout_s": 1, "drain_timeout_s": 0.5}
LOGS = 24


def logs_of(host):
    return [
        host.store("single", replicas=1, consistency="eventual").events(f"log {number}")
        for number in range(LOGS)
    ]


async def logs_that_show_a_new_event(folder, procedure):
    async with quorate.Cluster.local(3, folder=folder, **SETTINGS) as cluster:
        used = [
            [(await log.append("old")).event.position for _ in range(3)]
            for log in logs_of(cluster.hosts["a"])
        ]
        if procedure == "recover":
            await cluster.stop()
            quorate.recover(folder / "a")
            a = await cluster.restart("a")
            await a.ready(30)
        else:
            await cluster.stop_host("c")
            shutil.rmtree(folder / "c")
            a, c = cluster.hosts["a"], await cluster.restart("c")
            await until(lambda: a.configuration.names("c", c.runtime.folder.journal.folder_id))
        shown = 0
        for log, positions in zip(logs_of(a), used, strict=True):
            await log.append("new")
            events = await log.read()
            shown += any(one.value == "new" and one.position not in positions for one in events)
        return shown


@pytest.mark.parametrize("procedure", ["recover", "replace a disk"])
def test_new_events_are_shown(tmp_path, procedure):
    assert run_real(logs_that_show_a_new_event(tmp_path, procedure)) == LOGS


@pytest.mark.parametrize("procedure", ["recover", "replace a disk"])
def test_injected_bug_the_writer_continues_its_strand(tmp_path, monkeypatch, procedure):
    monkeypatch.setattr(Machine, "first_revision", 0)
    monkeypatch.setattr(Group, "on_folders", lambda self, folders: None)
    assert run_real(logs_that_show_a_new_event(tmp_path, procedure)) < LOGS
