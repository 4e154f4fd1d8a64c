"""Stores the drains, labels and capacities that were set through the API.

Each is a plain key, `override/<host>/<setting>`. A host reads its
keys before it publishes its row, so it never announces a setting that has been overridden.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.kv import KV, record_of
from quorate.core.group.group import Group
from quorate.core.machine.machine import Machine
from quorate.hosts.agents.directory.hosts import HOSTS_MAX, NAMESPACE

PREFIX: Final = "override/"


def read(
    group: Group, host: str, names: Collection[str] = ("draining", "labels", "capacity")
) -> dict[str, Any]:
    """Return a host's overrides by setting, from this host's copy of the Raft group."""
    rows = {name: group.machine.kv_get(f"{PREFIX}{host}/{name}", NAMESPACE) for name in names}
    return {name: record_of(row).value for name, row in rows.items() if row is not None}


def drain_keys(machine: Machine) -> list[str]:
    """Return the keys of all stored drains."""
    rows = machine.kv_range(prefix=PREFIX, ns=NAMESPACE, limit=HOSTS_MAX)
    return [row.key for row in rows if row.key.endswith("/draining")]


async def store(group: Group, host: str, change: Mapping[str, Any], timeout_s: float) -> None:
    """Store overrides, or delete those that are None or False. Raises `Unavailable`."""
    kv = KV(group, NAMESPACE)
    for at, (name, value) in enumerate(change.items()):
        key = f"{PREFIX}{host}/{name}"
        with OutcomeTracker(may_be_applied=at > 0):
            if value is None or value is False:
                await kv.delete(key, timeout=timeout_s / len(change))
            else:
                await kv.put(key, value, timeout=timeout_s / len(change))


async def prune(group: Group, members: Collection[str], timeout_s: float) -> None:
    """Delete the overrides of all hosts but `members`. Raises `Unavailable`."""
    for row in group.machine.kv_range(prefix=PREFIX, ns=NAMESPACE, limit=HOSTS_MAX):
        if row.key.removeprefix(PREFIX).rpartition("/")[0] not in members:
            await KV(group, NAMESPACE).delete(row.key, timeout=timeout_s)
