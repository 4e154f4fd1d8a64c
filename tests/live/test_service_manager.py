"""`quorate host` reports its readiness to systemd, and SIGHUP reloads it."""

import os
import signal
import socket
import tempfile

import pytest

from tests.live.processes import START_S, HostProcess, quorate
from tests.live.test_members import wait_until

pytestmark = pytest.mark.processes

OLD, NEW = "the-first-token-of-a-test", "the-second-token-of-a-test"


@pytest.mark.parametrize("is_abstract", [False, True])
@pytest.mark.heavy_if(lambda is_abstract: is_abstract)
def test_a_host_reports_that_it_is_ready_and_reloads_on_sighup(is_abstract, tmp_path, monkeypatch):
    tokens = tmp_path / "admin.token"
    tokens.write_text(OLD)
    tokens.chmod(0o600)
    words = ["--id", "a", "--data", str(tmp_path / "a"), "--admin", "127.0.0.1:0"]
    with (
        tempfile.TemporaryDirectory() as folder,  # the path of a socket must be short
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
    ):
        path = os.path.join(folder, "notify")
        manager.bind("\0" * is_abstract + path)
        manager.settimeout(START_S)
        monkeypatch.setenv("NOTIFY_SOCKET", "@" * is_abstract + path)
        host = HostProcess([*words, "--admin-token-file", str(tokens)], tmp_path / "a.log")
        try:
            assert manager.recv(100) == b"READY=1"
            tokens.write_text(NEW)
            host.process.send_signal(signal.SIGHUP)
            wait_until(lambda: "SIGHUP" in host.log.read_text())
            assert "reloaded the token file" in host.log.read_text().partition("SIGHUP")[0]
            assert quorate("status", "--admin", host.admin, "--token", NEW).returncode == 0
        finally:
            assert host.stop() == 0
