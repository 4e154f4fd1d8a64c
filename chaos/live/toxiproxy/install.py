"""Builds the pinned version of the Toxiproxy server with Go.

The executable is built in a temporary folder and renamed into quorate's cache, so it is never
incomplete. Nothing is written outside that cache and Go's own caches.
"""

import asyncio
import os
import shutil
import tempfile
from pathlib import Path

from quorate.chaos.live.runner.progress import Echo, quiet
from quorate.chaos.live.toxiproxy.find import (
    BINARY,
    MODULE,
    VERSION,
    ToxiproxyMissing,
    cache_folder,
    instructions,
)

BUILD_S = 600.0
REASON_CHARACTERS_MAX = 300


async def install_server(*, echo: Echo = quiet) -> Path:
    """Build the server into the cache, and return its path.

    `echo` receives progress lines. Raises `ToxiproxyMissing` on any failure.
    """
    go = shutil.which("go")
    if go is None:
        raise ToxiproxyMissing(instructions("there is no `go` on the PATH"))
    folder = cache_folder()
    target = folder / BINARY
    try:
        folder.mkdir(parents=True, exist_ok=True)
        async with asyncio.timeout(BUILD_S):
            with tempfile.TemporaryDirectory(prefix=".build-", dir=folder) as temporary:
                echo(f"building {BINARY} {VERSION} with {go}")
                await _build(go, temporary)
                os.replace(Path(temporary) / "server", target)
    except TimeoutError:
        raise ToxiproxyMissing(instructions(f"not done within {BUILD_S:g} s")) from None
    except OSError as error:
        raise ToxiproxyMissing(instructions(str(error))) from error
    echo(f"installed {target}")
    return target


async def _build(go: str, folder: str) -> None:
    """Build the program `server` into `folder`. Raises `ToxiproxyMissing` if Go fails."""
    flags = f"-X {MODULE}.Version={VERSION}"  # otherwise the server reports its version as "git"
    environment = {"GOBIN": folder, "GOFLAGS": "", "GO111MODULE": "on", "CGO_ENABLED": "0"}
    process = await asyncio.create_subprocess_exec(
        *(go, "install", "-ldflags", flags, f"{MODULE}/cmd/server@v{VERSION}"),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=os.environ | environment,
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    text = output.decode(errors="replace")
    if process.returncode != 0:
        lines = [line for line in text.splitlines() if not line.startswith("go: downloading")]
        last = " ".join(" ".join(lines).split())[-REASON_CHARACTERS_MAX:]
        reason = last or f"exit code {process.returncode}"
        raise ToxiproxyMissing(instructions(f"{go} failed: {reason}"))
