"""Formats API responses as human-readable text."""

import datetime as dt
import json
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any, cast

from quorate.core.structures.text_table import table_lines
from quorate.hosts.api.partition_view import is_heard
from quorate.hosts.operations.formatting.escaping import json_text, line, word

CONNECTED: dict[object, str] = {True: "connected", False: "not connected"}


def table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Format aligned columns. A table without rows still has its header."""
    return "\n".join(table_lines([header, *([_cell(value) for value in row] for row in rows)]))


def _cell(value: object) -> str:
    if value is None:
        return "-"
    if isinstance(value, float):
        return f"{value:.3g}"
    return line(value) if isinstance(value, str) else json_text(value)


def truncated(text: str, chars_max: int) -> str:
    """Shorten a string to `chars_max` characters, of which the last is an ellipsis."""
    return text if len(text) <= chars_max else text[: chars_max - 1] + "…"


def status(body: Mapping[str, Any]) -> str:
    """Format the cluster status as one host sees it."""
    first = (
        f"host {body['host']}  role {body.get('role', '-')}  leader {body.get('leader') or '-'}  "
        f"term {body.get('term', '-')}  commit {body.get('commit_index', '-')}  "
        f"applied {body.get('applied_index', '-')}  last {body.get('last_index', '-')}"
    )
    lines = [first, *_certificates(body.get("certificates") or {})]
    if body.get("storage_full"):
        lines.append("the disk rejects writes: this host falls behind until space is freed")
    if body.get("waits_for"):
        lines.append(f"waits: {body['waits_for']}")
    if "command_version" in body:
        waits = body["upgrade_waits_for"]
        todo = f"; to finish the upgrade, {line(waits)}" if waits else ""
        lines.append(f"command version {body['command_version']}{todo}")
    lines.append(members(body.get("members", ()), body.get("leader")))
    if body.get("shards"):
        lines += ["", shards({"groups": body["shards"]})]
    if "health" in body:
        lines += ["", health(body["health"])]
    return "\n".join(lines)


def health(body: Mapping[str, Any]) -> str:
    """Format the health summary, and a line for each problem with its remedy."""
    problems = (f"  {one['level']}: {one['text']} {one['remedy']}" for one in body["problems"])
    return "\n".join(map(line, (body["text"], *problems)))


def versions(body: Mapping[str, Any]) -> str:
    """Format the hosts' releases and the cluster's command version, from the health result."""
    hosts = ", ".join(f"{host['id']} {host['version'] or 'unknown'}" for host in body["hosts"])
    return line(f"Versions: {hosts or 'unknown'}; command version {body['command_version']}.")


def _certificates(about: Mapping[str, Any]) -> Iterable[str]:
    """Yield the certificates' expiry dates, and the reason if changed files were rejected."""
    ends = {"certificate": about.get("own_ends_at"), "authority": about.get("authority_ends_at")}
    known = [f"{name} expires {_day(at)}" for name, at in ends.items() if at is not None]
    if known:
        yield "  ".join(known)
    if about.get("problem"):
        yield f"the changed TLS files are not used: {line(about['problem'])}"


def _day(at_s: float) -> str:
    return dt.datetime.fromtimestamp(at_s, dt.UTC).strftime("%Y-%m-%d %H:%M UTC")


def members(rows: Iterable[Mapping[str, Any]], leader: str | None = None) -> str:
    """Format one line for each member, and mark the leader."""
    header = ("MEMBER", "ROLE", "ADDRESS", "MATCH", "LAG", "ADMIN", "VERSION", "STATE")
    return table(
        header,
        (
            (
                f"{row['id']} *" if row["id"] == leader else row["id"],
                *map(row.get, ("role", "address", "match_index", "lag", "admin", "version")),
                ", ".join(row.get("states", ())) or CONNECTED.get(row.get("connected")),
            )
            for row in rows
        ),
    )


def shards(body: Mapping[str, Any]) -> str:
    """Format a line for each member of each singleton and group of shards."""
    rows = [
        (group["name"], group["count"], member["name"], _spans(member["shards"]) or "standby")
        for group in body["groups"]
        for member in group["members"]
    ]
    return table(("NAME", "SHARDS", "MEMBER", "RUNS"), rows) if rows else "no singletons or shards"


def _spans(numbers: Sequence[int]) -> str:
    """Format sorted numbers as "0-3, 7"."""
    runs = ([n for _, n in run] for _, run in groupby(enumerate(numbers), lambda p: p[1] - p[0]))
    return ", ".join(f"{run[0]}-{run[-1]}" if run[1:] else str(run[0]) for run in runs)


def records(rows: Iterable[Mapping[str, Any]]) -> str:
    header = ("KEY", "VERSION", "REVISION", "VALUE")
    return table(
        header,
        ((row["key"], row["version"], row["revision"], json.dumps(row["value"])) for row in rows),
    )


def things(rows: Sequence[Mapping[str, Any]], empty: str) -> str:
    """Format flat objects as a table, with the first row's fields as columns."""
    if not rows:
        return empty
    header = list(rows[0])
    return table([name.upper() for name in header], ([r.get(n) for n in header] for r in rows))


def more(after: str | None) -> str:
    """Return the footer of a list that has another page."""
    return f"\n(more results: --after {word(after)})" if after else ""


def more_with(after: str | None, options: str = "--after") -> str:
    """Like `more`, in the wording that the lists of jobs, runs and topics print."""
    return f"\nmore with {options} {word(after)}" if after else ""


def unanswered(hosts: Sequence[str]) -> str:
    """Return the footer of a list that lacks the part of some hosts."""
    return f"\n(incomplete: no answer from {', '.join(map(word, hosts))})" if hosts else ""


def reachability(body: Mapping[str, Any]) -> str:
    """Format a row for each ordered pair of hosts. A host that did not answer gets one error
    row.
    """
    rows: list[tuple[object, ...]] = []
    for source, links in body.items():
        if not isinstance(links, Mapping):
            rows.append((source, None, None, None, None, links))
            continue
        for target, about in cast("Mapping[str, Mapping[str, Any]]", links).items():
            reaches = "yes" if about.get("connected") else "no"
            heard = "yes" if is_heard(about) else "no"
            rtt_ms = about.get("rtt_ms") if reaches == heard == "yes" else None
            rows.append((source, target, reaches, heard, rtt_ms, about.get("problem") or ""))
    return table(("FROM", "TO", "REACHES", "IS REACHED", "RTT_MS", "PROBLEM"), rows)


def event(kind: str, data: Mapping[str, Any]) -> str:
    """Format one watch event."""
    value = json_text(data.get("value")) if kind != "delete" else ""
    value = "(expired)" if data.get("expired") else value
    return f"{data['revision']}  {kind:6}  {line(data['key'])}  {value}".rstrip()


def problem(body: Mapping[str, Any]) -> str:
    """Format an error, with its outcome and the leader's address if known."""
    text = f"quorate: {line(str(body.get('detail') or body.get('title')))}"
    if body.get("outcome") == "unknown" and body.get("request_id"):
        text += "\n  it may have been applied; the same command with the same --request-id is safe"
    elif body.get("outcome") == "unknown":
        text += "\n  the outcome is unknown: it may have been applied; check before you retry"
    elif body.get("outcome") == "applied":
        text += "\n  it was applied, and its effect is not visible here yet"
    hint = body.get("leader")
    if isinstance(hint, Mapping):
        known = cast("Mapping[str, Any]", hint)
        at = f" at {known['admin']}" if known.get("admin") else ""
        text += f"\n  the leader is {known.get('host')}{at}"
    return text
