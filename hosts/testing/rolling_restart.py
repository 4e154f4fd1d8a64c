"""One step of a rolling restart of a test cluster, as the deployment guide describes it."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from quorate.core.errors import QuorateError, Timeout

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host
    from quorate.hosts.testing.cluster import Cluster

WAIT_S = 120.0
"""How long a host may take to become safe to stop, and again to become ready."""
ASK_AGAIN_S = 0.1


async def restart_when_safe(cluster: Cluster, host: Host) -> None:
    """Restart a host gracefully once `ok_to_stop` agrees, and wait until it is ready.

    Args:
        cluster: The cluster.
        host: The host. Nothing is done if it has ended meanwhile.

    Raises:
        Timeout: The host did not become safe to stop, or ready, in time.
    """
    loop, problems = asyncio.get_running_loop(), "it does not answer"
    until = loop.time() + WAIT_S
    while cluster.hosts.get(host.id) is host:
        with suppress(QuorateError):
            # With fewer than three voters no stop is safe, so a deploy accepts the outage.
            if len(host.configuration.voters) < 3 or (answer := await host.ok_to_stop()):
                break
            problems = answer.problems[0].text
        if loop.time() > until:
            raise Timeout(f"host {host.id!r} was not safe to stop for {WAIT_S:g} s: {problems}")
        await asyncio.sleep(ASK_AGAIN_S)
    else:
        return
    host = await cluster.restart(host.id)
    await host.ready(WAIT_S)
    if host.agents.kinds():
        await host.agents.ready(WAIT_S)
