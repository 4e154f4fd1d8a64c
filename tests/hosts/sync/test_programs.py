"""Forks, web servers, a notebook and a job of cron, each in processes of its own."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import (
    EXAMPLES,
    MAX_WAIT_S,
    asked,
    assert_no_usage_warning,
    running,
    wait_for,
)
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("sync programs")]
CELL = """
import asyncio, quorate.sync
cluster = quorate.sync.connect({address!r}, timeout=60, silence=60)
cluster.kv.put("a loop runs", asyncio.get_running_loop().is_running())
"""


def said(folder, *words, **environment):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", *words]
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=MAX_WAIT_S
    )
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
    assert_no_usage_warning(done.stderr)
    return done.stdout


def test_a_child_has_its_own_connection_and_each_gives_up_only_its_own(host, tmp_path):
    program = ROOT / "tests" / "hosts" / "sync" / "forking.py"
    assert said(tmp_path, program, host.admin_address) == "True True True False 1\n"
    for name in ("the parent's", "the child's"):
        with host.lock(name, timeout=120):  # far less than their ttl
            pass


@pytest.mark.parametrize("name", ["web_flask", "web_django"])
def test_forked_workers_of_gunicorn_count_together(host, tmp_path, name):
    (address,) = free_addresses(1)
    words = ["--pythonpath", EXAMPLES / "sync", "--bind", address, "--workers", 2, "--preload"]
    words += ["--timeout", MAX_WAIT_S, f"{name}:app"]
    answers = []

    def both_answered():
        with ThreadPoolExecutor(4) as threads:
            urls = [f"http://{address}/visits/{name}"] * 4
            answers.extend(filter(None, threads.map(asked, urls, [""] * 4)))
        return len({one["worker"] for one in answers if one.get("motto", name) == name}) == 2

    environment = {"QUORATE_ADMIN": host.admin_address, "HOME": str(tmp_path)}
    with running(tmp_path, "-m", "gunicorn", *words, **environment) as server:
        try:
            wait_for(lambda: both_answered() or answers, "answer")
            host.kv.put("settings/motto", name)
            wait_for(both_answered, "answers of two workers")
        finally:
            os.killpg(server.pid, signal.SIGKILL)
    assert sorted(one["visits"] for one in answers) == list(range(1, len(answers) + 1))


def test_a_job_of_two_crontabs_is_done_once(host, tmp_path):
    def job(_):
        program = EXAMPLES / "sync" / "cron_job.py"
        return said(tmp_path, program, "a day", QUORATE_ADMIN=host.admin_address)

    with ThreadPoolExecutor() as threads:
        assert "".join(threads.map(job, range(2))).count("a day: ") == 1


def test_a_cell_of_a_notebook_whose_kernel_runs_a_loop(host, tmp_path, monkeypatch):
    from jupyter_client.manager import KernelManager

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    kernel = KernelManager(transport="ipc", ip="kernel")
    kernel.start_kernel()
    notebook = kernel.client()
    try:
        notebook.start_channels(hb=False)
        reply = notebook.execute(
            CELL.format(address=host.admin_address), reply=True, timeout=MAX_WAIT_S
        )
        assert reply["content"]["status"] == "ok", reply["content"]
    finally:
        notebook.stop_channels()
        kernel.shutdown_kernel(now=True)
    assert host.kv.get("a loop runs") is True
