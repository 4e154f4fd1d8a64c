"""Dispatches the commands that contact a running host, and prints the result as JSON or text."""

import argparse
import os

from quorate.hosts.cli import commands
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.parser import ADMIN_DEFAULT
from quorate.hosts.operations.formatting.escaping import echo, json_text
from quorate.hosts.settings.text_files import token_lines
from quorate.hosts.settings.value_checks import checked_path
lazy from quorate.hosts.cli import chat, lock


async def run(args: argparse.Namespace) -> int:
    """Run the command, print its result and return the exit code. Raises `Problem`."""
    address = args.admin
    if address is None:
        address = os.environ.get("QUORATE_ADMIN") or ADMIN_DEFAULT
    # `QUORATE_TOKEN=$(cat FILE)` must keep working while the file has names or several tokens.
    token = args.token or next(iter(dict(token_lines(os.environ.get("QUORATE_TOKEN", "")))), None)
    ca = args.ca or os.environ.get("QUORATE_CA")
    if ca == "" and token:
        echo("quorate: QUORATE_CA is empty, so only https:// addresses use TLS", error=True)
    ca = args.ca or (checked_path(ca, "QUORATE_CA") if ca else None)
    if args.command == "lock":
        return await lock.run(args, address, token, ca)
    async with AdminClient(address, token, args.timeout, ca) as client:
        if args.command == "chat":
            return await chat.talk(args, client)
        answer = await commands.run(args, client)
    if isinstance(answer, int):
        return answer
    body, text = answer
    echo(json_text(body) if args.json else text)
    return 0
