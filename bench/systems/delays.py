"""Adds latency or a bandwidth limit between hosts, with one Toxiproxy proxy per direction.

A host sends only on connections that it dialled, so each proxy delays one direction and a round
trip takes twice the delay. A delay of 0 shows the overhead of the proxies. This module starts and
stops its own Toxiproxy server, but never builds it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from quorate.bench.systems.base import Missing
from quorate.chaos.live.toxiproxy.api import Proxy, Toxic
from quorate.chaos.live.toxiproxy.find import BINARY, ToxiproxyMissing, find_server
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer

HOW_TO_GET_IT = f"no {BINARY} was found: `quorate chaos install-toxiproxy` builds it"
TOXIC = "delay"


@dataclass(slots=True)
class _Link:
    """One direction: `here` dials `there` at `listen`."""

    here: str
    there: str
    listen: str
    delayed: bool = False

    @property
    def name(self) -> str:
        return f"{self.here}~{self.there}"


class DelayedLinks:
    """A proxy for each ordered pair of hosts; `addresses`: host -> "address:port"."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self._addresses = dict(addresses)
        self._links: list[_Link] = []
        self._server: ToxiproxyServer | None = None

    @staticmethod
    def check() -> None:
        """Raise `Missing`, with installation instructions, if Toxiproxy is not installed."""
        try:
            found = find_server()
        except ToxiproxyMissing as missing:
            raise Missing(f"{missing}; {HOW_TO_GET_IT}") from missing
        if found is None:
            raise Missing(HOW_TO_GET_IT)

    async def start(self) -> None:
        """Start the server and make the proxies, without delay. Raises `Missing`,
        `ToxiproxyError`."""
        self.check()
        self._server = server = ToxiproxyServer(find_server())
        await server.start()
        for here in self._addresses:
            for there, address in self._addresses.items():
                if here != there:
                    link = _Link(here, there, "")
                    made = await server.api.create_proxy(Proxy(link.name, "127.0.0.1:0", address))
                    link.listen = made.listen
                    self._links.append(link)

    def dial(self, host: str) -> dict[str, str]:
        """Return a host's `dial` setting: the proxy address for each other host."""
        return {link.there: link.listen for link in self._links if link.here == host}

    async def become(self, one_way_ms: int) -> None:
        """Set the one-way delay of every link. Raises `ToxiproxyError`."""
        assert self._server is not None
        api = self._server.api
        latency = {"latency": one_way_ms, "jitter": 0}
        for link in self._links:
            if link.delayed and one_way_ms:
                await api.update_toxic(link.name, TOXIC, attributes=latency)
            elif link.delayed:
                await api.remove_toxic(link.name, TOXIC)
            elif one_way_ms:
                await api.add_toxic(link.name, Toxic("latency", latency, name=TOXIC))
            link.delayed = one_way_ms > 0

    async def limit_bandwidth(self, kb_per_s: int) -> None:
        """Limit the bandwidth of every connection. Call this at most once.

        Args:
            kb_per_s: The limit, in units of 1,000 bytes per second.

        Raises:
            ToxiproxyError: The server refused the limit or did not answer.
        """
        assert self._server is not None
        for link in self._links:
            await self._server.api.add_toxic(link.name, Toxic("bandwidth", {"rate": kb_per_s}))

    async def close(self) -> None:
        """End the server. Safe to call twice."""
        server, self._server = self._server, None
        if server is not None:
            await server.stop()
