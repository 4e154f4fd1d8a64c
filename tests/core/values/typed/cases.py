"""Values with their annotations: those that must arrive equal, and those that must be refused."""

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Literal

from pydantic import HttpUrl, SecretStr

from tests.core.values.typed import kinds as k

CARD, ACCOUNT = k.Card("1234"), k.Account("CH93", frozenset("ba"))
TRANSFER = k.Transfer(maxCents=500, dryRun=True)
URL = HttpUrl("https://example.com/a?b=1")

EQUAL = {
    "alias generator": (TRANSFER, k.Transfer),
    "aliases": (k.Aliased(A=1, inB=2, deep=[3], d2=4), k.Aliased),
    "swapped aliases": (k.Swapped(a=1, b=2), k.Swapped),
    "serialised by alias": (k.ByAlias(a=1), k.ByAlias),
    "wrap validator": (k.Wrapped(maxCents=5), k.Wrapped),
    "idempotent validator": (k.Trimmed(name=" a "), k.Trimmed),
    "serialiser": (k.Joined(parts=["a", "b"]), k.Joined),
    "computed field": (k.Square(side=2), k.Square),
    "computed field, no extras": (k.ClosedSquare(side=2), k.ClosedSquare),
    "extra field": (k.OpenSquare(side=2, note="x"), k.OpenSquare),
    "excluded default": (k.Excluded(), k.Excluded),
    "private default": (k.Private(), k.Private),
    "strict": (k.Strict(pair=(1, 2), tags={"a"}, wait=timedelta(hours=1)), k.Strict),
    "url": (k.Site(url=URL, seen=datetime(2026, 1, 1, tzinfo=UTC)), k.Site),
    "path": (k.Site(url=URL, path="a/b", address="10.0.0.1", seen="2026-01-01T00:00"), k.Site),
    "bare url": (URL, HttpUrl),
    "unvalidated default": (k.LooseDefault(), k.LooseDefault),
    "invalid default": (k.NoneDefault(), k.NoneDefault),
    "revealed secret": (k.OpenLogin(password="hunter2"), k.OpenLogin),
    "json field": (k.Raw(numbers="[1]"), k.Raw),
    "root model": (k.Transfers([TRANSFER]), k.Transfers),
    "pydantic dataclass": (k.Checked(n=2, maxCents=3), k.Checked),
    "generic model": (k.Page[k.Transfer](items=[TRANSFER]), k.Page[k.Transfer]),
    "open generic model": (k.Page(items=[TRANSFER]), k.Page[k.Transfer]),
    "dataclass in model": (k.Home(pet=k.Dog(), card=CARD, transfer=TRANSFER), k.Home),
    "model in dataclass": (k.Batch({"a": TRANSFER}, URL), k.Batch),
    "union": (ACCOUNT, k.Card | k.Account),
    "union of models": (k.Square(side=1), k.Transfer | k.Square | None),
    "union with subclass": (k.GoldCard("1", 2), k.Card | k.GoldCard),
    "union with base": (CARD, k.GoldCard | k.Card),
    "union of lists": ([ACCOUNT], list[k.Card] | list[k.Account]),
    "union in dataclass": (k.Wallet(ACCOUNT, ["a"]), k.Wallet),
    "discriminated": ([k.Dog(name="a"), k.Cat(name="a")], list[k.Pet]),
    "recursive union": (k.Multiply(k.Add(1, 2), 3), k.Expression),
    "generic": (k.Box(CARD, [k.Box(CARD)]), k.Box[k.Card]),
    "generic base": (k.CardBox(CARD, label="a"), k.CardBox),
    "annotated": (CARD, Annotated[k.Card, ["unhashable"]]),
    "typed dict": ({"card": CARD, "tip": Decimal(1), "undeclared": 1}, k.Payment),
    "typed dict, short": ({"card": CARD}, k.Payment),
    "named tuple": (k.Point(1, k.Colour.BLUE), k.Point),
    "enum": (k.Colour.BLUE, k.Colour),
    "enum of tuples": ([k.Corner.ORIGIN, k.Corner.NOWHERE], list[k.Corner]),
    "flags": (k.Access.READ | k.Access.WRITE, k.Access),
    "set of enums": (set(k.Colour), set[k.Colour]),
    "set of dataclasses": ({CARD, k.Card("2")}, set[k.Card]),
    "literal": (k.Colour.RED, Literal[k.Colour.RED, 3]),
    "new type": (CARD, k.CardId),
    "type alias": ((CARD, CARD), k.Pair[k.Card]),
    "keys": ({(1, k.Colour.RED): CARD}, Mapping[tuple[int, k.Colour], k.Card]),
    "abstract": ([OrderedDict(a=CARD)], Iterable[OrderedDict[str, k.Card]]),
    "times": ((time(1, 2), timedelta(days=-1, microseconds=1)), tuple[time, timedelta]),
    "derived field": (k.Ticket(), k.Ticket),
    "init-only field": (k.Scaled(2, 3), k.Scaled),
}

NEVER_ENCODED = {
    "validator that is not idempotent": (k.Doubled(n=1), r"\$\.n would come back"),
    "__post_init__ that is not idempotent": (k.Taxed(1), r"\$\.cents would come back"),
    "lossy serialiser": (k.Rounded(x=1.5), r"\$\.x would come back"),
    "excluded field": (k.Excluded(hidden=1), r"\$\.hidden would come back"),
    "private attribute": (k.Private().seen(1), r"\$\._seen would come back"),
    "secret": (k.Login(password="hunter2"), "get_secret_value"),
    "bare secret": (SecretStr("hunter2"), "get_secret_value"),
    "subclass in model": (k.Home(transfer=k.UrgentTransfer(dueS=1)), "is a UrgentTransfer"),
    "subclass in dataclass": (k.Wallet(k.GoldCard("1")), r"\$\.means is a GoldCard"),
    "same fields in model": (k.Home(card=k.Voucher("1")), r"\$\.card is a Voucher"),
    "Any in model": (k.Home(more=CARD), r"\$\.more is a Card"),
    "nested": ([{"a": k.Box(k.Doubled(n=1))}], r"\$\.n would come back"),
}

REFUSED = {
    "same fields": (k.Voucher("1"), k.Card | k.Voucher, "fits several members"),
    "subclass": ([k.GoldCard("1", 2)], list[k.Card], r"\$\[0\] is a GoldCard"),
    "subclass of model": (k.UrgentTransfer(dueS=1), k.Transfer, "is a UrgentTransfer"),
    "other class": (k.Voucher("1"), k.Card, "is a Voucher"),
    "enum or string": (k.Colour.RED, k.Colour | str, "is a Colour|several"),
    "dataclass or dict": (CARD, k.Card | dict, "is a Card|several"),
    "open generic": (k.Box(CARD), k.Box, r"\$\.item is a Card"),
    "Any in dataclass": (k.Wallet(more={1}), k.Wallet, r"\$\.more is a set"),
    "wrong field": (k.Card(1234), k.Card, r"\$\.last4"),
    "strict input": ({"n": "1"}, k.Strict, "valid integer"),
}
