"""Placement is the same in every process and version, whatever Python's hash seed."""

import json
import os
import subprocess
import sys
from pathlib import Path

from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import point
from quorate.hosts.agents.placement.selection import HostPool
from tests.hosts.agents.placement.scenes import ANY, hosts, names

ROOT = Path(__file__).resolve().parents[4]
PROGRAM = """
import json
from tests.hosts.agents.placement.test_stable import all_choices
print(json.dumps(all_choices()))
"""


def all_choices() -> list[str]:
    pool, counts = HostPool(hosts(7)), Counts()
    found: list[str] = []
    for name in names(300):
        view = pool.find(name, ANY, counts)
        counts.take(view.lease, ANY)
        found.append(view.id)
    return found


def elsewhere(seed: str) -> list[str]:
    """What another process chooses, whose strings hash otherwise."""
    result = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        env={**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": str(ROOT)},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return json.loads(result.stdout)


def test_other_processes_choose_the_same() -> None:
    assert elsewhere("1") == elsewhere("4711") == all_choices()


def test_placement_matches_its_recorded_results() -> None:
    """Placements outlast versions, so these values must never change."""
    assert point("agent:1") == 0x4F3FC404F3611F51
    assert " ".join(all_choices()[:12]) == "h4 h5 h6 h3 h1 h2 h1 h2 h4 h6 h5 h2"
