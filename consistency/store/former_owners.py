"""Records in the group when each member last left the ring, and with which data folder.

An absent former owner may have the only copy of a shard. The record shows which keys were created
too late to be there, and whether a host that has returned still has its copy.
"""

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from quorate.consistency.catalog import stored_value
from quorate.core.group.group import Group

KEY = "former_owners"


class Departure(NamedTuple):
    """A member's latest departure from the ring."""

    revision: int
    folder: str
    """The ID of its data folder, or "" if the leader had never heard from it."""


def departures(group: Group) -> dict[str, Departure]:
    """Return the record by host. Leaders of earlier releases record no departures."""
    stored: dict[str, list[Any]] = stored_value(group.machine, KEY) or {}
    return {host: Departure(*fields[:2]) for host, fields in stored.items()}


def with_departures(
    group: Group, leaving: Mapping[str, str], members: Collection[str]
) -> dict[str, list[int | str]]:
    """Return the value to store together with a ring without `leaving` (host -> folder)."""
    recorded = departures(group)
    for host, folder in leaving.items():
        recorded[host] = Departure(group.machine.revision, folder)
    return {host: list(departure) for host, departure in recorded.items() if host in members}
