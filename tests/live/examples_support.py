"""Code that is shared by `test_examples.py` and related tests."""

import json
import subprocess
import sys
import time
import urllib.request
from contextlib import contextmanager
from urllib.error import URLError

from quorate.chaos.process.environment import child_environment
from tests.tidy.source import ROOT

EXAMPLES = ROOT / "examples"
MAX_WAIT_S = 300


def assert_no_usage_warning(output):
    """Check the output of a process, in which the name of the logger may be missing."""
    assert "(logged once)" not in output, f"the program has caused a usage warning:\n{output}"


@contextmanager
def running(folder, *words, **environment):
    """A process of an example; killed at the end, whatever it does."""
    with (folder / f"log-{time.monotonic_ns()}").open("w+") as log:
        process = subprocess.Popen(
            [sys.executable, *map(str, words)],
            cwd=folder,
            env={**child_environment(ROOT), **environment},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        try:
            yield process
        finally:
            process.kill()
            process.wait()
        log.seek(0)
        assert_no_usage_warning(log.read())


def wait_for(found, what):
    until = time.monotonic() + MAX_WAIT_S
    while time.monotonic() < until:
        value = found()
        if value:
            return value
        time.sleep(0.05)
    raise AssertionError(f"no {what} after {MAX_WAIT_S} s")


def asked(url, body=None):
    """What a web application answers; None while it does not listen yet."""
    data = None if body is None else body.encode()
    try:
        with urllib.request.urlopen(url, data, timeout=MAX_WAIT_S) as answer:
            return json.loads(answer.read())
    except URLError as error:
        if isinstance(error.reason, ConnectionRefusedError):
            return None
        raise
