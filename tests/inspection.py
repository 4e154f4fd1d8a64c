"""Reads of a host's state that only tests need."""

from prometheus_client.exposition import generate_latest

from quorate.core.machine import lease_attachments
from quorate.core.machine.agents.agent_rows import CHILD, LINK, WATCHED, WATCHER
from quorate.core.machine.expiry import DEADLINE
from quorate.core.machine.kv import HEADER, stored_key
from quorate.core.machine.store import ATTACHED, KV
from quorate.hosts.server.metrics import _Collector, _host_families


def kv_count(machine):
    """Count the keys in all namespaces."""
    return machine._kv.count


def kv_deadline_ms(machine, key):
    """Return the cluster time at which the key expires, or None if it has no TTL."""
    data = machine._kv._get(KV, stored_key("", key))
    field = 0 if data is None else HEADER.unpack_from(data)[3]
    return field - DEADLINE if field >= DEADLINE else None


def _related(machine, name, tag):
    """Return the names in the agent's rows with this tag, in order."""
    rows = machine._agent_rows
    life = rows.incarnation_of(name)
    return [other.decode() for other, _ in rows.rows(life, tag, b"", None)] if life else []


def owned_by(machine, owner):
    """Return the names of the agents that `agent:<name>` or `lease:<id>` owns, in order."""
    owner_kind, _, owner_id = owner.partition(":")
    if owner_kind == "agent":
        return _related(machine, owner_id, CHILD)
    return [name for kind, name in lease_attached(machine, int(owner_id)) if kind == "agent"]


def links_of(machine, name):
    return _related(machine, name, LINK)


def monitors_of(machine, target):
    return _related(machine, target, WATCHER)


def monitored_by(machine, watcher):
    return _related(machine, watcher, WATCHED)


def exposition(host):
    """Render the metrics, without those of the admin API and of stalled work."""
    return generate_latest(
        _Collector(_host_families(host, {**host.statistics(), "admin": {}}, None))
    )


def lease_attached(machine, lease):
    """Return (kind, name) for the items of a lease. A key's name is `namespace NUL key`."""
    kinds = {
        lease_attachments.KEY: "key",
        lease_attachments.LOCK: "lock",
        lease_attachments.ELECTION: "election",
        lease_attachments.NAME: "name",
        lease_attachments.AGENT_OWNER: "agent",
    }
    start, end = map(lease_attachments.lease_key, (lease, lease + 1))
    rows = machine._fx.scan(ATTACHED, start, end, limit=1000)
    return [(kinds[row[8]], row[9:].decode()) for row, _ in rows]
