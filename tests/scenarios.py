"""Runs scenarios on whole hosts, in virtual time or on real sockets and files.

A scenario must leave nothing running. In virtual time, its clusters are `VirtualCluster.local`. Use
`run_real` to test sockets, files or the process itself.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any

from quorate.chaos.virtual import cluster
from quorate.core.group import command_versions, group, time_keeper
from quorate.hosts.node.runtime import upgrade_check

FAST = {"heartbeat_s": 0.05, "election_min_s": 0.25, "election_max_s": 0.5}
"""Settings of test clusters: elections in a fraction of a second."""
SCENARIO_S = 120.0
"""A scenario that takes longer than this, by its own clock, counts as hung."""


def run_scenario(scenario: Coroutine[Any, Any, Any], timeout_s: float = SCENARIO_S) -> Any:
    """Run a scenario that starts its own hosts, in virtual time."""
    return cluster.run(_bounded(scenario, timeout_s))


def run_real(scenario: Coroutine[Any, Any, Any], timeout_s: float = SCENARIO_S) -> Any:
    """Run a scenario on real sockets and files."""
    return asyncio.run(_bounded(scenario, timeout_s))


async def _bounded(scenario: Coroutine[Any, Any, Any], timeout_s: float = SCENARIO_S) -> Any:
    result = await asyncio.wait_for(scenario, timeout_s)
    await asyncio.sleep(0)
    left = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
    assert not left, f"tasks left over: {left}"
    return result


def lower_floor(monkeypatch, version):
    """Let `command_version_max` keep a group at an old version, as earlier releases did.

    The hosts still send today's commands, so use only calls that the version supports.
    """
    for module in (command_versions, group, time_keeper, upgrade_check):
        monkeypatch.setattr(module, "COMMAND_VERSION_MIN", version)
