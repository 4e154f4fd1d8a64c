"""`quorate host`: one host as a process, until it is told to stop or stops itself.

The law of this file: SIGTERM and SIGINT end it gracefully with 0, a host that takes itself out ends
it with 1 and the reason. With `--json` one line says where it listens; nothing else goes to
standard output.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
from contextlib import suppress

from quorate.hosts.cli import logs
from quorate.hosts.cli.settings import gather, secret_files
from quorate.hosts.cli.terminal import say
from quorate.hosts.host import Host
from quorate.hosts.private import name_open_files


async def run(args: argparse.Namespace) -> int:
    """Run the host of these options; the exit code of the process."""
    values = gather(args)
    values.setdefault("tune_interpreter", True)  # the process is nothing else
    host = Host(values.pop("id"), **values)
    logs.set_up(host.id, args.log_level, args.log_format, host.settings.agents)
    name_open_files(secret_files(args))
    async with host:
        _say_ready(host, as_json=args.json)
        with suppress(asyncio.CancelledError):  # a signal: see `quorate.hosts.program`
            await host.wait_stopped()  # its chronicle has told why
            return 1
    return 0


def _say_ready(host: Host, *, as_json: bool) -> None:
    ready = {
        "host": host.id,
        "listen": host.address,
        "admin": host.admin_address,
        "pid": os.getpid(),
    }
    if as_json:
        say(json.dumps(ready))
        return
    admin = f", admin API on {ready['admin']}" if ready["admin"] else ""
    say(f"host {ready['host']} listens on {ready['listen']}{admin}")
