"""Implements `quorate host`, which runs one host as a process.

SIGTERM and SIGINT shut the host down gracefully, with exit code 0. A host that takes itself out of
service logs the reason and exits with 1. Standard output gets only one line, with the host's
addresses.
"""

import argparse
import asyncio
import json
import logging
import os
from contextlib import suppress
from importlib import import_module

from quorate.hosts.cli import logs
from quorate.hosts.cli.settings import gather, secret_files
from quorate.hosts.node.datadir.permissions import name_open_files
from quorate.hosts.node.host import ADMIN_MODULE, Host
from quorate.hosts.operations.formatting.escaping import echo
from quorate.hosts.settings.interpreter import collector_paused


async def run(args: argparse.Namespace) -> int:
    """Run the host until it stops, and return the exit code."""
    values = gather(args)
    values.setdefault("tune_interpreter", True)  # The process runs only this host.
    host = Host(values.pop("id"), **values)
    logs.set_up(host.id, args.log_level, args.log_format, host.settings.agents)
    settings = host.settings
    name_open_files([*dict.fromkeys([*secret_files(args), *settings.admin_token_files.values()])])
    has_token = settings.admin_token or settings.admin_tokens or settings.admin_token_files
    if settings.admin is not None and not has_token and os.environ.get("QUORATE_TOKEN"):
        logging.getLogger("quorate").warning(
            "the admin API needs no token, because a host ignores QUORATE_TOKEN: use "
            "--admin-token-file"
        )
    if settings.admin is not None:
        with collector_paused():
            import_module(ADMIN_MODULE)
    async with host:
        _report_ready(host, as_json=args.json)
        with suppress(asyncio.CancelledError):  # A signal; see `quorate.hosts.node.run_main`.
            await host.wait_stopped()  # The host has already logged the reason.
            return 1
    return 0


def _report_ready(host: Host, *, as_json: bool) -> None:
    admin = host.admin_address
    if as_json:
        echo(
            json.dumps(
                {"host": host.id, "listen": host.address, "admin": admin, "pid": os.getpid()}
            )
        )
    else:
        api = f", admin API on {admin}" if admin else ""
        echo(f"host {host.id} listens on {host.address}{api}")
