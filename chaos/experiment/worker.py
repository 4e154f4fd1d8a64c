"""The process of one host of a live experiment: `cluster/worker.py` with the operation mix."""

from __future__ import annotations

import asyncio
import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.workload import MixWorkload, workload_for
from quorate.chaos.live.cluster import worker
from quorate.chaos.process.worker import Command
from quorate.core.system.tasks import shield
from quorate.hosts.settings.loop import run as run_loop


def settings_for(experiment: Experiment) -> dict[str, Any]:
    """Return the worker settings that describe the experiment's load."""
    operations = [asdict(one) for one in experiment.operations]
    folder = str(experiment.path.parent)
    return {
        "operations": operations,
        "agents": experiment.agents,
        "folder": folder,
        "on_start": experiment.on_start,
    }


class _ExperimentWorker(worker.LabWorker):
    """A worker that also runs the `on_start` hooks, and sends bursts."""

    _workload: MixWorkload

    async def serve(self) -> None:
        hooks = self._workload.run_hooks(
            self._client("on_start"), self._settings["on_start"], self._on_bug
        )
        self._hooks = asyncio.ensure_future(hooks)  # it ends with the process
        await super().serve()

    async def burst(self, command: Command) -> worker.Answer:
        """Issue `operation` `count` times at once."""
        client, operation = self._client(f"burst{command['id']}"), Operation(**command["operation"])
        task = asyncio.ensure_future(self._workload.burst(client, operation, command["count"]))
        self._clients.add(task)  # the final reads must not begin before it has ended
        await shield(task)
        return {}


async def main(settings: dict[str, Any]) -> int:
    """Run the host until it is told to stop."""
    operations = [Operation(**row) for row in settings["operations"]]
    folder = Path(settings["folder"])
    workload = workload_for(operations, settings["peers"], settings["agents"], folder)
    return await worker.main(settings, workload, _ExperimentWorker)


if __name__ == "__main__":
    sys.exit(run_loop(main(json.loads(sys.argv[1]))))
