"""One process of the chat example: a host and a web server. `run.py` starts three of them."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
from contextlib import suppress
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler

import quorate
import quorate.ai

HOST = web.AppKey("host", quorate.Host)
MODEL = web.AppKey("model", str)
routes = web.RouteTableDef()


async def refund(cents: int) -> str:
    """Refund an amount to the customer."""
    return f"refunded {cents} cents"


class Billing(quorate.ai.Chat):
    """Handles refunds."""

    tools = (refund,)
    ask_first = ("refund",)


class Assistant(quorate.ai.Chat):
    tools = (quorate.ai.specialist(Billing, "billing"),)


def chat_of(request: web.Request) -> quorate.ai.Chat:
    """Return a proxy for the chat. Its first message starts the agent.

    The agent is placed on another host, so killing that host leaves this web server running.
    """
    host = request.app[HOST]
    return host.agents.get(
        Assistant,
        f"chat:{request.match_info['chat']}",
        args={"model": request.app[MODEL], "instructions": "You help."},
        hints={"host": "c" if host.id == "b" else "b"},
    )


@routes.get("/")
async def page(request: web.Request) -> web.FileResponse:
    return web.FileResponse(Path(__file__).with_name("page.html"))


@routes.get("/chats/{chat}")
async def show(request: web.Request) -> web.Response:
    host, chat = request.app[HOST], chat_of(request)
    pending, history = await chat.pending(), await chat.history(newest=True)
    while pending != (now := await chat.pending()):  # an answer finished between the two reads
        pending, history = now, await chat.history(newest=True)
    place = await host.agents.whereis(chat.name)
    pid = await host.kv.get(f"pid/{place.host}")
    return web.json_response({"history": history, "pending": pending, "at": [place.host, pid]})


@routes.delete("/chats/{chat}/questions")
async def stop(request: web.Request) -> web.Response:
    await chat_of(request).interrupt()
    return web.Response(status=204)


@routes.put("/chats/{chat}/questions/{id}")
async def ask(request: web.Request) -> web.Response:
    """Ask or edit, or regenerate if there is no text. The request ID lets the browser retry."""
    chat, text = chat_of(request), await request.text()
    replaces = int(request.query.get("replaces", 0)) or None
    answer = chat.say(text, replaces=replaces) if text else chat.regenerate(replaces)
    run = await request.app[HOST].runs.start(answer, request_id=request.match_info["id"])
    return web.json_response(run.id)


@routes.get("/chats/{chat}/approvals")
async def approvals(request: web.Request) -> web.Response:
    """List the calls that wait for approval, which here are those of the specialist."""
    return web.json_response(await chat_of(request).approvals())


@routes.put("/chats/{chat}/approvals/{id}")
async def approve(request: web.Request) -> web.Response:
    await chat_of(request).approve(request.match_info["id"], await request.text() == "Approve")
    return web.Response(status=204)


@routes.get("/answers/{id}")
async def tokens(request: web.Request) -> web.StreamResponse:
    """Stream an answer as server-sent events. A browser resumes with `Last-Event-ID`."""
    run = request.app[HOST].runs.get(request.match_info["id"])
    answer = run.pieces(after=int(request.headers.get("Last-Event-ID", 0)))
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)

    async def send(**data: object) -> None:
        text = f"retry: 500\nid: {answer.cursor}\ndata: {json.dumps(data)}\n\n"
        await response.write(text.encode())

    with suppress(ConnectionError):
        try:
            async for token in answer:
                back = token.pieces if isinstance(token, quorate.TakenBack) else 0
                await send(token=token, back=back)
            await send(end="")
        except quorate.QuorateError as error:
            await send(end="" if isinstance(error, quorate.Cancelled) else str(error))
    return response


@web.middleware
async def problems(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except quorate.QuorateError as error:
        status = 400 if isinstance(error, quorate.UsageError) else 503
        return web.Response(status=status, text=str(error))


async def main(args: argparse.Namespace) -> None:
    peers = dict(peer.split("=") for peer in args.peers.split(","))
    Billing.model = args.model
    async with quorate.Host(args.id, data=f"data/{args.id}", peers=peers) as host:
        host.agents.register(Assistant)
        await host.kv.put(f"pid/{host.id}", os.getpid(), retry=100, timeout=300)
        await host.agents.ready(300)
        app = web.Application(middlewares=[problems])
        app[HOST], app[MODEL] = host, args.model
        app.add_routes(routes)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", args.port).start()
        print(f"host {host.id}: http://127.0.0.1:{args.port}/", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("id", "peers", "model"):
        parser.add_argument(name)
    parser.add_argument("port", type=int)
    quorate.run(main(parser.parse_args()))
