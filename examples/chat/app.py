"""One process of the chat example: a host and a web server. `run.py` starts three of them."""

import argparse
import os
import socket
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Mount, Route

import quorate
import quorate.ai


async def refund(cents: int) -> str:
    """Refund an amount to the customer."""
    return f"refunded {cents} cents"


class Billing(quorate.ai.Chat):
    """Handles refunds."""

    tools = (refund,)
    ask_first = ("refund",)


class Assistant(quorate.ai.Chat):
    tools = (quorate.ai.specialist(Billing, "billing"),)


def chat_of(request: Request, chat_id: str) -> quorate.ai.Chat:
    """Return a proxy for the chat. A real application checks the user's access here.

    The agent is placed on another host, so killing that host leaves this web server running.
    """
    host: quorate.Host = request.app.state.host
    return host.agents.get(
        Assistant,
        f"chat:{chat_id}",
        args={"model": request.app.state.model, "instructions": "You help."},
        hints={"host": "c" if host.id == "b" else "b"},
    )


async def page(request: Request) -> Response:
    return FileResponse(Path(__file__).with_name("page.html"))


async def status(request: Request) -> Response:
    """Return the chat's host and process ID for the `kill -9` hint, and any retry in progress."""
    host: quorate.Host = request.app.state.host
    chat = chat_of(request, request.path_params["id"])
    try:
        questions = await chat.pending()  # starts the chat, or waits until it has a host again
        host_id = (await host.agents.whereis(chat.name)).host
        attempts = 0
        if questions:  # the ID of a specialist's run begins with that of the answer
            for run in await host.runs.list(f"{questions[0].run}*", status="open"):
                if (progress := run.describe())["last_error"]:
                    attempts = progress["attempts"]
        pid = await host.kv.get(f"pid/{host_id}")
        return JSONResponse({"host": host_id, "pid": pid, "attempts": attempts})
    except quorate.QuorateError as error:
        return Response(str(error), 503)


app = Starlette(
    routes=[
        Route("/", page),
        Route("/status/{id}", status),
        Mount("/chats", quorate.ai.ChatApp(chat_of, protocol="vercel-ai")),
    ]
)


async def main(args: argparse.Namespace) -> None:
    peers = dict(peer.split("=") for peer in args.peers.split(","))
    Billing.model = args.model
    async with quorate.Host(args.id, data=f"data/{args.id}", peers=peers) as host:
        host.agents.register(Assistant)
        await host.kv.put(f"pid/{host.id}", os.getpid(), retry=100, timeout=300)
        await host.agents.ready(300)
        app.state.host = host
        app.state.model = args.model
        with socket.create_server(("127.0.0.1", args.port)) as listener:
            print(f"host {host.id}: http://127.0.0.1:{args.port}/", flush=True)
            await uvicorn.Server(uvicorn.Config(app, log_level="warning")).serve([listener])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("id", "peers", "model"):
        parser.add_argument(name)
    parser.add_argument("port", type=int)
    quorate.run(main(parser.parse_args()))
