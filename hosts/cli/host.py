"""Implements `quorate host`, which runs one host as a process.

SIGTERM and SIGINT shut the host down gracefully, with exit code 0. A host that takes itself out of
service logs the reason and exits with 1. SIGHUP reloads the files that can change while it runs.
Standard output gets only one line, with the host's addresses.
"""

import argparse
import asyncio
import json
import logging
import os
import signal
import socket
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
    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, _reload, host)
    async with host:
        _report_ready(host, as_json=args.json)
        _notify_systemd()
        with suppress(asyncio.CancelledError):  # A signal; see `quorate.hosts.node.run_main`.
            await host.wait_stopped()  # The host has already logged the reason.
            return 1
    return 0


def _reload(host: Host) -> None:
    host.reload_files()
    logging.getLogger("quorate").warning(
        "SIGHUP: this host has checked its certificates and token files for changes. Any other "
        "setting needs a restart, and SIGTERM stops the host"
    )


def _notify_systemd() -> None:
    """Report readiness without waiting for a quorum, or the first host could never start."""
    if not (path := os.environ.pop("NOTIFY_SOCKET", "")):
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.setblocking(False)
            manager.sendto(b"READY=1", "\0" + path[1:] if path[0] == "@" else path)
    except OSError as error:
        logging.getLogger("quorate").warning("systemd cannot be notified at %s: %s", path, error)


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
