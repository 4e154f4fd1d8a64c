"""A real Prometheus server that evaluates the example alerts on given series.

conda-forge's package has the server but no `promtool`. The series are therefore written to the
server as past samples, and each rule's expression is queried at every evaluation time. Only the
rule's `for` is applied here.
"""

import json
import os
import shutil
import struct
import subprocess
from contextlib import contextmanager, suppress
from itertools import count
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import EXAMPLES, wait_for
from tests.tidy.source import ROOT

STEP_S = 15
"""The scrape and evaluation interval of the example."""
STALE = struct.pack("<Q", 0x7FF0000000000002)
"""The value with which Prometheus marks a series that has vanished from a scrape."""
CASE_S = 2 * 86_400


def program(name):
    """Return the path of a program of Prometheus, or skip the test."""
    path = shutil.which(name, path=f"{ROOT}/build/prometheus/bin{os.pathsep}{os.environ['PATH']}")
    if path is None and name == "promtool":
        pytest.skip("promtool is not on the PATH, and conda-forge's prometheus package lacks it")
    if path is None:
        message = "no Prometheus here: run `make prometheus`, which needs micromamba"
        if os.environ.get("CI") and shutil.which("micromamba"):
            pytest.fail(message)
        pytest.skip(message)
    return path


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, payload):
    """Encode a protobuf field that has a length."""
    return bytes([number << 3 | 2]) + varint(len(payload)) + payload


class Prometheus:
    def __init__(self, address):
        self.url = f"http://{address}/api/v1"
        self._starts = count(CASE_S, CASE_S)

    def get(self, path, **query):
        with urlopen(f"{self.url}/{path}?{urlencode(query)}") as answer:
            return json.load(answer)["data"]

    def rules(self):
        """Return the rules as the server has parsed them, or None while it starts."""
        with suppress(OSError):
            return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def write(self, series, start_s):
        """Store {labels: {seconds: value}} by remote write. None marks a series as stale."""
        message = bytearray()
        for labels, samples in series.items():
            parts = [
                field(1, field(1, name.encode()) + field(2, value.encode()))
                for name, value in sorted(labels)
                if value
            ]
            for at_s, value in samples.items():
                encoded = STALE if value is None else struct.pack("<d", value)
                at_ms = round((start_s + at_s) * 1000)
                parts.append(field(2, b"\x09" + encoded + b"\x10" + varint(at_ms)))
            message += field(1, b"".join(parts))
        # A snappy block of one uncompressed literal.
        body = varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message
        urlopen(Request(f"{self.url}/write", body)).close()

    def alerts(self, series, end_s):
        """Return {seconds: [labels]} of the alerts that fire, with `alertname` among the labels."""
        start_s = next(self._starts)  # the server accepts samples only in order of time
        self.write(series, start_s)
        firing = {}
        for rule in self.rules():
            query = rule["query"].replace("time()", f"(time() - {start_s})")
            times = {"start": start_s, "end": start_s + end_s, "step": STEP_S}
            for row in self.get("query_range", query=query, **times)["result"]:
                row["metric"].pop("__name__", None)
                labels = {"alertname": rule["name"], **row["metric"], **rule["labels"]}
                active = {at_s - start_s for at_s, _ in row["values"]}
                for at_s in active:
                    if active.issuperset(range(at_s - rule["duration"], at_s, STEP_S)):
                        firing.setdefault(at_s, []).append(labels)
        return firing


@contextmanager
def prometheus(folder):
    """Run a server that has loaded `alerts.yml`, and scrapes nothing."""
    path = program("prometheus")
    # The server's own evaluations would add samples of the present, so they must not happen.
    config = {
        "global": {"evaluation_interval": "100y"},
        "rule_files": [str(EXAMPLES / "operate/alerts.yml")],
    }
    (folder / "prometheus.yml").write_text(json.dumps(config))
    [address] = free_addresses(1)
    words = [
        path,
        f"--web.listen-address={address}",
        "--web.enable-remote-write-receiver",
        "--storage.tsdb.retention.time=100y",
        "--storage.tsdb.min-block-duration=1y",
        "--storage.tsdb.max-block-duration=1y",
    ]
    with subprocess.Popen(words, cwd=folder) as process:
        try:
            server = Prometheus(address)
            wait_for(lambda: process.poll() is not None or server.rules(), "Prometheus")
            assert process.poll() is None, "Prometheus has refused the rules; see its log"
            yield server
        finally:
            process.kill()
