"""Discovers hosts through DNS, for `peers="dns:name:7400"`.

The name is resolved only while a member or this host's own address is missing. An empty or wrong
DNS answer never closes a connection.
"""

import asyncio
from typing import Final

from quorate.core.wire import address as addresses
from quorate.core.wire.dialler import Resolver
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.settings.config import HOST_ID

CHECK_S: Final = 0.25
CHECK_MAX_S: Final = 4.0
HOSTS_MAX: Final = 64


async def discover(runtime: Runtime, name: str) -> None:
    """Resolve `name` ("name:port") with backoff, for as long as the host runs."""
    resolver = Resolver()
    pause_s = CHECK_S
    try:
        while True:
            if _misses_somebody(runtime):
                found, problem = await _resolve_peers(runtime, resolver, name)
                runtime.own_address.on_found(found.pop(runtime.host_id, None))
                runtime.peer_book.on_found(found)
                runtime.bootstrap.on_found(runtime.own_address.founders() | found, problem)
                await asyncio.sleep(pause_s)
                pause_s = min(1.5 * pause_s, CHECK_MAX_S)
            else:
                await asyncio.sleep(CHECK_MAX_S)
                pause_s = CHECK_S
    finally:
        await resolver.close()


def _misses_somebody(runtime: Runtime) -> bool:
    members = runtime.configuration.ids
    return not (members and all(map(runtime.is_linked, members)) and runtime.own_address.address)


async def _resolve_peers(
    runtime: Runtime, resolver: Resolver, name: str
) -> tuple[dict[str, str], str]:
    """Return the address of each host by ID, and the reason why some may be missing."""
    host, port = addresses.parse(name)
    try:
        ips = await resolver.resolve(host)
    except OSError as error:
        return {}, str(error)
    places = sorted({addresses.join(ip, port) for ip in ips})
    if len(places) > HOSTS_MAX:
        return {}, f"it resolves to {len(places)} addresses, but the limit is {HOSTS_MAX}"
    mesh = runtime.mesh
    linked = {at: peer for peer, at in mesh.peers.items() if mesh.is_up(peer)}
    found: dict[str, str] = {}
    problems: list[str] = []

    async def ask(place: str) -> None:
        try:
            host_id = linked.get(place) or await mesh.who_is_at(place)
        except OSError as error:
            problems.append(f"{place}: {str(error) or 'no answer'}")
            return
        if HOST_ID.fullmatch(host_id):
            found[host_id] = min(place, found.get(host_id, place))

    await asyncio.gather(*map(ask, places))
    return found, "; ".join(sorted(problems))
