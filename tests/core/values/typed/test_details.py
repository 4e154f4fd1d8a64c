"""Dicts in objects keep their order and models their unset fields, and equal values still match."""

from __future__ import annotations  # as programs may, so that string annotations are tested

import cProfile
import dataclasses
import pstats
from dataclasses import dataclass
from datetime import timedelta
from pathlib import PurePosixPath
from typing import Annotated, Any
from uuid import UUID, uuid4

import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.consistency.crdt.values import element_bytes
from quorate.core.values import codec, typed
from quorate.core.values.typed.details import nested_parts, plain_value
from quorate.hosts.runs.call_scopes import content_of

MARK_BYTES = b"z\0\0\0\1a\xbb\0\0\0\0"


@dataclass
class Query:
    order_by: dict[str, int]


class Address(pydantic.BaseModel):
    city: str = ""
    area: float = 416.0  # its encoding contains the bytes of a mark
    scores: dict[str, int] = {}


class Homes(pydantic.RootModel[list[Address]]):
    pass


class Change(pydantic.BaseModel, extra="allow"):
    name: str | None = pydantic.Field(None, alias="fullName")
    id: UUID = pydantic.Field(default_factory=uuid4)
    blob: bytes = MARK_BYTES
    homes: Homes = Homes([])
    by_name: dict[str, Address | None] = {}
    anything: Any = None


@dataclass
class Batch:
    addresses: tuple[Address, ...]
    query: Query


scores = st.dictionaries(st.text(max_size=2), st.integers(), max_size=4)
addresses = st.fixed_dictionaries({}, optional={"city": st.text(max_size=2), "scores": scores})
changes = st.fixed_dictionaries(
    {},
    optional={
        "fullName": st.none() | st.text(max_size=2),
        "homes": st.lists(addresses, max_size=2),
        "by_name": st.dictionaries(st.text(max_size=2), st.none() | addresses, max_size=3),
        "anything": scores,
        "extra": scores,
    },
).map(Change.model_validate)
batches = st.builds(
    Batch,
    st.lists(addresses.map(Address.model_validate), max_size=3).map(tuple),
    scores.map(Query),
)


def details(value) -> str:
    """Return text that differs if the order of a dict or the set fields of a model do."""
    return repr(pydantic.TypeAdapter(type(value)).dump_python(value, exclude_unset=True))


def assert_ordinary(plain) -> None:
    """Libraries such as PyYAML refuse subclasses of the built-in types."""
    assert type(plain).__module__ in ("builtins", "uuid")
    if isinstance(plain, dict | list):
        for part in [*plain, *plain.values()] if isinstance(plain, dict) else plain:
            assert_ordinary(part)


def check_round_trip(value) -> None:
    data = codec.encode_value(value)
    decoded = codec.decode_with_bytes(data)
    relayed = codec.decode_with_bytes(codec.encode_value(decoded))
    reader = typed.reader(type(value))
    for back in reader(decoded), reader(relayed), reader.again(value):
        assert back == value
        assert details(back) == details(value)
        assert_ordinary(getattr(back, "anything", None))
    assert_ordinary(plain_value(decoded))
    assert_ordinary(codec.decode_value(data))
    released = codec.recode(typed.as_plain(value))
    assert codec.loads(data) == codec.loads(released)  # what an earlier release reads
    assert codec.without_details(data) == released
    assert content_of("x", [], data) == content_of("x", [], released)


@given(changes | batches)
def test_a_value_keeps_its_details_and_has_the_released_digest(value):
    check_round_trip(value)


class Patch(pydantic.BaseModel, frozen=True):
    size: int = 1
    period: timedelta = timedelta(1)


@dataclass(frozen=True)
class Holder:
    patch: Patch


@dataclass(frozen=True)
class Filed:
    patch: Patch
    path: PurePosixPath


class Files(pydantic.BaseModel):
    members: frozenset[Filed]


Hex = Annotated[
    int,
    pydantic.PlainSerializer(hex),
    pydantic.BeforeValidator(lambda key: int(key, 16) if isinstance(key, str) else key),
]


class Registers(pydantic.BaseModel):
    by_address: dict[Hex, Patch]


class Open(pydantic.BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, Patch]


PATCHES = Patch(size=2), Patch(period=timedelta(2))
Root = pydantic.RootModel[Patch]
NESTINGS = {
    "set": (set[Patch], set(PATCHES), list),
    "set of objects": (set[Holder], set(map(Holder, PATCHES)), lambda s: [h.patch for h in s]),
    "set of objects without a plain form": (
        Files,
        Files(members={Filed(patch, PurePosixPath("/")) for patch in PATCHES}),
        lambda files: [member.patch for member in files.members],
    ),
    "serialised keys": (
        Registers,
        Registers(by_address=dict(enumerate(PATCHES))),
        lambda registers: registers.by_address.values(),
    ),
    "root": (list[Root], list(map(Root, PATCHES)), lambda roots: [r.root for r in roots]),
    "extra": (Open, Open(json=PATCHES[0], other=PATCHES[1]), lambda m: m.model_extra.values()),
    "bool keys": (dict[bool, Patch], dict(zip((True, False), PATCHES, strict=True)), dict.values),
}


@pytest.mark.parametrize("is_in_json_form", [False, True])
@pytest.mark.parametrize("nesting", NESTINGS)
def test_a_nested_model_keeps_its_unset_fields(nesting, is_in_json_form):
    kind, value, patches_of = NESTINGS[nesting]
    if is_in_json_form:  # a path has no other form
        kind = pydantic.create_model("Outer", part=kind, path=PurePosixPath)
        value = kind(part=value, path="/")
    back = typed.read(codec.decode_with_bytes(codec.encode_value(value)), kind, "x")
    patches = patches_of(back.part if is_in_json_form else back)
    assert {p.size: p.model_fields_set for p in patches} == {2: {"size"}, 1: {"period"}}


def test_a_newer_class_keeps_the_unset_fields_of_a_set():
    class Newer(Patch, frozen=True):
        colour: str = ""

    stored = codec.decode_with_bytes(codec.encode_value(set(PATCHES)))
    patches = typed.read(stored, set[Newer], "x")
    assert {p.size: p.model_fields_set for p in patches} == {2: {"size"}, 1: {"period"}}


@pytest.mark.parametrize(
    ("module", "name", "bug"),
    [
        (typed, "restore_unset", lambda *_: None),
        (codec, "without_details", lambda data: data),
        (codec, "with_details", lambda value, plain: plain),
    ],
)
def test_injected_bugs_are_caught(monkeypatch, module, name, bug):
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(AssertionError):
        check_round_trip(Change(homes=[Address(scores={"b": 1, "a": 2})]))


@pytest.mark.parametrize(
    "value", [416.0, MARK_BYTES, [122, 0, 0, 0], [0] * 122, {"z\0\0": [187, 0, 0, 0, 0]}]
)
def test_data_that_resembles_a_mark_is_not_one(value):
    data = codec.encode_value(value)
    decoded = codec.decode_with_bytes(data)
    assert plain_value(decoded) == value
    if load_marks := getattr(decoded, "load_marks", None):
        assert codec.recode(load_marks()) == data
    assert codec.without_details(data) == data


@given(scores)
def test_equal_objects_are_one_element(order_by):
    query, turned = Query(order_by), Query(dict(reversed(order_by.items())))
    released = codec.recode(typed.as_plain(query))
    assert element_bytes(query, 1000, "") == element_bytes(turned, 1000, "") == released


class Routes(pydantic.BaseModel):
    by_path: dict[PurePosixPath, Address] = {}
    by_port: dict[int, str] = {}
    by_age: dict[timedelta, int] = {}


def test_keys_that_have_only_a_json_form():
    paths = {PurePosixPath(name): Address(city=name) for name in "ba"}
    check_round_trip(Routes(by_path=paths, by_port={80: "web", 22: "shell"}))


def test_keys_that_sort_differently_in_the_plain_form_have_the_released_digest():
    routes = Routes(by_age={timedelta(days): days for days in (10, 2, 3)})
    released = codec.recode(typed.as_plain(routes))
    assert codec.without_details(codec.encode_value(routes)) == released


def test_a_field_that_the_reader_requires_is_set():
    class Located(pydantic.BaseModel):
        city: str
        area: float = 0.0
        scores: dict[str, int] = {}

    decoded = codec.decode_with_bytes(codec.encode_value(Address()))
    assert decoded.load_marks
    located = typed.read(decoded, Located, "it")
    assert (located.model_fields_set, located.area) == ({"city"}, 416.0)


def test_a_set_of_an_older_class_is_matched_in_linear_time():
    newer = dataclasses.make_dataclass("Tag", [("name", str), ("colour", str)], frozen=True)

    def calls_for(count):
        members = {newer(str(number), "red") for number in range(count)}
        stored = [{"name": str(number), "size": 1} for number in range(count)]
        with cProfile.Profile() as profile:
            parts = nested_parts(members, stored)
        assert [member.name for _, member, _ in parts] == [item["name"] for item in stored]
        return pstats.Stats(profile).total_calls

    assert calls_for(400) < 5 * calls_for(100)
