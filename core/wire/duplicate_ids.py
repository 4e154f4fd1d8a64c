"""Handles a second connection with a known host ID: a reconnect, a restart or a duplicate.

The same process (same boot ID) replaces its own older connection. Another process is admitted once
the old connection has closed or has been silent for a while (pings come every second). Until then
it is told to retry. If the old connection sends anything after that, two processes have the same
ID, and the newcomer is told so.
"""

from typing import Final

from quorate.core.wire.handshake import AuthenticatedPeer, Code, Refusal

SPLIT_TICKS: Final = 5
"""The ping intervals for which the two directions may reach different processes, as in a
restart.
"""


def decide(
    *,
    boot: bytes,
    sequence: int,
    heard_s_ago: float,
    twin_boot: bytes,
    newcomer: AuthenticatedPeer,
    twin_silence_s: float,
) -> Refusal | None:
    """Return a refusal, or None if `newcomer` replaces the connection (`boot`, `sequence`)."""
    if newcomer.boot == boot:
        if newcomer.sequence > sequence:
            return None
        return Refusal(Code.STALE, "a newer connection from this process already exists")
    if heard_s_ago > twin_silence_s:
        return None
    name = newcomer.host_id
    if newcomer.boot == twin_boot:
        return Refusal(
            Code.DUPLICATE, f"two processes run with the host id {name!r}: stop one of them"
        )
    return Refusal(
        Code.BUSY, f"another connection from host {name!r} may still be open: retry soon"
    )
