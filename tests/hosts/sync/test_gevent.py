"""`quorate.sync` in processes that gevent has monkey-patched."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import EXAMPLES, asked, running, wait_for
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("gevent")]
TIMEOUT_S = 180
SCENARIOS = (
    *("many_greenlets", "watches_and_locks", "workers", "busy_greenlet"),
    *("patched_late", "embedded_host"),
)


def run(host, folder, scenario):
    return subprocess.run(
        [sys.executable, "-m", "tests.hosts.sync.gevent_program", scenario, host.admin_address],
        cwd=folder,
        env=child_environment(ROOT),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_each_program_completes_under_gevent(host, tmp_path, scenario):
    done = run(host, tmp_path, scenario)
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_the_process_exits_after_the_thread_of_the_loop(host, tmp_path):
    done = run(host, tmp_path, "slow_thread")
    assert (done.returncode, done.stderr) == (0, "the thread ended")


def test_a_worker_finishes_its_job_at_sigterm(host, tmp_path):
    job = host.queue("sigterm").put(1)
    done = run(host, tmp_path, "sigterm")
    assert done.returncode == -signal.SIGTERM, done.stderr
    assert "Traceback" not in done.stderr
    assert job.result(5) == "finished"


@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_gevent_workers_of_gunicorn_count_together(host, tmp_path, options):
    (address,) = free_addresses(1)
    words = ["--pythonpath", EXAMPLES / "sync", "--bind", address, "--timeout", TIMEOUT_S]
    words += ["--workers", 2, "--worker-class", "gevent", *options, "web_flask:app"]
    url = f"http://{address}/visits/{tmp_path.name}"
    environment = {"QUORATE_ADMIN": host.admin_address, "HOME": str(tmp_path)}
    with running(tmp_path, "-m", "gunicorn", *words, **environment) as server:
        try:
            first = wait_for(lambda: asked(url, ""), "answer")
            with ThreadPoolExecutor(16) as threads:
                answers = [first, *threads.map(asked, [url] * 64, [""] * 64)]
            server.terminate()
            assert server.wait(TIMEOUT_S) == 0
        finally:
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
    assert sorted(one["visits"] for one in answers) == list(range(1, 66))
    assert "Traceback" not in "".join(path.read_text() for path in tmp_path.glob("log-*"))
