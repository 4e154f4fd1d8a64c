"""Downloads the tests of the installed Celery and LangGraph, and runs them on three host processes.

A test that fails is repeated on a control: Redis, or LangGraph's in-memory classes. The exit code
is 1 if it passes there. Celery's tests need `redis-server`, in which they keep their own notes.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path

from quorate.core.wire.port_allocator import free_ports
from tests.live.three_hosts import ThreeHosts

HERE = Path(__file__).resolve().parent
DOWNLOADS = HERE.parents[1] / "build" / "suites"
PACKAGES = DOWNLOADS / "packages"
SUITE_MAX_S = 3600
EXPECTED_FAILURES = {
    # Countdowns wait in the cluster, so no worker lists them.
    "t/integration/test_inspect.py::test_Inspect::test_scheduled",
    # These read Redis's own keys and channels, and run only because of the name "redislike".
    *(
        "t/integration/test_tasks.py::test_task_redis_result_backend::"
        f"test_asyncresult_{method}_cancels_subscription"
        for method in ("get", "forget")
    ),
    "t/integration/test_canvas.py::test_chord::test_chord_on_error",
}
STORE_TESTS_OMITTED = [
    "vector",
    "embed",
    "scores",
    "non_ascii",
    "file",
    "migrations",
    "glob",
    "match_pattern",
    "indexable",
]
"""Parts of the names of the tests of vector search and of SQL."""


def pip(*arguments):
    options = ["-q", "--no-deps", "--disable-pip-version-check"]
    subprocess.run([sys.executable, "-m", "pip", *arguments, *options], check=True)


def source_of(package):
    """Return the folder of the source distribution of an installed package."""
    version = next(metadata.distributions(name=package, path=[str(PACKAGES), *sys.path])).version
    folder = DOWNLOADS / f"{package.replace('-', '_')}-{version}"
    if not folder.exists():
        pip("download", "--no-binary", package, "-d", DOWNLOADS, f"{package}=={version}")
        with tarfile.open(f"{folder}.tar.gz") as archive:
            archive.extractall(DOWNLOADS, filter="data")
    return folder


@contextmanager
def celery_suite(folder, address):
    """Prepare a suite, and yield pytest's plugins, arguments and environment variables."""
    source, (port,) = source_of("celery"), free_ports(1)
    shutil.copytree(source / "t", folder / "t")
    shutil.copy(source / "pyproject.toml", folder)
    url = f"quorate://{address}?timeout=30&silence=30" if address else f"redis://127.0.0.1:{port}/0"
    variables = {
        "TEST_BROKER": url,
        "TEST_BACKEND": url.replace("quorate:", "redislike:"),
        "REDIS_HOST": "127.0.0.1",
        "REDIS_PORT": str(port),
    }
    arguments = [f"t/integration/test_{name}.py" for name in ("tasks", "inspect", "canvas")]
    # These tests put the addresses of other machines into the configuration.
    arguments += ["--deselect", "t/integration/test_inspect.py::test_Inspect::test_report"]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as redis:
        try:
            yield ["celery_backend", "celery.contrib.pytest"], arguments, variables
        finally:
            redis.kill()


@contextmanager
def graph_suite(folder, address):
    tests = shutil.copytree(source_of("langgraph") / "tests", folder / "tests")
    shutil.copy(HERE / "plugins" / "graph_fixtures.py", tests / "conftest.py")
    fixture = re.compile("sync_(checkpointer|store)")
    files = [path for path in sorted(tests.glob("test_*.py")) if fixture.search(path.read_text())]
    yield ["syrupy", "anyio.pytest_plugin"], [*files, "--snapshot-warn-unused"], {}


@contextmanager
def store_suite(folder, address):
    shutil.copy(source_of("langgraph-checkpoint-sqlite") / "tests" / "test_store.py", folder)
    yield ["store_fixtures"], ["-k", f"not ({' or '.join(STORE_TESTS_OMITTED)})"], {}


SUITES = {"celery": celery_suite, "langgraph": graph_suite, "langgraph-store": store_suite}


def run_tests(name, folder, address, only):
    """Run a suite on the hosts at `address`, or with "" on the control. Return each outcome."""
    folder.mkdir()
    with SUITES[name](folder, address) as (plugins, arguments, variables):
        ports = [*re.findall(r":(\d+)", address), variables.get("REDIS_PORT", "0")]
        variables |= {
            "PYTHONPATH": os.pathsep.join(map(str, (HERE / "plugins", PACKAGES, HERE.parents[1]))),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "LANGSMITH_TRACING": "false",
            "QUORATE_ADMIN": address,
            "ALLOWED_PORTS": ",".join(ports),
            "ONLY_TESTS": json.dumps(only),
            "OUTCOMES_FILE": str(folder / "outcomes.json"),
        }
        command = [sys.executable, "-m", "pytest", "--tb=short", "--show-capture=no", *arguments]
        for plugin in ("loopback_guard", "outcome_log", "pytest_timeout", "pytest_mock", *plugins):
            command += ["-p", plugin]
        result = subprocess.run(
            command, cwd=folder, env=os.environ | variables, timeout=SUITE_MAX_S
        )
    if result.returncode not in (0, 1):
        sys.exit(f"pytest could not complete the suite {name}: exit code {result.returncode}")
    return json.loads((folder / "outcomes.json").read_text())


def compare(name, only):
    """Print a suite's counts, and return whether no test fails on quorate alone."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        with ThreeHosts(folder) as hosts:
            outcomes = run_tests(name, folder / "on-quorate", hosts.address, only)
        failures = [test for test, outcome in outcomes.items() if outcome == "failed"]
        control = run_tests(name, folder / "on-control", "", failures) if failures else {}
    counts = Counter(outcomes.values())
    print(f"{name}: {', '.join(f'{count} {outcome}' for outcome, count in counts.most_common())}")
    for test in failures:
        print(f"  {test}: {control[test]} on the control", flush=True)
    unexpected = {test for test in failures if control[test] == "passed"} - EXPECTED_FAILURES
    return counts["passed"] > 0 and not unexpected


def main():
    parser = argparse.ArgumentParser("python -m tests.suites", description=__doc__)
    parser.add_argument("--suite", action="append", choices=SUITES, help="by default, all")
    parser.add_argument("--test", action="append", default=[], help="the ID of a test to run")
    options = parser.parse_args()
    names = options.suite or list(SUITES)
    if "celery" in names and not shutil.which("redis-server"):
        parser.error("Celery's tests need redis-server on PATH")
    pip("install", "--upgrade", "--target", PACKAGES, "-r", HERE / "requirements.txt")
    verdicts = [compare(name, options.test) for name in names]
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
