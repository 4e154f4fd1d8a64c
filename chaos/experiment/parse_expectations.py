"""Parses and validates expectations, which read "strong writes resume within 2 s"."""

import difflib
import inspect
import math
import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorate.chaos.experiment import parse_values
from quorate.chaos.experiment.agent_loader import user_function
from quorate.chaos.experiment.model import (
    ABOUT_RECORDS,
    ROLES,
    Expectation,
    ExpectationKind,
    Operation,
    OperationKind,
)
from quorate.chaos.experiment.source_text import Source
from quorate.core.errors import UsageError
from quorate.core.machine.limits import SHARDS_MAX

EXPECTATIONS_MAX: Final = 100
STOP_MIN_S: Final = 0.5
"""An outage of this length breaks "never stop". It is below the default election timeout."""
NOUNS: Final[dict[str, tuple[OperationKind, ...]]] = {
    "writes": ("write", "insert"),
    "reads": ("read",),
    "calls": ("call",),
    "operations": (),
}
CALLS: Final = rf"(?:(?P<level>\S+) )?(?P<noun>{'|'.join(NOUNS)})(?: on (?P<hosts>.+?))?"
FORMS: Final[dict[ExpectationKind, tuple[str, str]]] = {
    "no-lost-writes": ("no acknowledged write is lost", "no acknowledged write is lost"),
    "resumes": (rf"{CALLS} resume within (?P<limit>.+)", "strong writes resume within 2 s"),
    "never-stops": (rf"{CALLS} never stop", "eventual writes never stop"),
    "linearizable": ("strong operations are linearizable", "strong operations are linearizable"),
    "converges": ("replicas converge(?: after (?:the )?heal(?:ing)?)?", "replicas converge"),
    "latency": (
        rf"(?P<share>[0-9]*\.?[0-9]+) ?% of {CALLS} take less than (?P<limit>.+)",
        "99% of local reads take less than 50 ms",
    ),
    "function": (r"(?P<function>\S+:\S+) holds", "module:function holds"),
    "records": (
        r"(?P<function>\S+:\S+) holds for the records",
        "module:function holds for the records",
    ),
    "one-holder": (r"(?P<name>\S+) has at most one holder", "reports has at most one holder"),
    "singleton": (
        r"singleton (?P<name>\S+) resumes within (?P<limit>.+)",
        "singleton reports resumes within 5 s",
    ),
    "shards": (
        r"all (?P<count>[0-9]+) shards of (?P<name>\S+) are owned within (?P<limit>.+)",
        "all 8 shards of orders are owned within 5 s",
    ),
    "configuration": (
        r"configuration (?P<name>\S+) arrives within (?P<limit>.+)",
        "configuration pricing arrives within 1 s",
    ),
}
"""For each kind of expectation, its pattern and an example."""


def read_expectations(
    source: Source, hosts: Sequence[str], mix: Sequence[Operation] | None, folder: Path
) -> tuple[Expectation, ...]:
    """Return the valid expectations, and report the others to `source`.

    `mix` is None if the operations have mistakes of their own.
    """
    found: list[Expectation] = []
    with source.at("expect"):
        entries = parse_values.items(source.values.get("expect", []), "expect")
        if len(entries) > EXPECTATIONS_MAX:
            raise UsageError(f"expect must have at most {EXPECTATIONS_MAX} entries")
        for index, entry in enumerate(entries):
            with source.at("expect", index):
                expectation = parse_expectation(entry, hosts)
                name = expectation.function
                if name and inspect.iscoroutinefunction(user_function(name, folder)):
                    raise UsageError(f"define {name!r} with `def`, not with `async def`")
                if mix is not None and expectation.kind not in ABOUT_RECORDS:
                    _check_subject(expectation, mix)
                found.append(replace(expectation, line=source.line(("expect", index))))
    return tuple(found)


def parse_expectation(entry: object, hosts: Sequence[str]) -> Expectation:
    """Parse one expectation. Raises `UsageError`."""
    text = parse_values.sentence(entry, "an expectation")
    for kind, (pattern, _) in FORMS.items():
        if found := re.fullmatch(pattern, text):
            parts = found.groupdict()
            share = float(parts.get("share", 99))
            if not 0 < share <= 100:
                raise UsageError(f"the share must be above 0% and at most 100%, not {share:g}%")
            level = parts.get("level")
            noun = parts.get("noun", "calls" if kind == "function" else "operations")
            return Expectation(
                kind,
                text,
                level="linearizable" if (level, noun) == ("strong", "reads") else level,
                kinds=NOUNS[noun],
                hosts=parse_values.targets(parts["hosts"], hosts) if parts.get("hosts") else (),
                limit_s=parse_values.seconds(parts["limit"], "the limit")
                if "limit" in parts
                else None,
                percentile=share,
                function=parts.get("function", ""),
                name=parts.get("name", ""),
                count=parse_values.integer(int(parts.get("count", 1)), "shards", 1, SHARDS_MAX),
            )
    examples = [example for _, example in FORMS.values()]
    near = difflib.get_close_matches(text, examples, n=1, cutoff=0.6) or examples
    raise UsageError(f"unknown expectation {text!r}; write it like {' or '.join(map(repr, near))}")


def concerns(expectation: Expectation, operation: Operation) -> bool:
    """Return whether an expectation is about an entry of the mix, on any host."""
    strong_read = (expectation.level, operation.level) == ("strong", "linearizable")
    return (expectation.level in (None, operation.level) or strong_read) and (
        not expectation.kinds or operation.kind in expectation.kinds
    )


def interval_s(expectation: Expectation, mix: Sequence[Operation]) -> float:
    """Return the longest interval at which a host issues operations of an expectation."""
    rates: dict[tuple[str, str, str], float] = defaultdict(float)
    for one in mix:
        for host in one.hosts if concerns(expectation, one) else ():
            if not expectation.hosts or host in expectation.hosts:
                rates[one.level, one.kind, host] += one.rate
    return 1 / min(rates.values(), default=math.inf)


def operations_of(subject: Expectation, mix: Sequence[Operation]) -> tuple[Operation, ...]:
    """Return the entries of the mix that a sentence is about. Raises `UsageError` for none."""
    meant = tuple(one for one in mix if concerns(subject, one))
    if not meant:
        there = dict.fromkeys(
            f"{one.level} {noun}" for one in mix for noun in NOUNS if one.kind in NOUNS[noun]
        )
        raise UsageError(
            f"the experiment has no such operations; it has {', '.join(there) or 'none'}"
        )
    for host in subject.hosts:
        if host not in ROLES and not any(host in one.hosts for one in meant):
            raise UsageError(f"host {host!r} does not issue these operations")
    return meant


def _check_subject(expectation: Expectation, mix: Sequence[Operation]) -> None:
    """Refuse an expectation about operations that the experiment does not have."""
    if expectation.kind in ("no-lost-writes", "converges"):
        if not any(one.kind in NOUNS["writes"] for one in mix):
            raise UsageError("this expectation needs an operation with `write` or `insert`")
    elif expectation.kind == "linearizable":
        if not any(one.level == "linearizable" for one in mix):
            raise UsageError('this expectation needs an operation with read = "linearizable"')
    elif operations_of(expectation, mix) and expectation.kind in ("resumes", "never-stops"):
        limit_s, apart_s = expectation.limit_s or STOP_MIN_S, interval_s(expectation, mix)
        if apart_s > limit_s:
            raise UsageError(
                f"operations that are {apart_s:g} s apart cannot show an outage of {limit_s:g} s: "
                f"raise their `rate` to at least {math.ceil(100 / limit_s) / 100:g}"
            )
