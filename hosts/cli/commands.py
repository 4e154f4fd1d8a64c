"""Builds the commands of `hosts/operations`, and turns their arguments into HTTP requests."""

import argparse
import io
import json
import re
from collections.abc import Callable, Iterator
from importlib import import_module
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast, get_origin

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.cli.api_urls import segment
from quorate.hosts.cli.standard_input import has_piped_input, is_piped, open_input, read_lines
from quorate.hosts.operations import table
from quorate.hosts.operations.formatting.escaping import echo
lazy from quorate.hosts.operations.formatting.agent_tables import pairs
lazy from quorate.hosts.operations.json_values import parse_field

if TYPE_CHECKING:
    from quorate.hosts.cli.client import AdminClient
    from quorate.hosts.operations.fields import Field
    from quorate.hosts.operations.operation import Argument, Command, Operation

Answer = tuple[Any, str]
"""The value for `--json`, and the human-readable text."""
Ask = Callable[[Any, str, str], argparse.ArgumentParser]
"""Called with (subparsers, name, help text) to add a subcommand that contacts a host."""

COMMON: Final = frozenset(("command", "verb", "version", "json", "admin", "ca", "token", "timeout"))
"""Every command has these attributes. A field of such a name is stored with a trailing `_`."""
INPUT_LINES_MAX: Final = 1_000_000


def _declared(name: str) -> Iterator[tuple[Operation, Command]]:
    for operation in table.operations_of(table.COMMANDS[name]):
        yield from ((operation, one) for one in operation.commands if one.name == name)


# --- Arguments ------------------------------------------------------------------------------------


def add(commands: Any, ask: Ask, name: str, verb: str | None = None) -> None:
    """Add the command `name` to the subparsers. If `verb` is one of its verbs, omit the others."""
    by_verb: dict[str, tuple[Operation, Command]] = {}
    for operation, command in _declared(name):
        by_verb.setdefault(command.verb, (operation, command))
    if "" not in by_verb:
        about = table.COMMAND_HELP[name]
        parent = commands.add_parser(name, help=about, description=about)
        commands = parent.add_subparsers(dest="verb", metavar="VERB", required=True)
    for operation, command in [by_verb[verb]] if verb in by_verb else by_verb.values():
        parser = ask(commands, command.verb or name, command.about or _lower(operation.summary))
        parser.set_defaults(**command.defaults)
        if operation.timeout_s is not None:
            parser.set_defaults(timeout=operation.timeout_s)
        for argument in command.arguments or _usual_arguments(operation):
            if isinstance(argument, tuple):
                group = parser.add_mutually_exclusive_group()
                for one in argument:
                    _add_arguments(group, operation, one)
            else:
                _add_arguments(parser, operation, argument)


def _usual_arguments(operation: Operation) -> list[str]:
    found = [
        one.attribute if one.required else f"--{_flag(one)}:{one.attribute}"
        for one in operation.fields
    ]
    return [*found, "--request-id"] if operation.is_audited else found


def _flag(field: Field) -> str:
    return "no-" * (field.default is True) + field.attribute.strip("_").replace("_", "-")


def _add_arguments(parser: Any, operation: Operation, argument: str | Argument) -> None:
    if not isinstance(argument, str):
        _add_argument(parser, operation, argument.spelling, argument.options)
        return
    for spelling in argument.split():
        if spelling == "--request-id":
            about = "idempotency key: repeating the command with the same ID has no further effect"
            parser.add_argument("--request-id", metavar="ID", help=about)
        elif spelling == "--text":
            about = "treat values as plain strings, not JSON"
            parser.add_argument("--text", dest="as_text", action="store_true", help=about)
        else:
            _add_argument(parser, operation, spelling, {})


def _add_argument(parser: Any, operation: Operation, spelling: str, given: dict[str, Any]) -> None:
    flag, _, attribute = spelling.rstrip("?*").partition(":")
    attribute = attribute or flag.lstrip("-").replace("-", "_")
    field = next((one for one in operation.fields if one.attribute == attribute), None)
    options = {} if field is None or "action" in given else _options_of(field, flag)
    if spelling[-1] in "?*":
        options["nargs"] = spelling[-1]
    if flag.startswith("-"):
        parser.add_argument(flag, dest=_dest(attribute), **options | given)
    else:
        parser.add_argument(_dest(attribute), **options | given)


def _options_of(field: Field, flag: str) -> dict[str, Any]:
    about = _lower(field.about)
    if field.kind is bool:
        about = f"do not {about}" if field.default else about
        return {"action": "store_const", "const": not field.default, "help": about}
    if field.default:
        about = f"{about} (default: {field.default})".lstrip()
    options: dict[str, Any] = {"help": about or None}
    if field.choices:
        return {**options, "choices": field.choices}
    if field.kind in (int, float):
        options["type"] = field.kind
    name = "JSON" if _is_json(field) else flag.strip("-_").replace("-", "_").upper()
    return {**options, "metavar": name}


def _dest(attribute: str) -> str:
    return f"{attribute}_" if attribute in COMMON else attribute


def _is_json(field: Field) -> bool:
    return field.kind is Any or get_origin(field.kind) in (dict, list)


def _lower(text: str) -> str:
    """Convert a description to the style of argparse's help."""
    return (text[:1].lower() + text[1:]).replace("`", "").replace("%", "%%")


# --- Requests -------------------------------------------------------------------------------------


async def run(args: argparse.Namespace, client: AdminClient) -> Answer | int:
    """Run a declared command. Raises `Problem`, `UsageError`.

    If several operations share the command, the first whose path is complete is called.

    Returns:
        What to print, or the exit code of a command that has printed its own output.
    """
    verb = vars(args).get("verb", "")
    *others, last = (one for one in _declared(args.command) if one[1].verb == verb)
    operation, command = next((one for one in others if _has_path(one[0], args)), last)
    if command.run:
        module, _, function = command.run.partition(":")
        return await getattr(import_module(f"{__package__}.{module}"), function)(args, client)
    prepared: dict[str, Any] = {**command.prepare(args)} if command.prepare else {}
    values = dict(prepared)
    fields = [one for one in operation.fields if one.attribute not in prepared]
    _read_input([one for one in fields if _is_json(one)], args)
    for field in fields:
        if (given := vars(args).get(_dest(field.attribute))) is not None:
            values[field.attribute] = _from_json(field, given, args) if _is_json(field) else given
    body = await _send(client, operation, values, vars(args).get("request_id"))
    if not command.show:
        return body, pairs(body)
    if isinstance(command.show, str):
        return body, command.show.format_map({**vars(args), **body})
    return body, command.show(body, args)


def _has_path(operation: Operation, args: argparse.Namespace) -> bool:
    path = operation.fields_in["path"].values()
    return all(vars(args).get(_dest(one.attribute)) is not None for one in path)


def _read_input(fields: list[Field], args: argparse.Namespace) -> None:
    """Replace a value of `-` in `args` with standard input. Raises `UsageError`."""
    is_read = False
    for name in (_dest(field.attribute) for field in fields):
        given = vars(args).get(name)
        words = cast("list[Any]", given if isinstance(given, list) else [given])
        is_omitted = not words or (name == "value" and given is None)
        if is_omitted and name == "values" and is_piped():
            words = ["-"]
        elif is_omitted and has_piped_input():
            # The input may be the script or the loop around this command, so it is left alone.
            echo("quorate: piped input is not read: pass - as a value to read it", error=True)
        if is_omitted and name == "value":
            words = ["null"]
        if words.count("-") + is_read > 1:
            raise UsageError("only one value can be -, because standard input is read once")
        if "-" in words:
            is_read = True
            at = words.index("-")
            text = "".join(read_lines(open_input(), as_one=True))
            words[at : at + 1] = _split_values(text) if name == "values" else [text]
        setattr(args, name, words if isinstance(given, list) else words[0])


def _split_values(text: str) -> list[str]:
    """Return the lines that are not blank. Raises `LimitExceeded`."""
    lines = list(islice(filter(str.strip, io.StringIO(text, newline="")), INPUT_LINES_MAX + 1))
    if len(lines) > INPUT_LINES_MAX:
        raise LimitExceeded(f"standard input has more than {INPUT_LINES_MAX} values: split it")
    return lines


def _from_json(field: Field, given: str | list[str], args: argparse.Namespace) -> Any:
    if isinstance(given, list):
        return [_from_json(field, one, args) for one in given]
    try:
        return given if vars(args).get("as_text") else parse_field(field.name, given)
    except UsageError as error:
        if "as_text" not in args:
            raise
        raise type(error)(f"{error}, or pass --text") from error


async def _send(
    client: AdminClient, operation: Operation, values: dict[str, Any], request_id: str | None
) -> Any:
    """Send each value where its field travels, and return the JSON response."""

    path: dict[str, str] = {}
    query: dict[str, object] = {}
    headers = {} if request_id is None else {"Idempotency-Key": request_id}
    body: Any = {} if operation.fields_in["body"] else ...
    for field in (one for one in operation.fields if one.attribute in values):
        value = values[field.attribute]
        if field.where == "whole body":
            body = value
        elif field.where == "query":
            as_json = isinstance(value, bool) or (_is_json(field) and field.kind != list[str])
            query[field.name] = json.dumps(value) if as_json else value
        else:
            {"path": path, "header": headers, "body": body}[field.where][field.name] = value
    where = re.sub(r"\{(\w+)\+?\}", lambda found: segment(path[found[1]]), operation.path)
    returned = {one.name: one.attribute for one in operation.fields if one.is_returned}
    return await client.ask(
        operation.method, where, query=query, body=body, headers=headers, returned=returned
    )
