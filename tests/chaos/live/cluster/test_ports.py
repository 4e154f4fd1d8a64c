"""Ports for hosts on one machine: free, below the kernel's own, and given to one process only."""

import os
import socket
import subprocess
import sys

import pytest

from quorate.core.wire.port_allocator import PORT_FIRST, PORT_LAST, free_ports

pytestmark = pytest.mark.processes

# Each of them would begin at the same port.
TAKES = """
import os, sys
os.getpid = lambda: 7
from quorate.core.wire.port_allocator import free_ports
print(*free_ports(150), flush=True)
sys.stdin.read()
"""


def test_they_are_free_and_below_what_the_kernel_gives_out() -> None:
    ports = free_ports(50)
    assert len(set(ports)) == 50
    assert all(PORT_FIRST <= port <= PORT_LAST for port in ports)
    with socket.socket() as one:
        one.bind(("127.0.0.1", ports[0]))


def test_no_two_processes_get_the_same() -> None:
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", TAKES],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for _ in range(4)
    ]
    given: list[str] = []
    for process in processes:
        assert process.stdout is not None
        given += process.stdout.readline().split()
    for process in processes:
        process.communicate()
    assert len(set(given)) == len(given) == 600


def test_a_fork_gets_others_than_its_parent() -> None:
    reads, writes = os.pipe()
    child = os.fork()
    if child == 0:
        os.write(writes, " ".join(map(str, free_ports(150))).encode())
        os._exit(0)
    mine = free_ports(150)
    os.waitpid(child, 0)
    assert not set(mine) & set(map(int, os.read(reads, 10_000).split()))
    os.close(reads)
    os.close(writes)


def test_a_process_that_takes_more_than_there_are_gets_the_first_again() -> None:
    assert len({free_ports(1)[0] for _ in range(20_000)}) > 10_000
