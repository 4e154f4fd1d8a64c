"""Chat rooms on Starlette with several worker processes. FastAPI works the same way.

Only one process can open a host's data folder. So the host runs as a separate process, and each
worker connects to it as a client. Run these commands in the `examples` folder:

    pip install starlette uvicorn
    quorate host --id a --data data/a --admin 127.0.0.1:7501 --agents web_workers:Room &
    uvicorn --workers 4 web_workers:app
    curl -X POST localhost:8000/rooms/tea -d '{"by": "ann", "text": "Hello!"}'
    curl localhost:8000/rooms/tea

With several hosts, list their admin ports: `QUORATE_ADMIN=a:7501,b:7501,c:7501`.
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

KEPT_LINES = 50


class Room(quorate.Agent):
    """One chat room. It runs in a host and handles one `say` at a time, from any worker."""

    async def say(self, by: str, text: str) -> int:
        lines = await self.state.get("lines", default=[])
        lines.append({"by": by, "text": text})
        await self.state.put("lines", lines[-KEPT_LINES:])
        return len(lines)

    @quorate.shared
    async def lines(self) -> list[Any]:
        return await self.state.get("lines", default=[])


def room_of(request: Request) -> Room:
    """Return a proxy for the room. The first call to a room starts its agent."""
    cluster: quorate.Client = request.state.cluster
    return cluster.agents.get(Room, f"room:{request.path_params['room']}")


async def say(request: Request) -> JSONResponse:
    body = await request.json()
    count = await room_of(request).say(body["by"], body["text"])
    return JSONResponse({"lines": count, "worker": os.getpid()})


async def show(request: Request) -> JSONResponse:
    return JSONResponse(await room_of(request).lines())


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncGenerator[dict[str, quorate.Client]]:
    """Connect when a worker starts, and disconnect when it stops."""
    address = os.environ.get("QUORATE_ADMIN", "127.0.0.1:7501")
    async with quorate.connect(address, timeout=30) as cluster:
        yield {"cluster": cluster}


app = Starlette(
    routes=[Route("/rooms/{room}", show), Route("/rooms/{room}", say, methods=["POST"])],
    lifespan=lifespan,
)
