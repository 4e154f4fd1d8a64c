"""Authenticated connections between the hosts of a cluster, with bounded queues.

A message given to `Mesh.send` is delivered at most once, whole, and in the order of its lane.
Callers that need a response must retry.

Each pair of hosts has two connections. Each host dials the other and sends all its messages on the
connection that it dialled. Breaking one connection is therefore a true one-way partition, and each
link can go through its own proxy. Hosts are identified by ID, not by address.
"""

from quorate.core.wire.auth import Auth, MutualTls, NoAuth, SharedSecret
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.limits import Lane, WireLimits
lazy from quorate.core.wire.mesh import Mesh  # a client needs this package, but not the mesh

__all__ = [
    "Auth",
    "Lane",
    "Mesh",
    "MutualTls",
    "NoAuth",
    "ProtocolError",
    "SharedSecret",
    "WireLimits",
]
