"""Gives a process its own loopback address and DNS table, as a container's network would."""

import json
import os
import socket
import sys

import loopback_guard

loopback_guard.install_in_child()  # this file hides the guard's own sitecustomize

NAMES = json.loads(os.environ["TEST_DNS"])
"""The addresses of each name. The entry for 0.0.0.0 is the process's own address."""
real_getaddrinfo, real_bind = socket.getaddrinfo, socket.socket.bind


def getaddrinfo(host, *args, **options):
    addresses = NAMES.get(host, [host])
    if not addresses[0].startswith("127."):
        raise socket.gaierror(f"{host} is not in the test's DNS table")
    return [row for address in addresses for row in real_getaddrinfo(address, *args, **options)]


def bind(sock, address):
    real_bind(sock, getaddrinfo(*address)[0][4])


socket.getaddrinfo, socket.socket.bind = getaddrinfo, bind
sys.modules["uvloop"] = None  # it would bypass both
