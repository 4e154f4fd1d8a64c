"""Runs a Toxiproxy server on a free port, and replaces it if it hangs.

A hung server cannot be queried, so the intended proxies are recorded with `remember`. `revive` then
recreates them in a new server, with the same ports and toxics. That closes all connections, which
is why each test has its own server. The kernel kills the server if this process dies.
"""

import asyncio
import logging
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Self

from quorate.chaos.live.toxiproxy.api import Proxy, ToxiproxyApi, ToxiproxyError, ToxiproxyHung
from quorate.chaos.live.toxiproxy.find import BINARY, NAMED, OLDEST, find_server, too_old
from quorate.chaos.live.toxiproxy.install import install_server
from quorate.chaos.process.child import Child
from quorate.core.wire.port_allocator import free_ports

START_S = 60.0
END_S = 2.0
ASK_AGAIN_S = 0.02
STARTS_MAX = 3
BUILDING = (
    f"{BINARY} is not installed, so it is being built once, which can take a few minutes; "
    f"`quorate chaos install-toxiproxy` does that in advance, and {NAMED} names an existing one"
)
UNKNOWN_OPTION = 2
"""The exit code of a Go program that gets an unknown option."""


class ToxiproxyServer:
    """A Toxiproxy process. Use `async with`, or `start` and `stop`. Its output goes to `log`."""

    def __init__(self, binary: Path | None = None, *, log: Path | None = None) -> None:
        self.address = ""
        self.revivals = 0
        self._binary = binary
        self._log = log
        self._process: Child | None = None
        self._api: ToxiproxyApi | None = None
        self.wanted: dict[str, Proxy] = {}
        self._reviving = asyncio.Lock()

    @property
    def api(self) -> ToxiproxyApi:
        """The server's API client. Raises `ToxiproxyHung` if the server is not started."""
        if self._api is None:
            raise ToxiproxyHung("this Toxiproxy server was not started, or is being replaced")
        return self._api

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.alive

    @property
    def pid(self) -> int | None:
        return None if self._process is None else self._process.pid

    async def start(self) -> None:
        """Find or build the server, start it, and wait until it responds.

        Raises `ToxiproxyMissing` or `ToxiproxyError`.
        """
        if self.alive:
            return
        self._binary = self._binary or find_server()
        if self._binary is None:
            logging.getLogger("quorate.chaos").warning(BUILDING)
            self._binary = await install_server()
        for attempt in range(STARTS_MAX):
            try:
                await self._launch()
                return
            except ToxiproxyError:  # the port may have been taken, so try another
                await self.stop()
                if attempt == STARTS_MAX - 1:
                    raise
            except BaseException:
                await self.stop()
                raise

    async def _launch(self) -> None:
        [port] = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        command = [str(self._binary), "-host", "127.0.0.1", "-port", str(port), "-proxy-metrics"]
        log = self._log or Path(os.devnull)
        self._process = await Child.spawn(BINARY, command, log=log, protocol=False)
        self._api = ToxiproxyApi(self.address)
        try:
            async with asyncio.timeout(START_S):
                await self._answered()
        except TimeoutError:
            text = f"the Toxiproxy server did not answer within {START_S:g} s at {self.address}"
            raise ToxiproxyHung(text) from None

    async def _answered(self) -> None:
        while True:
            if not self.alive:
                code = None if self._process is None else await self._process.wait()
                if code == UNKNOWN_OPTION:
                    raise too_old(self._binary, "does not support the required options")
                raise ToxiproxyError(
                    f"the Toxiproxy server at {self.address} ended with {code} at once: is the "
                    f"port taken?"
                )
            with suppress(ToxiproxyHung):
                version = re.search(r"(\d+)\.(\d+)[.\d]*", await self.api.version())  # or "git"
                if version and (int(version[1]), int(version[2])) < OLDEST:
                    raise too_old(self._binary, f"is version {version[0]}")
                return
            await asyncio.sleep(ASK_AGAIN_S)

    def remember(self, proxy: Proxy) -> None:
        """Record a proxy's intended state, including its toxics."""
        self.wanted[proxy.name] = proxy

    def forget(self, name: str) -> None:
        self.wanted.pop(name, None)

    async def revive(self) -> None:
        """Replace the server and recreate the recorded proxies. This closes all connections.

        Concurrent callers share one restart.
        """
        seen = self.revivals
        async with self._reviving:
            if self.revivals != seen:
                return
            await self.stop()
            await self.start()
            self.revivals += 1
            proxies = list(self.wanted.values())
            if proxies:
                off = [Proxy(p.name, p.listen, p.upstream, False) for p in proxies]
                await self.api.populate(off)
            for proxy in proxies:  # add toxics first, so that no traffic bypasses them
                for toxic in proxy.toxics:
                    await self.api.add_toxic(proxy.name, toxic)
                if proxy.enabled:
                    await self.api.update_proxy(proxy.name, enabled=True)

    async def stop(self) -> None:
        """Stop the server. This method is idempotent."""
        api, self._api = self._api, None
        if api is not None:
            await api.close()
        if self._process is not None:
            await self._process.terminate(END_S)
        self._process = None

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
