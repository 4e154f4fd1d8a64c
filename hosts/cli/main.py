"""The entry point of `quorate`: parses arguments, runs the command and reports errors.

The exit code is 0 for success, 1 if the request was refused or the cluster is unavailable, and 2
for wrong usage. A traceback always means a bug in quorate.
"""

import argparse
import sys
from collections.abc import Callable, Coroutine, Sequence
from typing import Any
lazy import signal

from quorate.core.errors import QuorateError, UsageError
from quorate.core.version import VERSION
from quorate.hosts.cli import blocking
from quorate.hosts.cli.client import Problem
from quorate.hosts.cli.parser import build, parse
from quorate.hosts.operations.formatting.escaping import echo, json_text
from quorate.hosts.settings.interpreter import collector_paused
lazy from quorate.hosts.cli import backup, certs, chat, dispatch, history_check, host, lock
lazy from quorate.hosts.node import run_main
lazy from quorate.hosts.operations.formatting import tables
lazy from quorate.hosts.operations.problems import problem as problem_of
lazy from quorate.hosts.settings import loop

INTERRUPTED = 130
WITH_LOOP = ("backup", "chat", "lock", "recover", "restore")
"""Commands that need an event loop. The others start without asyncio; see `blocking.py`."""


Demo = Callable[[argparse.Namespace], Coroutine[Any, Any, int]]


def main(argv: Sequence[str] | None = None, demo: Demo | None = None) -> int:
    """Run `quorate` and return its exit code.

    Args:
        argv: The arguments. Defaults to those of the process.
        demo: Runs `quorate demo`, which belongs to a higher layer.
    """
    args = parse(sys.argv[1:] if argv is None else argv)
    if args.version:
        echo(f"quorate {VERSION}")
        return 0
    if args.command is None:
        build().print_help()
        return 2
    try:
        if args.command == "host" and not args.words:
            with collector_paused():
                run_host = host.run
                _ = problem_of, tables  # a deploy may replace their files before the host fails
            return run_main.run(run_host(args))
        if args.command == "demo":
            assert demo is not None
            return loop.run(demo(args))
        if args.command in WITH_LOOP or (args.command == "run" and args.verb == "check"):
            return loop.run(_command(args))
        return blocking.run_without_loop(_command(args))
    except Problem as problem:
        return _complain(args, problem.body, problem.exit_code)
    except QuorateError as error:
        return _complain(args, problem_of(error), 2 if isinstance(error, UsageError) else 1)
    except KeyboardInterrupt:
        if args.command == "lock":  # It had not begun to handle signals.
            lock.die_of(signal.SIGINT)
        return INTERRUPTED
    except BrokenPipeError:
        sys.stderr.close()
        return 1


async def _command(args: argparse.Namespace) -> int:
    if args.command == "host":
        _as_order_about_a_host(args)
    if args.command == "certs":
        return certs.run(args)
    if args.command == "check":
        return history_check.run(args)
    if args.command in ("restore", "recover"):
        return backup.restore(args) if args.command == "restore" else backup.recover(args)
    if args.command == "chat" and args.data:
        return await chat.alone(args)
    return await dispatch.run(args)


def _as_order_about_a_host(args: argparse.Namespace) -> None:
    """Rewrite `quorate host drain ID` as `quorate hosts drain ID`."""
    verb, *ids = args.words
    if verb not in ("drain", "undrain") or len(ids) != 1:
        raise UsageError(
            f"quorate host {' '.join(args.words)}: expected `quorate host drain ID`, `quorate "
            "hosts ...`, or only options to run a host"
        )
    args.command, args.verb, args.id, args.ca = "hosts", verb, ids[0], None


def _complain(args: argparse.Namespace, body: dict[str, Any], code: int) -> int:
    text = json_text(body) if args.json else tables.problem(body)
    echo(text, error=True)
    return code
