"""Keeps the role `application` away from the leases, locks and stores of the hosts themselves.

These are reached through the same operations as an application's own.
"""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING

from quorate.hosts.settings.roles import Role, demand

if TYPE_CHECKING:
    from quorate.hosts.host import Host


def check_name(role: Role, name: str) -> None:
    """Raise `Forbidden` if `role` may not change the lock or store `name`."""
    if name.startswith("quorate."):
        demand("operate", role, f"changing {name!r:.60}, which is quorate's own,")


def check_leases(role: Role, host: Host, leases: Container[int]) -> None:
    """Raise `Forbidden` if `role` may not change one of `leases`, on which a host runs agents."""
    if role == "application":
        from quorate.hosts.agents.directory.hosts import NAMESPACE, PREFIX, read_row

        for record in host.runtime.group.machine.kv_rows(PREFIX, NAMESPACE):
            if (row := read_row(record.value)) and row.lease and row.lease in leases:
                demand("operate", role, "changing the lease of a host")
