"""Checks edited arguments against a tool's JSON schema, so that `approve` can refuse them at once.

It knows only the common keywords and accepts what it does not know. The tool's own validation still
follows before the tool runs.
"""

import operator
from typing import Any, Final

from quorate.core.values.value_checks import JSON_TYPES

_BOUNDS: Final[dict[str, tuple[Any, str]]] = {
    "minimum": (operator.ge, "at least"),
    "maximum": (operator.le, "at most"),
    "exclusiveMinimum": (operator.gt, "above"),
    "exclusiveMaximum": (operator.lt, "below"),
}


def misfit(value: Any, schema: Any, root: Any = None, at: str = "args") -> str:
    """Return why the value does not fit the schema, or "" if it may."""
    if isinstance(schema, bool):
        return "" if schema else f"{at} is not expected"
    root = root or schema
    if (name := schema.get("$ref", "").removeprefix("#/$defs/")) in root.get("$defs", {}):
        return misfit(value, root["$defs"][name], root, at)
    whys = [misfit(value, one, root, at) for one in schema.get("anyOf", schema.get("oneOf", ()))]
    if whys and all(whys):
        return whys[0]
    kind: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
    names: Any = schema.get("type", [])
    names = [names] if isinstance(names, str) else names
    if names and not any(kind in JSON_TYPES.get(name, (kind,)) for name in names):
        return f"{at} must be of type {' or '.join(names)}, not {value!r:.60}"
    if value not in (allowed := schema.get("enum", [schema.get("const", value)])):
        return f"{at} must be one of {allowed!r:.200}, not {value!r:.60}"
    inner: list[tuple[Any, Any, str]] = []
    if kind in (int, float):
        for word, (holds, text) in _BOUNDS.items():
            if word in schema and not holds(value, schema[word]):
                return f"{at} must be {text} {schema[word]}, not {value}"
    elif kind is dict:
        if missing := [name for name in schema.get("required", ()) if name not in value]:
            return f"{at} needs {missing[0]!r}"
        other = "patternProperties" in schema or schema.get("additionalProperties", True)
        known = schema.get("properties", {})
        inner = [(one, known.get(key, other), f"{at}[{key!r}]") for key, one in value.items()]
    elif kind is list and "prefixItems" not in schema and type(schema.get("items")) is dict:
        inner = [(one, schema["items"], f"{at}[{n}]") for n, one in enumerate(value)]
    return next(filter(None, (misfit(one, sub, root, where) for one, sub, where in inner)), "")
