"""The fast path for exact types gives the bytes, values and errors of the general path."""

import cProfile
import dataclasses
import pstats
import random
from contextlib import contextmanager
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, IntEnum, IntFlag
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, PlainSerializer

from quorate.core.errors import UsageError
from quorate.core.values import codec, conversion, typed, value_checks
from quorate.core.values.conversion import Conversion
from quorate.core.values.typed import compiler, deserialize, exact_types
from tests.amounts import amount

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore")]
Colour = Enum("Colour", {"RED": "red", "ONE": 1})
Level = IntEnum("Level", "LOW HIGH")
Access = IntFlag("Access", "READ WRITE")
Blank = Enum("Blank", {"NONE": None})
NOW = datetime(2026, 1, 2, tzinfo=UTC)


class Shouted(Enum):
    A = "a"

    @property
    def value(self):
        return "A"


LEAVES = [
    (int, [0, 1, -5, 1 << 70, 1 << 5000]),
    (float, [0.5, -0.0, float("nan"), float("inf"), 1, (1 << 60) + 1, 1 << 70]),
    (str, ["red", " É ", "1", "\ud800"]),
    (bool, [True, False]),
    (bytes, [b"a", bytearray(b"b")]),
    (datetime, [NOW, NOW.replace(tzinfo=None)]),
    (date, [NOW.date(), NOW]),
    (Decimal, [Decimal(text) for text in ("1.50", "-0", "NaN")]),
    (UUID, [UUID(int=1)]),
    *((kind, list(kind)) for kind in (Colour, Level, Blank, Shouted)),
    (Access, [Access(1), Access(3)]),
    (Literal["red", 1], ["red", 1, True]),
    (int | str | float | None, [1, "1", 1.0, None, 1 << 5000]),
    (set[int], [{8, 1, -3}, frozenset({1})]),
    (dict[int, str], [{2: "a", 1: "b"}, {1: "a", 2: "b"}, {True: "a"}]),
    (Any, [{"b": (1,), "a": NOW}, {2: 1, "a": 1}, {None: 1}, {NOW.date(): 1}, bytearray(b"a")]),
]
STRAYS = [value for _, values in LEAVES for value in values]
RULES = [
    *(Field(alias="other"), Field(alias="a"), Field(exclude=True)),
    *(AfterValidator(lambda value: value), AfterValidator(lambda value: value * 2)),
    *(BeforeValidator(str), PlainSerializer(str), Field(serialization_alias="out")),
]
CONFIGS = [
    *({"extra": "allow"}, {"extra": "forbid"}, {"strict": True}, {"use_enum_values": True}),
    *({"str_strip_whitespace": True}, {"allow_inf_nan": False}),
    {"serialize_by_alias": True, "alias_generator": str.upper},
]


class Private(BaseModel):
    _token: object = pydantic.PrivateAttr(default_factory=object)


class Computed(BaseModel):
    @pydantic.computed_field
    def total(self) -> int:
        return 1


class Doubled(BaseModel):
    @pydantic.model_validator(mode="before")
    @classmethod
    def double(cls, plain):
        plain["a"] *= 2
        return plain


def named_tuple(kind):
    class Row(NamedTuple):
        z: kind
        a: int

    return Row


def typed_value(rng, depth):
    """Return an annotation, and a value that usually fits it."""

    def rarely(choices, usual):
        return rng.choice(choices) if rng.random() < 0.15 else usual

    if not depth:
        kind, values = rng.choice(LEAVES)
        return kind, rarely(STRAYS, rng.choice(values))
    kind, value = typed_value(rng, depth - 1)
    shape = rng.choice(["container", "dataclass", "model", "named tuple"])
    if shape == "container":
        other = rarely(STRAYS, value)
        return rng.choice(
            [
                (list[kind], [value, other]),
                (tuple[kind, ...], (value, other)),
                (tuple[kind, int], rarely([(value,), (value, 1, 1), [value, 1]], (other, 1))),
                (dict[str, kind], dict(zip(rng.sample("az", 2), (value, other), strict=True))),
                (kind | None, rarely([None], value)),
            ]
        )
    if shape == "named tuple":
        cls = named_tuple(kind)
        sub = type("Sub", (cls,), {"__new__": lambda sub, z, a: cls.__new__(sub, z, a + 1)})
        row = rarely([sub(value, 1), (value, 1), cls(value, "1")], cls(value, 1))
        return rarely([sub], cls), row
    if shape == "dataclass":
        hooks = rarely([{"__post_init__": lambda self: setattr(self, "_a", self._a + 1)}], {})
        fields, slots = [("z", kind), ("_a", int)], rng.random() < 0.5
        cls = dataclasses.make_dataclass("Data", fields, slots=slots, namespace=hooks)
        return cls, rarely([type("Sub", (cls,), {})], cls)(value, 1)
    hints = {"z": rarely([Annotated[kind, rule] for rule in RULES], kind), "a": int}
    body = {"__annotations__": hints, "model_config": rarely(CONFIGS, {}), "__module__": __name__}
    body |= rng.choice([{}, {"a": 1}])
    cls = type("Model", (rarely([Private, Computed, Doubled], BaseModel),), body)
    model = rarely([type("Sub", (cls,), {})], cls)
    model = model.model_construct(rng.choice([{"z"}, {"z", "a"}]))
    vars(model).update(z=value, **rarely([{}, {"b": 1}, {"a": 1, "b": 1}], {"a": 1}))
    return cls, model


@contextmanager
def general_path():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Conversion, "convert", lambda self, part, _: self.convert_inexact(part))
        patch.setattr(typed, "exact_check", lambda _: None)
        patch.setattr(deserialize, "class_check", lambda _: None)
        patch.setattr(compiler, "class_check", lambda *_: None)
        patch.setattr(typed, "_reader_of_type", typed._cached_reader.__wrapped__)
        yield


def read_back(kind, value):
    return typed.read(codec.decode_value(codec.encode_value(value)), kind, "it")


def outcomes(kind, value):
    for action in (
        lambda: codec.encode_value(value),
        lambda: codec.encode_value([[value], {"z": value, 1: 1 << 70}]),
        *(lambda n=n: codec.encode_value(value, depth_max=n) for n in range(1, 8)),
        lambda: typed.check(value, kind, "it"),
        lambda: read_back(kind, value),
    ):
        try:
            yield repr(action())
        except Exception as error:
            yield repr(error)


def assert_paths_agree(kind, value):
    with general_path():
        expected = list(outcomes(kind, value))
    assert list(outcomes(kind, value)) == expected, (kind, value)


@settings(
    max_examples=amount(200, soak=500), deadline=None, suppress_health_check=list(HealthCheck)
)
@given(st.randoms(use_true_random=True), st.integers(1, 3))
def test_both_paths_agree(rng, depth):
    assert_paths_agree(*typed_value(rng, depth))


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("exact_types._fit", lambda *_: True),
        ("exact_types._below", lambda room: room),
        ("exact_types.sorted", list),
        ("pydantic_support.has_defaults", lambda kind: False),
    ],
    ids=["leaves", "depth", "dict order", "unset fields"],
)
def test_a_skipped_walk_is_caught(monkeypatch, name, bug):
    monkeypatch.setattr(conversion, "class_check", exact_types.class_check.__wrapped__)
    monkeypatch.setattr(f"quorate.core.values.typed.{name}", bug, raising=False)
    with pytest.raises(AssertionError):
        for seed in range(2000):
            assert_paths_agree(*typed_value(random.Random(seed), 2 + seed % 2))


def test_too_many_items_are_refused(monkeypatch):
    kind = pydantic.create_model("Flags", flags=(list[bool], ...))
    for module in codec, value_checks:
        monkeypatch.setattr(module, "VALUE_ITEMS_MAX", 20)
    assert_paths_agree(kind, kind(flags=[True] * 19))
    with pytest.raises(UsageError, match="more than 20 items"):
        codec.encode_value(kind(flags=[True] * 20))


def test_a_skipped_validation_is_caught(monkeypatch):
    def mutated():
        kind = pydantic.create_model("Stock", count=(int, Field(gt=0)))
        return kind, kind(count=1).model_copy(update={"count": 0})

    assert_paths_agree(*mutated())
    monkeypatch.setattr(exact_types.pydantic_support, "checks_more_than_types", lambda _: False)
    with pytest.raises(AssertionError):
        assert_paths_agree(*mutated())


@pytest.mark.parametrize("is_model", [False, True])
def test_exact_values_take_few_calls(is_model):
    values = {"at": NOW, "level": Level.LOW, "id": UUID(int=1), "price": Decimal(1), "name": "a"}
    hints = {name: type(value) for name, value in values.items()}
    kind = type("Line", (BaseModel,) * is_model, {"__annotations__": hints, "__module__": __name__})
    kind = kind if is_model else dataclasses.dataclass(kind)
    lines = [kind(**values) for _ in range(500)]

    def count_calls():
        with cProfile.Profile() as profile:
            typed.check(lines, list[kind], "it")
            codec.encode_value(lines)
        return pstats.Stats(profile).total_calls

    with general_path():
        general_calls = count_calls()
    assert count_calls() < general_calls / 8
    assert read_back(list[kind], lines) == lines


class Point(NamedTuple):
    x: float
    label: str = ""


@dataclasses.dataclass
class Trip:
    start: tuple[float, float]


@pytest.mark.parametrize("item", [Point(0.5, "a"), Trip((0.5, 1.5))], ids=["named", "in a field"])
def test_tuples_of_fixed_length_take_few_calls(item):
    items, kind = [item] * 500, list[type(item)]

    def count_calls():
        with cProfile.Profile() as profile:
            typed.check(items, kind, "it")
            codec.encode_value(items)
        return pstats.Stats(profile).total_calls

    with general_path():
        general_calls = count_calls()
    assert count_calls() < general_calls / 8
    assert read_back(kind, items) == items


@pytest.mark.parametrize("plain", [[1], [0.5, "a"], [], [0.5, "a", 1], ["a"], {"x": 0.5}, None])
def test_both_paths_read_a_named_tuple_alike(plain):
    assert_paths_agree(Point, plain)


def test_a_named_tuple_is_stored_in_the_order_of_its_own_iterator():
    class Swapped(NamedTuple):
        x: int
        y: int

        def __iter__(self):
            return iter((self.y, self.x))

    assert codec.encode_value(Swapped(1, 2)) == codec.encode_value((2, 1))


@pytest.mark.parametrize("kind", [Any, dict[str, int]])
def test_a_dict_in_a_named_tuple_is_not_sorted(kind):
    row = named_tuple(kind)({"b": 1, "a": 2}, 1)
    assert codec.encode_value(row) == codec.encode_value(tuple(row))


class Stock(BaseModel):
    count: int = Field(gt=0)


class Shelf(BaseModel):
    cls: str
    stocks: list[Stock]


def test_constrained_models_take_no_calls_for_each_item():
    shelf = Shelf(cls="tea", stocks=[Stock(count=1) for _ in range(2000)])
    codec.encode_value(shelf)
    with cProfile.Profile() as profile:
        codec.encode_value(shelf)
    python_calls = (row.callcount for row in profile.getstats() if not isinstance(row.code, str))
    assert sum(python_calls) < 200


@pytest.mark.parametrize("count", [1, 0])
def test_the_rules_of_a_nested_model_are_checked(count):
    shelf = Shelf(cls="tea", stocks=[Stock(count=1)])
    shelf.stocks[0].count = count
    room = dataclasses.make_dataclass("Room", [("shelf", Shelf)])
    assert_paths_agree(Shelf, shelf)
    assert_paths_agree(room, room(shelf))


@pytest.mark.parametrize("extra", [{"a": 1}, {"b": 1, "a": 1}], ids=["sorted", "reordered"])
@pytest.mark.parametrize("in_dataclass", [False, True])
def test_a_nested_validator_runs_once(extra, in_dataclass):
    seen = []
    field = Annotated[int, AfterValidator(lambda item: seen.append(item) or item)]
    inner = pydantic.create_model("Inner", item=(field, ...))
    hints = {"inner": inner, "zone": dict[str, int]}
    outer = pydantic.create_model("Outer", __config__={"strict": False}, **hints)
    outer = dataclasses.make_dataclass("Outer", hints.items()) if in_dataclass else outer
    value = outer(inner=inner(item=1), zone=extra)
    seen.clear()
    codec.encode_value(value)
    assert seen == [1]


def test_a_field_whose_value_is_on_the_class_is_stored():
    @dataclasses.dataclass
    class Tagged:
        kind: str = dataclasses.field(init=False, default="order")

    assert codec.decode_value(codec.encode_value(Tagged())) == {"kind": "order"}


@pytest.mark.parametrize("item_type", [int, int | list[int]], ids=["exact", "general"])
def test_a_checked_model_is_read_back_once(item_type):
    seen = []
    field = Annotated[item_type, AfterValidator(lambda item: seen.append(item) or item)]
    kind = pydantic.create_model("Counted", item=(field, ...))
    models = [kind(item=1)]
    seen.clear()
    typed.check(models, list[kind], "it")
    codec.encode_value(models)
    assert seen == [1]
