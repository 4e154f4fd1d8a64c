"""Values that the release c28c9a2 stored are read, and it can read those stored now."""

import json
from pathlib import Path

import pytest

from quorate.core.errors import WrongType
from quorate.core.values import codec, typed
from tests.core.values.typed.cases import EQUAL

pytestmark = pytest.mark.slow

STORED = json.loads(Path(__file__).with_name("released.json").read_text())
DAMAGED = ("swapped aliases", "unvalidated default", "json field")
"""The release stored these in a form that does not give them back. They have another form now."""
MARKED = (
    *("strict", "invalid default", "dataclass in model", "discriminated", "named tuple"),
    *("enum of tuples", "type alias", "times"),
)
"""These have a tuple or an unset field."""
INTACT = [name for name in STORED if name not in DAMAGED]


@pytest.mark.parametrize("name", INTACT)
def test_a_stored_value_is_read(name):
    value, annotation = EQUAL[name]
    assert typed.read(codec.decode_value(bytes.fromhex(STORED[name])), annotation, name) == value


@pytest.mark.parametrize("name", INTACT)
def test_a_value_is_stored_as_before_apart_from_its_marks(name):
    data, stored = codec.encode_value(EQUAL[name][0]), bytes.fromhex(STORED[name])
    assert (data != stored) == (name in MARKED)
    assert codec.without_details(data, keeps_zones=True) == stored


@pytest.mark.parametrize("name", DAMAGED)
def test_a_damaged_value_is_read_as_the_release_read_it(name):
    model, plain = EQUAL[name][1], codec.decode_value(bytes.fromhex(STORED[name]))
    try:
        expected = model.model_validate(plain)
    except ValueError:
        with pytest.raises(WrongType):
            typed.read(plain, model, name)
    else:
        assert typed.read(plain, model, name) == expected
