"""Calls into Pydantic, which is imported only when a program uses its types. It needs 2.14."""

import dataclasses
import sys
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from typing import Any, Final

from quorate.core.values.typed.type_hints import call_signature
from quorate.core.values.value_checks import (
    is_model,
)

_DUMP_OPTIONS: Final[tuple[dict[str, Any], ...]] = tuple(
    {"mode": mode, "by_alias": by_alias, "exclude_unset": unset, "round_trip": True}
    for unset in (False, True)
    for mode in ("python", "json")
    for by_alias in (False, True)
)
"""JSON mode covers paths, addresses and the like. `exclude_unset` covers defaults that validation
would change."""
_COMPUTED: Final = object()
_METHODS: Final = ("__init__", "model_dump", "model_validate", "__get_pydantic_core_schema__")
_DUMP_KEYS: Final = [
    "computed_fields",
    "post_init",
    "root_model",
    "serialization",
    "serialization_exclude",
    "serialization_exclude_if",
    "serialize_by_alias",
]
"""The keys of a core schema by which a dump may differ from the fields."""


@lru_cache(maxsize=1024)
def _adapter(kind: Any) -> Any:
    from pydantic import TypeAdapter

    return TypeAdapter[Any](kind)


@lru_cache(maxsize=1024)
def _by_name(kind: Any) -> dict[str, bool]:
    """The options that accept field names as well as aliases, unless an override lacks them."""
    is_overridden = is_model(kind) and kind.model_validate.__module__ != "pydantic.main"
    if is_overridden and "by_name" not in call_signature(kind.model_validate).parameters:
        return {}
    return {"by_name": True, "by_alias": True}


def dumps_its_fields(kind: Any) -> bool:
    """Whether a model holds only its fields, and `model_dump()` returns them as they are."""
    bases = (base for base in kind.__mro__[:-1] if base.__module__ != "pydantic.main")
    is_custom = any(name in vars(base) for base in bases for name in _METHODS)
    is_open = kind.model_config.get("extra") == "allow"
    return not (is_custom or is_open or any(_schema_values(kind, _DUMP_KEYS)))


def _schema_values(kind: Any, keys: list[str]) -> list[Any]:
    """Return what these keys hold, or None, in every part of a type's core schema."""

    def values(schema: Any) -> Iterator[object]:
        if schema.__class__ is dict:
            yield from map(schema.get, keys)
            schema = list(schema.values())
        for part in schema if schema.__class__ in (list, tuple) else ():
            yield from values(part)

    return list(values(dict(_adapter(kind).core_schema)))


@lru_cache(maxsize=1024)
def time_types(kind: Any) -> frozenset[str]:
    """Return which of "time" and "datetime" occur anywhere in a type."""
    occurring = _schema_values(kind, ["type"])
    return frozenset(name for name in ("time", "datetime") if name in occurring)


def checks_more_than_types(kind: Any) -> bool:
    """Whether validation may refuse or change a model whose parts have their exact types."""
    classes = _schema_values(kind, ["cls"])  # a field can have that name too
    return any(_has_rules(cls) for cls in classes if hasattr(cls, "__pydantic_decorators__"))


def _has_rules(kind: Any) -> bool:
    hooks = kind.__pydantic_decorators__
    has_hooks = any(getattr(hooks, field.name) for field in dataclasses.fields(hooks))
    has_rules = any(item.metadata or item.validation_alias for item in kind.model_fields.values())
    return has_hooks or has_rules or not kind.model_config.keys() <= {"extra", "frozen", "title"}


def has_defaults(kind: Any) -> bool:
    """Whether a model can have fields that were not set."""
    return not all(field.is_required() for field in kind.model_fields.values())


def serialisers(value: Any) -> Iterator[Callable[[], object]]:
    """Yield the ways in which Pydantic can serialise a value, the preferred one first."""
    kind = value.__class__
    if not is_model(kind):
        yield lambda: _adapter(kind).dump_python(value, mode="json", warnings=False)
        return
    yield value.model_dump  # the form that readers without the class expect
    yield lambda: _dump_without_changed_defaults(value)
    for options in _DUMP_OPTIONS:
        dump = partial(value.model_dump, warnings=False, **options)
        if _has_json_fields(kind):  # no mark fits into their strings, so omit what was not set
            yield lambda dump=dump: _with_strings_of(dump(exclude_unset=True), dump())
        yield dump


@lru_cache(maxsize=1024)
def _has_json_fields(kind: Any) -> bool:
    return "json" in _schema_values(kind, ["type"])


def _with_strings_of(short: Any, full: Any) -> Any:
    """Return a dump with the strings that a shorter dump of the same model has in their places."""
    kind: Any = full.__class__
    if kind is not short.__class__:
        return full
    if kind is dict:
        return {key: _with_strings_of(short.get(key), part) for key, part in full.items()}
    if kind in (list, tuple):
        parts = list(map(_with_strings_of, short, full, strict=True))
        return parts if kind is list else tuple(parts)
    return short if kind is str else full


def json_serialisers() -> Iterator[Callable[[Any], Any]]:
    """Yield the ways in which Pydantic can serialise a part of a model's JSON form."""
    for options in _DUMP_OPTIONS if "pydantic" in sys.modules else ():
        if options["mode"] == "json":
            yield partial(_adapter(Any).dump_python, warnings=False, fallback=str, **options)


def _dump_without_changed_defaults(model: Any) -> object:
    """Omit only the defaults that validation would change, such as a member of an enum under
    `use_enum_values`. Readers without the class still get all other fields."""
    back = validate(model.__class__, model.model_dump(warnings=False))
    return model.model_dump(exclude=_changed_defaults(model, back), warnings=False)


def _changed_defaults(given: Any, back: Any) -> dict[Any, Any]:
    """Return the paths of the defaults that validation changes, for Pydantic's `exclude=`."""
    kind: Any = given.__class__
    if is_model(kind):
        ours, theirs, explicit = given.__dict__, back.__dict__, given.model_fields_set
    elif kind in (list, tuple):
        explicit = range(len(given))
        ours, theirs = {at: given[at] for at in explicit}, back
    elif kind is dict:
        ours, theirs, explicit = given, back, given
    else:
        return {}
    return {
        key: _changed_defaults(item, theirs[key]) if key in explicit else True
        for key, item in ours.items()
        if item != theirs[key]
    }


def validate(kind: Any, plain: object, *, lax: bool = False) -> Any:
    """Validate a plain value as `kind`. `lax` overrides strict mode. Raises what Pydantic does."""
    options: dict[str, bool] = {**_by_name(kind), "strict": False} if lax else _by_name(kind)
    if is_model(kind):
        return kind.model_validate(_as_input(kind, plain), **options)
    return _adapter(kind).validate_python(plain, **options)


def _as_input(kind: Any, plain: Any) -> Any:
    """Undo what `model_dump()` does for output only: computed fields and serialisation aliases."""
    renamed = _output_keys(kind)
    if not renamed or plain.__class__ is not dict:
        return plain
    pairs = ((renamed.get(key, key), value) for key, value in plain.items())
    return {key: value for key, value in pairs if key is not _COMPUTED}


@lru_cache(maxsize=1024)
def _output_keys(kind: Any) -> dict[str, object]:
    keys: dict[str, object] = {}
    if kind.model_config.get("extra") in ("allow", "forbid"):
        keys |= dict.fromkeys(kind.model_computed_fields, _COMPUTED)
    if kind.model_config.get("serialize_by_alias"):
        keys |= {one.serialization_alias: name for name, one in kind.model_fields.items()}
    accepted = input_keys(kind)
    return {key: name for key, name in keys.items() if key and key not in accepted}


def input_keys(kind: Any) -> dict[object, str]:
    """Return the field for each key that a model reads: its name, or one of its aliases."""
    keys: dict[object, str] = {name: name for name in kind.model_fields}
    for name, field in kind.model_fields.items():
        for alias in getattr(field.validation_alias, "choices", [field.validation_alias or name]):
            keys[getattr(alias, "path", [alias])[0]] = name
    return keys


def without_defaults(kind: Any, plain: Any) -> Any:
    """Omit the fields that are None by default, because `name: str = None` fails validation."""
    if not is_model(kind) or plain.__class__ is not dict:
        return plain
    omitted = {name for name, one in kind.model_fields.items() if one.default is None}
    return {key: value for key, value in plain.items() if value is not None or key not in omitted}


def origin(kind: type[Any]) -> type[Any]:
    """Return `Box` for the model `Box[int]`, and any other class unchanged."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def is_unparametrised(kind: type[Any]) -> bool:
    """Whether `kind` is a generic model whose type variables are still open."""
    return bool(getattr(kind, "__pydantic_generic_metadata__", {}).get("parameters"))


def state_of(model: Any) -> dict[str, object]:
    """Return everything that Pydantic compares: fields, extra fields and private attributes."""
    held: dict[str, object] = model.__dict__
    fields = {name: held[name] for name in model.__pydantic_fields__ if name in held}
    return {**(model.__pydantic_extra__ or {}), **(model.__pydantic_private__ or {}), **fields}
