"""A host opens with values that the release accepted but could not read back. It returns those that
can be read, and skips the others.
"""

import datetime as dt
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import cbor2  # tidy-ok: writes as the released version did
import pytest

from quorate import Host, Unreadable
from quorate.consistency.crdt import values as crdt_values
from quorate.core.values import codec
from tests.core.values.any_value import comparable, nested
from tests.scenarios import run_real

READ = {
    "deep": nested(dt.datetime(2026, 1, 1, tzinfo=dt.UTC), 31),
    "long": Decimal("1" * 1300),
    "odd": dt.datetime(2026, 1, 1, tzinfo=dt.timezone(dt.timedelta(seconds=30))),
    "plain": 1,
}
LOST = {"longer": Decimal("7" * 30_000)}
VALUES = {**LOST, **READ}


def same(found: dict[str, Any]) -> None:
    assert found.keys() == VALUES.keys()
    for name, value in found.items():
        if name in LOST:
            assert isinstance(value, Unreadable)
        else:
            assert comparable(value) == comparable(VALUES[name])


async def write(folder: Path) -> None:
    async with Host.open(folder) as host:
        store = host.store("s", consistency="eventual")
        for name, value in VALUES.items():
            await host.kv.put(f"k/{name}", value)
            await store.put(name, value)
            await store.or_set("set").add(value)
            await store.or_map("map").put(name, value)
            await store.events("log").append(value)
            with suppress(codec.Malformed):  # a miss decodes what it has stored
                await host.cache("c").get_or_compute(name, lambda value=value: value, ttl=3600)


async def read(folder: Path) -> None:
    async with Host.open(folder) as host:
        same({one.key[2:]: one.value for one in await host.kv.range("k/")})
        seen: dict[str, Any] = {}
        async for event in host.kv.watch("k/", from_revision=1):
            seen[event.key[2:]] = event.value
            if event.key == "k/plain":
                break
        same(seen)
        store = host.store("s", consistency="eventual")
        same({name: (await store.get_entry(name)).value for name in VALUES})
        same(await store.or_map("map").value())
        events = await store.events("log").read()
        same({name: event.value for name, event in zip(VALUES, events, strict=True)})
        assert await store.events("log").rebuild(lambda count, _: count + 1, 0) == len(READ)
        for alone in (host.kv.get("k/longer"), store.get("longer")):
            with pytest.raises(Unreadable, match="longer"):
                await alone
        elements = await store.or_set("set").value()
        (lost,) = (one for one in elements if isinstance(one, Unreadable))
        await store.or_set("set").remove(lost)
        assert len(await store.or_set("set").value()) == len(elements) - 1 == len(READ)
        assert await host.cache("c").get("longer", "none") == "none"
        assert await host.cache("c").get_or_compute("longer", lambda: "anew") == "anew"
        assert await host.cache("c").get("longer") == "anew"


def test_values_that_the_released_version_could_not_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:  # it wrote whatever cbor2 writes
        for module in (codec, crdt_values):
            patch.setattr(module, "encode_value", lambda value, **_: cbor2.dumps(value))
        patch.setattr(crdt_values, "recode", cbor2.dumps)
        run_real(write(tmp_path))
    run_real(read(tmp_path))
