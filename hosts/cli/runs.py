"""Implements `quorate run watch` and `quorate run pieces`, which follow a run until it ends."""

from __future__ import annotations

import argparse
import json
from typing import Any

from quorate.hosts.api.formatting.terminal import line, say
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.paths import path


async def watch(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each step, and return the exit code. Raises `Problem`."""
    data: dict[str, Any] = {}
    async for kind, data in client.follow(path("runs", args.id, "watch")):
        name, value = (
            data[k] for k in (("step", "value") if kind == "step" else ("status", "answer"))
        )
        text = f"{name}: {data['error'] or json.dumps(value, ensure_ascii=False)}"
        say(json.dumps(data, ensure_ascii=False) if args.json else line(text))
    return int(data.get("status") != "done")


async def pieces(args: argparse.Namespace, client: AdminClient) -> int:
    """Print a line for each emitted value, and return the exit code. Raises `Problem`."""
    data: Any = {}
    target = path("runs", args.id, "pieces")
    async for kind, data in client.follow(target, channel=args.channel or None):
        if args.json:
            say(json.dumps({"event": kind, "data": data}, ensure_ascii=False))
        elif kind == "piece":
            say(json.dumps(data, ensure_ascii=False))
        elif kind == "taken-back":
            say(f"(a step was retried: discard the last {data['pieces']} values)")
    return int(data.get("status") != "done")
