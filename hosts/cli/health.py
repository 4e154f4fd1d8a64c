"""Implements `health`, `status` and `member ok-to-stop`, whose exit codes report cluster health.

`health` uses the exit codes that monitoring systems expect, and also returns 2 if no host answers.
`status --json` returns 0 whenever a host answers, because scripts poll it while they wait for a
leader.
"""

import argparse
import time
from contextlib import suppress
from typing import Any

from quorate.core.errors import UsageError
from quorate.hosts.api.health import LEVELS
from quorate.hosts.cli.api_urls import segment
from quorate.hosts.cli.blocking import pause
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.formatting.escaping import echo, json_text

ASK_AGAIN_S = 0.5


async def _verdict(client: AdminClient) -> dict[str, Any]:
    try:
        return await client.ask("GET", "/v1/health")
    except Problem as problem:
        if "problems" not in problem.body:
            raise
        return problem.body


def _unknown(why: Problem) -> dict[str, Any]:
    if why.status == 401:
        remedy = "Pass the host's token with --token or $QUORATE_TOKEN."
    else:
        remedy = "Start the host, or try another one with --admin."
    summary = f"The request failed: {why}."
    finding = {
        "kind": "unknown",
        "level": "critical",
        "hosts": (),
        "text": summary,
        "remedy": remedy,
    }
    text = "No host reported the cluster's health."
    return {"ok": False, "level": "critical", "text": text, "problems": [finding], "hosts": []}


async def health(args: argparse.Namespace, client: AdminClient) -> int:
    try:
        body = await _verdict(client)
    except Problem as problem:
        if problem.exit_code == 2:
            raise
        body = _unknown(problem)
    echo(json_text(body) if args.json else tables.health(body))
    if body.get("command_version") and not args.json:
        echo(tables.versions(body))
    return LEVELS.index(body["level"])


async def ok_to_stop(args: argparse.Namespace, client: AdminClient) -> int:
    if not (args.wait or 0) >= 0:
        raise UsageError(f"--wait must be 0 or more seconds, not {args.wait}")
    until = time.monotonic() + (args.wait or 0)
    while True:
        try:
            body = await client.ask("GET", f"/v1/members/{segment(args.member)}/ok-to-stop")
            if body["ok"] or time.monotonic() >= until:
                echo(json_text(body) if args.json else tables.health(body))
                return 0 if body["ok"] else 1
        except Problem as problem:  # the asked host may be restarting
            status = problem.status or 0
            if 400 <= status < 500 or time.monotonic() >= until:
                raise
        await pause(ASK_AGAIN_S)


async def status(args: argparse.Namespace, client: AdminClient) -> int:
    body = await client.ask("GET", "/v1/cluster")
    try:
        verdict = body["health"] = await _verdict(client)
    except Problem:  # The host has just gone: use its own view.
        works = body.get("leader") is not None
    else:
        works = verdict["level"] != "critical"
        found = {host["id"]: host for host in verdict["hosts"]}
        for member in body["members"]:
            member.update(found.get(member["id"], ()))
    with suppress(Problem):  # The rest of the status is most needed when this call fails.
        body["shards"] = (await client.ask("GET", "/v1/shards"))["groups"]
    echo(json_text(body) if args.json else tables.status(body))
    return 0 if works or args.json else 1
