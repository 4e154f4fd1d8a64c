"""The commands that follow a stream: the watches of keys, topics and runs."""

import argparse
from typing import Any

from quorate.hosts.cli.api_urls import path
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.formatting.escaping import echo, json_text, line

# --------------------------------------------------------------------------------------------------
# Implements `quorate run watch` and `quorate run pieces`, which follow a run until it ends.


async def watch_run(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each step, and return the exit code. Raises `Problem`."""
    data: dict[str, Any] = {}
    async for kind, data in client.follow(path("runs", args.id, "watch")):
        name, value = (
            data[k] for k in (("step", "value") if kind == "step" else ("status", "answer"))
        )
        text = f"{name}: {data['error'] or json_text(value)}"
        echo(json_text(data) if args.json else line(text))
    return int(data.get("status") != "done")


async def run_output(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each emitted value, and return the exit code. Raises `Problem`."""
    data: Any = {}
    target = path("runs", args.id, "pieces")
    async for kind, data in client.follow(target, channel=args.channel or None):
        if args.json:
            echo(json_text({"event": kind, "data": data}))
        elif kind == "piece":
            echo(json_text(data))
        elif kind == "taken-back":
            echo(f"(a step was retried: discard the last {data['pieces']} values)")
    return int(data.get("status") != "done")


# --------------------------------------------------------------------------------------------------
# Implements `quorate topic watch`. `hosts/operations/topics.py` declares the other verbs.


async def watch_topic(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each message, and return the exit code. Raises `Problem`."""
    where = path("topics", args.name, "watch")
    seen = 0
    async for kind, data in client.follow(where, pattern=args.pattern, after=args.after):
        if kind == "message":
            text = f"{data['subject']}: {json_text(data['value'])}"
            echo(json_text(data) if args.json else line(text))
            seen += 1
        if args.count is not None and seen >= args.count:
            break
    return 0


# --------------------------------------------------------------------------------------------------
# `quorate kv watch`: prints the changes under a prefix.


async def watch_keys(args: argparse.Namespace, client: AdminClient) -> int:
    """Print changes until `--count` is reached or the user interrupts.

    A broken stream resumes after the last event that was printed.
    """

    def on_break(problem: Problem) -> None:
        echo(f"quorate: {problem}; retrying", error=True)

    seen = 0
    async for kind, data in client.follow(
        "/v1/watch", on_break=on_break, prefix=args.prefix, from_revision=args.from_revision
    ):
        echo(json_text({"event": kind, **data}) if args.json else tables.event(kind, data))
        seen += 1
        if args.count is not None and seen >= args.count:
            break
    return 0
