"""The slow disk of the benchmarks delays every way in which a system makes a write durable."""

import shutil
import subprocess
import sys

import pytest

from quorate.bench.systems.slow_disk import slow_syncs

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux, cc"),
]
PROGRAM = """
import os, time
file = os.open("file", os.O_CREAT | os.O_WRONLY | os.O_DSYNC)
for sync in (os.fsync, os.fdatasync, lambda file: os.pwrite(file, b"data", 0)):
    began = time.monotonic()
    sync(file)
    print(time.monotonic() - began)
"""


def test_syncs_and_synchronous_writes_are_delayed(tmp_path):
    with slow_syncs(200):
        output = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path)
    assert [float(seconds) >= 0.2 for seconds in output.split()] == [True] * 3
    assert (tmp_path / "file").read_bytes() == b"data"
