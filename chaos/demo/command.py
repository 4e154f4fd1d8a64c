"""`quorate demo`: three scenarios on the chaos runner.

- `failover.py` kills the leader under full load, then verifies every acknowledged write.
- `levels.py` writes one key at each consistency level during a network partition.
- `agents.py` moves agents and kills one of their hosts.

Each has a workload that runs in the host processes (`*_workload.py`), and checks that run in this
process (`*_record.py`). The exit code is 0 only if every check passed.
"""

import argparse
import asyncio
import json
import shutil
import signal
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from quorate.chaos.demo import failover
from quorate.chaos.demo.view import View
lazy from quorate.chaos.demo import agents, levels

TERMINATED = 128 + signal.SIGTERM


async def run(args: argparse.Namespace) -> int:
    """Run the demo and return the exit code. SIGTERM stops it and its hosts, with code 143."""
    task = cast("asyncio.Task[Any]", asyncio.current_task())
    terminated = asyncio.Event()

    def on_terminate() -> None:
        terminated.set()
        task.cancel()

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, on_terminate)
    folder = Path(args.data) if args.data else Path(tempfile.mkdtemp(prefix="quorate-demo-"))
    view = _choose_view(args)
    try:
        figures = await failover.play(folder, view, args.seconds)
        figures["levels"] = await levels.play(folder, view)
        figures["agents"] = await agents.play(folder, view)
    except asyncio.CancelledError:
        if not terminated.is_set():
            raise
        task.uncancel()
        return TERMINATED
    finally:
        if not args.data:
            shutil.rmtree(folder, ignore_errors=True)
    if args.json:
        print(json.dumps(figures))
    held = figures["levels"]["held"] and figures["agents"]["held"]
    return 0 if held and figures["lost"] == 0 and figures["duplicated"] == 0 else 1


def _choose_view(args: argparse.Namespace) -> View:
    """Choose the output: none for `--json`, live on a terminal with rich, otherwise plain lines."""
    if not (args.json or args.plain) and sys.stdout.isatty():
        with suppress(ImportError):
            from quorate.chaos.demo.terminal_view import LiveView  # needs the optional rich

            return LiveView()
    return View(silent=args.json)
