"""`quorate bench peers`: lists installed peers and explains how to get the others.

Listing never builds or installs anything. Peers whose `check` would do so have their own probes
here.
"""

import platform
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Literal

from quorate.bench.systems import AGENT_SYSTEMS, SYSTEMS, etcd, etcd_python, peer_python, postgres
from quorate.bench.systems import celery as celery_system
from quorate.bench.systems.agent_system import PythonPeer
from quorate.bench.systems.base import Missing
from quorate.core.structures.text_table import table_lines

State = Literal["here", "first run", "missing"]
OURS = "quorate"
ETCD_HOW = (
    "apt-get install etcd-server (3.4 from Debian); a current one: "
    "a main.go that calls etcdmain.Main(os.Args) of go.etcd.io/etcd/server/v3/etcdmain, then "
    "`go mod init etcd && go mod tidy && go build`, and the binary on PATH"
)


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """One peer. `how` says how to install it, or what the first run installs automatically."""

    name: str
    state: State
    version: str = ""
    how: str = ""


def peers() -> list[PeerStatus]:
    """Probe every peer and the tools it needs. This takes about a second."""
    found: list[PeerStatus] = []
    for name, kind in {**SYSTEMS, **AGENT_SYSTEMS}.items():
        if name == OURS:
            continue
        found.append(_probe(name, kind))
        if name == "etcd":
            found.append(_etcd_driver())
    return found


def lines(found: list[PeerStatus]) -> list[str]:
    """Format one or two lines for each peer."""
    rows: list[tuple[str, str]] = []
    for peer in found:
        rows.append((peer.name, f"{peer.state} {peer.version}"))
        if peer.how:
            rows.append(("", peer.how))
    return table_lines(rows)


def _checked(name: str, kind: Any, check: Callable[[], None] | None = None) -> PeerStatus:
    """Probe a peer with `check`, or with its own if that has no side effects."""
    try:
        (check or kind.check)()
    except Missing as missing:
        text = str(missing)
        return PeerStatus(name, "missing", how=ETCD_HOW if text.startswith("etcd is not") else text)
    try:
        return PeerStatus(name, "here", str(kind.configuration().get("version", "")))
    except (OSError, subprocess.SubprocessError) as error:
        return PeerStatus(name, "missing", how=f"it is on PATH and does not run: {error}")


def _etcd_driver() -> PeerStatus:
    name = "etcd's Go load driver"
    if any(peer_python.cache_folder().glob("etcd_load-*")):
        return PeerStatus(name, "here")
    if shutil.which("go") is None:
        how = "it is built with Go, which is not on PATH: apt-get install golang-go"
        return PeerStatus(name, "missing", how=how)
    return PeerStatus(name, "first run", how="the first run with etcd builds it with go build")


def _in_python_of_its_own(peer: peer_python.Peer) -> PeerStatus:
    wanted = peer.packages[0]
    try:
        python, ready = peer_python.locate(peer)
    except Missing as missing:
        return PeerStatus(peer.name, "missing", how=str(missing))
    if ready:
        return PeerStatus(peer.name, "here", peer_python.installed_version(python, peer.name))
    how = f"the first run with it installs {wanted} into the user's cache, for {python.name}"
    return PeerStatus(peer.name, "first run", how=how)


def _probe(name: str, kind: type[object]) -> PeerStatus:
    if name == "etcd":
        return _checked(name, kind, etcd.check_server)
    if name == "etcd-python":
        return _with_server(name, "etcd", etcd_python.PEER)
    if name == "celery":
        return _with_server(name, "redis", celery_system.PEER)
    if not issubclass(kind, PythonPeer):
        return _checked(name, kind)
    try:
        if issubclass(kind, postgres.OnPostgres):
            postgres.postgres_folder()
    except Missing as missing:
        return PeerStatus(name, "missing", how=str(missing))
    return replace(_in_python_of_its_own(kind.peer), name=name)


def _with_server(name: str, server: str, peer: peer_python.Peer) -> PeerStatus:
    status = _probe(server, SYSTEMS[server])
    return replace(status if status.state == "missing" else _in_python_of_its_own(peer), name=name)


def heading() -> str:
    """Return the heading of the list."""
    return f"peers on this machine ({platform.system()} {platform.machine()}):"
