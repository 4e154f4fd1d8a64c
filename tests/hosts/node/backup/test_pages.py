"""The manual's page about formats matches the code."""

import pytest

from quorate.consistency.guarantees.tokens import VERSION as TOKEN_VERSION
from quorate.core.machine.commands import COMMAND_VERSION
from quorate.core.machine.machine import STATE_FORMAT
from quorate.core.raft.members import FORMAT as MEMBERS_FORMAT
from quorate.core.storage.snapshots import SNAPSHOT_FORMAT
from quorate.core.wire.handshake import PROTOCOL_VERSION
from quorate.hosts.node.backup.format import BACKUP_FORMAT, KINDS
from quorate.hosts.node.datadir.folder import LOG_FORMAT, STORES_FORMAT
from tests.tidy.source import ROOT

FORMATS = (ROOT / "docs/internals/formats.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("what", "number"),
    [
        ("Raft's journal", LOG_FORMAT),
        ("members with group and folder ids", MEMBERS_FORMAT),
        ("commands in the log", COMMAND_VERSION),
        ("the group's state (", STATE_FORMAT),
        ("as a file with a manifest", SNAPSHOT_FORMAT),
        ("updates of the store replica", STORES_FORMAT),
        ("handshake, frames", PROTOCOL_VERSION),
        ("session tokens", TOKEN_VERSION),
    ],
)
def test_a_format_has_the_number_of_the_code(what: str, number: int) -> None:
    (row,) = [line for line in FORMATS.splitlines() if what in line]
    assert f"| {number} |" in row


def test_the_backup_file_is_described_as_it_is() -> None:
    assert f"Format {BACKUP_FORMAT}, commit" in FORMATS
    assert all(f"| `{kind}` |" in FORMATS for kind in KINDS)
