"""The Starlette examples under `uvicorn --workers`."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import EXAMPLES, asked, running, wait_for

pytestmark = pytest.mark.processes


def uvicorn(address, app, workers):
    port = address.rpartition(":")[2]
    options = ["--workers", workers, "--timeout-worker-healthcheck", 120]
    return ["-m", "uvicorn", "--app-dir", EXAMPLES, "--port", port, *options, app]


def kill_group(server):
    with suppress(ProcessLookupError):
        os.killpg(server.pid, signal.SIGKILL)


def logs(folder):
    return "".join(path.read_text() for path in folder.glob("log-*"))


def test_workers_that_each_start_the_host_are_advised_to_connect_as_clients(tmp_path):
    (http,) = free_addresses(1)
    with running(tmp_path, *uvicorn(http, "web_starlette:app", 2)) as server:
        try:
            wait_for(lambda: "startup failed" in logs(tmp_path), "failed worker")
        finally:
            kill_group(server)
    error = next(line for line in logs(tmp_path).splitlines() if "WrongDataFolder: " in line)
    assert "uvicorn --workers" in error
    assert "quorate host" in error
    assert "as a client with `quorate.connect(" in error


def test_four_workers_share_one_agent(tmp_path):
    admin, http = free_addresses(2)
    url, answers = f"http://{http}/rooms/tea", []
    line = {"by": "ann", "text": "Hello!"}
    host = ["-m", "quorate", "host", "--id", "a", "--data", tmp_path / "a", "--admin", admin]
    path = os.pathsep.join(map(str, (EXAMPLES.parent, EXAMPLES)))

    def several_workers_answered():
        with ThreadPoolExecutor(8) as threads:
            answers.extend(threads.map(asked, [url] * 8, [json.dumps(line)] * 8))
        return len({one["worker"] for one in answers}) > 1

    with (
        running(tmp_path, *host, "--agents", "web_workers:Room", PYTHONPATH=path),
        running(tmp_path, *uvicorn(http, "web_workers:app", 4), QUORATE_ADMIN=admin) as server,
    ):
        try:
            wait_for(lambda: logs(tmp_path).count("startup complete") >= 4, "four workers")
            wait_for(several_workers_answered, "answers from several workers")
            assert asked(url) == [line] * min(len(answers), 50)
        finally:
            kill_group(server)
    counts = sorted(one["lines"] for one in answers)
    assert counts == [min(number, 51) for number in range(1, len(answers) + 1)]
