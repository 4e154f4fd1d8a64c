"""The entry point of `quorate chaos`. Dispatches a command and turns errors into exit codes.

The codes are 0 for held (or done), 1 for broken (or an error), 2 for wrong usage, 3 for unknown, 4
for invalid and 130 for interrupted. Only a bug in quorate prints a traceback.
"""

import argparse
import asyncio
import json
import shlex
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from quorate.chaos.cli import arguments, manual
from quorate.chaos.live.runner.child_run import run_apart
from quorate.chaos.live.runner.output_files import body_of
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.live.runner.suite import MIXES, Suite, cells
from quorate.chaos.workloads.catalogue import WORKLOADS, workload_of
from quorate.core.errors import QuorateError, UsageError
from quorate.hosts.settings.loop import run as run_loop
lazy from quorate.chaos.cli.experiment import example, run_file
lazy from quorate.chaos.cli.programs import programs
lazy from quorate.chaos.cli.virtual import virtual
lazy from quorate.chaos.live.faults.catalogue import FAULTS
lazy from quorate.chaos.live.toxiproxy.find import find_server
lazy from quorate.chaos.live.toxiproxy.install import install_server
lazy from quorate.chaos.report.png import write_png
lazy from quorate.chaos.report.serve import serve

INTERRUPTED = 130


def main(argv: Sequence[str] | None = None) -> int:
    """Run `quorate chaos` with `argv` and return its exit code."""
    args = arguments.build().parse_args(argv)
    reconfigure = getattr(sys.stdout, "reconfigure", None)
    if reconfigure is not None and sys.stdout.errors == "strict":
        reconfigure(errors="replace")  # not every encoding has the "µ" of "µs"
    try:
        if args.command == "run" and (args.file is not None or args.virtual):
            return run_file(args, echo)
        if args.command == "example":
            return example(args.name)
        if args.command == "virtual":
            return virtual(args)
        if args.command == "programs":
            return programs(args)
        return run_loop(_command(args, list(sys.argv[1:] if argv is None else argv)))
    except QuorateError as error:
        print(f"{type(error).__name__}: {error}", file=sys.stderr)
        return 2 if isinstance(error, UsageError) else 1
    except OSError as error:
        print(f"{error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt, asyncio.CancelledError:
        return INTERRUPTED


def echo(text: str) -> None:
    """Print a progress line to standard error. Results go to standard output."""
    with suppress(BrokenPipeError):
        print(text, file=sys.stderr, flush=True)


async def _command(args: argparse.Namespace, argv: list[str]) -> int:
    me = asyncio.current_task()
    assert me is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, me.cancel)
    if args.command == "run":
        options = arguments.options_of(args)
        result = await Run(options, echo).go()
        print(json.dumps(body_of(options, result, {})) if args.json else result.text())
        return result.exit_code
    if args.command == "suite":
        return await _suite(args, argv)
    if args.command == "list":
        return _list()
    if args.command == "up":
        return await manual.up(args.hosts, args.folder, echo)
    if args.command == "partition":
        return await manual.partition(
            args.folder, arguments.across(arguments.groups_of(args.groups)), echo
        )
    if args.command == "heal":
        return await manual.heal(args.folder, echo)
    if args.command == "serve":
        await serve(Path(args.folder), args.port, on_ready=echo)
        return 0
    if args.command == "png":
        print(write_png((Path(args.folder) / args.run).resolve()))
        return 0
    found = find_server()
    print(await install_server(echo=echo) if found is None else found)
    return 0


async def _suite(args: argparse.Namespace, argv: list[str]) -> int:
    workloads = args.workloads.split(",") if args.workloads else list(WORKLOADS)
    named = args.nemeses
    nemeses = named.split(None if " " in named else ",") if named else [*FAULTS, *MIXES]
    wanted = cells(arguments.options_of(args), workloads, nemeses)
    command = shlex.join(["quorate", "chaos", *argv])
    suite = Suite(
        wanted,
        run_apart,
        page=Path(args.page),
        command=command,
        jobs=args.jobs,
        resume=args.resume,
        echo=echo,
    )
    done = await suite.go()
    print(f"{sum(cell.outcome.verdict == 'held' for cell in done)} of {len(wanted)} held")
    print(args.page)
    codes = {cell.outcome.exit_code for cell in done}
    # The lowest code is the gravest: an invalid test must not hide a broken one.
    return 130 if 130 in codes else min(codes - {0}, default=0)


def _list() -> int:
    print("workloads:")
    for name in WORKLOADS:
        print(f"  {name:<14} {workload_of(name).promise}")
    print("faults:")
    for name, factory in FAULTS.items():
        fault = factory()
        print(f"  {name:<18} {fault.does}\n  {'':<18} limitation: {fault.cannot}")
    return 0
