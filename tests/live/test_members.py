"""Real processes join, leave and replace each other, authenticated by their certificates."""

import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.certificates import dev_certificates
from tests.live.processes import START_S, HostProcess, answer, cluster, quorate

pytestmark = pytest.mark.processes


def tls_words(folder: Path, names: str) -> dict[str, list[str]]:
    folder.mkdir()
    return {
        name: ["--tls-cert", str(tls.cert), "--tls-key", str(tls.key), "--tls-ca", str(tls.ca)]
        for name, tls in dev_certificates(folder, list(names)).items()
    }


def wait_until(is_done: Callable[[], bool]) -> None:
    end = time.monotonic() + START_S
    while not is_done():
        assert time.monotonic() < end
        time.sleep(0.1)


def test_hosts_join_leave_and_replace_each_other(tmp_path: Path) -> None:
    auth = tls_words(tmp_path / "tls", "abcde") | tls_words(tmp_path / "foreign", "x")
    with cluster(tmp_path, "a", auth=auth) as hosts:
        admin, address = ("--admin", hosts["a"].admin), hosts["a"].ready["listen"]

        def start(name: str, *words: str) -> None:
            own = ["--id", name, "--data", str(tmp_path / name), "--admin", "127.0.0.1:0"]
            hosts[name] = HostProcess([*own, *auth[name], *words], tmp_path / f"{name}.log")

        def roles() -> dict[str, str]:
            return {one["id"]: one["role"] for one in answer("member", "list", *admin)["members"]}

        answer("kv", "put", "colour", '"green"', *admin)
        answer("member", "keep-voters", "3", "--silent-s", "60", *admin)
        assert "keeps 3 voters" in quorate("member", "list", *admin).stdout
        for name in "xbcd":
            start(name, "--join", free_addresses(1)[0], "--join", address, "--leave-on-stop")
            wait_until(lambda name=name: name == "x" or name in roles())
        wait_until(lambda: roles() == dict.fromkeys("abc", "voter") | {"d": "learner"})
        assert answer("kv", "get", "colour", "--admin", hosts["d"].admin)["value"] == "green"

        assert hosts["b"].stop() == 0
        assert roles() == dict.fromkeys("acd", "voter")
        start("b", "--join", address, "--leave-on-stop")
        wait_until(lambda: roles().get("b") == "learner")
        for name in "bcd":
            assert "WARNING" not in hosts[name].log.read_text().upper()

        hosts["c"].stop(signal.SIGKILL)
        start("e", "--join")
        for _ in range(2):
            done = quorate("member", "replace", "c", "e", hosts["e"].ready["listen"], *admin)
            assert done.stdout == "e has replaced c\n", done.stderr
        assert roles() == dict.fromkeys("ade", "voter") | {"b": "learner"}
        assert answer("kv", "get", "colour", "--admin", hosts["b"].admin)["value"] == "green"
