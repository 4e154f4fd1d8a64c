"""The programs under `examples/`, run as their first lines say."""

import json
import os
import signal
import subprocess
import sys

import pytest

from quorate.chaos.process.environment import child_environment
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

pytestmark = pytest.mark.processes


def test_the_job_goes_on_when_its_leader_is_killed(tmp_path):
    addresses = dict(zip("abc", free_addresses(3), strict=True))
    peers = ",".join(f"{host}={address}" for host, address in addresses.items())
    ledger = tmp_path / "data" / "ledger.jsonl"

    def lines():
        text = ledger.read_text() if ledger.exists() else ""
        return [json.loads(line) for line in text.splitlines(keepends=True) if line.endswith("\n")]

    words = [EXAMPLES / "fenced_job.py", "--peers", peers]
    with (
        running(tmp_path, *words, "a") as a,
        running(tmp_path, *words, "b") as b,
        running(tmp_path, *words, "c") as c,
    ):
        processes = {"a": a, "b": b, "c": c}
        first = wait_for(lambda: len(lines()) > 3 and lines()[0], "line in the ledger")
        os.kill(processes[first["by"]].pid, signal.SIGKILL)
        wait_for(lambda: lines()[-1]["by"] != first["by"], "other leader")
    terms = [line["term"] for line in lines()]
    assert terms == sorted(terms)
    assert [line["number"] for line in lines()] == list(range(1, len(terms) + 1))


@pytest.mark.parametrize("framework", ["aiohttp", "starlette"])
def test_a_user_of_a_web_application_has_an_agent(tmp_path, framework):
    host, http = free_addresses(2)
    port = http.rpartition(":")[2]
    if framework == "aiohttp":
        words = [EXAMPLES / "web_aiohttp.py", "--peers", f"a={host}", "--port", port]
        path, body, first = "/users/ann/cart/apple", "", {"count": 1}
        shown, kept = "/users/ann/cart", {"apple": 2}
    else:
        words = ["-m", "uvicorn", "--app-dir", EXAMPLES, "--port", port, "web_starlette:app"]
        line = {"by": "ann", "text": "Hello!"}
        path, body, first = "/rooms/tea", json.dumps(line), {"lines": 1}
        shown, kept = "/rooms/tea", [line, line]
    url = f"http://{http}"
    with running(tmp_path, *words):
        assert wait_for(lambda: asked(url + path, body), "answer") == first
        asked(url + path, body)
        assert asked(url + shown) == kept
    with running(tmp_path, *words):  # killed, and started again on the same folder
        assert wait_for(lambda: asked(url + shown), "answer") == kept


def test_flags_are_known_everywhere(tmp_path):
    done = subprocess.run(
        [sys.executable, str(EXAMPLES / "feature_flags.py")],
        cwd=tmp_path,
        env=child_environment(ROOT),
        capture_output=True,
        text=True,
        timeout=MAX_WAIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert_no_usage_warning(done.stderr)
    lines = done.stdout.splitlines()
    assert [line for line in lines if "users" in line] == [
        "0 of 1000 users see it",
        "198 of 1000 users see it",
        "1000 of 1000 users see it",
    ]
    assert "new-checkout is on for 20 %" in lines


def printed(folder):
    return [line for log in folder.glob("log-*") for line in log.read_text().splitlines()]


def start_twice(folder, example, last_line):
    """Each time until it has printed this line; then it is killed."""
    for times in (1, 2):
        with running(folder, "-u", EXAMPLES / example) as process:

            def over(times=times, process=process):
                return printed(folder).count(last_line) == times or process.poll() is not None

            wait_for(over, last_line)
            assert process.poll() is None, "\n".join(printed(folder))
    assert "Traceback" not in "".join(printed(folder))


def test_the_scheduler_sends_its_report_once_however_often_it_starts(tmp_path):
    start_twice(tmp_path, "scheduler.py", "cocoa: 5")
    assert printed(tmp_path).count("sent today/cocoa/send cocoa cocoa: 5") == 1


def test_the_data_pipeline_has_its_results_after_a_kill_too(tmp_path):
    start_twice(tmp_path, "data_pipeline.py", "['a', 'b', 'c']")


def test_a_usage_warning_of_an_example_is_noticed(tmp_path):
    program = (
        "from quorate.core.telemetry.usage_warnings import warn_once; warn_once('subject', 'text')"
    )
    with (
        pytest.raises(AssertionError, match="usage warning"),
        running(tmp_path, "-c", program) as one,
    ):
        one.wait(MAX_WAIT_S)
