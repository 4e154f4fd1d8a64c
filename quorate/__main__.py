"""The entry point of `python -m quorate` and the `quorate` command.

It dispatches to the chaos tests, the benchmarks or the main command line.
"""

import io
import sys
lazy import argparse

lazy from quorate.bench.__main__ import main as bench
lazy from quorate.chaos.cli.main import main as chaos
lazy from quorate.chaos.demo import command
lazy from quorate.hosts.cli import main as hosts
lazy from quorate.hosts.settings.interpreter import collector_paused


def main() -> int:
    """Run the command in `sys.argv`, and return its exit code."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a closed stream is None
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    if sys.argv[1:2] == ["chaos"]:
        return chaos(sys.argv[2:])
    if sys.argv[1:2] == ["bench"]:
        return bench(sys.argv[2:])
    with collector_paused():
        run = hosts.main
    return run(demo=_demo)


async def _demo(args: argparse.Namespace) -> int:
    return await command.run(args)


if __name__ == "__main__":
    sys.exit(main())
