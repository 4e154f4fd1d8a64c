"""A private PostgreSQL server with default settings, which listens only on a Unix socket."""

import asyncio
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

from quorate.bench.systems.agent_system import PythonPeer
from quorate.bench.systems.base import Missing
from quorate.chaos.process.child import Child
from quorate.chaos.process.errors import ChildFailed

START_TIMEOUT_S = 120.0
STOP_WITHIN_S = 10.0
POLL_S = 0.1


class OnPostgres(PythonPeer):
    """Adds a server to the peer that follows it among the base classes. `stop` removes its data."""

    durable = "synced to the log of one PostgreSQL server, not replicated"
    _server: Child | None = None
    _data: Path | None = None

    @classmethod
    def check(cls) -> None:
        postgres_folder()
        super().check()

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        version = _output([str(postgres_folder() / "postgres"), "--version"]).strip()
        return {**super().agent_configuration(), "database": f"{version}, over a Unix socket"}

    async def _start_database(self) -> str:
        """Start the server on the measured disk, and return its URL."""
        data = _beside_the_run(self.folder)
        self._data, programs, user = data, postgres_folder(), _as_owner_of(data)
        make = [*user, str(programs / "initdb"), "-D", str(data), "-U", "bench", "-E", "UTF8"]
        await asyncio.to_thread(_output, make)
        serve = [*user, str(programs / "postgres"), "-D", str(data), "-k", str(data), "-h", ""]
        log = self.folder / "postgres.stderr"
        self._server = await Child.spawn("postgres", serve, log=log, protocol=False)
        async with asyncio.timeout(START_TIMEOUT_S):
            while not _serves(data):
                self._server.check_alive()
                await asyncio.sleep(POLL_S)
        return f"postgresql://bench@/postgres?host={data}"

    async def cpu(self) -> float:
        """Return the processor seconds of the hosts and the server so far."""
        assert self._server is not None
        server, used_s = psutil.Process(self._server.pid), await super().cpu()
        for process in (*server.children(), server):
            with suppress(psutil.NoSuchProcess):  # its time is then in the server's child times
                times = process.cpu_times()
                used_s += times.user + times.system + times.children_user + times.children_system
        return used_s

    async def stop(self) -> None:
        await super().stop()
        server, self._server = self._server, None
        if server is not None:  # only the server can stop its children, which have their own groups
            await server.terminate(STOP_WITHIN_S, signal.SIGQUIT)
        if self._data is not None:
            shutil.rmtree(self._data, ignore_errors=True)


def postgres_folder() -> Path:
    """Where the server's programs are: on PATH, or where Debian has them. Raises `Missing`."""
    found = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None
    )
    if found is None:
        raise Missing("PostgreSQL's initdb is not on PATH: apt-get install postgresql")
    return Path(found).resolve().parent


def _beside_the_run(folder: Path) -> Path:
    """Create a folder on the same disk, since the server's user cannot enter the run's folder."""
    return Path(tempfile.mkdtemp(prefix="quorate-pg-", dir=folder.resolve().parent.parent))


def _as_owner_of(data: Path) -> list[str]:
    """Return a command prefix that runs PostgreSQL as an unprivileged user, as it requires."""
    if os.geteuid():
        return []
    user = pwd.getpwnam("nobody")
    os.chown(data, user.pw_uid, user.pw_gid)
    ids = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}"]
    return ["setpriv", *ids, "--clear-groups", "--pdeathsig", "QUIT"]


def _serves(data: Path) -> bool:
    with suppress(FileNotFoundError):
        return (data / "postmaster.pid").read_text().split()[-1:] == ["ready"]
    return False


def _output(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_TIMEOUT_S)
    if done.returncode:
        raise ChildFailed(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout
