"""Takes a stopping host out of the cluster, for `leave_on_stop`.

This is the last step of a stop, because only a member can release its locks, agents and leases.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.kv import KV
from quorate.core.errors import (
    MembershipRefused,
    NotCommitted,
    OutcomeUnknown,
    QuorateError,
    Timeout,
)
from quorate.core.group.command_versions import NAMESPACE
from quorate.core.system.clock import countdown
from quorate.hosts.node.membership.former_members import LEAVING
from quorate.hosts.node.membership.leader_requests import RETRY_S, ask_leader
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.membership.replica_coverage import POLL_S
from quorate.hosts.node.membership.store_handover import hand_over_stores
from quorate.hosts.node.membership.voters import LEAVE
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.workers.departure import Phase

TICKET_BYTES: Final = 8
FLUSH_TIMEOUT_S: Final = 0.5


async def leave_cluster(runtime: Runtime, members: Members) -> None:
    """Hand over the store data and leave, or log why this host stops as a member."""
    me, departure, configuration = runtime.host_id, runtime.departure, runtime.configuration
    departure.advance(Phase.COPYING_STORES)
    try:
        try:
            if me not in configuration or runtime.group.is_removed():
                return
            target = members.voters.records.target
            if configuration.is_voter(me) and len(configuration.members) <= target:
                raise MembershipRefused(f"fewer than {target} voters would remain")
            await members.keys.before_removing(me, departure.left_s / 2)
        finally:
            is_copied = await hand_over_stores(runtime)
        if not is_copied:
            raise MembershipRefused("the other hosts lack some of its store data")
        await _leave(runtime, min(runtime.settings.stop_timeout_s, departure.left_s))
    except QuorateError as error:
        what = "may have left" if error.outcome == "unknown" else "stops as a member"
        level = "info" if isinstance(error, MembershipRefused) else "warning"
        runtime.host_log.tell("group.notice", f"this host {what}: {error}", level)
    else:
        runtime.host_log.tell("group.notice", "this host has left the cluster", "info")


async def _leave(runtime: Runtime, timeout_s: float) -> None:
    journal = runtime.folder.journal
    left = countdown(runtime.clock, timeout_s)
    earlier_ticket = journal.ticket
    ticket = runtime.dependencies.fresh_bytes(TICKET_BYTES).hex()
    try:  # The cluster has the ticket first, so that an operator's removal can revoke it.
        kv = KV(runtime.group, NAMESPACE)
        await kv.put(LEAVING + runtime.host_id, {"ticket": ticket}, timeout=timeout_s)
    except QuorateError as error:
        raise NotCommitted(str(error)) from error
    # The ticket is on disk before the request, or a crash could leave a host that never rejoins.
    journal.set_ticket(ticket)
    runtime.departure.expects_removal = True
    try:
        await _flush(runtime, left)
        await _ask(runtime, left)
    except QuorateError as error:
        if error.outcome == "not_applied":  # an operator's removal of this member must be final
            journal.set_ticket(earlier_ticket)
            await _flush(runtime, countdown(runtime.clock, FLUSH_TIMEOUT_S))
        raise


async def _ask(runtime: Runtime, left: Callable[[], float]) -> None:
    """Ask to be removed. The leader may stop at the same time, so its successor is asked too."""
    group = runtime.group
    with OutcomeTracker() as outcome:
        while not (outcome.may_be_applied and group.is_removed()):
            try:
                await ask_leader(group, LEAVE, [], left(), group.check_running)
                return
            except OutcomeUnknown:
                if not left():
                    raise
                outcome.may_be_applied = True
                await asyncio.sleep(RETRY_S)


async def _flush(runtime: Runtime, left: Callable[[], float]) -> None:
    journal = runtime.folder.journal
    staged = journal.staged_seq
    runtime.raft.wake()
    while journal.durable_seq < staged:
        if not left():
            raise Timeout("its disk did not write in time")
        await asyncio.sleep(POLL_S)
