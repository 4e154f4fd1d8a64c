"""Builds a mesh's reports: this host's row of the reachability matrix, and its counters."""

from collections.abc import Collection, Mapping

from quorate.core.wire.inbound import Peer
from quorate.core.wire.mesh_state import Counters


def reachability(peers: Mapping[str, Peer], now_s: float) -> dict[str, dict[str, object]]:
    """See `Mesh.reachability`."""

    def age(at_s: float | None) -> float | None:
        return None if at_s is None else round(now_s - at_s, 3)

    result: dict[str, dict[str, object]] = {}
    for peer, state in peers.items():
        liveness = state.link.liveness
        result[peer] = {
            "connected": state.link.up,
            "inbound": state.inbound is not None,
            "rtt_ms": None if liveness.rtt_s is None else round(liveness.rtt_s * 1000, 3),
            "rtt_age_s": age(liveness.rtt_at_s),
            "acknowledged_s": age(liveness.acknowledged_at_s),
            "last_heard_s": age(state.heard_at_s()),
            "address": state.link.address,
            "problem": state.problem or state.link.problem,
        }
    return result


def statistics(
    peers: Mapping[str, Peer], counters: Counters, strangers: Collection[object]
) -> dict[str, object]:
    """See `Mesh.statistics`."""
    return {
        **counters.statistics(),
        "strangers": len(strangers),
        "links": {peer: state.link.statistics() for peer, state in peers.items()},
        "heard": {peer: state.heard() for peer, state in peers.items()},
        "inbound": {
            peer: state.inbound.statistics()
            for peer, state in peers.items()
            if state.inbound is not None
        },
    }
