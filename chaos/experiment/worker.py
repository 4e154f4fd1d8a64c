"""The process of one host of a live experiment: `cluster/worker.py` with the operation mix."""

import asyncio
import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from quorate.chaos.experiment.agent_loader import search_first
from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.module_state import ModuleState
from quorate.chaos.experiment.workload import MixWorkload, workload_for
from quorate.chaos.live.cluster import worker
from quorate.chaos.process.worker import Command, emit
from quorate.core.system.tasks import shield
from quorate.hosts.settings.loop import run as run_loop


def settings_for(experiment: Experiment) -> dict[str, Any]:
    """Return the worker settings that describe the experiment's load."""
    operations = [asdict(one) for one in experiment.operations]
    folder = str(experiment.path.parent)
    checks = [one.function for one in experiment.expectations if one.function]
    names = [*checks, *experiment.agents, *experiment.on_start]
    return {
        "operations": operations,
        "agents": experiment.agents,
        "folder": folder,
        "on_start": experiment.on_start,
        "modules": sorted({name.partition(":")[0] for name in names}) if checks else [],
    }


class ExperimentWorker(worker.LabWorker):
    """A worker that also runs the `on_start` hooks, and sends bursts."""

    _workload: MixWorkload

    async def serve(self) -> None:
        search_first(Path(self._settings["folder"]))
        self._modules = ModuleState(self._settings["modules"])
        hooks = self._workload.run_hooks(
            self._client("on_start"), self._settings["on_start"], self._on_bug
        )
        self._hooks = asyncio.ensure_future(hooks)  # it ends with the process
        await super().serve()

    def _status(self) -> worker.Answer:
        if changed := self._modules.take_changed():  # not at the end, which a kill would prevent
            emit("changed", variables=changed)
        return super()._status()

    async def burst(self, command: Command) -> worker.Answer:
        """Issue `operation` `count` times at once."""
        client, operation = self._client(f"burst{command['id']}"), Operation(**command["operation"])
        task = asyncio.ensure_future(self._workload.burst(client, operation, command["count"]))
        self._clients.add(task)  # the final reads must not begin before it has ended
        await shield(task)
        return {}


def workload_from(settings: dict[str, Any]) -> MixWorkload:
    """Return the workload that `settings_for` has described."""
    operations = [Operation(**row) for row in settings["operations"]]
    folder = Path(settings["folder"])
    return workload_for(operations, settings["peers"], settings["agents"], folder)


async def main(settings: dict[str, Any]) -> int:
    """Run the host until it is told to stop."""
    return await worker.main(settings, workload_from(settings), ExperimentWorker)


if __name__ == "__main__":
    sys.exit(run_loop(main(json.loads(sys.argv[1]))))
