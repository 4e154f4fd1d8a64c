"""The server is looked up in the environment, the path and our cache. If it is missing, an error
says so.
"""

import asyncio
import sys
from pathlib import Path

import pytest

from quorate.chaos.live.toxiproxy import install
from quorate.chaos.live.toxiproxy.find import (
    ToxiproxyMissing,
    cache_folder,
    find_server,
    instructions,
)
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer

pytestmark = pytest.mark.processes


def program(folder: Path, name: str, text: str = "exit 0") -> Path:
    folder.mkdir(exist_ok=True)
    path = folder / name
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


@pytest.fixture(autouse=True)
def bare(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    monkeypatch.setenv("QUORATE_CACHE", str(tmp_path / "cache"))


def test_find_server_returns_none_if_toxiproxy_is_not_installed() -> None:
    assert find_server() is None


def test_the_environment_comes_before_the_path_and_the_path_before_the_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cached = program(tmp_path / "cache", "toxiproxy-server")
    assert find_server() == cached
    on_path = program(tmp_path / "path", "toxiproxy-server")
    assert find_server() == on_path
    named = program(tmp_path / "own", "mine")
    monkeypatch.setenv("TOXIPROXY_SERVER", str(named))
    assert find_server() == named


def test_a_named_server_that_is_none_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", "no-such-program")
    with pytest.raises(ToxiproxyMissing, match="no-such-program"):
        find_server()


def test_the_cache_is_the_users_unless_it_is_named(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert cache_folder() == tmp_path / "cache"
    monkeypatch.delenv("QUORATE_CACHE")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert cache_folder() == tmp_path / "quorate" / "bin"


def test_the_instructions_offer_three_installation_methods() -> None:
    text = instructions("no network")
    assert "no network" in text and "go install" in text and "TOXIPROXY_SERVER" in text


def test_the_built_program_gets_its_name_only_when_it_is_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    go = program(tmp_path / "path", "go", 'echo "$@" > $GOBIN/server')
    steps: list[str] = []
    built = asyncio.run(install.install_server(echo=steps.append))
    assert built == tmp_path / "cache" / "toxiproxy-server"
    assert "Version=2.13.0" in built.read_text() and "server@v2.13.0" in built.read_text()
    assert str(go) in steps[0]
    assert [path.name for path in built.parent.iterdir()] == ["toxiproxy-server"]


def test_a_build_that_fails_says_why_and_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program(tmp_path / "path", "go", "echo no network; exit 1")
    with pytest.raises(ToxiproxyMissing, match="no network"):
        asyncio.run(install.install_server())
    assert list((tmp_path / "cache").iterdir()) == []


def test_without_go_the_error_says_what_to_install() -> None:
    with pytest.raises(ToxiproxyMissing, match=r"no `go` on the PATH.*Install Go"):
        asyncio.run(install.install_server())


@pytest.mark.parametrize("version", ["2.5.0", None])
def test_a_server_that_is_too_old_is_named(tmp_path: Path, version: str | None) -> None:
    (tmp_path / "version").write_text(str(version))
    serves = f"exec '{sys.executable}' -m http.server -d '{tmp_path}' -b $2 $4"
    server = ToxiproxyServer(program(tmp_path, "old", serves if version else "exit 2"))
    with pytest.raises(ToxiproxyMissing, match=f"old .*{version or 'options'}.*2.6 or newer"):
        asyncio.run(server.start())
    assert not server.alive
