"""Code that is shared by the tests of this folder."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from quorate import Host
from quorate.hosts.cli.main import main
from tests.hosts.server.real_hosts import served
from tests.scenarios import run_real

Capture = pytest.CaptureFixture[str]


class Shell:
    """Runs `quorate ...` against an admin address; `out` and `err` are what the last command
    printed."""

    def __init__(self, capture: Capture, address: str) -> None:
        self._capture = capture
        self.address = address
        self.out = self.err = ""

    async def run(self, *words: str) -> int:
        code = await asyncio.to_thread(main, [*words, "--admin", self.address])
        self.out, self.err = self._capture.readouterr()
        return code


def in_shell(
    scenario: Callable[[Shell, Host], Awaitable[None]], capture: Capture, **settings: Any
) -> None:
    """Run `scenario(shell, host)` against a new cluster of one."""

    async def whole() -> None:
        async with served(**settings) as host:
            await scenario(Shell(capture, host.admin_address), host)

    run_real(whole())
