"""Connects a host's components, and derives each component's configuration from `Settings`."""

from typing import Any, Final

from quorate.core.errors import LimitExceeded
from quorate.core.group.pending import ProposerLimits
from quorate.core.group.rpc import lane_of
from quorate.core.raft.config import RaftConfig
from quorate.core.raft.leader import heartbeat_of
from quorate.core.values import codec
from quorate.core.wire.auth import Auth, auth_from
from quorate.core.wire.limits import Lane
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.relay import Relay
from quorate.hosts.agents.model.context import AgentSettings
from quorate.hosts.settings.config import Settings, tls_files_of

SMALL = frozenset(
    (
        "pre_vote",
        "pre_vote_reply",
        "vote",
        "vote_reply",
        "timeout_now",
        "append_ack",
        "read_index",
        "read_point",
        "submit_refused",
        "removed",
    )
)
"""Small messages that must not queue behind large ones.

`append` is excluded even when it is small, because appends to one follower must stay in order.
"""
BACKLOG_BYTES_MAX: Final = 64 * 1024
"""An append message that waits behind more bytes than this is preceded by an urgent heartbeat."""
LANES: Final = {"urgent_requests": 1, "updates_lane": 1}
"""The handshake fields without which a peer sends all its requests in the normal lane."""


class RaftNet:
    """Sends the Raft driver's messages over the mesh, each in the lane that suits its type."""

    def __init__(self, mesh: Links) -> None:
        self._mesh = mesh
        self.cork = mesh.cork
        self.uncork = mesh.uncork
        self._last: tuple[object, bytes] = None, b""
        """The last message and its encoding. The leader sends one message to many followers."""

    def has_backlog(self, peer: str) -> bool:
        """Return whether entries and commands for `peer` would wait behind other data."""
        return self._mesh.queued_bytes(peer, Lane.NORMAL) > BACKLOG_BYTES_MAX

    def send(self, peer: str, message: dict[str, Any], *, bulk: bool = False) -> bool:
        lane = Lane.BULK if bulk else Lane.URGENT if message["type"] in SMALL else Lane.NORMAL
        if message is not self._last[0]:
            self._last = message, codec.dumps(message)
        try:
            queued = self._mesh.send_encoded(peer, self._last[1], lane)
        except LimitExceeded:
            return False
        if message["type"] == "append" and self.has_backlog(peer):
            # The append keeps its place in the queue, where it reveals any lost one before it.
            self._mesh.send(peer, heartbeat_of(message), Lane.URGENT)
        return queued


def send_request(mesh: Links, relay: Relay, peer: str, message: dict[str, Any]) -> bool:
    """Queue a request or a response. Return False if it was certainly not sent.

    Lease renewals use the urgent lane, and only the direct link confirms them. A host that cannot
    reach the leader cannot commit, so its leases must end.
    """
    lane = lane_of(message)
    route = mesh if lane is Lane.URGENT else relay
    return route.send(peer, message, lane)


def auth_of(settings: Settings) -> Auth:
    """Return the authentication method for connections between hosts."""
    return auth_from(settings.secret, tls_files_of(settings))


def agent_settings_of(settings: Settings) -> AgentSettings:
    """Return the settings of the agent engine."""
    return AgentSettings(
        lease_s=settings.agent_lease_s,
        timeout_s=settings.timeout_s,
        labels=dict(settings.labels),
        capacity=dict(settings.capacity),
        calls_pending_max=settings.calls_pending_max,
        drain_timeout_s=settings.drain_timeout_s,
        standstill_max_s=settings.standstill_max_s,
    )


def limits_of(settings: Settings) -> ProposerLimits:
    """Return the limits on commands that wait for the Raft group."""
    return ProposerLimits(
        inflight_ops_max=settings.inflight_ops_max,
        waiting_ops_max=settings.waiting_ops_max,
        leader_wait_s=settings.leader_wait_s,
    )


def raft_config_of(settings: Settings) -> RaftConfig:
    """Return the Raft configuration."""
    return RaftConfig(
        heartbeat_s=settings.heartbeat_s,
        election_min_s=settings.election_min_s,
        election_max_s=settings.election_max_s,
    ).within(settings.log_map_bytes_max)
