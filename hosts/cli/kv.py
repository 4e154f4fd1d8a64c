"""`quorate kv watch`: prints the changes under a prefix."""

from __future__ import annotations

import argparse
import json

from quorate.hosts.api.formatting import tables
from quorate.hosts.api.formatting.terminal import say
from quorate.hosts.cli.client import AdminClient, Problem


async def watch(args: argparse.Namespace, client: AdminClient) -> int:
    """Print changes until `--count` is reached or the user interrupts.

    A broken stream resumes after the last event that was printed.
    """

    def on_break(problem: Problem) -> None:
        say(f"quorate: {problem}; retrying", error=True)

    seen = 0
    async for kind, data in client.follow(
        "/v1/watch", on_break=on_break, prefix=args.prefix, from_revision=args.from_revision
    ):
        line = json.dumps({"event": kind, **data}, ensure_ascii=False)
        say(line if args.json else tables.event(kind, data))
        seen += 1
        if args.count is not None and seen >= args.count:
            break
    return 0
