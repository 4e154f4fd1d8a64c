"""Explains why a host cannot serve yet, for its status, its log and the error of `ready()`.

Each explanation names the relevant hosts and the remedy. None advises deleting a data folder.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from quorate.core.raft.members import Configuration

PeerMetadata = Mapping[str, str | int]


def waits_for(
    me: str,
    folder: str,
    configuration: Configuration,
    about: Callable[[str], PeerMetadata | None],
    *,
    leader: str | None,
    doubt: str,
) -> str | None:
    """Explain why this host cannot serve or vote, or return None if it can.

    `about(peer)` returns a peer's handshake fields, or None if the peer is not connected.
    """
    own = configuration.get(me)
    if own is None:
        return None
    if leader is None:
        return _for_a_majority(me, folder, configuration, about)
    if own.role == "learner":  # the rest is about a vote, which a learner never waits for
        return None
    if doubt:
        return f"{doubt}; it has no vote until it has caught up"
    if not configuration.names(me, folder) or own.role == "staging":
        return "its data folder is new to the group: it votes once it has caught up"
    return None


def waits_for_copies(
    me: str,
    folder: str,
    configuration: Configuration,
    about: Callable[[str], PeerMetadata | None],
    copies: Collection[str],
) -> str | None:
    """Explain why no leader can be elected while the folders of `copies` may be outdated.

    The first sentence gives the reason, and the rest gives the remedy.
    Returns None if the voters that are present can elect one, or if none of them is a copy.
    """
    away, lost = _missing_voters(me, folder, configuration, about)
    present = set(configuration.voters) - {*away, *lost}
    copied = sorted(present.intersection(copies))
    if not copied or not (away or lost) or len(present) - len(copied) >= configuration.quorum:
        return None
    names = ", ".join(copied)
    subject = f"folders of {names} are copies" if copied[1:] else f"folder of {names} is a copy"
    return (
        f"the data {subject} and may lack acknowledged writes, so an election needs all voters or "
        f"{configuration.quorum} with their original folders. Start {', '.join(away + lost)} with "
        "the existing data. If that data is lost for good, run `quorate recover` on the newest "
        "folder"
    )


def _missing_voters(
    me: str, folder: str, configuration: Configuration, about: Callable[[str], PeerMetadata | None]
) -> tuple[list[str], list[str]]:
    """Return the voters that are unreachable, and those that returned with another data folder."""
    away: list[str] = []
    lost: list[str] = []
    for voter in configuration.voters:
        metadata = {"folder": folder} if voter == me else about(voter)
        if metadata is None:
            away.append(voter)
        elif not configuration.names(voter, str(metadata.get("folder", ""))):
            lost.append(voter)
    return away, lost


def _for_a_majority(
    me: str, folder: str, configuration: Configuration, about: Callable[[str], PeerMetadata | None]
) -> str | None:
    away, lost = _missing_voters(me, folder, configuration, about)
    if len(configuration.voters) - len(away) - len(lost) >= configuration.quorum:
        return None  # they are about to elect a leader
    parts = [f"{', '.join(away)} cannot be reached"] if away else []
    if lost:
        parts.append(f"{', '.join(lost)} came back with a different data folder")
    return (
        f"{configuration.quorum} of {len(configuration.voters)} voters must be available with "
        f"their data: {', and '.join(parts)}. If that data is permanently lost, run `quorate "
        "recover` on a surviving folder"
    )
