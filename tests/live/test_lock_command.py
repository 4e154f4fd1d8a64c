"""`quorate lock` as a real process: its command never outlives the lock."""

import asyncio
import os
import pty
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.hosts.client.cluster_support import until
from tests.hosts.server.real_hosts import run

pytestmark = pytest.mark.sockets
served = pytest.mark.runner(run=run)

STUBBORN = "trap '' TERM; sleep 20 & echo $QUORATE_LOCK $QUORATE_LOCK_TOKEN; wait"
"""Its output stays open for as long as the shell or its child lives."""
NO_GUARD = "from quorate.hosts.cli import lock; lock.GUARD = lock.GUARD.partition('os.killpg')[0]"


@contextmanager
def locked(host, *words, first="pass", **options):
    program = f"{first}; from quorate.hosts.cli.main import main; raise SystemExit(main())"
    argv = [sys.executable, "-c", program, "lock", "list", "--admin", host.admin_address, *words]
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
    with subprocess.Popen(argv, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


async def ended(process, timeout=15):
    out, err = await asyncio.to_thread(process.communicate, timeout=timeout)
    return process.returncode, out, err


async def started(host, process):
    line = await asyncio.to_thread(process.stdout.readline)
    record = host.runtime.group.machine.lock("list")
    assert line == f"list {record.token}\n"
    return record


@served
async def test_the_command_waits_gets_its_words_and_leaves_nothing(host, http, url, /):
    script = 'sleep 20 & printf "%s|" "$@"; exit 7'
    await (lock := host.lock("list")).acquire()
    with locked(host, "--", "sh", "-c", script, "sh", "$HOME; x", "--", "--json") as process:
        with locked(host, "--no-wait", "--", "echo", "ran") as refused:
            assert (await ended(refused))[:2] == (1, "")
        machine = host.runtime.group.machine
        with locked(host, "--", "echo", "ran") as stopped:
            await until(lambda: len(machine.lock("list").waiters) == 2)
            stopped.terminate()
            assert await ended(stopped) == (128 + signal.SIGTERM, "", "")
        assert len(machine.lock("list").waiters) == 1
        await lock.release()
        assert await ended(process) == (7, "$HOME; x|--|--json|", "")
    with locked(host, "--no-wait", "--", "no-such-command") as process:
        assert (await ended(process))[0] == 127
    assert not await lock.holders()


@served
async def test_the_command_gives_its_status(host, http, url, /):
    script = 'sleep 20 & echo "$0"; exit 7'
    with locked(host, "--", "sh", "-c", script, "$HOME; x") as process:
        assert await ended(process) == (7, "$HOME; x\n", "")
    assert not await host.lock("list").holders()


@served
async def test_a_signal_is_forwarded_while_the_lock_is_held(host, http, url, /):
    with locked(host, "--", "sh", "-c", STUBBORN.replace("''", "'exit 9'")) as process:
        await started(host, process)
        process.terminate()
        assert (await ended(process))[0] == 9
    assert not await host.lock("list").holders()


@served
async def test_a_lost_lock_stops_the_whole_group(host, http, url, /):
    with locked(host, "--ttl", "3", "--", "sh", "-c", STUBBORN) as process:
        await host.request("leases.revoke", lease=str((await started(host, process)).lease))
        status, _, error = await ended(process)
    assert status == 128 + signal.SIGKILL and "is lost" in error


@pytest.mark.parametrize("first", ["pass", NO_GUARD], ids=["guarded", "injected_bug_no_guard"])
def test_the_group_dies_with_the_lock_holder(first):
    async def scenario(host, http, url):
        script = STUBBORN if first == "pass" else STUBBORN.replace("20", "3")
        with locked(host, "--", "sh", "-c", script, first=first) as process:
            await started(host, process)
            process.kill()
            if first == "pass":
                await ended(process)
            else:
                with pytest.raises(subprocess.TimeoutExpired):
                    await ended(process, 0.3)

    run(scenario)


@served
@pytest.mark.parametrize("is_redirected", [False, True])
async def test_the_command_reads_from_the_terminal(host, http, url, /, is_redirected):
    master, slave = pty.openpty()
    first = "import fcntl, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0)"
    terminal = {
        "stdin": slave,
        "stdout": subprocess.DEVNULL if is_redirected else slave,
        "start_new_session": True,
    }
    try:
        with locked(host, "--", "sh", "-c", "read n; exit $n", first=first, **terminal) as process:
            os.write(master, b"5\n")
            assert (await ended(process))[0] == 5
    finally:
        os.close(master)
        os.close(slave)


@served
async def test_injected_bug_a_loss_is_not_noticed(host, http, url, /):
    first = "import asyncio, quorate; quorate.Lock.wait_lost = lambda _: asyncio.sleep(60)"
    script = STUBBORN.replace("20", "4")
    with locked(host, "--ttl", "3", "--", "sh", "-c", script, first=first) as process:
        await host.request("leases.revoke", lease=str((await started(host, process)).lease))
        assert (await ended(process))[0] == 1, "the command ran to its end"
