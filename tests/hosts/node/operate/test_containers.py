"""In a container, and in an image without sources."""

import inspect
import os

import pytest

from quorate.core.errors import InvariantBroken
from quorate.core.raft import pysyncobj_pin
from quorate.hosts.agents.placement.load import ControlGroups, SystemProbe

CONTAINER = {
    "own": "0::/",
    "cpu.max": "150000 100000",
    "memory.max": "1000",
    "memory.current": "990",
    "memory.stat": "anon 200\nshmem 50\nfile 790\nactive_file 400\ninactive_file 340",
}
UNIT_IN_A_SLICE = {
    **{f"slice/{name}": text for name, text in CONTAINER.items()},
    "own": "0::/slice/unit",
    "slice/unit/cpu.max": "max 100000",
    "slice/unit/memory.max": "max",
}
VERSION_1 = {
    "own": "4:memory:/docker/1f\n2:cpu,cpuacct:/docker/1f",
    "cpu/cpu.cfs_quota_us": "200000",
    "cpu/cpu.cfs_period_us": "100000",
    "memory/memory.limit_in_bytes": "1000",
    "memory/memory.usage_in_bytes": "990",
    "memory/memory.stat": "inactive_file 1\ntotal_inactive_file 740",
}
NO_BOUND = VERSION_1 | {"cpu/cpu.cfs_quota_us": "-1", "memory/memory.limit_in_bytes": str(1 << 62)}


@pytest.mark.parametrize(
    ("files", "allowed"),
    [
        *((files, (2, 1000, 0.25)) for files in (CONTAINER, UNIT_IN_A_SLICE, VERSION_1)),
        *((files, (64, 8000, 0)) for files in (NO_BOUND, {}, dict.fromkeys(CONTAINER, "?"))),
    ],
)
def test_the_bounds_of_control_groups_count_and_the_page_cache_does_not(tmp_path, files, allowed):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    groups = ControlGroups(tmp_path, tmp_path / "own")
    assert (groups.cores(64), *groups.memory(8000)) == allowed


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="only on Linux")
def test_a_process_that_is_bound_to_one_processor_offers_one():
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(before)})
    try:
        assert SystemProbe()().cores == 1
    finally:
        os.sched_setaffinity(0, before)


def test_without_its_source_the_engine_is_known_by_its_version(monkeypatch):
    def missing(_):
        raise OSError("could not get source code")

    monkeypatch.setattr(inspect, "getsource", lambda _: "changed")
    with pytest.raises(InvariantBroken, match="not the audited"):
        pysyncobj_pin.require_audited_engine()
    monkeypatch.setattr(inspect, "getsource", missing)
    pysyncobj_pin.require_audited_engine()
    monkeypatch.setattr("pysyncobj.version.VERSION", "0.3.18")
    with pytest.raises(InvariantBroken, match="without its source"):
        pysyncobj_pin.require_audited_engine()
