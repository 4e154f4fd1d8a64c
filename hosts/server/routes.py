"""Serves the operations of `hosts/operations` over HTTP: parses requests and sends responses."""

from functools import partial
from pkgutil import resolve_name
from typing import Any, Final, cast

from aiohttp import web

from quorate.core.errors import UsageError
from quorate.core.values.value_checks import JSON_TYPES
from quorate.hosts.node.host import Host
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import RAW, Field, plain
from quorate.hosts.operations.json_values import (
    check_lengths,
    from_json,
    parse,
    parse_field,
    to_json,
)
from quorate.hosts.operations.operation import PARAMETER, Operation
from quorate.hosts.operations.schemas import schema_of
from quorate.hosts.server import parsing
from quorate.hosts.server.request import Request
from quorate.hosts.server.responses import ok

SEGMENTS: Final = {"": "[^/]+", "+": r"[\s\S]+"}


def pattern_of(operation: Operation) -> str:
    """Return an operation's path in the router's syntax.

    A parameter matches any characters, including newlines and braces. It ends at a slash unless it
    is marked with a plus.
    """
    return PARAMETER.sub(lambda found: f"{{{found[1]}:{SEGMENTS[found[2]]}}}", operation.path)


def handler_of(host: Host, operation: Operation) -> Any:
    """Return the aiohttp handler of an operation."""
    own = resolve_name(f"{__package__}.{operation.http}") if operation.http else None
    return partial(_serve, host, operation, own)


async def _serve(host: Host, operation: Operation, own: Any, http: Request) -> web.StreamResponse:
    request = await _request(operation, http)
    call = Call(
        host,
        http.token.role if http.token else "read",
        http.timeout_s,
        parsing.request_id(http),
        lambda: http.transport is not None,
    )
    if own is not None:
        return await own(http, call, request)
    assert operation.handler is not None
    body = await operation.handler(call, request)
    headers: dict[str, str] = {}
    for field in operation.fields_in["header"].values():
        if field.is_returned:
            body = plain(body)
            if (text := body.pop(field.attribute, None)) is not None:
                headers[field.name] = text
    return ok(to_json(body), status=operation.statuses[0], headers=headers)


async def _request(operation: Operation, http: Request) -> Any:
    """Parse the path, query, headers and body. Raises `UsageError` and `LimitExceeded`."""
    query = http.query if http.query_string else ()
    if query and operation.strict:
        parsing.only(http, operation.fields_in["query"])
    if operation.refuses_body and (await parsing.body(http)).strip() not in (b"", b"{}"):
        raise UsageError(f"{operation.route} takes no body: it has no filter or options")
    values: dict[str, Any] = {}
    for field in operation.fields:
        if field.where == "query":
            if field.name in query:
                values[field.attribute] = field.checked(_from_query(http, field))
            elif field.required:
                raise UsageError(f"the query needs {field.name!r}")
        elif field.where == "path":
            values[field.attribute] = http.match_info[field.name]
        elif field.where == "header" and field.name in http.headers:
            values[field.attribute] = http.headers[field.name]
        elif field.where == "whole body":
            data = await parsing.body(http)
            if RAW in field.markers and parsing.is_raw(http):
                values[field.attribute] = data
            elif data or field.required:
                values[field.attribute] = field.checked(from_json(parse(data)))
    if fields := operation.fields_in["body"]:
        values |= await _from_body(http, fields)
    return operation.request_type(**values)


def _from_query(http: Request, field: Field) -> Any:
    text = http.query[field.name]
    if field.kind == list[str]:
        return http.query.getall(field.name)
    if field.kind is int:
        least = schema_of(field.type).get("minimum", 0)
        if not parsing.is_number(text) or int(text) < least:
            raise UsageError(f"{field.name}={text!r}: expected a whole number, at least {least}")
        return int(text)
    if field.kind is bool:
        if text not in ("true", "false"):
            raise UsageError(f"{field.name}={text!r}: expected one of true, false")
        return text == "true"
    if field.kind is Any:
        return from_json(parse_field(field.name, text))
    try:
        return float(text) if field.kind is float else text
    except ValueError:
        raise UsageError(f"{field.name}={text!r:.60}: give a number of seconds") from None


async def _from_body(http: Request, fields: dict[str, Field]) -> dict[str, Any]:
    """Return the fields of the body's JSON object, by attribute name."""
    text = await parsing.body(http)
    if len(text) > parsing.SMALL_BODY_BYTES:
        limits = {name: schema_of(field.type).get("maxItems") for name, field in fields.items()}
        check_lengths(text, {name: most for name, most in limits.items() if most})
    parsed: Any = parse(text) if text else {}
    if not isinstance(parsed, dict):
        raise UsageError(f"the body must be a JSON object with {', '.join(fields)}")
    given = cast("dict[str, Any]", parsed)
    for name, item in given.items():
        if name not in fields:
            raise UsageError(f"unknown field {name!r}: this resource takes {', '.join(fields)}")
        schema = schema_of(fields[name].type)
        kinds = [one["type"] for one in schema.get("anyOf", [schema]) if "type" in one]
        if kinds and not any(type(item) in JSON_TYPES[kind] for kind in kinds):
            raise UsageError(f"{name} must be a JSON {' or '.join(kinds)}")
        if kinds and type(item) in (int, float) and abs(item) >= 1 << 63:
            raise UsageError(f"{name} is too large a number")
    http.fields = given
    for name, field in fields.items():
        if field.required and (name not in given or (given[name] == "" and field.kind is str)):
            about = f": {field.about[0].lower()}{field.about[1:]}" if field.about else ""
            raise UsageError(f"the body needs {name!r}{about}")
    return {
        field.attribute: field.checked(from_json(given[name]))
        for name, field in fields.items()
        if name in given
    }
