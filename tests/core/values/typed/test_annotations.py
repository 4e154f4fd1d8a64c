"""For every annotation, a value comes back equal or is refused."""

import dataclasses
import functools
import operator
from datetime import UTC
from typing import Annotated, Any, NamedTuple, NewType

import pydantic
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from typing_extensions import TypedDict

from quorate.core.errors import UsageError, WrongType
from quorate.core.values import codec, typed
from quorate.core.values.typed import deserialize, pydantic_support, serialize
from tests.core.values.typed import kinds as k
from tests.core.values.typed.cases import CARD, EQUAL, NEVER_ENCODED, REFUSED, TRANSFER

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")]


def sent(value):
    return codec.decode_value(codec.encode_value(value))


def as_argument(value, annotation):
    reader = typed.reader(annotation)
    if reader is None:
        return sent(value)
    reader.check(value)
    return reader(sent(value))


def through_a_typed_handle(value, annotation):
    typed.check(value, annotation, "it")
    return typed.read(sent(value), annotation, "it")


PATHS = pytest.mark.parametrize("path", [as_argument, through_a_typed_handle])


@PATHS
@pytest.mark.parametrize("name", EQUAL)
def test_the_value_comes_back_equal(path, name):
    value, annotation = EQUAL[name]
    back = path(value, annotation)
    assert back == value
    assert pydantic_support.origin(type(back)) is pydantic_support.origin(type(value))


@pytest.mark.parametrize("name", NEVER_ENCODED)
def test_a_value_that_its_own_class_would_change_is_not_encoded(name):
    value, why = NEVER_ENCODED[name]
    with pytest.raises(UsageError, match=why) as caught:
        codec.encode_value(value)
    assert "hunter2" not in str(caught.value)


@PATHS
@pytest.mark.parametrize("name", REFUSED)
def test_a_value_that_the_annotation_would_change_is_refused(path, name):
    value, annotation, why = REFUSED[name]
    with pytest.raises(ValueError, match=why):
        path(value, annotation)


@pytest.mark.parametrize(
    ("value", "annotation"),
    [(CARD, k.Card | k.Voucher), (k.Colour.RED, k.Colour | str), ({1}, set[int] | list[int])],
)
def test_a_read_never_guesses_between_members_of_a_union(value, annotation):
    with pytest.raises(WrongType, match="fits several members"):
        typed.read(sent(value), annotation, "it")


@pytest.mark.parametrize(
    ("value", "annotation", "expected"),
    [
        ({"maxCents": 500, "dryRun": True}, k.Transfer, TRANSFER),
        ({"max_cents": 500, "dry_run": True}, k.Transfer, TRANSFER),
        ({"maxCents": 500, "dryRun": True}, k.Square | k.Transfer, TRANSFER),
        ({"n": 2, "maxCents": 3}, k.Checked, k.Checked(n=2, maxCents=3)),
        ({"iban": "x"}, k.Card | k.Account, k.Account("x")),
        ({"last4": "1234", "removed": 1}, k.Card, CARD),
        ({"last4": "1234", "removed": 1}, k.Transfer | k.Card, CARD),
        ("red", k.Colour | str, "red"),
        ({"last4": "1"}, k.Card | dict, {"last4": "1"}),
        (k.Wallet(notes=("a",)), k.Wallet, k.Wallet(notes=("a",))),
        ((CARD, CARD), tuple[k.Card, Any], (CARD, {"last4": "1234"})),
    ],
)
def test_an_argument_becomes_what_the_annotation_names(value, annotation, expected):
    assert as_argument(value, annotation) == expected


def test_only_a_default_that_validation_would_change_is_omitted():
    shed = k.Shed(paints=[k.Paint(), k.Paint(colour="red")])
    paints = [{"litres": 1}, {"colour": "red", "litres": 1}]
    assert sent(shed) == {"paints": paints, "locked": True}
    assert typed.read(sent(shed), k.Shed, "it") == shed


def test_a_dict_beside_a_dataclass_keeps_its_order():
    assert list(sent([CARD, {"b": 1, "a": 2}])[1]) == ["b", "a"]


def test_nested_unions_are_read_in_linear_time(monkeypatch):
    value, reads, fields = "no number", [], deserialize._fields
    for _ in range(14):
        value = {"left": value, "right": 1, "op": "multiply"}
    monkeypatch.setattr(deserialize, "_fields", lambda *args: reads.append(1) or fields(*args))
    with pytest.raises(WrongType):
        typed.read(value, k.Expression, "it")
    assert len(reads) < 100


# --- generated annotations ------------------------------------------------------------------------


class Drawn(NamedTuple):
    annotation: Any
    values: st.SearchStrategy
    may_be_refused: bool = False


TEXTS = st.sampled_from(["", "red", " a ", "PT1S"])
NUMBERS = st.integers(-2, 2) | st.just(1 << 70)
LEAVES = [
    Drawn(int, NUMBERS),
    Drawn(str, TEXTS),
    Drawn(bytes, st.binary(max_size=2)),
    Drawn(float, st.floats(allow_nan=False)),
    Drawn(k.Decimal, st.decimals(-9, 9, places=2)),
    Drawn(k.datetime, st.datetimes(timezones=st.just(UTC))),
    Drawn(k.timedelta, st.timedeltas(k.timedelta(-9), k.timedelta(9))),
    Drawn(k.Colour, st.sampled_from(k.Colour)),
    Drawn(set[int], st.sets(NUMBERS, max_size=2)),
    Drawn(k.Point, st.builds(k.Point, NUMBERS)),
    Drawn(k.Card, st.builds(k.Card, TEXTS)),
    Drawn(k.Voucher, st.builds(k.Voucher, TEXTS)),
    Drawn(k.Transfer, st.builds(k.Transfer, maxCents=NUMBERS)),
    Drawn(k.Trimmed, st.builds(k.Trimmed, name=TEXTS)),
    Drawn(k.HttpUrl, st.just(k.HttpUrl("https://example.com"))),
    Drawn(k.Card, st.builds(k.GoldCard, TEXTS), True),
    Drawn(k.Doubled, st.builds(k.Doubled, n=NUMBERS), True),
    Drawn(k.Taxed, st.builds(k.Taxed, NUMBERS), True),
    Drawn(k.Excluded, st.builds(k.Excluded, hidden=NUMBERS), True),
    Drawn(k.Login, st.builds(k.Login, password=TEXTS), True),
]


def composed(how, first, second):
    (a, of_a, _), (b, of_b, _) = first, second
    risky = first.may_be_refused or second.may_be_refused
    if how in ("dataclass", "named tuple", "typed dict"):
        kind = {
            "dataclass": lambda: dataclasses.make_dataclass("Made", [("x", a), ("y", b)]),
            "named tuple": lambda: NamedTuple("Made", [("x", a), ("y", b)]),
            "typed dict": lambda: TypedDict("Made", {"x": a, "y": b}),
        }[how]()
        return Drawn(kind, st.builds(lambda x, y: kind(x=x, y=y), of_a, of_b), risky)
    if how in ("model", "strict model"):
        config = {"alias_generator": str.upper, "strict": how == "strict model"}
        kind = pydantic.create_model("Made", __config__=config, x=(a, ...), y=(b, ...))
        return Drawn(kind, st.builds(lambda x, y: kind.model_construct(x=x, y=y), of_a, of_b), True)
    return {
        "list": Drawn(list[a], st.lists(of_a, max_size=2), risky),
        "dict": Drawn(dict[str, a], st.dictionaries(TEXTS, of_a, max_size=2), risky),
        "tuple": Drawn(tuple[a, b], st.tuples(of_a, of_b), risky),
        "optional": Drawn(operator.or_(a, None), st.none() | of_a, risky),
        "union": Drawn(operator.or_(a, b), of_a | of_b, True),
        "generic": Drawn(k.Box[a], st.builds(k.Box, of_a, st.just([])), risky),
        "annotated": Drawn(Annotated[a, "note"], of_a, risky),
        "new type": Drawn(NewType("Made", a), of_a, risky),
    }[how]


SHAPES = st.sampled_from(
    [
        *("union", "dataclass", "model", "strict model", "named tuple", "typed dict", "list"),
        *("dict", "tuple", "optional", "generic", "annotated", "new type"),
    ]
)
ANNOTATIONS = st.recursive(
    st.sampled_from(LEAVES), lambda inner: st.builds(composed, SHAPES, inner, inner), max_leaves=6
)
SEEDED = functools.partial(
    settings, deadline=None, derandomize=True, database=None, suppress_health_check=HealthCheck
)


def tuples_as_lists(value):
    """The one documented change: a tuple where the annotation also allows a list."""
    if type(value) in (list, tuple):
        return [tuples_as_lists(one) for one in value]
    if type(value) is dict:
        return {key: tuples_as_lists(one) for key, one in value.items()}
    if dataclasses.is_dataclass(value) or isinstance(value, pydantic.BaseModel):
        return type(value), tuples_as_lists(dict(vars(value)))
    return (type(value), tuples_as_lists(list(value))) if isinstance(value, tuple) else value


def equal_or_refused(data):
    annotation, values, may_be_refused = data.draw(ANNOTATIONS)
    value = data.draw(values)
    paths = [as_argument, through_a_typed_handle]
    if type(value) is annotation and isinstance(value, pydantic.BaseModel):
        paths.append(lambda value, annotation: typed.read(sent(value), annotation, "it"))
    for path in paths:
        try:
            back = path(value, annotation)
        except ValueError:
            assert may_be_refused
        else:
            assert back == value or (
                may_be_refused and tuples_as_lists(back) == tuples_as_lists(value)
            )


@given(st.data())
@SEEDED(max_examples=300)
def test_a_generated_value_comes_back_equal_or_is_refused(data):
    equal_or_refused(data)


@pytest.mark.parametrize(
    ("module", "name", "bug"),
    [
        (serialize, "difference", lambda *_: None),
        (typed, "difference", lambda *_: None),
    ],
    ids=["models are not read back", "arguments are not read back"],
)
def test_the_property_finds_an_injected_bug(monkeypatch, module, name, bug):
    monkeypatch.setattr(module, name, bug)
    seeded = SEEDED(max_examples=500, phases=[Phase.generate], report_multiple_bugs=False)
    with pytest.raises(AssertionError):
        seeded(given(st.data())(equal_or_refused))()
