"""etcd with three members on loopback and one disk, driven by its official Go client.

etcd uses its defaults. It cannot be embedded in Python, so the client is a separate process, built
once with `go build` into the user's cache. The results include the cost of that process, and the
report says so.
"""

import asyncio
import hashlib
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.base import LEADER_POLL_S, START_TIMEOUT_S, Missing, System, Work
from quorate.bench.systems.peer_python import cache_folder
from quorate.bench.systems.processes import HOSTS, run_load
from quorate.chaos.process.errors import ChildFailed
from quorate.core.wire.port_allocator import free_addresses

CLIENT = Path(__file__).parent.parent / "peers" / "etcd_load"
BUILD_TIMEOUT_S = 600.0


def client_binary() -> Path:
    """The built load client; built if its source changed. Raises `Missing`."""
    sources = [CLIENT / name for name in ("main.go", "go.mod", "go.sum")]
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:12]
    cache = cache_folder()
    binary = cache / f"etcd_load-{digest}"
    if binary.exists():
        return binary
    go = shutil.which("go")
    if go is None:
        raise Missing("its load client is built with Go, which is not on PATH: install Go")
    cache.mkdir(parents=True, exist_ok=True)
    try:
        subprocess.run(
            [go, "build", "-trimpath", "-o", str(binary), "."],
            cwd=CLIENT,
            check=True,
            capture_output=True,
            timeout=BUILD_TIMEOUT_S,
        )
    except subprocess.CalledProcessError as error:
        text = error.stderr.decode(errors="replace")[-500:]
        raise Missing(f"its load client does not build: {text}") from error
    except subprocess.TimeoutExpired as error:
        raise Missing(f"its load client did not build in {BUILD_TIMEOUT_S:g} s") from error
    return binary


def check_server() -> None:
    """Raise `Missing` unless etcd is on PATH."""
    if shutil.which("etcd") is None:
        raise Missing("etcd is not on PATH: apt-get install etcd-server")


def etcd_version() -> str:
    """Return the version of the etcd on PATH."""
    out = subprocess.run(
        ["etcd", "--version"], check=True, capture_output=True, text=True, timeout=10
    ).stdout
    return out.partition("\n")[0].removeprefix("etcd Version: ")


class Etcd(System):
    """Three etcd members and one load client."""

    name = "etcd"
    durable = "synced to disk by a majority"
    synced = True

    @classmethod
    def check(cls) -> None:
        check_server()
        client_binary()

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        found = re.search(r"etcd/client/v3 (\S+)", (CLIENT / "go.mod").read_text())
        client = found[1] if found else "unknown"
        return {
            "version": etcd_version(),
            "hosts": "three processes on 127.0.0.1, default settings, logging errors only",
            "load": f"from outside: one process, etcd's own Go client {client}, one connection per "
            "128 in flight and member, dialled to the member the load names",
        }

    async def _start(self) -> None:
        addresses = free_addresses(6)
        self.peers = {h: f"http://{a}" for h, a in zip(HOSTS, addresses[:3], strict=True)}
        raft_urls = {h: f"http://{a}" for h, a in zip(HOSTS, addresses[3:], strict=True)}
        cluster = ",".join(f"{host}={url}" for host, url in raft_urls.items())
        for host in HOSTS:
            options = {
                "name": host,
                "data-dir": str(self.folder / host),
                "listen-client-urls": self.peers[host],
                "advertise-client-urls": self.peers[host],
                "listen-peer-urls": raft_urls[host],
                "initial-advertise-peer-urls": raft_urls[host],
                "initial-cluster": cluster,
                "initial-cluster-state": "new",
                "initial-cluster-token": self.folder.name,
                "logger": "zap",
                "log-level": "error",
            }
            flags = [f"--{key}={value}" for key, value in options.items()]
            await self._start_server(host, ["etcd", *flags])
        await self.start_client()
        await self.leader()

    async def start_client(self) -> None:
        """Start the process that generates the load."""
        await self._start_client("etcd_load", [str(client_binary())])

    async def leader(self) -> str:
        until = time.monotonic() + START_TIMEOUT_S
        last: Exception = ChildFailed("etcd has no leader")
        while time.monotonic() < until:
            for child in self.children.values():
                child.check_alive()
            try:
                if leaders := await self._leaders():
                    return leaders[0]
            except ChildFailed as error:
                last = error
            await asyncio.sleep(LEADER_POLL_S)
        raise last

    async def _leaders(self) -> list[str]:
        endpoints = list(self.peers.values())
        rows = await self.client.call("status", endpoints=endpoints, timeout_s=15.0)
        return [host for host, url in self.peers.items() if rows[url]["leads"]]

    async def _load_at(self, hosts: list[str], work: Work) -> Load:
        endpoints = [self.peers[host] for host in hosts]
        return await run_load(self.client, "load", endpoints=endpoints, **work.fields())
