"""A program forks workers beside its hosts and is killed; the workers live on and hold nothing."""

import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from quorate import Host, WrongDataFolder
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses

pytestmark = pytest.mark.processes

PROGRAM = [sys.executable, "-m", "tests.live.forking_program"]
TIMEOUT_S = 300


@dataclass
class Killed:
    """What a program left behind that was killed after it had forked."""

    peers: dict[str, str]
    workers: list[int]
    heard: list[str]
    up: list[int]
    """How often each link between its two hosts had to be made."""
    caller: socket.socket
    """Connected to a host's HTTP port since before the fork."""
    process: int


@contextmanager
def killed(folder: Path, *words: str) -> Iterator[Killed]:
    addresses = free_addresses(2)
    program = subprocess.Popen(
        [*PROGRAM, str(folder), *addresses, *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=child_environment(),
        text=True,
    )
    assert program.stdin is not None and program.stdout is not None
    about: dict[str, Any] = {}
    try:
        host, _, port = json.loads(program.stdout.readline())["admin"][0].rpartition(":")
        with socket.create_connection((host, int(port)), TIMEOUT_S) as caller:
            caller.sendall(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
            assert caller.recv(10_000).startswith(b"HTTP/1.1 ")
            print("fork", file=program.stdin, flush=True)
            about = json.loads(program.stdout.readline())
            program.kill()
            program.wait()
            peers = dict(zip("ab", addresses, strict=True))
            yield Killed(peers, **about, caller=caller, process=program.pid)
    finally:
        program.kill()
        program.wait()
        program.stdin.close()
        program.stdout.close()
        for worker in about.get("workers", []):
            with suppress(ProcessLookupError):
                os.kill(worker, signal.SIGKILL)


def lives(worker: int) -> bool:
    with suppress(OSError):
        return "\nState:\tZ" not in Path(f"/proc/{worker}/status").read_text()
    return False


async def start_again(folder: Path, peers: dict[str, str]) -> object:
    a, b = (Host(name, data=folder / name, peers=peers) for name in peers)
    async with a, b:
        await a.ready(120)
        return await a.kv.get("k")


def test_workers_of_a_dead_program_hold_neither_folders_nor_ports_nor_connections(
    tmp_path: Path,
) -> None:
    with killed(tmp_path) as left:
        left.caller.settimeout(TIMEOUT_S)
        with suppress(ConnectionResetError):
            assert left.caller.recv(10) == b""
        assert asyncio.run(start_again(tmp_path, left.peers)) == 2
        assert len(left.workers) == 3 and all(map(lives, left.workers))
        assert left.up == [1, 1], "the children broke a link of their parent"


def test_a_child_that_uses_its_parents_host_gets_advice(tmp_path: Path) -> None:
    with killed(tmp_path) as left:
        *refused, done = left.heard
        assert len(refused) == 2 and done == "its own"
        for message in refused:
            assert message.startswith("UsageError: host 'a' runs in process ")
            assert str(left.process) in message and "start another host in the child" in message


def test_injected_children_that_keep_everything_are_noticed_and_named(tmp_path: Path) -> None:
    with killed(tmp_path, "--forget") as left:
        with pytest.raises(WrongDataFolder) as refused:
            asyncio.run(start_again(tmp_path, left.peers))
        message = str(refused.value)
        assert f"process {left.process}, which used it, is dead" in message
        assert {int(number) for number in re.findall(r"(\d+) \(", message)} >= set(left.workers)


def test_a_child_that_ends_in_good_order_leaves_the_loop_of_its_parent_alone(
    tmp_path: Path,
) -> None:
    words = [*PROGRAM, str(tmp_path), "--end"]
    subprocess.run(
        words, env=child_environment(), timeout=TIMEOUT_S, check=True, stderr=subprocess.DEVNULL
    )
