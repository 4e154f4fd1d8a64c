"""Reads of a host's state that only tests need."""

from prometheus_client.exposition import generate_latest

from quorate.core.machine.agents.agent_rows import WATCHED, WATCHER
from quorate.core.machine.expiry import DEADLINE
from quorate.core.machine.kv import HEADER, stored_key
from quorate.core.machine.store import KV
from quorate.hosts.admin.metrics import _Collector


def kv_count(machine):
    """Count the keys in all namespaces."""
    return machine._kv.count


def kv_deadline_ms(machine, key):
    """Return the cluster time at which the key expires, or None if it has no TTL."""
    data = machine._kv._get(KV, stored_key("", key))
    field = 0 if data is None else HEADER.unpack_from(data)[3]
    return field - DEADLINE if field >= DEADLINE else None


def monitors_of(machine, target):
    return machine._agent_links.names(target, WATCHER)


def monitored_by(machine, watcher):
    return machine._agent_links.names(watcher, WATCHED)


def exposition(host, names=None):
    """Render the metrics, without those of the admin API and of stalled work."""
    return generate_latest(_Collector(host, {**host.statistics(), "admin": {}}, names, None))
