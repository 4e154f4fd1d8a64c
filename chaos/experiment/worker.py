"""The process of one host of a live experiment: `cluster/worker.py` with the operation mix."""

from __future__ import annotations

import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.workload import workload_for
from quorate.chaos.live.cluster import worker
from quorate.hosts.cli.loop import run as run_loop


def settings_for(experiment: Experiment) -> dict[str, Any]:
    """Return the worker settings that describe the experiment's load."""
    operations = [asdict(one) for one in experiment.operations]
    folder = str(experiment.path.parent)
    return {"operations": operations, "agents": experiment.agents, "folder": folder}


async def main(settings: dict[str, Any]) -> int:
    """Run the host until it is told to stop."""
    operations = [Operation(**row) for row in settings["operations"]]
    folder = Path(settings["folder"])
    workload = workload_for(operations, settings["peers"], settings["agents"], folder)
    return await worker.main(settings, workload)


if __name__ == "__main__":
    sys.exit(run_loop(main(json.loads(sys.argv[1]))))
