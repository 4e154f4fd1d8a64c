"""Implements `quorate topic watch`. `hosts/api/topics.py` declares the other verbs."""

from __future__ import annotations

import argparse
import json

from quorate.hosts.api.formatting.terminal import line, say
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.paths import path


async def watch(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each message, and return the exit code. Raises `Problem`."""
    where, seen = path("topics", args.name, "watch"), 0
    async for kind, data in client.follow(where, pattern=args.pattern, after=args.after):
        if kind == "message":
            text = f"{data['subject']}: {json.dumps(data['value'], ensure_ascii=False)}"
            say(json.dumps(data, ensure_ascii=False) if args.json else line(text))
            seen += 1
        if args.count is not None and seen >= args.count:
            break
    return 0
