"""Experiments with slow disks and links, from the file to the verdict, in virtual time."""

import asyncio
import re
from math import inf
from pathlib import Path
from unittest.mock import ANY, AsyncMock

import pytest

from quorate.chaos.experiment.live import LiveStage
from quorate.chaos.experiment.loader import load
from quorate.chaos.experiment.source_text import ExperimentError
from quorate.chaos.experiment.virtual import run_virtual
from quorate.chaos.process.errors import LabError
from quorate.chaos.report.run_data import RunData, read_folder
from quorate.chaos.report.tables import reasons_of

pytestmark = pytest.mark.slow

STRONG = 'write = "strong"\nrate = 5\nclients = 1'
SLOW_LINKS = "at 1 s add 200 ms between all and all"


def write(
    folder: Path, *timeline: str, expect: str = "", top: str = "", operation: str = STRONG
) -> Path:
    file = folder / "test.toml"
    file.write_text(
        f'duration = "8 s"\n{top}\ntimeline = {list(timeline)}\n'
        f"expect = {[expect] if expect else []}\n[[operations]]\n{operation}\n"
    )
    return file


def run(file: Path) -> RunData:
    return read_folder(run_virtual(load(file), folder=file.parent / "runs").folder)


def latencies(record: RunData, begin_s: float, end_s: float) -> list[float]:
    """Return the durations of the acknowledged calls that started in a period."""
    calls = [call for call in record.calls if begin_s < call.start < end_s and not call.final]
    return [call.took_s or 0.0 for call in calls if call.outcome == "ok"]


def test_slow_disks_delay_writes_until_the_fault_ends(tmp_path: Path) -> None:
    timeline = "at 1 s slow the disks of all by 300 ms for 4 s"
    record = run(write(tmp_path, timeline, expect="strong writes never stop"))
    assert min(latencies(record, 1.1, 4)) >= 0.3 > max(latencies(record, 6.5, 8))
    assert record.run["verdict"] == "held", reasons_of(record)
    [report] = tmp_path.glob("runs/*-virtual-*/report.html")
    assert "slow the disk of b by 300 ms" in report.read_text()


@pytest.mark.parametrize(
    ("action", "verdict"),
    [
        ("slow the disk of all by 1 s for 3 s", "broken"),
        ("stall the disk of all", "broken"),
        ("pause all for 3 s", "broken"),
        ("kill all for 3 s", "broken"),
        ("kill a follower for 3 s", "held"),
        ("stall the disk of a follower", "held"),
    ],
)
def test_a_share_includes_the_due_calls_of_hosts_that_count(
    tmp_path: Path, action: str, verdict: str
) -> None:
    expect = "80% of strong writes take less than 200 ms"
    operation = f'read = "local"\nrate = 1\n[[operations]]\n{STRONG}'
    record = run(write(tmp_path, f"at 3 s {action}", expect=expect, operation=operation))
    [result] = record.run["expectations"]
    assert result["verdict"] == verdict
    missed = re.search(r"of (\d+) calls.* were due but could not be made", result["reason"])
    if verdict == "held":
        assert not missed
    else:
        assert missed and int(missed[1]) == pytest.approx(3 * 5 * 8, rel=0.15)


def test_stalled_disks_stop_writes_until_they_are_healed(tmp_path: Path) -> None:
    timeline = "at 1 s stall the disks of all", "at 4 s heal"
    record = run(write(tmp_path, *timeline, expect="strong writes resume within 2 s"))
    assert not [call for call in record.calls if call.outcome == "ok" and 1.1 < call.end < 3.9]
    assert latencies(record, 6, 8)
    assert record.run["verdict"] == "broken"


def test_a_host_with_a_stalled_disk_does_not_count(tmp_path: Path) -> None:
    timeline = "at 1 s stall the disk of a follower"
    record = run(write(tmp_path, timeline, expect="strong writes never stop"))
    assert record.run["verdict"] == "held", reasons_of(record)


@pytest.mark.parametrize(
    "action",
    [
        "slow the disk of a follower by 3 s for 4 s",
        "limit the bandwidth to 1 kB/s between a follower and the others",
    ],
)
def test_a_host_with_a_slow_disk_or_narrow_links_does_not_count(
    tmp_path: Path, action: str
) -> None:
    record = run(write(tmp_path, f"at 1 s {action}", expect="strong writes resume within 1.5 s"))
    assert record.run["verdict"] == "held", reasons_of(record)


def test_limited_bandwidth_delays_large_writes(tmp_path: Path) -> None:
    timeline = "at 1 s limit the bandwidth to 1.6 Mbit/s between all and all for 4 s"
    operation = 'write = "strong"\nrate = 2\nclients = 1\nhosts = ["a"]\nvalue_bytes = 40000'
    record = run(write(tmp_path, timeline, operation=operation))
    assert min(latencies(record, 1.1, 4)) >= 0.19 > max(latencies(record, 6.5, 8))


@pytest.mark.parametrize("expect", ["strong writes resume within 3 s", "strong writes never stop"])
def test_links_that_stay_slow_are_not_an_outage(tmp_path: Path, expect: str) -> None:
    record = run(write(tmp_path, SLOW_LINKS, expect=expect))
    assert min(latencies(record, 1.1, 7)) >= 0.39
    assert record.run["verdict"] == "held", reasons_of(record)


def test_an_outage_on_slow_links_is_still_found(tmp_path: Path) -> None:
    timeline = SLOW_LINKS, "at 4 s pause all for 3 s"
    record = run(write(tmp_path, *timeline, expect="strong writes resume within 2 s"))
    assert record.run["verdict"] == "broken"


def test_the_report_names_the_expectation_that_was_not_decided(tmp_path: Path) -> None:
    expect = "strong writes resume within 3 s"
    record = run(write(tmp_path, "at 7.7 s isolate the leader", expect=expect))
    assert record.run["verdict"] == "unknown"
    [reason] = reasons_of(record)
    assert reason.startswith(f"Not decided: {expect}.") and "raise `duration`" in reason


@pytest.mark.parametrize(("replicas", "verdict"), [(1, "broken"), (3, "held")])
def test_replicas_decide_which_keys_an_isolated_host_can_read(
    tmp_path: Path, replicas: int, verdict: str
) -> None:
    file = write(
        tmp_path,
        "at 1 s isolate a for 4 s",
        expect="local reads never stop",
        top=f"replicas = {replicas}",
        operation='write = "eventual"\nrate = 5\n[[operations]]\nread = "local"\nrate = 5',
    )
    record = run(file)
    assert [expectation["verdict"] for expectation in record.run["expectations"]] == [verdict]
    assert record.run["verdict"] == verdict


@pytest.mark.parametrize(
    ("action", "message"),
    [
        ("slow a", "slow the disk of HOSTS by DURATION"),
        ("slow the disk of a by 3", "the delay of each sync must be a duration with a unit"),
        ("slow the disk of a by 1 min", "at most 10 s, not 1 min"),
        ("stall the disk of a by 3 s", r'write "at TIME stall the disk of HOSTS \[for DURATION'),
        ("stall the disk of another follower by 3 s", 'write "at TIME stall the disk of HOSTS'),
        ("stall the disk of a folower", "unknown host 'a folower'; did you mean 'follower'"),
        ("kill a after 3 s", 'write "at TIME kill HOSTS'),
        ("cut from a to b by 3 s", 'write "at TIME cut from HOSTS to HOSTS'),
        ("stall the disk of z", "unknown host 'z'"),
        ("limit a to 5 kB/s", "limit the bandwidth to RATE between HOSTS and HOSTS"),
        ("limit the bandwidth to 5 between a and b", "one of the units kB/s"),
        ("limit the bandwidth to 1 kbit/s between a and b", "must be from 1 kB/s"),
    ],
)
def test_a_wrong_action_is_refused(tmp_path: Path, action: str, message: str) -> None:
    with pytest.raises(ExperimentError, match=f"test.toml:3: .*{message}"):
        load(write(tmp_path, f"at 1 s {action}"))


@pytest.mark.parametrize("replicas", ["0", "4", '"3"'])
def test_a_wrong_replica_count_is_refused(tmp_path: Path, replicas: str) -> None:
    with pytest.raises(ExperimentError, match=r"toml:2: replicas.* whole number from 1 to 3"):
        load(write(tmp_path, top=f"replicas = {replicas}"))


def test_the_live_stage_sends_disk_faults_and_reports_a_refusal() -> None:
    cluster = AsyncMock()
    cluster.order.return_value = {"ok": True}
    asyncio.run(LiveStage(cluster).set_disk("a", 0.5))
    cluster.order.assert_awaited_once_with("a", "fault", ANY, which="fsync-slow", delay_ms=500)
    cluster.order.return_value = {"error": "UsageError", "text": "no disk"}
    with pytest.raises(LabError, match="could not inject 'fsync-stalls': UsageError: no disk"):
        asyncio.run(LiveStage(cluster).set_disk("a", inf))
