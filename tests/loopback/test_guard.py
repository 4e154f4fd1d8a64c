"""The guard that keeps the suite on loopback. No test here can send a packet, even if it fails."""

import os
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import uvloop

from tests.loopback import loopback_guard
from tests.loopback.loopback_guard import REPORT_VARIABLE
from tests.tidy.source import ROOT

OUTSIDE = ("192.0.2.1", 80)
ANNOUNCE_CONNECTION = f"import sys; sys.audit('socket.connect', None, {OUTSIDE})"
"""Raises the audit event that precedes a connection, without a socket."""


@pytest.fixture
def report(tmp_path, monkeypatch):
    """Divert the refusals, which would otherwise fail the test."""
    monkeypatch.setenv(REPORT_VARIABLE, str(tmp_path / "refusals"))
    return tmp_path / "refusals"


@pytest.mark.parametrize("host", ["127.0.0.9", "::1", "::ffff:127.0.0.1", "localhost", "0.0.0.0"])
def test_loopback_is_allowed(host):
    loopback_guard.check_destination((host, 80))


@pytest.mark.parametrize("host", ["192.0.2.1", b"192.0.2.1", "2001:db8::1", "::ffff:192.0.2.1"])
@pytest.mark.parametrize("event", sorted(loopback_guard.SEND_EVENTS))
def test_another_address_is_refused_and_recorded(event, host, report):
    with pytest.raises(PermissionError, match="must stay on loopback"):
        sys.audit(event, None, (host, 80))
    assert repr(host) in report.read_text()


def test_a_name_is_unknown_without_asking_a_name_server():
    with pytest.raises(socket.gaierror):
        sys.audit("socket.getaddrinfo", "host.invalid", 80, 0, 0, 0)


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("create_connection", (None, *OUTSIDE)),
        ("create_datagram_endpoint", (None, None, OUTSIDE)),
        ("sock_connect", (None, OUTSIDE)),
        ("getaddrinfo", ("host.invalid", 80)),
    ],
)
def test_uvloop_is_refused_before_libuv_is_called(method, arguments, report):
    libuv = Mock()
    names = ("create_connection", "create_datagram_endpoint", "sock_connect", "getaddrinfo")
    loop_class = type("Loop", (), dict.fromkeys(names, libuv))
    loopback_guard.guard_uvloop(SimpleNamespace(Loop=loop_class))
    with pytest.raises((PermissionError, socket.gaierror)):
        getattr(loop_class(), method)(*arguments)
    libuv.assert_not_called()
    assert getattr(uvloop.Loop, method).__name__ == "checked"


def test_a_child_with_its_own_environment_is_guarded(report):
    program = f"import uvloop; print(uvloop.Loop.create_connection.__name__); {ANNOUNCE_CONNECTION}"
    env = {"PYTHONPATH": str(ROOT), REPORT_VARIABLE: str(report)}
    child = subprocess.run([sys.executable, "-c", program], env=env, capture_output=True, text=True)
    assert child.stdout == "checked\n" and "PermissionError" in child.stderr
    assert OUTSIDE[0] in report.read_text()


def test_only_installers_are_exempt():
    assert loopback_guard.is_installer(["python", "-m", "pip", "install", "x"])
    assert loopback_guard.is_installer(["python", "/bundled/pip.whl/pip", "install", "x"])
    assert not loopback_guard.is_installer(["python", "-m", "quorate", "pip"])


def test_a_test_fails_although_it_swallowed_the_refusal(tmp_path):
    (tmp_path / "test_dial.py").write_text(
        f"def test_dials():\n    try: {ANNOUNCE_CONNECTION}\n    except OSError: pass\n"
        "def test_stays(): pass\n"
    )
    session = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "tests.loopback.plugin"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    assert "ERROR test_dial.py::test_dials" in session.stdout
    assert "2 passed, 1 error" in session.stdout
