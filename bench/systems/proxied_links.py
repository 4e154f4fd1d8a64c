"""Routes the links between hosts through Toxiproxy, so that a benchmark can limit their bandwidth.

This module starts and stops its own Toxiproxy server, but never builds it.
"""

from collections.abc import Mapping

from quorate.bench.systems.base import Missing
from quorate.chaos.live.cluster.links import ProxyLinks
from quorate.chaos.live.toxiproxy.find import BINARY, ToxiproxyMissing, find_server
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.core.wire.port_allocator import free_ports

HOW_TO_GET_IT = f"no {BINARY} was found: `quorate chaos install-toxiproxy` builds it"


class ProxiedLinks(ProxyLinks):
    """Links through a Toxiproxy server that runs while they are open."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self.check()
        ports = free_ports(len(addresses) * (len(addresses) - 1))
        super().__init__(ToxiproxyServer(find_server()), addresses, ports)

    @staticmethod
    def check() -> None:
        """Raise `Missing`, with installation instructions, if Toxiproxy is not installed."""
        try:
            found = find_server()
        except ToxiproxyMissing as missing:
            raise Missing(f"{missing}; {HOW_TO_GET_IT}") from missing
        if found is None:
            raise Missing(HOW_TO_GET_IT)

    async def open(self) -> None:
        await self._server.start()
        await super().open()

    async def close(self) -> None:
        await self._server.stop()
