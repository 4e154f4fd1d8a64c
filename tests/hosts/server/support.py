"""Code that is shared by the tests of this folder."""

import asyncio
import json
import shlex
from typing import Any

import aiohttp

import quorate
from quorate.hosts.cli.main import main
from tests.hosts.client.cluster_support import Shop


async def command(address, line):
    return await asyncio.to_thread(main, shlex.split(f"{line} --admin {address} --timeout 60"))


async def furnish(host: quorate.Host) -> None:
    """One of each kind, called "x"."""
    await host.kv.put("x", b"\0", lease=(await host.leases.grant(600)).id)
    await host.store("x", consistency="eventual").put("x", 1, consistency="strong")
    await host.registry.register("x", 1)
    shop = await host.agents.start(Shop, "x")
    await shop.note(1)
    await host.runs.start(shop.order("tea"), request_id="x")
    await host.queue("x").put(1, request_id="x")


async def take(answer: aiohttp.ClientResponse, events: int) -> list[dict[str, Any]]:
    """The next `events` events as {id, event, data}."""
    taken: list[dict[str, Any]] = []
    fields: dict[str, Any] = {}
    while len(taken) < events:
        line = (await answer.content.readline()).decode().rstrip("\n")
        if line.startswith(":"):
            continue
        if line:
            name, _, text = line.partition(": ")
            fields[name] = json.loads(text) if name == "data" else text
        elif "data" in fields:
            taken.append(fields)
            fields = {}
    return taken
