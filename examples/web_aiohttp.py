"""An aiohttp application with one agent per user.

    python examples/web_aiohttp.py
    curl -X POST localhost:8080/users/ann/cart/apple
    curl localhost:8080/users/ann/cart

A user's updates run one at a time, whichever process receives them. Carts survive a restart. To run
more processes, give each its own `--id`, `--port` and `--data`, and give all the same `--peers`.
"""

import argparse
from collections.abc import AsyncIterator
from typing import Any

from aiohttp import web

import quorate

HOST = web.AppKey("host", quorate.Host)


class Cart(quorate.Agent):
    """One user's shopping cart."""

    async def add(self, sku: str) -> int:
        count = await self.state.get(sku, default=0) + 1
        await self.state.put(sku, count)
        return count

    @quorate.shared  # read-only, so it may run concurrently with other turns
    async def content(self) -> dict[str, int]:
        return {sku: await self.state.get(sku, default=0) for sku in await self.state.keys()}


async def cart_of(request: web.Request) -> Any:
    """Return the user's agent. The first request starts it on any host with capacity."""
    name = f"cart:{request.match_info['user']}"
    return await request.app[HOST].agents.start(Cart, name, on_conflict="use_existing")


async def add(request: web.Request) -> web.Response:
    cart = await cart_of(request)
    return web.json_response({"count": await cart.add(request.match_info["sku"])})


async def show(request: web.Request) -> web.Response:
    cart = await cart_of(request)
    return web.json_response(await cart.content())


def application(host: quorate.Host) -> web.Application:
    """Build the application. The host starts and stops with it."""

    async def running(app: web.Application) -> AsyncIterator[None]:
        async with host:
            host.agents.register(Cart)
            await host.ready(timeout=60)
            await host.agents.ready()
            yield

    app = web.Application()
    app[HOST] = host
    app.cleanup_ctx.append(running)
    app.add_routes([web.post("/users/{user}/cart/{sku}", add), web.get("/users/{user}/cart", show)])
    return app


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Carts over HTTP.")
    parser.add_argument("--id", default="a")
    parser.add_argument("--peers", default="a=127.0.0.1:7401", help="ID=HOST:PORT,... of all hosts")
    parser.add_argument("--data", default="data/a")
    parser.add_argument("--port", type=int, default=8080)
    args = parser.parse_args()
    peers = dict(peer.split("=") for peer in args.peers.split(","))
    web.run_app(
        application(quorate.Host(args.id, data=args.data, peers=peers)),
        host="127.0.0.1",
        port=args.port,
    )
