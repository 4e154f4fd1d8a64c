"""Serves a client's Raft group calls; the server side of `hosts/client/transport.py`.

Only the commands and reads that the public API uses are allowed. Reserved namespaces are refused,
because hosts trust the rows that quorate keeps there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.core.calls.pagination import ALL_ROWS, check_limit
from quorate.core.coordination.kv import RANGE_KEYS_MAX
from quorate.core.errors import NoLeader, Unavailable, Unsupported, UsageError
from quorate.core.group.namespaces import is_reserved
from quorate.core.group.wait_queue import ClaimId, Kind
from quorate.core.group.watch import Watch
from quorate.core.machine import commands, ops
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event
from quorate.core.machine.watches import Space
from quorate.core.values import codec
from quorate.hosts.agents.ownership import owner_leases
from quorate.hosts.node.disk_space import compaction
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.client_redirect import admin_address
from quorate.hosts.node.stalls.pings import ping
from quorate.hosts.operations.leases import check_leases
from quorate.hosts.server.rpc.call import Call, checked
from quorate.hosts.settings.roles import demand

OTHERS: Final = (
    *(ops.ELECTION_CAMPAIGN, ops.ELECTION_RESIGN, ops.ELECTION_PROCLAIM, ops.SHARDS_EXCHANGE),
    *(ops.NAME_REGISTER, ops.NAME_UNREGISTER, ops.NAME_UPDATE_META),
    *(ops.PUT_CHUNK, ops.JOB_FINISH),
)
READS: Final[dict[str, tuple[Callable[..., Any], int | None]]] = {
    "kv_get": (Machine.kv_get, 1),
    "kv_deadline_ms": (Machine.kv_deadline_ms, 1),
    "kv_page": (Machine.kv_page, 2),
    "kv_page_reverse": (Machine.kv_page_reverse, 2),
    "kv_many": (Machine.kv_many, 1),
    "large_chunk": (Machine.large_chunk, None),
    "name": (Machine.name, None),
    "names_page": (Machine.names_page, None),
    "names_count": (Machine.names_count, None),
    "lock": (Machine.lock, None),
    "election": (Machine.election, None),
    "knows_request": (Machine.knows_request, None),
}
"""The allowed reads, each with the position of its namespace argument."""
LOST_S: Final = 1.0
"""A peer counts as lost after this much silence, if it also ignores a ping for half as long."""
CURSOR_S: Final = 2.0
"""An idle watch gets its cursor this often, since the next member may lack older history."""
EVENTS_BYTES: Final = 1 << 20
"""A batch of watch events ends with the revision at which it reaches this size."""


def _check_namespace(name: str | None) -> None:
    if name is None or is_reserved(name):
        raise UsageError(f"the namespace {name!r:.60} is quorate's own: a client cannot use it")


def _check_allowed(call: Call, command: Sequence[Any]) -> None:
    """Raise `UsageError` or `Forbidden` if the client may not propose this validated command."""
    op = command[0]
    if op in ops.OF_KEYS:
        if command[1] and not _names_an_owner(command):
            _check_namespace(command[1])
    elif op in (ops.ONCE, ops.WITH_UPLOADS):
        _check_allowed(call, command[-1])
    elif op == ops.TXN:
        for compare in command[1]:
            _check_namespace(compare[0])
        for inner in (*command[2], *command[3]):
            _check_allowed(call, inner)
    elif op in (ops.LEASE_GRANT, ops.LEASE_REVOKE):
        check_leases(call.role, call.host, [command[2 if op == ops.LEASE_GRANT else 1]])
    elif op in (ops.LOCK_ACQUIRE, ops.LOCK_RELEASE):
        if command[1] == compaction.LOCK:
            demand("operate", call.role, f"the lock {compaction.LOCK!r}")
    elif op not in OTHERS:
        raise UsageError(f"command {op} is for hosts only")


def _names_an_owner(command: Sequence[Any]) -> bool:
    """Whether the command writes the row that names the task or session holding a lease."""
    if command[0] != ops.PUT or command[1] != owner_leases.NAMESPACE:
        return False
    _, _, key, value, lease = command
    return key == f"{owner_leases.PREFIX}{lease}" and type(codec.decode_value(value)) is str


def propose(call: Call, arguments: list[Any]) -> Awaitable[Any] | None:
    command = tuple(arguments)
    if not command or type(command[0]) is not int:
        raise UsageError("a command must begin with its operation number")
    commands.validate(command)
    _check_allowed(call, command)
    if call.request.fence or commands.has_ttl(command):
        return _propose_in_task(call, command)
    submitter = call.host.runtime.group.submitter
    pending = submitter.submit_nowait(command, len(call.request.body), call.left_s, b"", call)
    call.withdraw = partial(submitter.abandon, pending)
    return None


async def _propose_in_task(call: Call, command: commands.Command) -> Any:
    group = call.host.runtime.group
    if commands.has_ttl(command):
        command = commands.start_ttls(command, await group.read_time_ms(call.left_s))
    return await group.propose(command, len(call.request.body), call.left_s)


async def forget(call: Call, records: list[Any]) -> None:
    """Release the keys of a client's own commands, and the IDs under which this host acted."""
    once = call.host.runtime.group.once
    once.tracker.release(record for record in records if type(record) is str)
    once.forget([record for record in records if type(record) is bytes])


async def read_time(call: Call) -> int:
    return await call.host.runtime.group.read_time_ms(call.left_s)


def read(call: Call, level: str, name: str, raw_args: list[Any]) -> Awaitable[Any] | None:
    if name not in READS:
        raise Unsupported(f"a client cannot read {name!r:.60}")
    query, namespace_at = READS[name]
    args = checked(query, raw_args, name)
    if namespace_at is not None and args[namespace_at] != "":
        _check_namespace(args[namespace_at])
    for limit in args:
        if type(limit) is int and limit != ALL_ROWS:
            check_limit(limit, RANGE_KEYS_MAX)
    group = call.host.runtime.group
    if level != "linearizable" or group.lacks_state:
        return group.read(level, call.left_s, lambda machine: query(machine, *args))
    call.query = partial(query, group.machine, *args)
    call.withdraw = partial(group.reads.leave, group.reads.enter(call.left_s, call))
    return None


async def ready(call: Call) -> None:
    await call.host.runtime.group.read_point("linearizable", call.left_s)


async def leader(call: Call) -> str:
    """Return the leader's admin address, or "" if this host leads or does not know it."""
    group = call.host.runtime.group
    address = group.leader and not group.leads and admin_address(call.host.runtime, group.leader)
    return codec.decode_value(address) if address else ""


async def has_lost(call: Call, peer: str) -> bool:
    """Return whether this host serves, and has no sign of life from the client's host `peer`."""
    runtime = call.host.runtime
    if await ping(runtime.group, peer, LOST_S / 2) is not None:
        return False
    serves = can_serve(call.host) and runtime.group.leader != peer
    return serves and not runtime.stall_monitor.has_heard(peer, LOST_S)


async def lasting_errors(call: Call, errors: list[tuple[str, str, float]]) -> None:
    """Record the (work, error, seconds) of the client's background work that keeps failing."""
    call.client.report_errors(errors)


async def health(call: Call) -> Any:
    return await call.host.survey.health(call.left_s)


async def pulse(call: Call, revision: int) -> tuple[str, str, bool]:
    """Return (host, cluster, whether it can serve), after catching up to the client's revision."""
    host, group = call.host, call.host.runtime.group
    if group.machine.revision < revision and group.quorum_reachable:
        with suppress(Unavailable):
            await ready(call)
    return pulse_answer(host, revision)


def pulse_answer(host: Host, revision: int) -> tuple[str, str, bool]:
    serves = can_serve(host) and host.runtime.group.machine.revision >= revision
    return host.id, host.runtime.settings.cluster, serves


def can_serve(host: Host) -> bool:
    """Return whether the host knows a leader, reaches a majority, keeps up and stays a member."""
    group = host.runtime.group
    serves = group.quorum_reachable and group.leader is not None and not group.is_removed()
    return serves and not group.stalled and not host.members.clients.is_leaving


async def watch(call: Call, space: Space, prefix: str, namespace: str | None, first: int) -> None:
    if space == "kv":
        _check_namespace(namespace)
    changes = call.host.runtime.group.watch(space, prefix, namespace, first)
    await _send_events(call, changes, first, None)


async def watch_keys(call: Call, prefix: str, namespace: str, keys: list[str], first: int) -> None:
    """Like `watch`, for only some of the keys with a prefix."""
    _check_namespace(namespace)
    changes = call.host.runtime.group.watch("kv", prefix, namespace, first)
    await _send_events(call, changes, first, set(keys))


async def _send_events(call: Call, changes: Watch, first: int, keys: set[str] | None) -> None:
    while True:
        page: list[Event] = []
        with suppress(TimeoutError):
            async with asyncio.timeout(CURSOR_S):
                while not page:
                    page = await changes.take_page()
                    if keys is not None:
                        page = [event for event in page if event.key in keys]
        start = size_bytes = 0
        for at, event in enumerate(page):
            if size_bytes >= EVENTS_BYTES and event.revision != page[at - 1].revision:
                await call.put((page[start:at], event.revision))
                start, size_bytes = at, 0
            size_bytes += len(event.key) + len(event.value or b"")
        if changes.cursor > first:
            first = changes.cursor
            await call.put((page[start:], first))


async def renew(call: Call, leases: list[int]) -> Any:
    check_leases(call.role, call.host, leases)
    group = call.host.runtime.group
    if group.leader is None:
        raise NoLeader(f"host {call.host.id!r} knows no leader")
    return await group.renew(group.leader, leases, call.left_s)


async def granted(call: Call, kind: Kind, name: str, lease: int, owner: bytes) -> int | None:
    group, claim = call.host.runtime.group, ClaimId(kind, name, lease, owner)
    if group.machine.claim_token(*claim) is None:  # The client may have used another member.
        await ready(call)
    return await group.wait_granted(claim, None)


async def elected(call: Call, name: str, seen: tuple[int, bytes] | None, revision: int) -> Any:
    if call.host.runtime.group.machine.revision < revision:  # Never report an earlier leader.
        await ready(call)
    return await call.host.runtime.group.wait_elected(name, seen)
