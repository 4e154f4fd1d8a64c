"""Evaluates the example alerts on given series with Prometheus's own `promtool`."""

import json
import os
import shutil
import subprocess

import pytest

from tests.live.examples_support import EXAMPLES
from tests.tidy.source import ROOT

STEP_S = 15
"""The scrape and evaluation interval of the example."""


def promtool(*words, **options):
    """Run `promtool`, and fail with its output if it fails. Only CI requires it."""
    path = shutil.which("promtool", path=f"{ROOT}/build/promtool{os.pathsep}{os.environ['PATH']}")
    if path is None:
        stop = pytest.fail if os.environ.get("CI") else pytest.skip
        stop("promtool is not on the PATH, and `make tools` has not installed it")
    done = subprocess.run([path, *words], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr


def selector(labels):
    return "{" + ",".join(f"{name}={json.dumps(value)}" for name, value in labels if value) + "}"


def assert_fired(series, expected, folder):
    """Check which alerts fire at any time.

    Args:
        series: {labels: {seconds: value}}, in which None marks a series as stale.
        expected: The `alertname`, `severity`, `kind` and `member` of each alert.
        folder: Where to write the test file.
    """
    end_s = max(map(max, series.values()))
    inputs = [
        {
            "series": selector(labels),
            "values": " ".join(
                str(samples.get(at_s, "_")).replace("None", "stale")
                for at_s in range(0, end_s + 1, STEP_S)
            ),
        }
        for labels, samples in series.items()
    ]
    shown = ("alertname", "severity", "kind", "member")
    firing = f'max_over_time(ALERTS{{alertstate="firing"}}[{end_s}s])'
    check = {
        "expr": f"max by ({','.join(shown)}) ({firing})",
        "eval_time": f"{end_s}s",
        "exp_samples": [
            {"labels": selector(zip(shown, alert, strict=True)), "value": 1} for alert in expected
        ],
    }
    test = {
        "rule_files": [str(EXAMPLES / "operate/alerts.yml")],
        "evaluation_interval": f"{STEP_S}s",
        "tests": [{"interval": f"{STEP_S}s", "input_series": inputs, "promql_expr_test": [check]}],
    }
    (folder / "test.yml").write_text(json.dumps(test))
    promtool("test", "rules", str(folder / "test.yml"))
