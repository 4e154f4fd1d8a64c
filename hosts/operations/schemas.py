"""Derives JSON Schemas (draft 2020-12) from the types of requests and responses.

A struct's name is the title of its schema, and so the name of a class in a generated client. A
request allows only its named fields. A response may gain more fields.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, Final, cast

import msgspec

from quorate.hosts.operations.operation import Operation

Schema = Mapping[str, Any]

DETAILS: Final[Mapping[object, Schema]] = {
    "integer": {"format": "int64"},
    "number": {"format": "double"},
}
"""What code generators need in addition to msgspec's schema of a type."""


@cache
def schema_of(hint: Any) -> Schema:
    """Return the schema of a type, with the schemas of its structs inlined."""
    (schema,), named = msgspec.json.schema_components([hint], ref_template="{name}")
    return _inlined(schema, named)


def _inlined(schema: Schema, named: Mapping[str, Schema]) -> Schema:
    found = {**named.get(schema.get("$ref", ""), {}), **schema}
    for key in ("$ref", "default"):
        found.pop(key, None)
    if "enum" in found:
        found |= {"type": "string", "enum": [word for word in found["enum"] if word]}
    if "properties" in found:
        found["properties"] = {k: _inlined(one, named) for k, one in found["properties"].items()}
    elif found.get("type") == "object":
        found.setdefault("additionalProperties", True)
    elif found.get("type") == "array":
        found.setdefault("items", {})
    if "anyOf" in found:
        found["anyOf"] = [_inlined(one, named) for one in found["anyOf"]]
    for key in ("items", "additionalProperties"):
        if isinstance(found.get(key), dict):
            found[key] = _inlined(cast("Schema", found[key]), named)
    return {**found, **DETAILS.get(found.get("type"), {})}


def body_of(operation: Operation) -> Schema | None:
    """Return the schema of an operation's request body, or None if it takes no body."""
    for field in operation.fields_in["whole body"].values():
        return schema_of(field.type)
    fields = operation.fields_in["body"].values()
    if not fields:
        return None
    return {
        "title": operation.request_type.__name__,
        "type": "object",
        "properties": {field.name: schema_of(field.type) for field in fields},
        "required": [field.name for field in fields if field.required],
        "additionalProperties": False,
    }
