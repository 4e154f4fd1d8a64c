"""`quorate.run(main())` is `asyncio.run`, and stops the hosts that `main` leaves running."""

import asyncio
import signal
from pathlib import Path

import pytest

import quorate
from quorate import Host

pytestmark = pytest.mark.sockets


async def going_on() -> None:
    await asyncio.Event().wait()


def test_work_that_main_leaves_running_is_stopped(tmp_path: Path) -> None:
    left: list[asyncio.Task[None]] = []
    before = signal.getsignal(signal.SIGTERM)

    async def main() -> Host:
        host = Host.open(tmp_path / "a")
        await host.start()
        await host.ready()
        left.append(asyncio.create_task(going_on()))
        return host

    assert quorate.run(main()).state == "stopped"
    assert left[0].cancelled()
    assert signal.getsignal(signal.SIGTERM) is before


def test_an_exception_of_main_is_propagated() -> None:
    async def main() -> None:
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        quorate.run(main())
