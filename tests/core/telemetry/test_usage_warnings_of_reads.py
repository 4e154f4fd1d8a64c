"""An attribute of an exception that a remote caller cannot see is reported once."""

import pytest

from quorate.hosts.user_code import remote_errors


class Declined(Exception):
    def __init__(self, **attributes):
        super().__init__("declined")
        vars(self).update(attributes)


def test_a_hidden_attribute_is_reported_once(usage_log):
    for _ in range(2):
        remote_errors.details_of(Declined(type="card"))
    (text,) = usage_log()
    assert "'type' of" in text


@pytest.mark.parametrize("is_broken", [False, True])
def test_other_exceptions_are_not_reported(usage_log, monkeypatch, is_broken):
    if is_broken:
        monkeypatch.setattr(remote_errors, "is_library", lambda module: False)
    remote_errors.details_of(Declined(code=1, text="declined", type=None))
    remote_errors.details_of(SyntaxError("bad", ("f", 1, 1, "x =")))
    assert bool(usage_log()) == is_broken
