"""Ray with a head and two more nodes on loopback, driven by an actor on each node.

Actors follow Ray's documentation: plain methods, one process each, one call at a time. Ray uses its
defaults, without its dashboard and usage statistics. One process (`peers/ray_worker.py`) starts and
stops all of Ray.
"""

import json
from typing import Any

from quorate.bench.systems import peer_python
from quorate.bench.systems.agent_system import PythonPeer

START_TIMEOUT_S = 120.0
STOP_WITHIN_S = 30.0
DRIVER = "driver"


class Ray(PythonPeer):
    """Three nodes."""

    name = "ray"
    durable = "an actor's state is in its process alone"
    peer = peer_python.Peer("ray", ("ray==2.61.0", "uvloop>=0.21,<1"), ("3.14",))
    synced = False
    slow = True
    watched_max_agents = 8

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {
            "version": peer_python.versions(cls.peer),
            "hosts": "a head and two nodes on 127.0.0.1 (ray.cluster_utils.Cluster), no dashboard",
            "load": "in an async actor on each node, await handle.method.remote(); our generator",
            "agents": f"a process each, plain methods: {cls.watched_max_agents} on the killed node",
        }

    async def _start(self) -> None:
        settings = {"folder": str(self.folder), "hosts": self.hosts}
        # If the harness dies, the driver must live long enough to stop Ray's nodes.
        await self._start_peer(
            DRIVER, json.dumps(settings), timeout_s=START_TIMEOUT_S, kill_orphan=False
        )

    async def call(self, host: str, do: str, **fields: Any) -> Any:
        fields.setdefault("timeout_s", self.command_timeout_s)
        return await self.children[DRIVER].call(do, host=host, **fields)

    async def kill_host(self, host: str) -> None:
        await self.call(host, "kill_node")

    async def renew_host(self, host: str) -> None:
        await self.call(host, "renew_node")

    async def stop(self) -> None:
        if DRIVER in self.children:
            await self.children[DRIVER].stop(STOP_WITHIN_S)
        await super().stop()
