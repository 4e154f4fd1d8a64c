"""Only its owner can access a host's folder, whatever the umask or the earlier permissions."""

import asyncio
import logging
import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.core.storage.permissions import close_to_others
from quorate.hosts.node.datadir.permissions import OURS, name_open_files
from quorate.hosts.node.host import Host
from tests.scenarios import FAST

pytestmark = pytest.mark.sockets


@pytest.fixture
def no_umask() -> Iterator[None]:
    """By default, everything that the program creates is accessible to all users."""
    before = os.umask(0)
    yield
    os.umask(before)


def open_to_others(folder: Path) -> list[Path]:
    return [path for path in (folder, *folder.rglob("*")) if path.stat().st_mode & 0o077]


async def use(folder: Path) -> list[Path]:
    """What is open to others while a host with everything in its folder runs."""
    async with Host("a", data=folder, **FAST) as host:
        await host.ready()
        await host.kv.put("salaries/ann", 1)
        await host.snapshot()
        await host.store("carts", consistency="eventual").put("ann", 1)
        assert not close_to_others(folder, OURS).shared, "OURS has all that a host makes"
        return open_to_others(folder)


def test_all_that_a_host_makes_is_its_owners_alone(no_umask: None, tmp_path: Path) -> None:
    assert asyncio.run(use(tmp_path / "deep" / "a")) == []


def test_an_old_folder_is_made_private_at_the_next_start_and_logged_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    folder = tmp_path / "a"
    asyncio.run(use(folder))
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    caplog.set_level(logging.WARNING, "quorate.private")
    assert asyncio.run(use(folder)) == []
    assert [f"could read the data folder {folder}" in text for text in caplog.messages] == [True]
    assert asyncio.run(use(folder)) == []
    assert len(caplog.messages) == 1


def test_rights_are_only_taken_away_and_only_from_what_is_ours(tmp_path: Path) -> None:
    for name, mode in (("log", 0o750), ("report.txt", 0o644)):
        (tmp_path / name).mkdir() if name == "log" else (tmp_path / name).touch()
        (tmp_path / name).chmod(mode)
    (tmp_path / "log" / "data.mdb").touch()
    (tmp_path / "log" / "data.mdb").chmod(0o444)
    (tmp_path / "log" / "elsewhere").symlink_to(tmp_path / "report.txt")
    tmp_path.chmod(0o755)
    found = close_to_others(tmp_path, OURS)
    assert found.shared
    assert {stat.S_IMODE((tmp_path / n).stat().st_mode) for n in ("", "report.txt")} == {
        0o755,
        0o644,
    }
    assert stat.S_IMODE((tmp_path / "log").stat().st_mode) == 0o700
    assert stat.S_IMODE((tmp_path / "log" / "data.mdb").stat().st_mode) == 0o400
    (tmp_path / "report.txt").unlink()
    assert close_to_others(tmp_path, OURS).closed == [tmp_path]
    assert close_to_others(tmp_path, OURS).closed == []


def test_a_secret_that_everybody_can_read_is_named(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    modes = {"open": 0o644, "of the group": 0o640, "private": 0o600}
    for name, mode in modes.items():
        (tmp_path / name).write_text("secret")
        (tmp_path / name).chmod(mode)
    name_open_files(str(tmp_path / name) for name in (*modes, "missing"))
    (said,) = caplog.messages
    assert f"can read the secret in {tmp_path / 'open'}:" in said
