"""Lists the resources and commands, and loads their declarations when they are first needed.

A resource is a module of this package. Its operations are its module attributes of type
`Operation`, and its other client calls are in `CLIENT_CALLS`.
"""

from functools import cache
from importlib import import_module
from types import ModuleType
from typing import Final

from quorate.core.errors import UsageError
lazy from quorate.hosts.operations.operation import ClientCall, Operation  # loads msgspec

WIRE_PREFIX: Final = "api."
"""A client calls an operation under its name with this prefix."""
RESOURCES: Final = (
    *("health", "cluster", "clients", "members", "snapshots", "kv", "registry", "leases", "stores"),
    *("partition", "agents", "hosts", "queues", "runs", "topics", "guards", "server", "group"),
    *("disk", "shards", "transactions", "locks"),
)
COMMANDS: Final = {
    "health": "health",
    "status": "cluster",
    "kv": "kv",
    "txn": "transactions",
    "names": "registry",
    "whereis": "registry",
    "register": "registry",
    "unregister": "registry",
    "lock": "locks",
    "locks": "registry",
    "elections": "registry",
    "shards": "shards",
    "lease": "leases",
    "member": "members",
    "transfer": "members",
    "upgrade": "cluster",
    "snapshot": "snapshots",
    "snapshots": "snapshots",
    "disk": "disk",
    "reachability": "cluster",
    "statistics": "cluster",
    "clients": "clients",
    "store": "stores",
    "agent": "agents",
    "hosts": "hosts",
    "queue": "queues",
    "run": "runs",
    "topic": "topics",
    "limit": "guards",
    "breaker": "guards",
    "backup": "snapshots",
    "resume": "cluster",
    "partition": "partition",
}
"""The resource that declares each top-level command."""
COMMAND_HELP: Final = {
    "kv": "read, write and watch keys",
    "lease": "grant, renew and revoke leases",
    "member": "add, remove, readdress and list members",
    "upgrade": "finalize an upgrade that was postponed",
    "disk": "disk space: show what uses it, return free pages, limit the history",
    "store": "list, read, write and drop stores, and show their conflicts",
    "agent": "named agents: list, start, call, move, stop",
    "hosts": "manage the hosts that run agents: list, drain, labels",
    "queue": "job queues: list, show, put, take, retry, cancel",
    "run": "runs (durable workflows): list, watch, cancel, retry, check",
    "topic": "topics: publish, watch, set retention, purge, delete",
    "limit": "rate limits: list, delete",
    "breaker": "circuit breakers: list, delete",
    "partition": "show network partitions and what was reconciled after them",
}
"""The help text of each top-level command that has verbs."""


def module_of(resource: str) -> ModuleType:
    return import_module(f"{__package__}.{resource}")


@cache
def operations_of(resource: str) -> tuple[Operation, ...]:
    """Return the operations of one resource, in the order of their declaration."""
    found = tuple(one for one in vars(module_of(resource)).values() if isinstance(one, Operation))
    for one in found:
        one.tag = one.tag or resource
    return found


@cache
def operations() -> dict[str, Operation]:
    """Return all operations by name."""
    return {one.name: one for resource in RESOURCES for one in operations_of(resource)}


def callable_by_name(name: str) -> Operation:
    """Return an operation that has a transport-neutral handler. Raises `UsageError`."""
    found = operations().get(name)
    if found is None:
        raise UsageError(
            f"there is no operation {name!r:.60}: docs/reference/http-api.md lists the names"
        )
    if found.handler is None:
        raise UsageError(f"{name} cannot be called by name: use {found.python or found.route}")
    return found


def client_calls() -> dict[str, ClientCall]:
    """Return all positional client calls by name, each with its handler filled in."""
    derived: dict[str, ClientCall] = {}
    declared: dict[str, ClientCall] = {}
    for resource in RESOURCES:
        module = module_of(resource)
        home = getattr(module, "CLIENT_HANDLERS", "")  # Empty if others declare its calls.
        own = [ClientCall(o.client, o.writes, o.role) for o in operations_of(resource) if o.client]
        for into, calls in ((derived, own), (declared, getattr(module, "CLIENT_CALLS", ()))):
            for call in calls if home else ():
                handler = call.handler or f"{home}:{call.name.rpartition('.')[2]}"
                into[call.name] = ClientCall(call.name, call.writes, call.role, handler)
    return derived | declared
