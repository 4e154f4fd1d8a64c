"""Dispatches the commands that contact a running host, and prints the result as JSON or text."""

from __future__ import annotations

import argparse
import json
import os

from quorate.hosts.cli import commands
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.parser import ADMIN_DEFAULT
from quorate.hosts.cli.terminal import say
from quorate.hosts.settings.value_checks import checked_path


async def run(args: argparse.Namespace) -> int:
    """Run the command, print its result and return the exit code. Raises `Problem`."""
    address = os.environ.get("QUORATE_ADMIN", ADMIN_DEFAULT) if args.admin is None else args.admin
    token = args.token or os.environ.get("QUORATE_TOKEN")
    ca = args.ca
    if ca is None and "QUORATE_CA" in os.environ:
        ca = checked_path(os.environ["QUORATE_CA"], "QUORATE_CA")
    async with AdminClient(address, token, args.timeout, ca) as client:
        if args.command == "chat":
            from quorate.hosts.cli import chat

            return await chat.talk(args, client)
        answer = await commands.run(args, client)
    if isinstance(answer, int):
        return answer
    body, text = answer
    say(json.dumps(body, ensure_ascii=False) if args.json else text)
    return 0
