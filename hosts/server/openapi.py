"""Generates the OpenAPI 3.1 document from the list of operations."""

import json
import re
import tomllib
from collections.abc import Iterable, Mapping
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import Any, cast

from quorate.hosts.operations import problems
from quorate.hosts.operations.fields import CAPPED, Field, Seconds, Word
from quorate.hosts.operations.operation import BINARY, EVENTS, JSON, Operation
from quorate.hosts.operations.schemas import body_of, schema_of
from quorate.hosts.operations.server import Problem
from quorate.hosts.server.parsing import TIMEOUT_DEFAULT_S, TIMEOUT_MAX_S

TEXT, PROBLEM = schema_of(str), schema_of(Problem)
TIMEOUT = {
    "name": "timeout",
    "in": "query",
    "required": False,
    "description": "Timeout in seconds",
}
TIMEOUT_SCHEMA = {**schema_of(Seconds), "maximum": TIMEOUT_MAX_S}
IDEMPOTENCY_KEY = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": False,
    "description": (
        "The request ID. A retry is applied only once; a different request with this ID gets 422"
    ),
    "schema": {**schema_of(Word), "maxLength": 256},
}
WITHOUT_BODY = (101, 304)
HEADERS = {"If-Match": "ETag", "Session-Token": "Session-Token"}
"""An operation that accepts the request header responds with the corresponding header."""
A_PROBLEM = {problems.CONTENT_TYPE: {"schema": PROBLEM}}
MANUAL_LINK = re.compile(r"\[([^]]+)\]\((?:\.\./\w+/)?[\w.#-]+\)")


@cache
def load_examples() -> dict[str, Any]:
    """Return the example parameters, request and response, by the name of their operation."""
    return tomllib.loads(Path(__file__).with_name("openapi_examples.toml").read_text("utf-8"))


def document(operations: Iterable[Operation], version: str) -> dict[str, Any]:
    """Return the whole document as a JSON-serializable dict."""
    paths: dict[str, dict[str, Any]] = {}
    named: dict[str, Any] = {}
    for operation in operations:
        path = operation.path.replace("+}", "}")
        paths.setdefault(path, {})[operation.method.lower()] = _operation(operation)
    problem = {
        "description": "An RFC 9457 problem; `outcome` reports whether the operation was applied",
        "content": A_PROBLEM,
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "quorate admin API", "version": version},
        "paths": _referring(paths, named),
        "components": {
            "responses": {"Problem": _referring(problem, named)},
            "schemas": named,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"token": []}, {}],
    }


def _referring(value: Any, named: dict[str, Any]) -> Any:
    """Move each titled schema in `value` to `named`, and leave a reference to it."""
    if isinstance(value, list):
        return [_referring(item, named) for item in cast("list[Any]", value)]
    if not isinstance(value, Mapping):
        return value
    made = {key: _referring(item, named) for key, item in cast("dict[str, Any]", value).items()}
    title = made.get("title")
    if not isinstance(title, str):
        return made
    known = named.setdefault(title, made)
    assert known == made, f"two schemas are called {title}"
    return {"$ref": f"#/components/schemas/{title}"}


def _operation(operation: Operation) -> dict[str, Any]:
    responses = {str(status): _response(operation, status) for status in operation.statuses}
    for status in (*_problems(operation), "default"):
        responses[str(status)] = {"$ref": "#/components/responses/Problem"}
    described: dict[str, Any] = {
        "operationId": operation.identifier,
        "summary": operation.summary,
        "description": _description(operation),
        "tags": [operation.tag],
        "parameters": _parameters(operation),
        "responses": responses,
        "security": [] if operation.open else [{"token": [operation.needs]}, {}],
    }
    if (body := body_of(operation)) is not None:
        described["requestBody"] = {
            "required": bool(body.get("required")) or body.get("type") != "object",
            "content": {JSON: {"schema": body, **_example(operation, "request")}},
        }
    return described


def _description(operation: Operation) -> str:
    """Return what follows the summary. Links into the manual would lead nowhere from a host."""
    details = " ".join(operation.about.partition("\n\n")[2].split())
    access = "Needs no token." if operation.open else f"Needs the `{operation.needs}` role."
    return MANUAL_LINK.sub(r"\1", f"{details}\n\n{access}")


def _example(operation: Operation, part: str) -> dict[str, Any]:
    text = load_examples().get(operation.name, {}).get(part)
    return {"example": json.loads(text)} if text else {}


def _problems(operation: Operation) -> list[int]:
    if operation.open:
        return [400, 403, 503]
    found = [400, 401, 403, 404, 413, 503, 504]
    found += [409, 410, 507] if operation.writes else []
    found += [422] if operation.compares_requests else []
    found += [412] if operation.conditional else []
    return sorted(found + ([415] if operation.has_body else []))


def _response(operation: Operation, status: int) -> dict[str, Any]:
    response: dict[str, Any] = {"description": HTTPStatus(status).phrase}
    if headers := [HEADERS[one.name] for one in operation.fields if one.name in HEADERS]:
        response["headers"] = {name: {"schema": TEXT} for name in headers}
    if status in WITHOUT_BODY:
        return response
    kind = operation.content_type
    schemas = {JSON: schema_of(operation.response_type), BINARY: {**TEXT, "format": "binary"}}
    content: dict[str, Any] = {kind: {"schema": schemas.get(kind, TEXT)}}
    if status == operation.statuses[0]:
        content[kind] |= _example(operation, "response")
    if operation.events and status == 200:
        events = {name: schema_of(data) for name, data in operation.events.items()}
        content[EVENTS] = {"schema": TEXT, "x-events": {**events, "problem": PROBLEM}}
    elif operation.events:  # `RunStarted`: a durable method outlasted its call.
        content |= A_PROBLEM
    return {**response, "content": content}


def _parameters(operation: Operation) -> list[Mapping[str, Any]]:
    fields = (one for one in operation.fields if one.where in ("path", "query", "header"))
    examples = load_examples().get(operation.name, {}).get("parameters", {})
    timeout = TIMEOUT_SCHEMA | {"default": operation.timeout_s or TIMEOUT_DEFAULT_S}
    rows = [
        *(_parameter(operation, one) for one in fields),
        *([TIMEOUT | {"schema": timeout}] if operation.waits else []),
        *([IDEMPOTENCY_KEY] if operation.is_audited else []),
    ]
    return [{**r, "example": examples[r["name"]]} if r["name"] in examples else r for r in rows]


def _parameter(operation: Operation, field: Field) -> dict[str, Any]:
    is_segment = f"{{{field.name}}}" in operation.path
    word: Mapping[str, Any] = schema_of(Word) if field.where == "path" else {}
    default = {"default": field.default} if CAPPED in field.markers else {}
    return {
        "name": field.name,
        "in": field.where,
        "required": field.required,
        "description": field.about + (", with slashes encoded as %2F" if is_segment else ""),
        "schema": {**word, **schema_of(field.type), **default},
    }
