"""Runs the shell commands of a page as typed. `quorate host` starts real hosts, which the other
`quorate` commands then query.

Only locations change: each address is mapped to a free local one, and files are in the current
folder. If a host is given peers, those are started too, with the same list. All hosts register the
agent class that the pages use.
"""

import asyncio
import os
import re
import shlex
import subprocess
import threading
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, Self, TypeVar

from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.cli.main import main
from quorate.hosts.cli.parser import build
from quorate.hosts.cli.settings import gather
from quorate.hosts.node.host import Host

T = TypeVar("T")
ADDRESS = re.compile(r"(?<![\w.])[\w-]+(?:\.[\w-]+)+:\d{4}\b")
ELSEWHERE = ("chaos", "bench", "demo")
"""Commands that take minutes, and have tests of their own."""


class Terminal:
    """A context manager that stops every host it started on exit."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="hosts of a page")
        self._places: dict[str, str] = {}
        self._hosts: dict[str, Host] = {}

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        for host_id in list(self._hosts):
            self._stop(host_id)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @staticmethod
    def runs(line: str) -> bool:
        """Whether this terminal runs the line."""
        match shlex.split(line, comments=True):
            case ["quorate", command, *_]:
                return command not in ELSEWHERE
            case ["curl", *_]:
                return "https:" not in line
            case ["export", assignment, *_]:
                return assignment.startswith(("QUORATE_ADMIN=", "QUORATE_CA=", "QUORATE_TOKEN="))
            case _:
                return False

    def type(self, line: str) -> int:
        """Run one line and return its exit code."""
        here = ADDRESS.sub(lambda found: self._place(found[0]), line)
        words = shlex.split(os.path.expandvars(here), comments=True)
        if words[0] == "export":
            name = words[1].partition("=")[0]
            script = f'{here}\nprintf %s "${name}"'
            os.environ[name] = subprocess.check_output(["sh", "-c", script], text=True)
            return 0
        if words[0] == "curl":
            return subprocess.run(["curl", "-sS", "--fail", *words[1:]], check=False).returncode
        if words[:2] == ["quorate", "host"]:
            self._start(gather(build().parse_args(words[1:])))
            return 0
        if words[:2] == ["quorate", "recover"]:
            self._stop(Path(words[words.index("--data") + 1]).name)
        for _ in range(5 if words[1] == "status" else 0):  # it exits with 1 during an election
            if main(words[1:]) == 0:
                return 0
            for host in self._hosts.values():
                self._do(host.ready(30))
        return main(words[1:])

    def _place(self, address: str) -> str:
        while address not in self._places:
            (free,) = free_addresses(1)
            if free not in self._places.values():
                self._places[address] = free
        return self._places[address]

    def _start(self, values: dict[str, Any]) -> None:
        """The host of these settings, and its peers."""
        host_id = values.pop("id")
        values.setdefault("agents", ["shop.carts:Cart"])
        together = [self._make(host_id, values)]
        for peer in set(values.get("peers", ())) - {host_id, *self._hosts}:
            more = {name: value for name, value in values.items() if not name.startswith("admin")}
            together.append(self._make(peer, _of(peer, host_id, more)))
        for host in together:
            self._do(host.start())
        if not values.get("join"):
            for host in together:
                self._do(host.ready(30))
        if together[0].admin_address and not values.get("join"):
            scheme = "https://" if "admin_tls" in values else ""
            os.environ["QUORATE_ADMIN"] = scheme + together[0].admin_address

    def _make(self, host_id: str, values: dict[str, Any]) -> Host:
        self._hosts[host_id] = host = Host(host_id, **values)
        return host

    def _stop(self, host_id: str) -> None:
        if host_id in self._hosts:
            self._do(self._hosts.pop(host_id).stop(hand_over=False))

    def _do(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()


def _of(peer: str, example_host: str, values: dict[str, Any]) -> dict[str, Any]:
    """What this peer is started with, where the page shows another host's settings."""
    its = {**values, "data": Path(values["data"]).with_name(peer), "listen": values["peers"][peer]}
    if "tls" in values:
        files: dict[str, str] = values["tls"]
        its["tls"] = {
            name: re.sub(rf"\b{example_host}\.", f"{peer}.", file) for name, file in files.items()
        }
    return its
