"""Implements `quorate lock NAME -- COMMAND`, which runs a command while a client holds a lock.

Invariant: the command and its descendants end before the lock can pass on (`lock_guard.py`). In
other respects, the caller sees what it would see under flock(1).
"""

import argparse
import asyncio
import math
import signal
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from typing import Final

from quorate.core.coordination.holders import in_words
from quorate.core.coordination.leases import Lease
from quorate.core.coordination.locks import Lock
from quorate.core.errors import Held, LeaseExpired, LockLost, Timeout, Unavailable, UsageError
from quorate.core.system import platform
from quorate.core.system.tasks import start_task
from quorate.hosts.api.client import Client
from quorate.hosts.cli.client import Problem
from quorate.hosts.cli.guarded_command import GuardedCommand
from quorate.hosts.cli.lock_guard import TO_DESCENDANTS
from quorate.hosts.client.client import connect  # tidy-ok: a client renews the lease
from quorate.hosts.operations.formatting.escaping import echo, line
lazy from quorate.hosts.operations.problems import problem

TTL_S: Final = 10.0
HELD: Final = 75
"""The exit status if another caller holds the lock: `EX_TEMPFAIL` of sysexits.h."""
FORWARDED: Final = (*TO_DESCENDANTS, "SIGUSR1", "SIGUSR2", "SIGALRM")
RETRY_S: Final = 0.5
HOLDERS_WAIT_S: Final = 2.0
"""How long a waiter that has timed out takes to tell a held lock from an outage."""


async def run(args: argparse.Namespace, address: str, token: str | None, ca: str | None) -> int:
    """Return the command's exit status, or end this process with the signal that it has received.

    Raises:
        Problem: Another caller holds the lock.
        QuorateError: The errors of `connect` and `Lock.acquire`.
    """
    if not platform.HAS_POSIX_SIGNALS:
        raise UsageError("quorate lock needs process groups, which Windows lacks")
    if not args.timeout >= 0:
        raise UsageError(f"--timeout must be 0 or more seconds, or inf, not {args.timeout:g}")
    hosts = ",".join(address.replace(",", " ").split())
    ttl_s = TTL_S if args.ttl is None else args.ttl
    loop = asyncio.get_running_loop()
    received: list[int] = []
    async with AsyncExitStack() as stack:
        command = stack.enter_context(closing(GuardedCommand()))

        def open_client() -> Awaitable[Client]:
            return stack.enter_async_context(connect(hosts, token=token, ca=ca, ttl=ttl_s))

        def on_signal(number: int) -> None:
            received.append(number)
            if waiting.done():
                command.forward(number)
            else:  # It leaves the queue, so that nobody waits for its lease to end.
                waiting.cancel()

        timeout_s = args.timeout if args.wait is None else None
        waiting = start_task(loop, take_lock(open_client, args.name, timeout_s))
        for number in (signal.Signals[name] for name in FORWARDED):
            if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                loop.add_signal_handler(number, on_signal, number)
        await asyncio.wait([waiting])
        if received:
            status = -received[0]
        else:
            status = await _run_and_release(command, args.argv, *waiting.result())
    if command.was_interrupted:
        status = -signal.SIGINT
    if -status in received:  # A shell ends its script only if the command has died of Ctrl-C.
        die_of(-status)
    return status if status >= 0 else 128 - status


def die_of(number: int) -> None:
    """End this process with a signal. This returns only in a container's first process."""
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


async def take_lock(
    open_client: Callable[[], Awaitable[Client]], name: str, timeout_s: float | None
) -> tuple[Lock, Lease]:
    """Take the lock, and queue again after each outage. Without a timeout, make one attempt."""
    now = asyncio.get_running_loop().time
    client = None
    outage = ""

    def start_timeout(at: float) -> None:
        if timeout_s and timeout_s < math.inf and scope.when() is None:
            scope.reschedule(at + timeout_s)

    try:
        async with asyncio.timeout(None) as scope:
            while True:
                tried_at = now()
                try:
                    client = client or await open_client()
                    # `client.lock` waits for a day at most, and a new claim would lose its place.
                    claims = client._claims  # pyright: ignore[reportPrivateUsage]
                    lock = Lock(claims, name, ttl=None, timeout=None, wait=bool(timeout_s))
                    await asyncio.sleep(0)  # uvloop's clock stood still during the imports.
                    start_timeout(now())  # A slow start must not use up a short timeout.
                    return lock, await _acquire(lock)
                except (Unavailable, LeaseExpired) as error:
                    if not timeout_s:
                        raise
                    start_timeout(tried_at)
                    if not outage and now() < (scope.when() or math.inf):
                        _report(f"still waiting for lock {name!r} after an error: {error}")
                    outage = f": {error}"
                await asyncio.sleep(RETRY_S)
    except Held as error:
        raise Problem(problem(error), HELD) from None
    except Unavailable as error:
        error.outcome = "not_applied"  # A late grant ends with its lease, and starts no command.
        raise
    except TimeoutError:
        text = f"lock {name!r}: not granted within {timeout_s:g} s"
    with suppress(Unavailable):
        if client and (holders := await client.lock(name).holders(timeout=HOLDERS_WAIT_S)):
            raise Problem(problem(Timeout(f"{text}; it is {in_words(holders)}")), HELD)
    raise Timeout(text + outage)


async def _acquire(lock: Lock) -> Lease:
    await lock.acquire()
    lease = lock._lease  # pyright: ignore[reportPrivateUsage]
    if lease is None or lock.lost:
        with suppress(LockLost):
            await lock.release()
        raise LeaseExpired(f"lock {lock.name!r} was lost before the command could start")
    return lease


async def _run_and_release(
    command: GuardedCommand, argv: list[str], lock: Lock, lease: Lease
) -> int:
    variables = {"QUORATE_LOCK": lock.name, "QUORATE_LOCK_TOKEN": str(lock.token)}
    status = await command.run(argv, variables, lease)
    if status is None:
        _report("the command's guard process has died, so the command was killed")
        status = -signal.SIGKILL
    try:
        await lock.release()
    except LockLost as error:
        _report(str(error))
        return status or 1
    if command.is_lost:
        _report(f"lock {lock.name!r} is lost: its lease was renewed too late")
        return status or 1
    return status


def _report(text: str) -> None:
    with suppress(OSError):  # The terminal has hung up, or the pipe is closed.
        echo(line(f"quorate: {text}"), error=True)
