"""Runs the register workload against plain PySyncObj, with the usual chaos test runner.

python -m quorate.chaos.selftest.controls.live.run --nemesis isolate-leader --seconds 12 --seeds 5
"""

import argparse
import asyncio
import sys
from collections.abc import Mapping
from typing import Any

from quorate.chaos.live.runner import runner
from quorate.chaos.live.runner.options import RunOptions, RunResult
from quorate.chaos.live.runner.progress import Echo, quiet

WORKLOAD = "quorate.chaos.selftest.controls.live.register:ControlRegister"


class ControlRun(runner.Run):
    """A chaos test whose hosts are plain PySyncObj."""

    module = "quorate.chaos.selftest.controls.live.worker"


async def run(options: RunOptions, control: Mapping[str, Any], echo: Echo = quiet) -> RunResult:
    """Run one test against plain PySyncObj. `control` holds keywords for `ControlHost`."""
    test = ControlRun(options, echo)
    test.host_settings = dict.fromkeys(options.host_ids, control)
    result = await test.go()
    if result.interrupted:
        raise asyncio.CancelledError
    return result


def main(arguments: list[str] | None = None) -> int:
    """Run the seeds. Return 0 if a violation was found, as expected of a positive control."""
    parser = argparse.ArgumentParser(
        prog="quorate.chaos.selftest.controls.live.run", description=__doc__
    )
    parser.add_argument("--nemesis", default="isolate-leader")
    parser.add_argument("--seconds", type=float, default=12.0)
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--rate", type=float, default=None)
    parser.add_argument("--folder", default="runs")
    parser.add_argument("--reads-here", action="store_true", help="read from local state")
    parser.add_argument("--compact-entries", type=int, default=None)
    flags = parser.parse_args(arguments)
    control = {"reads_here": flags.reads_here, "compact_entries": flags.compact_entries}
    found = 0
    for seed in range(flags.first_seed, flags.first_seed + flags.seeds):
        options = RunOptions(
            workload=WORKLOAD,
            nemesis=flags.nemesis,
            seconds=flags.seconds,
            seed=seed,
            rate=flags.rate,
            folder=flags.folder,
        )
        result = asyncio.run(run(options, control))
        found += result.verdict == "broken"
        kinds = sorted({kind for verdict in result.verdicts for kind in verdict.kinds})
        print(
            f"seed {seed}: {result.verdict}, {result.operations} operations, "
            f"{result.per_s:.0f}/s before the faults, {result.faults} faults, {', '.join(kinds)} "
            f"{'; '.join(result.notes)[:200]} ({result.folder})"
        )
    return 0 if found else 1


if __name__ == "__main__":
    sys.exit(main())
