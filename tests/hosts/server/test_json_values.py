"""Values round-trip through JSON, and unsupported values are refused with a reason."""

import json

import pytest
from hypothesis import given, settings

from quorate.core.errors import Unreadable, UsageError
from quorate.core.values.codec import decode_value, encode_value
from quorate.core.values.typed.serialize import with_lists
from quorate.hosts.operations.json_values import encoded, from_json, parse, to_json
from quorate.hosts.operations.kv import Found, Record
from tests.core.values.any_value import VALUES, comparable

pytestmark = pytest.mark.sockets


@given(VALUES)
@settings(max_examples=300, deadline=None, derandomize=True)
def test_every_value_survives_the_way_through_json(value: object) -> None:
    try:
        stored = decode_value(encode_value(value))
    except UsageError:
        return
    back = from_json(parse(json.dumps(to_json(stored))))
    expected = comparable(with_lists(stored))  # JSON has no tuples
    assert comparable(back) == expected
    page = parse(encoded(to_json(Found([Record("k", stored, 1, 2, 3)]))))
    assert comparable(from_json(page["records"][0]["value"])) == expected


def test_a_response_is_one_spaced_line_and_a_bad_value_affects_only_its_record() -> None:
    values = ["é\n", {"a": [1.5, None]}, Unreadable("why"), {1: 2}, [b"hi"], "\udc80"]
    shown = ['"é\\n"', '{"a": [1.5, null]}', '{"$unreadable": "why"}', '{"$map": [[1, 2]]}']
    shown += ['[{"$bytes": "aGk="}]', '"\\udc80"']
    row = '{"key": "k", "value": %s, "version": 1, "revision": 2, "created_revision": 3}'
    for count in (5, 6):  # the lone surrogate needs another encoder
        page = Found([Record("k", value, 1, 2, 3) for value in values[:count]])
        rows = ", ".join(row % text for text in shown[:count])
        assert encoded(to_json(page)).decode() == f'{{"records": [{rows}]}}\n'


def test_nan_survives_too() -> None:
    back = from_json(parse(json.dumps(to_json(float("nan")))))
    assert back != back


def test_values_without_a_json_form_are_shown_but_not_accepted() -> None:
    for value, shown in (
        ({1, 2}, {"$other": "{1, 2}"}),
        (Unreadable("key 'a' cannot be read"), {"$unreadable": "key 'a' cannot be read"}),
    ):
        assert to_json(value) == shown
        with pytest.raises(UsageError, match="is unknown"):
            from_json(shown)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("{", "not JSON"),
        ('{"a": 1, "a": 2}', "repeats a key"),
        ("NaN", "is not JSON"),
        ("-Infinity", '"-inf"'),
        ("[" * 100_000, "nested too deep"),
        ('{"$bytes": "*"}', "not readable"),
        ('{"$bytes": 7}', "not readable"),
        ('{"$bytes": "", "b": 1}', "no other key"),
        ('{"$other": 1}', "unknown"),
        ('{"$map": [[{}, 1]]}', "not readable"),
        ('{"$map": [[1, 1], [1, 2]]}', "a duplicate key"),
        ('{"$decimal": "1,5"}', "not readable"),
        ('{"$decimal": 1.5}', "not a string"),
        ('{"$uuid": "1234"}', "not readable"),
        ('{"$date": "tomorrow"}', "not readable"),
        ('{"$float": "fast"}', "not readable"),
    ],
)
def test_a_bad_value_says_what_is_wrong(text: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        from_json(parse(text))


def test_only_the_names_of_tags_are_special():
    document = {"$schema": "https://example.com/s", "address": {"$ref": "#/address"}}
    assert from_json(document) == to_json(document) == document
    for tag in ("$bytes", "$map", "$date", "$other", "$unreadable"):
        assert from_json(to_json({tag: "aGk="})) == {tag: "aGk="}
