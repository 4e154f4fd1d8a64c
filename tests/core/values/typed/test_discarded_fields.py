"""A read warns once about each field that it discards, and about nothing else."""

import asyncio
import enum
import re
import uuid
from dataclasses import dataclass
from typing import Annotated, Any, Generic, NamedTuple, TypeVar

import msgspec  # tidy-ok: programs may declare Structs
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, Field, RootModel
from typing_extensions import TypedDict

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values import typed
from quorate.core.values.typed import discarded_fields

T = TypeVar("T")
NEW = {"email": "ann@example.com", "phone": "secret"}


@pytest.fixture
def warned(caplog):
    """Return a function that lists the warnings so far as `Class.field`."""
    discarded_fields._examined.cache_clear()

    def warnings():
        assert "secret" not in caplog.text
        pairs = re.findall(r"discarded the field '(.*)', which the class \S*\.(\S+) ", caplog.text)
        return [f"{kind}.{name}" for name, kind in pairs]

    return warnings


class Model(BaseModel):
    email: str


@dataclass(frozen=True)
class Record:
    email: str


@pydantic.dataclasses.dataclass
class Validated:
    email: str


class Struct(msgspec.Struct):
    email: str


class Typed(TypedDict):
    email: str


class Box(BaseModel, Generic[T]):  # noqa: UP046
    item: T = Field(alias="Item")


@dataclass
class Crate(Generic[T]):  # noqa: UP046
    item: T


class Pair(NamedTuple, Generic[T]):  # noqa: UP046
    number: int
    item: T


class Colour(enum.Enum):
    RED = "red"


class Other(BaseModel):
    city: str = ""


SHAPES = {
    "alone": (lambda kind: kind, NEW),
    "optional": (lambda kind: kind | None, NEW),
    "list": (lambda kind: list[kind], [{"email": ""}, NEW, NEW]),
    "dict": (lambda kind: dict[str, list[kind]], {"ann": [NEW]}),
    "enum keys": (lambda kind: dict[Colour, kind], {"red": NEW}),
    "named tuple": (lambda kind: Pair[kind], [1, NEW]),
    "dataclass": (lambda kind: Crate[kind], {"item": NEW}),
    "union": (lambda kind: Other | kind | int, NEW),
}


@pytest.mark.parametrize("kind", [Model, Record, Validated, Struct])
@pytest.mark.parametrize("shape", SHAPES)
def test_a_discarded_field_is_logged_once(kind, shape, warned):
    annotation, plain = SHAPES[shape]
    if (kind, shape) == (Struct, "union"):
        annotation = lambda kind: kind | int  # noqa: E731
    for _ in range(2):
        typed.read(plain, annotation(kind), "it")
    assert warned() == [f"{kind.__name__}.phone"]


class Outer(msgspec.Struct, rename="camel"):
    all_items: list[Struct]
    contact: Typed | None = None


class Identified(BaseModel):
    uid: uuid.UUID = Field(default_factory=uuid.uuid4)


class Migrating(BaseModel):
    nickname: str | None = None

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, data):
        return {**data, "nickname": data["nick"]} if "nick" in data else data


@pytest.mark.parametrize(
    ("annotation", "plain", "expected"),
    [
        (Box[Model], {"Item": NEW}, "Model.phone"),
        (Box[list[Record]], {"item": [NEW]}, "Record.phone"),
        (Box[Typed], {"item": NEW}, "Box[Typed].item.phone"),
        (RootModel[list[Model]], [NEW], "Model.phone"),
        (frozenset[Record], [NEW], "Record.phone"),
        (Outer, {"allItems": [NEW]}, "Struct.phone"),
        (Outer, {"allItems": [], "contact": NEW}, "Outer.contact.phone"),
        (Identified, {"id": "secret"}, "Identified.id"),
        (Migrating, {"nick": "ann", "phone": None}, "Migrating.phone"),
    ],
)
def test_a_field_that_a_library_discards_is_logged(annotation, plain, expected, warned):
    typed.read(plain, annotation, "it")
    assert warned() == [expected]


class Aliased(BaseModel):
    email: str = Field(validation_alias=AliasChoices("mail", AliasPath("contact", "address")))
    name: str = Field("", serialization_alias="Name")


@pydantic.dataclasses.dataclass
class AliasedRecord:
    email: str = Field(alias="mail")


class Computed(Identified):
    @pydantic.computed_field
    def label(self) -> str:
        return "label"


class Open(Identified, extra="allow"):
    pass


class Tagged(msgspec.Struct, tag=True):
    email: str


class MigratingWithId(Migrating, Identified):
    pass


class Popping(BaseModel):
    @pydantic.model_validator(mode="before")
    @classmethod
    def drop(cls, data):
        data.pop("phone", None)
        return data


def rename_mail(data):
    return {"email": data["mail"]}


@pytest.mark.parametrize(
    ("annotation", "plain"),
    [
        (Aliased, {"mail": "a"}),
        (Aliased, {"contact": {"address": "a"}}),
        (AliasedRecord, {"mail": "a"}),
        (Box[Computed], {"item": {"label": "label"}}),
        (Open, NEW),
        (Tagged, {"type": "Tagged", "email": "a"}),
        (Migrating, {"nick": "ann"}),
        (Migrating, {"nick": None}),
        (MigratingWithId, {"nick": "ann"}),
        (Popping, {"phone": "1"}),
        (Box[Annotated[Model, pydantic.BeforeValidator(rename_mail)]], {"item": {"mail": "a"}}),
        (Box[dict[int, Any]], {"item": {"1": NEW}}),
        (Crate[Typed], {"item": NEW}),
        (Crate[Any], {"item": NEW}),
        (Other | Model, {"email": "a"}),
        (Other, {}),
    ],
)
def test_a_field_that_is_kept_or_used_is_not_logged(annotation, plain, warned):
    typed.read(plain, annotation, "it")
    assert warned() == []


def test_a_check_and_an_instance_of_a_subclass_discard_nothing(warned):
    class Subclass(Model):
        phone: str

    typed.check(NEW, Model, "it")
    assert typed.reader(Model).again(Subclass(**NEW)).phone == "secret"
    assert warned() == []


def test_unknown_fields_take_bounded_memory(warned):
    typed.read({f"{number} {'x' * 1000}": 1 for number in range(1000)}, Other, "it")
    assert len(warned()) == len(discarded_fields._examined(Other)) == 100
    assert max(map(len, discarded_fields._examined(Other))) == 100
    typed.read(NEW, Model, "it")
    assert warned()[-1] == "Model.phone"


def newer(name):
    return {"email": "a", name: 1}


class Customer(quorate.Agent):
    async def save(self, profile: Model) -> Model:
        await self.state.put("profile", newer("state"))
        await self.state.get("profile", type=Model)
        return newer("result")

    @quorate.durable
    async def sign_up(self) -> None:
        def load() -> Model:
            return newer("step")

        await quorate.step("load", load)
        await quorate.receive("profile", type=Model)


async def test_each_feature_logs_what_it_discards(warned):
    async def handle(profile: Model) -> None:
        pass

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        customer = host.agents.get(Customer, "customer")
        await customer.save(newer("argument"))
        run = await host.runs.start(customer.sign_up())
        await run.send("profile", newer("message"))
        await run
        await host.kv.put("profile", newer("kv"))
        await host.kv.get("profile", type=Model)
        job = await host.queue("profiles").put(newer("job"))
        working = asyncio.create_task(host.queue("profiles").work(handle))
        await job
        working.cancel()
    names = ("argument", "state", "result", "step", "message", "kv", "job")
    assert warned() == [f"Model.{name}" for name in names]


def test_the_documented_order_of_a_rename_keeps_the_value(warned):
    both = Field("", validation_alias=AliasChoices("old", "new"))
    original = pydantic.create_model("Original", old=(str, ""))
    first = pydantic.create_model("First", old=(str, both))
    second = pydantic.create_model("Second", new=(str, both))
    plain = {"old": "value"}
    for kind in (original, first, original, first, second, first, second):
        plain = typed.as_plain(typed.read(plain, kind, "it"))
    assert (plain, warned()) == ({"new": "value"}, [])
