"""A shop service whose replicas coordinate through embedded hosts.

    for id in a b c; do HOST_ID=$id python examples/embed/service.py & done
    curl -X PUT localhost:8081/pricing -d '{"discount_percent": 10}'
    curl localhost:8082/pricing                    # watched configuration
    curl localhost:8082/report                     # written by the leader-only task
    curl -X POST 'localhost:8083/export?seconds=2' # runs under a fenced lock

The service's own HTTP port has no authentication. `docs/guide/deployment.md` explains the
environment variables and the other files in this folder.
"""

import asyncio
import logging
import os
import time
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

import quorate
from quorate import chaos

log = logging.getLogger("shop")

LOCAL_PEERS = "a=127.0.0.1:7401,b=127.0.0.1:7402,c=127.0.0.1:7403"
LOCAL_HTTP = {"a": "127.0.0.1:8081", "b": "127.0.0.1:8082", "c": "127.0.0.1:8083"}


@dataclass(frozen=True)
class Pricing:
    discount_percent: int = 0

    def __post_init__(self) -> None:
        if type(self.discount_percent) is not int or not 0 <= self.discount_percent <= 100:
            raise ValueError("discount_percent must be an integer from 0 to 100")


async def save(host: quorate.Host, key: str, token: int) -> dict[str, Any]:
    """Save a result. The cluster refuses it if the caller's lock or singleton is lost."""
    result = {"token": token, "by": host.id, "at": time.time()}
    await host.kv.put(key, result)
    return result


async def refresh_reports(host: quorate.Host, token: int) -> None:
    """Refresh the report every second. As a singleton, this runs on one replica at a time."""
    log.info("%s refreshes the reports with token %d", host.id, token)
    while True:
        await save(host, "results/report", token)
        chaos.record("reports", token=token)  # for failover.toml; otherwise it does nothing
        await asyncio.sleep(1)


@web.middleware
async def report_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except quorate.QuorateError as error:
        raise web.HTTPServiceUnavailable(text=str(error)) from error


async def create_app(host: quorate.Host) -> web.Application:
    config = await host.kv.follow("config/", type=Pricing)

    async def get_pricing(request: web.Request) -> web.Response:
        return web.json_response(asdict(config.get("config/pricing", Pricing())))

    async def put_pricing(request: web.Request) -> web.Response:
        try:
            pricing = Pricing(**await request.json())
        except (TypeError, ValueError) as error:
            raise web.HTTPBadRequest(text=str(error)) from error
        await host.kv.put("config/pricing", pricing)
        return web.json_response(asdict(pricing))

    async def get_report(request: web.Request) -> web.Response:
        return web.json_response(await host.kv.get("results/report"))

    async def export(request: web.Request) -> web.Response:
        seconds = request.query.get("seconds", "0")
        if not seconds.isdecimal():
            raise web.HTTPBadRequest(text="seconds must be a whole number")
        async with host.lock("export") as lock:
            await asyncio.sleep(int(seconds))  # stands in for the work
            return web.json_response(await save(host, "results/export", lock.token))

    app = web.Application(middlewares=[report_errors])
    app.router.add_get("/pricing", get_pricing)
    app.router.add_put("/pricing", put_pricing)
    app.router.add_get("/report", get_report)
    app.router.add_post("/export", export)
    return app


def create_host() -> quorate.Host:
    """Configure the host from the environment. Without `KEYS`, it stays on loopback."""
    env = os.environ
    host_id, peers = env["HOST_ID"], env.get("PEERS", LOCAL_PEERS)
    settings: quorate.HostSettings = {"advertise": env.get("ADVERTISE"), "admin": env.get("ADMIN")}
    if peers.startswith("dns:"):
        settings["peers"] = peers
    else:
        settings["peers"] = dict(peer.split("=") for peer in peers.split(","))
    if "LEASE_S" in env:
        settings["session_lease_s"] = float(env["LEASE_S"])
    if "KEYS" in env:
        keys = env["KEYS"]
        certificate, key = f"{keys}/host.pem", f"{keys}/host.key"
        settings["listen"] = "0.0.0.0:7400"
        settings["tls"] = quorate.TlsFiles(certificate, key, f"{keys}/ca.pem")
        settings["admin"] = env.get("ADMIN", "0.0.0.0:7501")
        settings["admin_tls"] = quorate.TlsFiles(certificate, key)
        settings["admin_token_files"] = {
            role: f"{keys}/{role}.token" for role in ("read", "application", "operate", "admin")
        }
    return quorate.Host(host_id, data=env.get("DATA", f"data/{host_id}"), **settings)


async def main() -> None:
    async with create_host() as host, asyncio.TaskGroup() as tasks:
        await host.ready(timeout=300)
        runner = web.AppRunner(await create_app(host), access_log=None, shutdown_timeout=2)
        await runner.setup()
        reports = tasks.create_task(host.singleton("reports", partial(refresh_reports, host)))
        try:
            name, _, port = (os.environ.get("HTTP") or LOCAL_HTTP[host.id]).rpartition(":")
            await web.TCPSite(runner, name, int(port)).start()
            failure = await host.wait_stopped()  # SIGTERM cancels this wait
        finally:
            reports.cancel()
            await runner.cleanup()
    raise SystemExit(f"the host has stopped: {failure}")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    quorate.run(main())
