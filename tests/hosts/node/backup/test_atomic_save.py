"""A backup is saved atomically: the file is complete, or the previous file remains."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from quorate.core.errors import QuorateError, Unavailable, UsageError
from quorate.hosts.node.backup.atomic_save import save
from tests.hosts.node.backup.support import WHOLE


async def coming(data: bytes, error: QuorateError | None = None) -> AsyncIterator[bytes]:
    for at in range(0, len(data), 100):
        yield data[at : at + 100]
    if error is not None:
        raise error


def test_a_whole_one_replaces_what_was_there_and_is_its_owners_alone(tmp_path: Path) -> None:
    target = tmp_path / "all.backup"
    target.write_bytes(b"old")
    target.chmod(0o644)
    shown: list[int] = []
    info = asyncio.run(save(target, coming(WHOLE), shown.append))
    assert (info.path, info.size_bytes) == (str(target), len(WHOLE)) == (str(target), shown[-1])
    assert target.read_bytes() == WHOLE and target.stat().st_mode & 0o777 == 0o600
    assert list(tmp_path.iterdir()) == [target]


@pytest.mark.parametrize(
    ("frames", "why"),
    [
        (coming(WHOLE[:-5]), "arrived damaged or incomplete"),
        (coming(WHOLE[:300] + b"?" + WHOLE[301:]), "arrived damaged or incomplete"),
        (coming(WHOLE[:400], Unavailable("host 'b' went away")), "host 'b' went away"),
    ],
)
def test_an_incomplete_backup_leaves_the_old_file(
    tmp_path: Path, frames: AsyncIterator[bytes], why: str
) -> None:
    target = tmp_path / "all.backup"
    target.write_bytes(b"old")
    with pytest.raises(Unavailable, match=why):
        asyncio.run(save(target, frames))
    assert target.read_bytes() == b"old" and list(tmp_path.iterdir()) == [target]


def test_a_place_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is a folder: give the path"):
        asyncio.run(save(tmp_path, coming(WHOLE)))
    with pytest.raises(UsageError, match="cannot be written: No such file or directory"):
        asyncio.run(save(tmp_path / "no" / "all.backup", coming(WHOLE)))
