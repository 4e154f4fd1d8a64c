"""The classes that the tests send. They use only what the release c28c9a2 can import."""

from __future__ import annotations  # as programs may, so that string annotations are tested

import enum
import itertools
from collections.abc import Sequence
from dataclasses import InitVar, dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypeAliasType,
    TypeVar,
)

import pydantic
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field, HttpUrl, SecretStr
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

T = TypeVar("T")


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Corner(enum.Enum):
    ORIGIN = (0, 0)
    NOWHERE = None


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    colour: Colour = Colour.RED


@dataclass(frozen=True)
class Card:
    last4: str


@dataclass(frozen=True)
class Voucher:
    """Has the same fields as `Card`."""

    last4: str


@dataclass(frozen=True)
class GoldCard(Card):
    points: int = 0


@dataclass(frozen=True, slots=True)
class Account:
    iban: str
    tags: frozenset[str] = frozenset()


@dataclass
class Wallet:
    means: Card | Account | None = None
    notes: Sequence[str] = ()
    more: Any = None


@dataclass
class Box(Generic[T]):  # noqa: UP046
    item: T
    rest: list[Box[T]] = field(default_factory=list)


@dataclass
class CardBox(Box[Card]):
    label: str = ""


@dataclass
class Add:
    left: Expression
    right: Expression
    op: Literal["add"] = "add"


@dataclass
class Multiply:
    left: Expression
    right: Expression
    op: Literal["multiply"] = "multiply"


Expression = Add | Multiply | int
NUMBERS = itertools.count()


@dataclass
class Ticket:
    number: int = field(init=False)

    def __post_init__(self):
        self.number = next(NUMBERS)


@dataclass
class Taxed:
    cents: int

    def __post_init__(self):
        self.cents *= 2


@dataclass
class Scaled:
    size: int
    factor: InitVar[int] = 1

    def __post_init__(self, factor):
        self.size *= factor


class Payment(TypedDict):
    card: Card
    tip: NotRequired[Decimal]


CardId = NewType("CardId", Card)
Pair = TypeAliasType("Pair", tuple[T, T], type_params=(T,))


class Transfer(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel)
    max_cents: int = 0
    dry_run: bool = False


class UrgentTransfer(Transfer):
    due_s: int = 0


class Aliased(BaseModel):
    a: int = Field(0, alias="A")
    b: int = Field(0, validation_alias="inB", serialization_alias="outB")
    c: int = Field(0, validation_alias=AliasPath("deep", 0))
    d: int = Field(0, validation_alias=AliasChoices("d1", "d2"))


class Swapped(BaseModel):
    a: int = Field(alias="b")
    b: int = Field(alias="a")


class ByAlias(BaseModel):
    model_config = ConfigDict(serialize_by_alias=True)
    a: int = Field(0, serialization_alias="outA")


class Wrapped(BaseModel):
    max_cents: int = Field(0, alias="maxCents")

    @pydantic.model_validator(mode="wrap")
    @classmethod
    def _around(cls, value, handler):
        return handler(value)


class Trimmed(BaseModel):
    name: Annotated[str, pydantic.AfterValidator(str.strip)]


class Doubled(BaseModel):
    n: Annotated[int, pydantic.AfterValidator(lambda n: n * 2)]


class Joined(BaseModel):
    parts: Annotated[
        list[str],
        pydantic.PlainSerializer(",".join),
        pydantic.BeforeValidator(lambda v: v.split(",") if isinstance(v, str) else v),
    ]


class Rounded(BaseModel):
    x: Annotated[float, pydantic.PlainSerializer(round)]


class Square(BaseModel):
    side: int

    @pydantic.computed_field
    @property
    def area(self) -> int:
        return self.side**2


class ClosedSquare(Square):
    model_config = ConfigDict(extra="forbid")


class OpenSquare(Square):
    model_config = ConfigDict(extra="allow")


class Excluded(BaseModel):
    hidden: int = Field(0, exclude=True)


class Private(BaseModel):
    _seen: int = 0

    def seen(self, times):
        self._seen = times
        return self


class Strict(BaseModel):
    model_config = ConfigDict(strict=True)
    n: int = 0
    pair: tuple[int, int] = (0, 0)
    colour: Colour = Colour.RED
    tags: set[str] = set()
    wait: timedelta = timedelta(0)


class Site(BaseModel):
    url: HttpUrl
    path: Path | None = None
    address: IPv4Address | None = None
    seen: datetime | None = None


class LooseDefault(BaseModel):
    url: HttpUrl = "http://example.com"


class Paint(BaseModel):
    model_config = ConfigDict(use_enum_values=True)
    colour: Colour = Colour.RED
    litres: int = 1


class Shed(BaseModel):
    paints: list[Paint]
    locked: bool = True


class NoneDefault(BaseModel):
    name: str = None


class Login(BaseModel):
    password: SecretStr


class OpenLogin(BaseModel):
    password: Annotated[SecretStr, pydantic.PlainSerializer(lambda s: s.get_secret_value())]


class Raw(BaseModel):
    numbers: pydantic.Json[list[int]]


class Transfers(pydantic.RootModel[list[Transfer]]):
    pass


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    name: str = ""


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"
    name: str = ""


Pet = Annotated[Cat | Dog, Field(discriminator="kind")]


class Page(BaseModel, Generic[T]):  # noqa: UP046
    items: list[T]


class Home(BaseModel):
    pet: Pet | None = None
    card: Card | Voucher | None = None
    transfer: Transfer | None = None
    more: Any = None


@dataclass
class Batch:
    transfers: dict[str, Transfer]
    url: HttpUrl | None = None


@pydantic.dataclasses.dataclass
class Checked:
    n: Annotated[int, pydantic.AfterValidator(lambda n: n * 2)]
    max_cents: int = Field(0, alias="maxCents")
