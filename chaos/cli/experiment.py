"""The commands for experiment files: `quorate chaos run FILE` and `quorate chaos example`."""

import argparse
import asyncio
import json
import signal
import sys
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path

from quorate.chaos.experiment.examples import copy_example, examples
from quorate.chaos.experiment.live import run_live
from quorate.chaos.experiment.loader import SEED_BITS_MAX, load
from quorate.chaos.experiment.parse_values import integer
from quorate.chaos.experiment.source_text import ExperimentError
from quorate.chaos.experiment.virtual import run_virtual
from quorate.chaos.live.runner.options import RunResult
from quorate.chaos.live.runner.progress import Echo
from quorate.core.errors import UsageError
from quorate.hosts.settings.loop import run as run_loop
lazy from quorate.chaos.selftest.mutants.catalogue import live_path
lazy from quorate.chaos.selftest.mutants.simulated import virtual_path


def run_file(args: argparse.Namespace, echo: Echo) -> int:
    """Run an experiment file, print its result, and return the exit code.

    Raises:
        UsageError: An option conflicts with the file.
    """
    if args.file is None:
        raise UsageError(
            "--virtual needs an experiment file; to simulate a workload, use "
            "`quorate chaos virtual --workload NAME`"
        )
    if conflicts := [option for option in args.given if option != "--seed"]:
        raise UsageError(
            f"{', '.join(dict.fromkeys(conflicts))} cannot be used with an experiment file, which "
            "defines the hosts, their settings, the load and the faults"
        )
    # Agents are imported into this process, and what they print must not spoil the JSON.
    agents_print_to = sys.stderr if args.json else sys.stdout
    try:
        with redirect_stdout(agents_print_to):
            experiment = load(args.file)
    except ExperimentError as error:
        print(error, file=sys.stderr)  # without a prefix, so that editors can follow `file:line`
        name = Path(args.file).name.removesuffix(".toml")
        if name in examples() and not Path(args.file).exists():
            echo(f"`quorate chaos example {name}` copies that example into the current folder")
        return 2
    if "--seed" in args.given:
        experiment = replace(experiment, seed=integer(args.seed, "--seed", 0, 2**SEED_BITS_MAX - 1))
    plant = (virtual_path if args.virtual else live_path)(args.plant) if args.plant else None
    folder, report = args.folder, not args.no_report

    async def live() -> RunResult:
        task = asyncio.current_task()
        assert task is not None
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        return await run_live(experiment, folder=folder, plant=plant, report=report, echo=echo)

    with redirect_stdout(agents_print_to):
        if args.virtual:
            result = run_virtual(experiment, folder=folder, plant=plant, report=report, echo=echo)
        else:
            result = run_loop(live())
    if args.json:
        print(json.dumps(json.loads((result.folder / "run.json").read_bytes())))
    else:
        print(result.text())
    return result.exit_code


def example(name: str | None) -> int:
    """List the examples, or copy one into the current folder. Return the exit code."""
    if name is None:
        for known, description in examples().items():
            print(f"{known:<20} {description}")
        return 0
    copies = copy_example(name, Path())
    print(f"wrote {' and '.join(map(str, copies))}")
    print(f"run it with: quorate chaos run {copies[0]} --virtual")
    return 0
