"""The records that hosts publish about themselves can be read by other versions."""

from quorate.core.values import codec
from quorate.hosts.agents.directory.hosts import HostRow, read_row, row_value

ROW = HostRow("a", 7, 1, {"zone": "x"}, {"cpu": 2.0}, {"shop": 1}, draining=False)


def row_fields(**changes):
    plain = codec.decode_value(row_value(ROW))
    return {name: value for name, value in {**plain, **changes}.items() if value is not ...}


def test_a_row_comes_back_as_it_was():
    assert read_row(row_value(ROW)) == ROW


def test_a_stored_row_of_the_first_release_is_readable():
    assert read_row(codec.encode_value(row_fields(methods=..., lineages=...))) == ROW


def test_a_newer_host_may_say_more():
    assert read_row(codec.encode_value(row_fields(colour="red"))) == ROW


def test_a_row_without_a_lease_is_none():
    assert read_row(codec.encode_value(row_fields(lease=...))) is None
