"""Implements `quorate lock NAME -- COMMAND`, which runs a command while a client holds a lock.

Invariant: no process of the command's group outlives the lock. The group is killed before a
release, before a lost lease can expire, and when this process dies.
"""

import argparse
import asyncio
import os
import signal
import stat
import subprocess
import sys
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import Final

from quorate.core.coordination.lease_validity import margin_s
from quorate.core.coordination.locks import Lock
from quorate.core.errors import LockLost, UsageError
from quorate.core.system import platform
from quorate.core.system.tasks import start_task
from quorate.hosts.client.client import connect  # tidy-ok: a client renews the lease
from quorate.hosts.operations.formatting.escaping import echo, line

TTL_S: Final = 10.0
FORWARDED: Final = ("SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT")
GUARD: Final = """\
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
os.write(1, b".")
os.read(0, 1)
os.killpg(0, signal.SIGKILL)
"""
"""Leads the command's process group, and kills it when its input ends, as at this process's death.
While it lives, the group's ID cannot be reused."""


async def run(args: argparse.Namespace, address: str, token: str | None, ca: str | None) -> int:
    """Return the command's exit status. Raises the errors of `connect` and `Lock.acquire`."""
    if not platform.HAS_POSIX_SIGNALS:
        raise UsageError("quorate lock needs process groups, which Windows lacks")
    ttl_s = TTL_S if args.ttl is None else args.ttl
    hosts = ",".join(address.replace(",", " ").split())
    async with connect(hosts, token=token, ca=ca, ttl=ttl_s) as client:
        lock = client.lock(args.name, timeout=args.timeout, wait=args.wait is None)
        loop = asyncio.get_running_loop()
        waiting = start_task(loop, lock.acquire())
        loop.add_signal_handler(signal.SIGTERM, waiting.cancel)
        await asyncio.wait([waiting])
        if waiting.cancelled():  # It leaves the queue, so that nobody waits for its lease to end.
            return 128 + signal.SIGTERM
        waiting.result()
        with _process_group() as group:
            status = await _run_command(args.argv, lock, group, margin_s(ttl_s) / 2)
        try:
            await lock.release()
        except LockLost as error:
            echo(line(f"quorate: {error}"), error=True)
            return status or 1
    return status


async def _run_command(argv: list[str], lock: Lock, group: int, grace_s: float) -> int:
    """Run a command until it ends or the lock is lost, and return its status as a shell would."""
    loop = asyncio.get_running_loop()
    for number in (signal.Signals[name] for name in FORWARDED):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            loop.add_signal_handler(number, _signal_group, group, number)
    if lock.lost:
        return 1
    env = {**os.environ, "QUORATE_LOCK": lock.name, "QUORATE_LOCK_TOKEN": str(lock.token)}
    try:
        # uvloop cannot set the group. The caller's descriptors, as of `<(...)`, stay open.
        command = subprocess.Popen(  # noqa: ASYNC220
            argv, env=env, process_group=group, close_fds=False
        )
    except OSError as error:
        echo(line(f"quorate: cannot run {argv[0]!r}: {error.strerror}"), error=True)
        return 127 if isinstance(error, FileNotFoundError) else 126
    ended = loop.run_in_executor(None, command.wait)
    lost = start_task(loop, lock.wait_lost())
    await asyncio.wait((ended, lost), return_when=asyncio.FIRST_COMPLETED)
    lost.cancel()
    if not ended.done():
        _signal_group(group, signal.SIGTERM)
        await asyncio.wait([ended], timeout=grace_s)
        _signal_group(group, signal.SIGKILL)
        command.kill()  # It may have left the group.
    status = await ended
    return status if status >= 0 else 128 - status


def _signal_group(group: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):  # Only zombies are left.
        os.killpg(group, number)


@contextmanager
def _process_group() -> Generator[int]:
    """Create a process group that has the terminal, and kill its processes after the block."""
    # Job control would stop the renewals but not the command, or the reverse.
    for number in (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
        signal.signal(number, signal.SIG_IGN)
    argv = [sys.executable, "-I", "-S", "-c", GUARD]
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, process_group=0) as guard:
        assert guard.stdout is not None
        guard.stdout.read(1)
        has_terminal = False
        with suppress(OSError):  # In a pipeline, another command may need the terminal.
            is_piped = stat.S_ISFIFO(os.fstat(1).st_mode)
            has_terminal = not is_piped and os.tcgetpgrp(0) == os.getpgrp()
        try:
            if has_terminal:
                os.tcsetpgrp(0, guard.pid)
            yield guard.pid
        finally:
            _signal_group(guard.pid, signal.SIGKILL)
            if has_terminal:
                with suppress(OSError):  # The terminal has hung up.
                    os.tcsetpgrp(0, os.getpgrp())
