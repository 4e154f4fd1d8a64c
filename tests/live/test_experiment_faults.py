"""A live experiment is invalid if the proxy does not enforce its faults."""

import asyncio

import pytest

from quorate.chaos.experiment.live import run_live
from quorate.chaos.experiment.loader import load
from quorate.chaos.live.cluster.links import Condition

EXPERIMENT = """
hosts = 3
duration = "5 s"
timeline = ["at 0.2 s {}"]
expect = ["no acknowledged write is lost"]

[[operations]]
insert = "eventual"
value_bytes = 50_000
"""
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]


@pytest.mark.heavy_if(lambda fault, is_enforced: is_enforced and fault != "isolate the leader")
@pytest.mark.parametrize("is_enforced", [True, False])
@pytest.mark.parametrize(
    "fault",
    [
        "isolate the leader",
        "add 100 ms between a and b",
        "limit the bandwidth to 50 kB/s between a and b",
    ],
)
def test_a_fault_without_effect_makes_it_invalid(tmp_path, monkeypatch, fault, is_enforced):
    if not is_enforced:
        monkeypatch.setattr(Condition, "toxics", lambda _: ())
    (file := tmp_path / "test.toml").write_text(EXPERIMENT.format(fault))
    result = asyncio.run(run_live(load(file), folder=tmp_path, report=False))
    assert result.verdict == ("held" if is_enforced else "invalid"), result.text()
    assert ("had no effect" in result.text()) != is_enforced
