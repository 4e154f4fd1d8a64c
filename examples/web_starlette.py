"""Chat rooms on Starlette, with the host inside the web server's single process.

    pip install starlette uvicorn
    uvicorn --app-dir examples web_starlette:app
    curl -X POST localhost:8000/rooms/tea -d '{"by": "ann", "text": "Hello!"}'
    curl localhost:8000/rooms/tea

The host starts and stops with the application's lifespan, which works in any ASGI framework.

Do not add `--workers`: only one process can open a data folder. With several workers, run the host
separately and connect each worker as a client, as `web_workers.py` does.
"""

import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Any

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

import quorate

SHOWN = 50


class Room(quorate.Agent):
    """One chat room, which keeps its most recent lines."""

    async def say(self, by: str, text: str) -> int:
        lines = await self.state.get("lines", default=[])
        lines.append({"by": by, "text": text})
        await self.state.put("lines", lines[-SHOWN:])
        return len(lines)

    @quorate.shared
    async def lines(self) -> list[Any]:
        return await self.state.get("lines", default=[])


async def room_of(request: Request) -> Any:
    host: quorate.Host = request.state.host
    name = f"room:{request.path_params['room']}"
    return await host.agents.start(Room, name, on_conflict="use_existing")


async def say(request: Request) -> JSONResponse:
    said = await request.json()
    room = await room_of(request)
    return JSONResponse({"lines": await room.say(said["by"], said["text"])})


async def show(request: Request) -> JSONResponse:
    room = await room_of(request)
    return JSONResponse(await room.lines())


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncGenerator[dict[str, quorate.Host]]:
    """Run a single host. Pass `peers=` to make it part of a larger cluster."""
    async with quorate.Host.open(os.environ.get("QUORATE_DATA", "data/rooms")) as host:
        host.agents.register(Room)
        await host.agents.ready()
        yield {"host": host}


app = Starlette(
    routes=[Route("/rooms/{room}", show), Route("/rooms/{room}", say, methods=["POST"])],
    lifespan=lifespan,
)
