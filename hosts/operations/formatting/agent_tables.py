"""Formats API responses about agents and their hosts as human-readable text."""

from collections.abc import Mapping, Sequence
from typing import Any

from quorate.hosts.operations.formatting.escaping import json_text, line
from quorate.hosts.operations.formatting.tables import table, things, truncated

VALUE_CHARS_MAX = 100


def _short(shown: object) -> str:
    text = line(shown) if isinstance(shown, str) else json_text(shown)
    return truncated(text, VALUE_CHARS_MAX)


def agents(body: Mapping[str, Any]) -> str:
    """Format the list of agents."""
    if not body["agents"]:
        return "no agents"
    rows = [
        (one["name"], one["kind"], one["host"] or "-", one["status"], one["epoch"])
        for one in body["agents"]
    ]
    more = "\n(more results: continue with --after)" if body["more"] else ""
    return table(("NAME", "KIND", "HOST", "STATUS", "EPOCH"), rows) + more


def pairs(body: Mapping[str, Any]) -> str:
    """Format a mapping with one name and value on each line."""
    names = list(map(line, body))
    width = max(map(len, names), default=0)
    return "\n".join(
        f"{name:{width}}  {_short(shown)}" for name, shown in zip(names, body.values(), strict=True)
    )


def rows(found: Sequence[Mapping[str, Any]], nothing: str) -> str:
    """Format rows with the same fields as a table, or return `nothing` if there are none."""
    return things([{name: _short(one.get(name)) for name in found[0]} for one in found], nothing)


def classes(body: Mapping[str, Mapping[str, int]]) -> str:
    """Format the hosts and versions of each agent class."""
    if not body:
        return "no host runs agents"
    found = [
        (kind, ", ".join(f"{host} (version {number})" for host, number in at.items()))
        for kind, at in body.items()
    ]
    return table(("CLASS", "HOSTS"), found)


def hosts(found: Sequence[Mapping[str, Any]]) -> str:
    """Format each host's load and capacity, and whether it accepts new agents."""
    if not found:
        return "no host runs agents"
    heads = ("ID", "AGENTS", "ACCEPTING", "CPU", "MEMORY", "LABELS", "CAPACITY", "RESERVED")
    return table(heads, [_host(one) for one in found])


def _host(one: Mapping[str, Any]) -> tuple[object, ...]:
    takes = "drained" if one["draining"] else "yes" if one["reachable"] else "unreachable"
    loads = [None if one[name] is None else f"{one[name]:.0%}" for name in ("cpu", "memory")]
    named = [_named(one[name]) for name in ("labels", "capacity", "reserved")]
    return one["id"], one["agents"], takes, *loads, *named


def _named(given: Mapping[str, object]) -> str | None:
    """Format a mapping as `name=value` words, the form that the command accepts."""
    words = [
        f"{name}={shown:g}" if isinstance(shown, float) else f"{name}={shown}"
        for name, shown in given.items()
    ]
    return " ".join(words) or None
