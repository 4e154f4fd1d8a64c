"""quorate hosts whose links can be delayed or partitioned, for timing individual calls.

The hosts use their defaults, except that `dial` routes them through proxies.
"""

from __future__ import annotations

from typing import Any, ClassVar

from quorate.bench.systems.delays import DelayedLinks
from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.store_group import StoreGroup


class ProbeGroup(StoreGroup):
    """With `relayed`, links can be partitioned. With `delayed`, their delay can be changed."""

    command_set: ClassVar[str] = "probes:ProbeCommands"

    def __init__(
        self,
        hosts: tuple[str, ...] = HOSTS,
        *,
        relayed: bool = False,
        relay_delay_s: float = 0.0,
        delayed: bool = False,
    ) -> None:
        super().__init__(hosts, relayed=relayed, relay_delay_s=relay_delay_s)
        self.delays: DelayedLinks | None = None
        self._delayed = delayed

    async def _start(self) -> None:
        if self._delayed:
            self.peers = self._free_addresses()
            self.delays = DelayedLinks(self.peers)
            await self.delays.start()
        await super()._start()

    def more_settings(self, host: str) -> dict[str, Any]:
        if self.delays is not None:
            return {"dial": self.delays.dial(host)}
        return super().more_settings(host)

    async def stop(self) -> None:
        await super().stop()
        if self.delays is not None:
            await self.delays.close()
