"""Asks the members how far their updates go, and repairs sessions whose updates nobody has."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.states import Vector, joined
from quorate.consistency.store.context import StoreContext
from quorate.core.errors import SessionLost, Unavailable

PROBE_AGAIN_S: Final = 0.1
ASKING_RATIO: Final = 0.5
"""The share of a call's timeout that the search for a session's updates may take."""


async def probe(plane: StoreContext, started: float, until: float) -> bool:
    """Probe all members unless that was just done, and wait. Return False at the deadline."""
    if not plane.left(until):
        return False
    if plane.replica.freshness.last_probe_at < max(started, plane.now() - PROBE_AGAIN_S):
        plane.replica.probe()
    await plane.pause(PROBE_AGAIN_S, until)
    return True


async def heads_of(plane: StoreContext, hosts: Sequence[str], until: float) -> Vector | None:
    """Return how far the updates of this host and of `hosts` go now.

    Returns None if one of them is unreachable or has not answered by the deadline."""
    replica = plane.replica
    started = plane.now()
    while (heads := replica.freshness.heads(hosts, started)) is None:
        if not all(map(plane.context.is_up, hosts)) or not await probe(plane, started, until):
            return None
    return joined(heads, replica.announcements.heads())


def needs_check(plane: StoreContext, session: Session) -> bool:
    """Return whether `check_session` has anything to do; cheap enough for every call."""
    if not session.is_read or plane.lost_keys.unknown_to(session.past):
        return True
    return bool(_may_be_lost(plane, session))


async def check_session(plane: StoreContext, session: Session, until: float) -> None:
    """Read the session's token and check that its updates still exist.

    Raises:
        SessionLost: Some do not. They were removed from the session, which is usable again.
        ForgedToken: The token is not from this cluster.
    """
    if not session.is_read:
        await session.ready(plane.left(until))
    await _drop_lost_writes(plane, session, until)
    refuse_after_loss(plane, session)


def refuse_after_loss(plane: StoreContext, session: Session) -> None:
    """Tell a session, once, that keys which it may have used were lost with all their owners.

    Raises:
        SessionLost: The session began before such a loss. It is usable again.
    """
    if (loss := plane.lost_keys.unknown_to(session.past)) is not None:
        raise _session_lost(plane, session, "may have used keys that were lost with", loss.hosts)


def _session_lost(
    plane: StoreContext, session: Session, what: str, hosts: Iterable[str]
) -> SessionLost:
    if (loss := plane.lost_keys.latest) is not None:
        session.saw({}, loss.log_index)
    names = ", ".join(sorted(hosts))
    error = SessionLost(
        f"this session {what} a removed host or a replaced disk (host: {names}). "
        "This call did nothing. The session now continues without those updates: check your last "
        "writes and repeat them. More replicas and wait_for=2 prevent this loss"
    )
    with suppress(Unavailable):
        error.session_token = session.token
    return error


def _may_be_lost(plane: StoreContext, session: Session) -> list[int]:
    """Return the actors whose updates the session waits for and that no member claims."""
    replica = plane.replica
    seen = replica.progress.seen
    reports = replica.progress.reports
    return [
        actor
        for actor, seq in session.vector.items()
        if seq > seen.get(actor, 0)
        and not any(actor in reports[host].heads for host in _others(plane) if host in reports)
    ]


async def _drop_lost_writes(plane: StoreContext, session: Session, until: float) -> None:
    """Remove from a session the updates that no member has. Does nothing unless all answer."""
    suspects = _may_be_lost(plane, session)
    if not suspects or plane.context.cut_off():
        return
    wanted = {actor: session.vector[actor] for actor in suspects}
    until = plane.after(plane.left(until) * ASKING_RATIO)
    try:  # the writer may be a member that this host has not heard of yet
        await plane.group.read_point("linearizable", plane.left(until))
    except Unavailable:
        return
    surviving = await heads_of(plane, _others(plane), until)
    if surviving is None:
        return
    progress = plane.replica.progress
    surviving = joined(surviving, progress.seen)
    for host in progress.reports.keys() & _others(plane):
        surviving = joined(surviving, progress.reports[host].vector)
    lost = [a for a, seq in wanted.items() if surviving.get(a, 0) < seq == session.vector.get(a)]
    if not lost:
        return
    session.rewind({actor: surviving.get(actor, 0) for actor in lost})
    hosts = {progress.actors.get(actor, "unknown") for actor in lost}
    raise _session_lost(plane, session, "wrote or read updates that were lost with", hosts)


def _others(plane: StoreContext) -> list[str]:
    return [host for host in plane.replica.key_owners.members if host != plane.host_id]
