"""Imitations of macOS and Windows, each in a process of its own."""

import ast
import errno
import fcntl
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import quorate.sync
from quorate.chaos.process.environment import child_environment
from quorate.core.system import platform
from tests.tidy.source import ROOT, python_sources

pytestmark = pytest.mark.processes

TIMEOUT_S = 300


class Counter(quorate.Agent):
    kind = "counter"

    async def add(self, amount: int) -> int:
        return amount + 1


def output_of(folder, program, *arguments):
    done = subprocess.run(
        [sys.executable, "-m", f"tests.live.{program}", *arguments],
        cwd=folder,
        env=child_environment(ROOT),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert done.returncode == 0, done.stderr
    assert "AttributeError" not in done.stderr
    return done.stdout


def test_a_cluster_on_an_imitated_mac_syncs_through_the_drive_cache(tmp_path):
    result = json.loads(output_of(tmp_path, "mac_program"))

    def paths(syncs, wanted):
        found = (Path(result["folder"], path) for how, path in syncs if how == wanted)
        return {Path(os.path.relpath(path, result["folder"])) for path in found}

    assert {how for how, _ in result["syncs"]} == {"F_FULLFSYNC", "mdb_env_sync"}
    logs = [one for one in paths(result["during a write"], "F_FULLFSYNC") if one.stem == "redo"]
    assert len({one.parts[0] for one in logs}) >= 2, "a write is acknowledged by a majority"
    assert any("cluster.backup" in one.name for one in paths(result["syncs"], "F_FULLFSYNC"))
    assert result["backup bytes"] == (tmp_path / "cluster.backup").stat().st_size
    commits = [path for how, path in result["syncs"] if how == "mdb_env_sync"]
    assert commits.count(commits[0]) > 2, "LMDB is synced after commits, not only when it opens"
    assert "in use" in result["second host"]


@pytest.mark.parametrize(("number", "falls_back"), [(errno.ENOTSUP, True), (errno.EIO, False)])
def test_only_a_missing_full_sync_falls_back_to_fsync(monkeypatch, number, falls_back):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    synced = []
    monkeypatch.setattr(platform, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", fail)
    monkeypatch.setattr(os, "fsync", synced.append)
    if falls_back:
        platform.sync_file(7)
    else:
        with pytest.raises(OSError, match=os.strerror(number)):
            platform.sync_file(7)
    assert synced == ([7] if falls_back else [])


def test_clients_work_without_posix_and_a_host_explains_why_it_does_not(tmp_path):
    with quorate.sync.Host.open(tmp_path / "host", admin="127.0.0.1:0", timeout_s=60) as host:
        host.agents.register(Counter)
        host.agents.ready(60)
        printed = output_of(tmp_path, "windows_program", host.admin_address)
        assert host.kv.get("key") == 2
    assert "a host cannot run on Windows" in printed


def test_only_the_platform_module_uses_calls_that_differ_between_systems():
    differing = {"sys.platform", "os.fsync", "os.fdatasync", "os.posix_fallocate", "os.uname"}
    differing |= {"os.register_at_fork", "os.sched_getaffinity", "select.epoll"}
    differing |= {"time.clock_gettime", "time.CLOCK_BOOTTIME"}
    names = {call.partition(".")[2] for call in differing}
    users = {
        source.path
        for source in python_sources()
        if source.layer in ("core", "consistency", "hosts")
        if any(f".{name}" in source.text for name in names)  # parsing every file takes seconds
        for node in source.nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)
        if f"{node.value.id}.{node.attr}" in differing
    }
    assert users == {"core/system/platform.py"}
