"""Implements `quorate chat`, which reads prompts and streams the model's replies.

Replies go to standard output and everything else to standard error. The conversation is stored in
the cluster, so it outlives the command.
"""

import argparse
import secrets
import sys
import threading
from collections.abc import Iterator
from importlib import import_module
from typing import Any, Final

from quorate.core.errors import UsageError
from quorate.hosts.cli.api_urls import path
from quorate.hosts.cli.blocking import beside
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.cli.standard_input import open_input, read_lines
from quorate.hosts.operations.formatting.escaping import echo, json_text, line
lazy from quorate.hosts.node.host import Host

KIND: Final = "quorate.ai:Chat"
READY_S: Final = 60.0


async def alone(args: argparse.Namespace) -> int:
    """Start a single host in this process and chat through it."""
    try:
        # The import takes seconds, so do it before the host has a lease to renew.
        import_module("quorate.ai")
    except ImportError as error:
        raise UsageError(str(error)) from error
    token = secrets.token_hex(16)
    async with Host.open(args.data, admin="127.0.0.1:0", admin_token=token) as host:
        host.agents.register(KIND)
        await host.agents.ready(READY_S)
        async with AdminClient(str(host.admin_address), token, READY_S) as client:
            return await talk(args, client)


async def talk(args: argparse.Namespace, client: AdminClient) -> int:
    """Chat until the input ends, and return 1 if a reply failed. Raises `Problem`, `UsageError`."""
    if args.instructions == "-":
        raise UsageError("--instructions cannot be -, because standard input has the messages")
    await _start(args, client)
    failed = False
    lines = read_lines(open_input())
    while text := await _typed("> ", lines):
        try:
            if text.strip():
                await _answer(args, client, text.strip(), lines)
        except Problem as problem:
            failed = True
            echo(f"\nno answer: {line(str(problem))}", error=True)
    return int(failed)


async def _start(args: argparse.Namespace, client: AdminClient) -> None:
    given = {name: getattr(args, name) for name in ("model", "instructions") if getattr(args, name)}
    try:
        await client.ask("GET", path("agents", args.name))
    except Problem as problem:
        if problem.status != 404:
            raise
        if not args.model:
            raise UsageError(
                f"chat {args.name!r} does not exist: pass --model to start it"
            ) from problem
        # A prompt that was left with Ctrl-C must not block the next session.
        given["when_unapproved"] = "deny"
        order = {"class": KIND, "name": args.name, "args": given, "on_conflict": "use_existing"}
        await client.ask("POST", "/v1/agents", body=order)
    else:
        if given:
            echo(f"{args.name} already exists, and keeps its model and instructions", error=True)


async def _answer(
    args: argparse.Namespace, client: AdminClient, text: str, lines: Iterator[str]
) -> None:
    order = {"agent": args.name, "method": "say", "args": [text]}
    run, spoke = (await client.ask("POST", "/v1/runs", body=order))["id"], False
    async for kind, data in client.follow(path("runs", run, "pieces")):
        if kind == "end":
            output, usage = data["answer"]
            shown = {"output": output, "usage": usage} if args.json else output
            echo("" if spoke and isinstance(shown, str) else json_text(shown))
            if (reason := data.get("answer_note", "stop")) != "stop":
                echo(f"(the reply was cut off: {reason})", error=True)
        elif kind == "taken-back":
            echo("\n(interrupted: the model restarts its reply)", error=True)
        elif not data:
            await _approve(args.name, client, lines)
        elif not args.json:
            spoke = True
            echo(data.replace("\t", "    "), end="")


async def _approve(name: str, client: AdminClient, lines: Iterator[str]) -> None:
    async def call(method: str, *given: Any) -> Any:
        order = {"method": method, "args": given}
        return (await client.ask("POST", path("agents", name, "call"), body=order))["answer"]

    for call_id, tool, given, _ in await call("approvals"):
        echo("\n" + line(f"call {tool} with {json_text(given)}?"), error=True)
        typed = (await _typed("[y/N/reason to deny] ", lines)).strip()
        reason = () if typed.lower() in ("y", "yes", "n", "no", "") else (typed,)
        try:
            await call("approve", call_id, typed.lower() in ("y", "yes"), *reason)
        except Problem as problem:
            if problem.status != 404:
                raise
            echo("(that call was decided elsewhere, or has expired)", error=True)


async def _typed(prompt: str, lines: Iterator[str]) -> str:
    """Read a line, or return "" at the end of input.

    The reader is a daemon thread, so Ctrl-C can end the program.
    """
    if sys.stdin.isatty():
        echo(prompt, error=True, end="")
    try:
        return await beside(lambda: next(lines, ""), threading.TIMEOUT_MAX)
    except OSError:
        return ""
