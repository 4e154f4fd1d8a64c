"""Passes store data to a new member, and away from a host that is removed or stops."""

import asyncio
from typing import Any

from quorate.core.errors import QuorateError, Timeout
from quorate.core.group.rpc import Reply, answer
from quorate.core.system.clock import NO_TIMER, countdown
from quorate.hosts.node.membership.replica_coverage import POLL_S, find_shortage
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.workers.departure import Phase

HAND_OVER = "store.hand_over"
DRAIN_RATIO = 0.8
"""The share of the removal's timeout that moving the data may take."""
GRACE_S = 5.0
"""A host that is still a member this long after the removal's deadline owns keys again."""
STOP_WAIT_MIN_S = 1.0
"""A stopping host waits this long for its last updates, even if its agents took all the time."""


async def hand_over_stores(runtime: Runtime) -> bool:
    """Return whether other hosts get copies of this host's store data in time, or else warn."""
    me, members, departure = runtime.host_id, runtime.configuration.ids, runtime.departure
    departure.advance(Phase.COPYING_STORES)
    if not runtime.stores.is_open or len(members) < 2 or runtime.group.is_removed():
        return True
    runtime.stores.replica.refuse_updates(refuse=True)
    if runtime.stores.replica.stores():
        forward = runtime.stores.parts.request_handler.forward
        await forward.announce_stop(sorted(members - {me}), departure.left_s / 2)
    until = departure.stop_began_at + runtime.settings.drain_timeout_s
    wait_s = max(STOP_WAIT_MIN_S, until - runtime.clock.monotonic())
    short = await find_shortage(runtime, me, members - {me}, min(wait_s, departure.left_s))
    # It may have learnt of its removal meanwhile, which had already passed on the data.
    if short and not runtime.group.is_removed():
        runtime.stores.on_problem(
            f"this host is stopping although {short.what}. That data is unavailable until this "
            "host returns, so keep its data folder"
        )
    return not short


async def wait_for_share(runtime: Runtime, host_id: str, timeout_s: float) -> None:
    """Wait until a new member has its share of the keys, for at most `timeout_s`.

    Until then, the keys and the state of agents depend on their former owners.
    """
    stores = runtime.stores
    left = countdown(runtime.clock, timeout_s)
    stores.refresh()
    while stores.is_open and left():
        ring = stores.replica.ring
        others = runtime.configuration.ids - {runtime.host_id}
        has_moved = ring is not None and ring.before is None and host_id in ring.hosts
        if has_moved or not all(map(runtime.mesh.is_up, others)):  # a move waits for every member
            return
        await asyncio.sleep(POLL_S)


class HandOver:
    """Both sides of the step that precedes the removal of a member."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._stay = NO_TIMER
        runtime.group.requests.handle(HAND_OVER, self._on_request)

    async def before_removing(self, host_id: str, timeout_s: float) -> None:
        """Have `host_id` hand over the keys that no other member has.

        Does nothing if no keys depend on that host alone, or if it is unreachable.

        Args:
            host_id: The member that is about to be removed.
            timeout_s: The time left for the whole removal.

        Raises:
            Timeout: The keys were not handed over in time. The host keeps them.
        """
        runtime = self._runtime
        stores = self._runtime.stores
        stores.refresh()
        if not stores.is_open or not stores.rebalancer.depends_on(host_id):
            return
        if not runtime.is_linked(host_id):
            return
        try:
            await runtime.group.requests.ask(host_id, HAND_OVER, [timeout_s], timeout_s)
        except QuorateError as error:
            raise Timeout(
                f"host {host_id!r} was not removed, because some keys of stores exist only there: "
                f"{error}. Retry with a longer timeout, or force the removal and lose those keys, "
                "which may include the eventual state of agents"
            ) from error

    def _on_request(self, peer: str, args: list[Any], reply: Reply) -> None:
        (timeout_s,) = args
        work = answer(self._drain(float(timeout_s)), reply)
        self._runtime.stores.parts.plane.spawn(work, "key handover")

    async def _drain(self, timeout_s: float) -> bool:
        stores = self._runtime.stores
        self._stay.cancel()
        self._stay = self._runtime.loop.call_later(timeout_s + GRACE_S, stores.stay)
        await stores.drain(timeout_s * DRAIN_RATIO)
        return True
