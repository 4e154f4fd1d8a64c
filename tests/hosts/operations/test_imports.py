"""Commands start quickly: parsing one loads only its own resource, and nothing slow."""

import subprocess
import sys

from tests.tidy.source import ROOT

SLOW = ("aiohttp", "asyncio", "lmdb", "cryptography")
PROGRAM = """
import sys
from quorate.hosts.operations import table
from quorate.hosts.cli import dispatch, main, parser

parser.parse(["queue", "list"])
print(*(one for one in table.RESOURCES if f"quorate.hosts.operations.{one}" in sys.modules))
parser.build()
print(*sys.modules)
"""


def test_a_command_imports_nothing_slow() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, check=True
    )
    first, loaded = (line.split() for line in done.stdout.splitlines())
    assert first == ["queues"]
    assert [name for name in SLOW if name in loaded] == []
