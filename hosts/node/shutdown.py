"""Takes a host through the phases of a graceful stop, which `workers/departure.py` defines.

Each wait ends at its own limit or at the end of its phase, whichever comes first.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from quorate.core.errors import QuorateError
from quorate.core.system.tasks import start_task
from quorate.hosts.node.membership.members import TRANSFER
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.node.runtime.stop_signals import on_stop_signal
from quorate.hosts.workers.departure import Phase

REQUEST_S: Final = 1.0
"""The time limit of each request to the other hosts during the handover."""


@asynccontextmanager
async def _at_most(seconds: float) -> AsyncGenerator[None]:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            yield


async def finish_handlers(runtime: Runtime) -> None:
    """Let the running jobs and topic handlers of a stopping host finish."""
    runtime.departure.advance(Phase.FINISHING_WORK)
    async with _at_most(runtime.departure.left_s):
        await runtime.drain_handlers()


async def finish_work(
    runtime: Runtime, drain_clients: Callable[[float], Awaitable[None]] | None
) -> None:
    """Let the requests, handlers and steps finish, move the agents and deliver their tells.

    Args:
        runtime: The components of the host.
        drain_clients: Sends the clients away within the given seconds, if the host serves any.
    """
    departure = runtime.departure
    settings = runtime.settings

    async def finish_callers() -> None:
        if drain_clients is not None:  # first, because a client's request may wait for a job
            with suppress(Exception):
                await drain_clients(min(settings.client_grace_s, departure.left_s))
        await finish_handlers(runtime)

    with on_stop_signal(runtime.hurry):
        handlers = start_task(runtime.loop, finish_callers(), name=f"drain {runtime.host_id}")
        await runtime.agents.leave(settings.drain_timeout_s, handlers)
        await handlers


async def hand_over(runtime: Runtime) -> None:
    """Release the host's locks and session lease, and transfer its leadership."""
    async with _at_most(min(runtime.settings.stop_timeout_s, runtime.departure.left_s)):
        await runtime.compactor.stop()
        await runtime.claims.stop()
        with suppress(QuorateError):
            await runtime.leases.revoke_session(timeout=REQUEST_S)
        if runtime.group.leads and len(runtime.configuration.voters) > 1:
            with suppress(QuorateError):  # `Members.transfer` refuses calls by now
                await runtime.group.requests.ask(runtime.host_id, TRANSFER, [None], REQUEST_S)
        await runtime.announce_stop(REQUEST_S)
