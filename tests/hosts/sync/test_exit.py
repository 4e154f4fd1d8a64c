"""A client that outlives the main thread, after which Python's thread pools refuse work."""

import subprocess
import sys

import pytest

from tests.live.examples_support import MAX_WAIT_S

pytestmark = pytest.mark.processes
PROGRAM = """
import asyncio, sys, threading, quorate
from quorate.core.wire.dialler import Resolver

async def work():
    async with quorate.connect(sys.argv[1], timeout=20, silence=20, discover=False) as client:
        connected.set()
        threading.main_thread().join()
        await client._parts.link.connection.close()
        print(await client.kv.get("exit"))
        print(bool(await Resolver().resolve("localhost")))

connected = threading.Event()
threading.Thread(target=asyncio.run, args=[work()]).start()
connected.wait(20)
"""


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost", "dns:localhost"])
def test_a_client_reconnects_and_names_resolve_while_the_interpreter_exits(host, name):
    host.kv.put("exit", "reconnected")
    command = [sys.executable, "-c", PROGRAM, host.admin_address.replace("127.0.0.1", name)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=MAX_WAIT_S)
    assert (done.stdout, done.stderr) == ("reconnected\nTrue\n", ""), done.stderr
