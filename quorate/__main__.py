"""The entry point of `python -m quorate` and the `quorate` command.

It dispatches to the chaos tests, the benchmarks or the main command line.
"""

import gc
import io
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import argparse


def main() -> int:
    """Run the command in `sys.argv`, and return its exit code."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a closed stream is None
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    if sys.argv[1:2] == ["chaos"]:
        from quorate.chaos.cli.main import main as chaos

        return chaos(sys.argv[2:])
    if sys.argv[1:2] == ["bench"]:
        from quorate.bench.__main__ import main as bench

        return bench(sys.argv[2:])
    gc.disable()  # garbage collection at import and exit would take a fifth of a short command
    from quorate.hosts.cli.main import main as hosts

    gc.freeze()
    gc.enable()
    return hosts(demo=_demo)


async def _demo(args: argparse.Namespace) -> int:
    from quorate.chaos.demo import command

    return await command.run(args)


if __name__ == "__main__":
    sys.exit(main())
