"""Lists every operation that a transport lacks, with the reason, and fails on any other gap.

An operation of the table gives its reasons in `missing=`, and docs/reference/http-api.md shows
them. The lists here cover the other direction: methods of the Python API that are not in the table,
and so are missing from HTTP and from the command, and methods that a client refuses.
"""

import inspect
from collections import Counter

import pytest

import quorate
import quorate.hosts.client.client  # Fills `REFUSED`.
from quorate.core.coordination.leases import Leases
from quorate.hosts.api.agents import Agents
from quorate.hosts.client.host_only import REFUSED
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.partition.partition import Partition
from quorate.hosts.node.stores.stores import Stores
from quorate.hosts.operations import table
from quorate.hosts.operations.operation import Operation
from quorate.hosts.server.rpc.connection import CALLS
from tests.readme import api

pytestmark = pytest.mark.slow

OPERATIONS = table.operations()
EXPORTED = "Host KV Registry Store Runs Run Queue Job Topic TopicWatch"
CLASSES = {
    **{name: getattr(quorate, name) for name in EXPORTED.split()},
    **{one.__name__: one for one in (Agents, Leases, Members, Partition)},
}
PARTLY_DECLARED = {"Stores": Stores, "Limit": quorate.Limit, "Breaker": quorate.Breaker}

NOT_OVER_HTTP = {
    "It controls or observes the calling process.": (
        "Host.open Host.start Host.stop Host.kill Host.check Host.leave Host.wait_stopped "
        "Agents.register Agents.register_any Agents.kinds Agents.ready Agents.spawn Leases.session"
    ),
    "It returns a handle, whose methods are the operations.": (
        "Host.store Host.session Agents.queue Agents.topic Runs.get"
    ),
    "It runs a function of the caller, and code is never sent to a host.": (
        "Host.cache Host.pipeline Agents.pipeline KV.update Store.update Store.on_change "
        "Queue.work Host.singleton Host.shards"
    ),
    "Its state belongs to a process that stays connected and renews a lease; use a client.": (
        "Host.semaphore Host.barrier Host.limit Host.breaker "
        "Registry.keep_registered Registry.update_meta Agents.monitor"
    ),
    "Another operation does the same, or its response contains the result.": (
        "KV.get KV.cas KV.follow Store.get Store.cas Store.siblings Registry.find Registry.count "
        "Agents.look Agents.whereis Agents.find Agents.count Agents.undrain Agents.statistics "
        "Leases.statistics Run.not_undone Members.get Members.transfer "
        "Partition.recent Partition.statistics"
    ),
    "HTTP writes to the default namespace; use a transaction or a client.": (
        "KV.namespace KV.delete_prefix KV.increment KV.sequence"
    ),
    "HTTP reads the value of a CRDT, but has no encoding for its operations; use a client.": (
        "Store.operate Store.g_counter Store.pn_counter Store.g_set Store.two_phase_set "
        "Store.or_set Store.lww_register Store.mv_register Store.flag Store.or_map Store.sequence"
    ),
    "It follows this host's own copy of a store.": "Store.events Store.versions_seen",
    "HTTP streams only keys, runs and topics; poll the list instead.": (
        "Registry.watch Registry.follow Agents.watch Partition.events Partition.wait_report"
    ),
}
NOT_ON_CLIENTS = {
    "Agents do not run in clients.": (
        "agents.register agents.register_any agents.given agents.given_now agents.kinds "
        "agents.ready agents.spawn agents.monitor"
    ),
    "It reads the host's own copy of the data, and a client has none.": (
        "agents.look agents.count cache store.events store.local store.on_change "
        "store.versions_seen"
    ),
    "It runs a function of the caller next to the data.": "store.update",
    "It is a part of `hosts.drain` or of `cluster.statistics`.": "agents.undrain agents.statistics",
    "A backup is streamed over HTTP.": "backup",
}


def listed(reasons: dict[str, str]) -> list[str]:
    return sorted(" ".join(reasons.values()).split())


@pytest.mark.parametrize("operation", OPERATIONS.values(), ids=OPERATIONS)
def test_an_operation_has_each_transport_or_a_reason(operation: Operation) -> None:
    present = {
        "python": operation.python,
        "client": operation.handler or operation.client,
        "command": operation.commands,
    }
    lacking = {transport for transport, found in present.items() if not found}
    assert lacking == {transport for transport, why in operation.missing.items() if why}
    assert operation.handler or operation.http
    assert not operation.client or operation.client in CALLS
    assert all(command.name in table.COMMANDS for command in operation.commands)
    if operation.python:
        owner, _, method = operation.python.partition(".")
        assert hasattr({**CLASSES, **PARTLY_DECLARED}[owner], method)


def test_a_method_is_an_operation_or_has_a_reason() -> None:
    methods = {
        f"{owner}.{name}"
        for owner, cls in CLASSES.items()
        for name, _, node in api.members(cls)
        if isinstance(node, api.Function) and name[0] != "_"
        if not isinstance(inspect.getattr_static(cls, name), property)
    }
    declared = {"Host.request", *(one.python for one in OPERATIONS.values())}
    missing = methods - declared - set(listed(NOT_OVER_HTTP))
    assert not missing, (
        f"declare an operation for {missing} in hosts/operations/, or extend NOT_OVER_HTTP"
    )
    assert sorted(methods - declared) == listed(NOT_OVER_HTTP)


def test_an_operation_that_a_client_refuses_can_be_requested_by_name_or_has_a_reason() -> None:
    by_name = {one.python.lower() for one in OPERATIONS.values() if one.handler}
    by_name |= {name.removeprefix("host.") for name in by_name}
    by_name |= {"members", "partition"}  # Properties, whose methods the test above covers.
    assert sorted(set(REFUSED) - by_name) == listed(NOT_ON_CLIENTS)


def test_names_routes_and_commands_are_declared_once() -> None:
    declared = [one for resource in table.RESOURCES for one in table.operations_of(resource)]
    counts = Counter(key for one in declared for key in (one.name, one.identifier))
    assert [key for key, count in counts.items() if count > 1] == []
    for resource in table.RESOURCES:
        for operation in table.operations_of(resource):
            assert all(table.COMMANDS[one.name] == resource for one in operation.commands)
