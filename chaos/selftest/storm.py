"""Runs 500 durable runs of 20 steps while killing a host every second.

Killed hosts restart immediately, and the kills continue until the last run has ended. A kill is
delayed if it would leave no majority, so the output reports the actual interval between kills.
"""

import argparse
import asyncio
import os
import sys
import time
from random import Random
from typing import Any

from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.live.runner.progress import Echo, quiet
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.patches import bug_name
from quorate.chaos.selftest.mutants.catalogue import live_path
from quorate.core.errors import UsageError

COMMAND = "python -m quorate.chaos.selftest.storm"
EVERY_S = 1.0
HOSTS_MIN = 3


class StormOptions(RunOptions):
    """Options whose replay command is this module."""

    def command(self) -> str:
        fields = f"--hosts {self.hosts} --seconds {self.seconds:g} --seed {self.seed}"
        return f"{COMMAND} {fields}" + (f" --plant {bug_name(self.plant)}" if self.plant else "")


class Storm(Run):
    """A test whose kills continue until all runs have ended, for at most `options.seconds`."""

    def __init__(self, options: RunOptions, echo: Echo = quiet) -> None:
        if options.hosts < HOSTS_MIN:
            raise UsageError(f"a storm needs at least {HOSTS_MIN} hosts, not {options.hosts}")
        super().__init__(options, echo)
        self.kills: list[float] = []
        """The time of each kill."""
        self.outlasted = False
        """Whether all runs ended while the kills went on."""
        self._ended = False

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        super()._on_event(host, event)
        self._ended |= event.get("value") == {"open": 0}

    async def inject_fault(self, seconds: float) -> None:
        cluster, rng = self.lab, Random(self.options.seed)
        self.progress.enter("faults", seconds)
        until = time.monotonic() + seconds
        down: dict[str, asyncio.Task[None]] = {}
        try:
            while not self.kills or (not self._ended and time.monotonic() < until):
                host = rng.choice([host for host in cluster.hosts if host not in down])
                down[host] = asyncio.create_task(self._restart(cluster, host))
                await asyncio.sleep(EVERY_S)
                if len(down) >= (len(cluster.hosts) - 1) // 2:
                    await asyncio.wait(down.values(), return_when=asyncio.FIRST_COMPLETED)
                for back in [host for host, task in down.items() if task.done()]:
                    down.pop(back).result()
            self.outlasted = self._ended
        finally:
            await asyncio.gather(*down.values())

    async def _restart(self, cluster: LabCluster, host: str) -> None:
        fields: dict[str, Any] = {"k": "fault", "name": "kill", "hosts": [host], "pairs": []}
        lived = host in cluster.up
        self.kills.append(time.monotonic())
        self._on_fault({**fields, "phase": "begin", "t": self.kills[-1]})
        await cluster.restart(host)
        fields |= {"shown": lived, "effect": f"host {host} {'was down' if lived else 'had ended'}"}
        self._on_fault({**fields, "phase": "end", "t": time.monotonic()})

    def text(self) -> str:
        """Summarize the kills."""
        count = len(self.kills)
        if count < 2:
            return f"{count} kill -9"
        apart_s = (self.kills[-1] - self.kills[0]) / (count - 1)
        ended = "all" if self.outlasted else "NOT all"
        return f"{count} kill -9, one every {apart_s:.2f} s; {ended} runs ended during the kills"


def main(arguments: list[str] | None = None) -> int:
    """Run the command. The exit codes are those of `quorate chaos run`."""
    parser = argparse.ArgumentParser(COMMAND, description=__doc__)
    parser.add_argument("--hosts", type=int, default=5)
    parser.add_argument(
        "--seconds", type=float, default=300.0, help="maximum duration of the kills"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--plant", help="name of a known bug to inject into the hosts")
    parser.add_argument("--folder", default="runs")
    fields = vars(parser.parse_args(arguments))
    workload = "quorate.chaos.workloads.runs:StormWorkload"
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # otherwise each restart compiles for seconds
    try:
        fields["plant"] = fields["plant"] and live_path(fields["plant"])
        options = StormOptions(workload, "kill", calm_s=2.0, **fields)
        storm = Storm(options, lambda text: print(text, file=sys.stderr))
    except UsageError as error:
        parser.error(str(error))
    result = asyncio.run(storm.go())
    print(result.text(), storm.text(), sep="\n")
    return result.exit_code


if __name__ == "__main__":
    sys.exit(main())
