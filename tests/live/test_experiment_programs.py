"""Experiments whose hosts and clients are the user's own commands."""

import json
import shutil
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.chaos.process.records import read_records
from tests.chaos.experiment.test_user_code import write
from tests.live.test_experiment_examples import run
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]

SERVER = """
import quorate.sync
from quorate import chaos

print("an unfinished line", end="", flush=True)
with quorate.sync.Host("own", data="own-data", listen="127.0.0.1:0") as host:
    print("serves as", host.id, flush=True)
    chaos.record("started")
    host.ready()
    config = host.kv.follow("x", timeout=30)
    while True:
        chaos.record("x", seen=config.get("x"))
        config.changed()
"""
CLIENT = """
import asyncio, time, quorate
from quorate import chaos

async def main():
    async with quorate.connect("127.0.0.1:1", token="own", timeout=30, silence=30) as cluster:
        while True:
            began = time.monotonic()
            await cluster.kv.put("x", began)
            chaos.record("x", sent=began)
            chaos.record("put", token=1, took=time.monotonic() - began)
            await asyncio.sleep(0.02)

quorate.run(main())
"""
SHARDED = """
import time, quorate, quorate.sync
from quorate import chaos

def work(shard, token, stop):
    before = now = time.monotonic()
    while now - before < 4:  # until the process has been paused
        if stop.is_set() and time.monotonic() - now < 4:
            return
        chaos.record("orders", shard=shard, token=token)
        time.sleep(0.05)
        before, now = now, time.monotonic()
    try:
        host.kv.put("late", token)
        chaos.record("late", outcome="accepted")
    except quorate.LockLost:
        chaos.record("late", outcome="refused")

with quorate.sync.Host("own", data="own-data") as host:
    host.shards("orders", 6, work, ttl=2)
"""


def test_faults_reach_a_host_and_a_client_behind_launchers(tmp_path: Path) -> None:
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "client.py").write_text(CLIENT)
    timeline = [
        "at 0.5 s add 200 ms between w and a for 1.5 s",
        "at 2.5 s slow the disk of a by 300 ms for 1.5 s",
        "at 4.5 s pause the holder of put for 1 s",
        "at 6 s isolate w for 1 s",
        "at 7 s kill a",
    ]
    file = write(
        tmp_path,
        '[clients]\nw = ["sh", "-c", "python -I client.py; :"]\n[[operations]]\nwrite = "strong"',
        command=["sh", "-c", "python -E server.py; true"],
        hosts=1,
        duration="7.1 s",
        timeline=timeline,
        expect=[
            "no acknowledged write is lost",
            "put has at most one holder",
            "configuration x arrives within 3 s",
        ],
    )
    done = run(file)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "only a recorded `seen`" in " ".join(done.stdout.split())
    folder = tmp_path / "runs/latest"
    records = read_records(folder, json.loads((folder / "run.json").read_text())["zero_s"])
    puts = [record for record in records if record.name == "put"]

    def longest_gap_s(begin_s: float, end_s: float) -> float:
        times = [begin_s, *(put.time for put in puts if begin_s < put.time < end_s), end_s]
        return max(later - earlier for earlier, later in pairwise(times))

    assert min(longest_gap_s(4.5, 5.5), longest_gap_s(6, 7)) > 0.6
    assert max(put.fields["took"] for put in puts if put.time < 2.5) >= 0.4
    assert max(put.fields["took"] for put in puts if 2.8 < put.time < 4.5) >= 0.3
    assert [record.process for record in records if record.name == "started"] == ["a", "a"]
    assert "serves as a" in (folder / "hosts/a.log").read_text()
    assert not (tmp_path / "own-data").exists()


def test_the_shards_of_a_paused_host_move_and_its_late_writes_are_refused(tmp_path: Path) -> None:
    (tmp_path / "sharded.py").write_text(SHARDED)
    file = write(
        tmp_path,
        "",
        command=["python", "sharded.py"],
        hosts=3,
        duration="12 s",
        timeline=["at 2 s pause the holder of orders for 8 s"],
        expect=["all 6 shards of orders are owned within 7.5 s"],
    )
    done = run(file)
    assert done.returncode == 0, done.stdout + done.stderr
    records = read_records(tmp_path / "runs/latest", 0.0)
    assert {record.fields["outcome"] for record in records if record.name == "late"} == {"refused"}


def test_a_client_that_crashes_prevents_a_pass(tmp_path: Path) -> None:
    crash = "from quorate import chaos; chaos.record('x', token=1); 1 / 0"
    file = write(
        tmp_path,
        f'[clients]\nw = ["python", "-c", "{crash}"]\ndone = ["true"]',
        hosts=1,
        duration="0.1 s",
        expect=["x has at most one holder"],
    )
    done = run(file)
    assert done.returncode == 3, done.stdout + done.stderr
    assert "w exited with code 1" in done.stdout
    assert "ZeroDivisionError" in done.stdout
    assert "done exited" not in done.stdout


def test_a_command_that_starts_no_host_is_named_with_its_output(tmp_path: Path) -> None:
    command = ["sh", "-c", "echo no database >&2"]
    done = run(write(tmp_path, "", command=command, hosts=1, duration="1 s"))
    assert done.returncode == 3, done.stdout + done.stderr
    assert "host 'a' did not start" in done.stdout
    assert "\nno database" in done.stdout


@pytest.mark.parametrize("plant", ["", "fence-checked-by-sender"])
def test_the_service_example_holds_unless_the_fence_is_disabled(tmp_path: Path, plant: str) -> None:
    folder = shutil.copytree(ROOT / "examples/embed", tmp_path / "embed")
    done = run(folder / "failover.toml", *(["--plant", plant] if plant else []))
    assert done.returncode == (1 if plant else 0), done.stdout + done.stderr
    assert ("broken  saved-reports has at most one holder" in done.stdout) == bool(plant)
