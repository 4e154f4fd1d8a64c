"""Every call that changes the cluster can be retried: it takes `timeout`, `request_id` and `retry`,
or is listed here with a reason.
"""

import inspect
import typing
from typing import Any

import pytest

from quorate.consistency.cache.cache import Cache
from quorate.consistency.events.log import EventLog
from quorate.consistency.store import crdt_handles
from quorate.consistency.store.store import Store
from quorate.core.coordination.elections import Election, Leadership
from quorate.core.coordination.kv import KV
from quorate.core.coordination.leases import Lease, Leases
from quorate.core.coordination.name_registry import Registry
from quorate.hosts.api.agents import Agents
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.members import Members

PARTS: tuple[type, ...] = (
    *(KV, Registry, Leases, Lease, Election, Leadership, Agents, Members, Host),
    *(Store, EventLog, Cache),
    *(
        one
        for one in vars(crdt_handles).values()
        if inspect.isclass(one) and one.__module__ == crdt_handles.__name__
    ),
)
READS = frozenset(
    (
        *(
            "contains",
            "count",
            "describe",
            "find",
            "get",
            "get_entry",
            "follow",
            "get_many",
            "get_record",
            "inspect",
        ),
        *("given_now", "keys", "leader", "list", "range", "read", "read_crdt", "ready", "rebuild"),
        *("siblings", "value", "version", "wait_stopped", "wait_until", "whereis", "backup"),
        *("health", "holders", "ttl"),
    )
)
OTHERWISE = {
    "Leadership.resign": "goes on in the background until the group answers",
    "Host.ok_to_stop": "changes nothing",
    "Host.finalize_upgrade": "is idempotent by itself",
    "Host.resume": "is idempotent by itself",
    "Host.delete_store": "is an administrative operation, with a request ID",
    "Leases.session": "there is one",
    "Leases.keep": "renews",
    "Leases.resume": "renews",
    "Registry.keep_registered": "retries by itself until its timeout",
    "Leases.revoke_session": "goes on when the host stops",
    "Leases.stop": "of this host",
    "Cache.get_or_compute": "computes once by its nature",
    "Cache.close": "of this host",
    "EventLog.close": "of this host",
    "Agents.spawn": "here, for the turn or task that called it",
    "Members.announce": "asks until the group knows",
    "Members.maintain": "asks until the group knows",
    "Members.transfer": "see Host.transfer_leadership",
    "Members.check_removal": "changes nothing",
    "Host.request": "one attempt, as over HTTP; the caller repeats it under its request ID",
    "Host.start": "of this host",
    "Host.stop": "of this host",
    "Host.kill": "of this host",
    "Host.snapshot": "of this host",
    "Host.leave": "its folder may leave once",
}
WANTED = {"timeout", "request_id", "retry"}


def keywords(method: Any) -> set[str]:
    """What it can be given by name."""
    found = set[str]()
    for name, parameter in inspect.signature(method).parameters.items():
        if parameter.kind is not inspect.Parameter.VAR_KEYWORD:
            found.add(name)
            continue
        for options in typing.get_args(typing.get_type_hints(method).get(name)):
            found |= set(typing.get_type_hints(options))
    return found


def test_all_that_are_named_here_exist() -> None:
    parts = {part.__name__: part for part in PARTS}
    for what in OTHERWISE:
        part, name = what.split(".")
        assert hasattr(parts[part], name), what


@pytest.mark.parametrize("part", PARTS, ids=lambda part: part.__name__)
def test_every_mutating_call_can_be_retried(part: type) -> None:
    for name, method in vars(part).items():
        what = f"{part.__name__}.{name}"
        if name.startswith("_") or name in READS or not inspect.iscoroutinefunction(method):
            continue
        missing = WANTED - keywords(method)
        assert bool(missing) == (what in OTHERWISE), f"{what} takes no {', '.join(missing)}"
