"""A `datetime` or a `time` keeps its named zone, in a form that any CBOR decoder can read."""

from dataclasses import dataclass
from datetime import datetime, time, timedelta
from zoneinfo import ZoneInfo

import cbor2  # tidy-ok: a decoder that knows nothing of named zones
import msgspec  # tidy-ok: as above
import pydantic
import pytest

from quorate.core.values import codec, typed
from quorate.core.values.typed import zones

PARIS = ZoneInfo("Europe/Paris")
NOON = datetime(2026, 3, 28, 12, 0, 0, 250, tzinfo=PARIS)
OPENS = time(9, tzinfo=PARIS)


@dataclass
class Shop:
    founded: datetime
    opens: list[time]


class Model(pydantic.BaseModel):
    founded: datetime
    opens: list[time]
    site: pydantic.HttpUrl


def stored(value, kind=None):
    plain = codec.decode_value(codec.encode_value(value))
    return plain if kind is None else typed.read(plain, kind, "the value")


@pytest.mark.parametrize(
    "value",
    [
        NOON,
        datetime(2026, 10, 25, 2, 30, tzinfo=PARIS),
        datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=PARIS),  # the repeated hour
        datetime(2026, 3, 29, 2, 30, tzinfo=PARIS),  # the skipped hour
        datetime(1890, 1, 1, tzinfo=PARIS),  # its offset has seconds
        datetime(2026, 1, 1, tzinfo=ZoneInfo("America/Argentina/Buenos_Aires")),
        datetime(2026, 1, 1, tzinfo=ZoneInfo("UTC")),
    ],
)
def test_a_datetime_keeps_its_zone_and_a_plain_decoder_reads_its_instant(value):
    [(key, [item])] = stored({value: [value]}).items()
    assert repr(key) == repr(item) == repr(value)
    if not value.utcoffset() % timedelta(minutes=1):
        assert cbor2.loads(codec.encode_value(value)).isoformat() == value.isoformat()


@pytest.mark.parametrize(
    "value", [Shop(NOON, [OPENS]), Model(founded=NOON, opens=[OPENS], site="https://a.example")]
)
def test_the_fields_of_an_object_keep_their_zones(value):
    read = stored(value, type(value))
    assert read == value and read.founded.tzinfo is read.opens[0].tzinfo is PARIS


def test_a_time_keeps_its_zone_and_plain_parsers_ignore_it():
    assert stored(OPENS, time).tzinfo is PARIS
    assert msgspec.convert(stored(OPENS), time) == time(9)
    assert pydantic.TypeAdapter(time).validate_python(stored(OPENS)) == time(9)


def test_a_host_without_the_zone_reads_the_offset(monkeypatch):
    monkeypatch.setattr(zones, "_zone", lambda _: None)
    assert stored(NOON).isoformat() == NOON.isoformat() and stored(NOON).tzinfo is not PARIS


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_day_later_is_the_same_local_time(monkeypatch, has_bug):
    if has_bug:
        monkeypatch.setattr(codec, "zone_name", lambda _: "")
    assert (stored(NOON) + timedelta(days=1) == NOON + timedelta(days=1)) != has_bug
