"""A backup file that lost, changed or gained anything is refused, with what is wrong and where."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.core.errors import CorruptStorage, Unavailable, UsageError
from quorate.core.machine.commands import COMMAND_VERSION
from quorate.hosts.node.backup.format import HEAD, PREAMBLE
from quorate.hosts.node.backup.info import BackupInfo
from quorate.hosts.node.backup.reader import BackupFile
from tests.hosts.node.backup.support import ABOUT, WHOLE, parts, sealed, state


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("backups") / "small"


def check(place: Path, data: bytes) -> BackupInfo:
    place.write_bytes(data)
    return BackupFile(place).check()


def frames() -> Iterator[tuple[int, int]]:
    at = len(PREAMBLE)
    while at < len(WHOLE):
        end = at + HEAD.size + HEAD.unpack_from(WHOLE, at)[0]
        yield at, end
        at = end


def test_a_whole_file_says_what_it_holds(place: Path) -> None:
    info = check(place, WHOLE)
    assert (info.records, info.stores, info.conflicts) == (3, {"carts": 1}, 1)
    assert (info.index, info.term, info.members, info.missing) == (7, 2, ("a", "b"), ("b",))
    assert info.size_bytes == len(WHOLE)
    assert "not reached: b" in info.text()


def test_the_file_begins_with_a_text_that_says_how_it_is_read() -> None:
    assert WHOLE.startswith(b"quorate backup, format 1\n")
    assert b"quorate restore FILE --check" in WHOLE[: len(PREAMBLE)]


def test_a_file_cut_off_at_any_byte_is_refused(place: Path) -> None:
    for length in range(len(WHOLE)):
        with pytest.raises((CorruptStorage, UsageError)) as refused:
            check(place, WHOLE[:length])
        if length:
            assert "cut off" in str(refused.value), (length, str(refused.value))


def test_any_flipped_byte_is_found_in_its_frame(place: Path) -> None:
    starts = [at for at, _ in frames()]
    for at in range(len(WHOLE)):
        data = bytearray(WHOLE)
        data[at] ^= 1 << at % 8
        with pytest.raises((CorruptStorage, UsageError)) as refused:
            check(place, bytes(data))
        if at >= len(PREAMBLE):
            named = re.search(r"at byte (\d+)", str(refused.value))
            assert named and int(named[1]) == max(start for start in starts if start <= at)


@given(st.data())
def test_frames_that_were_lost_doubled_or_moved_are_noticed(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    pieces = [WHOLE[at:end] for at, end in frames()]
    chosen = data.draw(st.lists(st.integers(0, len(pieces) - 1), max_size=9))
    if chosen == list(range(len(pieces))):
        return
    file = tmp_path_factory.getbasetemp() / "moved"
    with pytest.raises((CorruptStorage, UsageError)):
        check(file, PREAMBLE + b"".join(pieces[number] for number in chosen))


def test_bytes_behind_the_end_are_noticed(place: Path) -> None:
    with pytest.raises(CorruptStorage, match="1 bytes follow its end"):
        check(place, WHOLE + b"\0")


def test_other_files_and_later_formats_are_called_what_they_are(place: Path) -> None:
    with pytest.raises(UsageError, match="is not a backup"):
        check(place, b"PK\3\4" + bytes(500))
    with pytest.raises(UsageError, match="is a backup of format 2"):
        check(place, WHOLE.replace(b"format 1\n", b"format 2\n", 1))
    with pytest.raises(UsageError, match="later release"):
        later = {**ABOUT, "command_version": COMMAND_VERSION + 1}
        check(place, sealed([["about", later], *parts()[1:]]))
    with pytest.raises(UsageError, match="cannot be read"):
        BackupFile(place.with_name("nowhere")).check()


def test_an_unfinished_backup_reports_the_reason(place: Path) -> None:
    with pytest.raises(Unavailable, match=r"was not finished: host 'b' went away"):
        check(place, sealed([*parts()[:3], ["failed", "host 'b' went away"]]))


def without(kind: str) -> list[list[Any]]:
    return [part for part in parts() if part[0] != kind]


@pytest.mark.parametrize(
    "wrong",
    [
        without("about"),
        without("store"),
        without("states"),
        [*parts()[:2], *parts()[1:]],
        [parts()[0], ["table", "kv", [[b"b", b"2"], [b"a", b"1"]]], *parts()[2:]],
        [parts()[0], ["table", "nothing", [[b"a", b"1"], [b"b", b"1"]]], *parts()[2:]],
        [*parts()[:4], ["states", "carts", [["x", b"\1"]]], *parts()[5:]],
        [*parts()[:4], ["states", "other", [["x", state(1)]]], *parts()[5:]],
        [*parts()[:5], ["conflicts", "carts", [b"\1"]], parts()[-1]],
    ],
)
def test_malformed_content_is_refused_despite_valid_checksums(
    place: Path, wrong: list[list[Any]]
) -> None:
    with pytest.raises(CorruptStorage, match="at byte"):
        check(place, sealed(wrong))
