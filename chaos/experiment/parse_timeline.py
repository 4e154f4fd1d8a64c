"""Parses and validates the timeline, whose entries read "at 5 s isolate the leader for 10 s"."""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final, cast

from quorate.chaos.experiment import parse_values
from quorate.chaos.experiment.model import (
    DISK_ACTIONS,
    HOLDER,
    LINK_ACTIONS,
    ROLES,
    Action,
    ActionKind,
    Expectation,
    Operation,
)
from quorate.chaos.experiment.parse_expectations import CALLS, NOUNS, operations_of
from quorate.chaos.experiment.parse_operations import OPERATIONS_MAX
from quorate.chaos.experiment.source_text import Source
from quorate.core.errors import UsageError

ACTIONS_MAX: Final = 1000
BURST_CALLS_MAX: Final = 10_000
SYNC_DELAY_MAX_S: Final = 10.0
"""A delayed sync outlasts the end of its fault, and must not hold up the final reads."""
ENTRY: Final = re.compile(
    rf"at (\S+(?: (?:{'|'.join(parse_values.UNITS)}))?),? (\S+) ?(.*?)(?: ?\bfor (.+))?"
)
FORMS: Final = {
    "isolate": (r"(.+)", "isolate HOSTS"),
    "partition": (r"(.+ from .+)", "partition HOSTS from HOSTS"),
    "cut": (r"from (.+?) to (.+)", "cut from HOSTS to HOSTS"),
    "add": (
        r"(.+?)(?: with (.+?) jitter)? between (.+?) and (.+)",
        "add DURATION [with DURATION jitter] between HOSTS and HOSTS",
    ),
    "limit": (
        r"(?:the )?bandwidth to (.+?) between (.+?) and (.+)",
        "limit the bandwidth to RATE between HOSTS and HOSTS",
    ),
    "slow": (r"the disks? of (.+) by (.+)", "slow the disk of HOSTS by DURATION"),
    "stall": (r"the disks? of (.+)", "stall the disk of HOSTS [for DURATION]"),
    "heal": (r"", "heal"),
    "kill": (r"(.+)", "kill HOSTS"),
    "stop": (r"(.+)", "stop HOSTS"),
    "start": (r"(.+)", "start HOSTS"),
    "restart": (r"(.+)", "restart HOSTS"),
    "pause": (r"(.+)", "pause HOSTS"),
    "rolling-restart": (r"(.*)", "rolling-restart [HOSTS]"),
    "send": (rf"a burst of ([0-9][0-9,]*) {CALLS}", "send a burst of NUMBER OPERATIONS [on HOSTS]"),
}
"""For each verb, the pattern of what follows it, and its form for messages."""
KINDS: Final = {
    "add": "latency",
    "limit": "bandwidth",
    "slow": "slow-disk",
    "stall": "stalled-disk",
    "send": "burst",
}
"""The kinds of action that are not named after their verb."""


def read_timeline(
    source: Source,
    hosts: Sequence[str],
    duration_s: float,
    mix: Sequence[Operation] | None,
    clients: Sequence[str] = (),
) -> tuple[Action, ...]:
    """Return the valid actions in order of time, and report the others to `source`.

    `mix` is None if the operations have mistakes of their own.
    """
    found: list[tuple[int, Action]] = []
    entries: list[object] = []
    with source.at("timeline"):
        listed = parse_values.items(source.values.get("timeline", []), "timeline")
        if len(listed) > ACTIONS_MAX:
            raise UsageError(f"the timeline must have at most {ACTIONS_MAX} entries")
        entries = listed
    for index, entry in enumerate(entries):
        with source.at("timeline", index):
            action = parse_action(entry, hosts, mix, clients)
            _check_time(action, duration_s)
            found.append((index, replace(action, line=source.line(("timeline", index)))))
    if sum(action.count for _, action in found) > OPERATIONS_MAX:
        source.report(("timeline",), f"the bursts may add up to {OPERATIONS_MAX:,} calls at most")
    found.sort(key=lambda entry: entry[1].at_s)
    if len(found) == len(entries):  # a missing action would make later ones look wrong
        for position, (index, action) in enumerate(found):
            with source.at("timeline", index):
                _check_order(action, [earlier for _, earlier in found[:position]])
    return tuple(action for _, action in found)


def parse_action(
    entry: object,
    hosts: Sequence[str],
    mix: Sequence[Operation] | None = None,
    clients: Sequence[str] = (),
) -> Action:
    """Parse one entry of the timeline. Raises `UsageError`."""
    text = parse_values.sentence(entry, "an entry of the timeline")
    text = text.replace("rolling restart", "rolling-restart")
    parts = ENTRY.fullmatch(text)
    if parts is None:
        if ENTRY.fullmatch(text.lower()):
            raise UsageError(f"write {text!r} in lower case")
        raise UsageError(f'write "at TIME ACTION", as in "at 5 s kill the leader", not {text!r}')
    at_s = parse_values.seconds(parts[1], "the time", zero=True)
    verb = parse_values.choice(parts[2], "action", FORMS)
    for_s = None if parts[4] is None else parse_values.seconds(parts[4], "the time after 'for'")
    pattern, form = FORMS[verb]
    rest = re.fullmatch(pattern, parts[3])
    usage = f'write "at TIME {form}", not {text!r}'
    if rest is None or (for_s is not None and verb in ("heal", "start", "send")):
        raise UsageError(usage)
    targets = partial(parse_values.targets, known=(*hosts, *clients, *ROLES), usage=usage)
    action = Action(cast(ActionKind, KINDS.get(verb, verb)), at_s, for_s)
    if verb == "add":
        delay_s = parse_values.seconds(rest[1], "the latency")
        jitter_s = parse_values.seconds(rest[2] or "0 s", "the jitter", zero=True)
        if jitter_s > delay_s:
            raise UsageError("the jitter must not be above the latency")
        groups = tuple(targets(side) for side in rest.groups()[2:])
        action = replace(action, groups=groups, delay_s=delay_s, jitter_s=jitter_s)
    elif verb == "limit":
        groups = tuple(targets(side) for side in rest.groups()[1:])
        action = replace(action, groups=groups, rate_kb_s=parse_values.kilobytes_per_s(rest[1]))
    elif verb == "slow":
        delay_s = parse_values.seconds(rest[2], "the delay of each sync")
        if delay_s > SYNC_DELAY_MAX_S:
            raise UsageError(
                f"the delay of each sync must be at most {SYNC_DELAY_MAX_S:g} s, not {rest[2]}: "
                'for a longer wait, write "stall the disk of HOSTS for DURATION"'
            )
        action = replace(action, hosts=targets(rest[1]), delay_s=delay_s)
    elif verb == "send":
        count = parse_values.integer(int(rest[1].replace(",", "")), "a burst", 1, BURST_CALLS_MAX)
        senders = targets(rest["hosts"] or "all")
        subject = Expectation("latency", text, rest["level"], NOUNS[rest["noun"]], senders)
        operations = () if mix is None else operations_of(subject, mix)
        action = replace(action, hosts=senders, count=count, operations=operations)
    elif verb in ("partition", "cut"):
        sides = rest.groups() if verb == "cut" else rest[1].split(" from ")
        action = replace(action, groups=tuple(targets(side) for side in sides))
    elif verb != "heal":
        action = replace(action, hosts=targets(rest[1] or "all"))
    _check_targets(action, hosts, clients)
    return action


def _check_targets(action: Action, hosts: Sequence[str], clients: Sequence[str]) -> None:
    named = [*action.hosts, *(name for group in action.groups for name in group)]
    if action.kind in LINK_ACTIONS and len(hosts) + len(clients) < 2:
        raise UsageError("a network fault needs at least two hosts")
    if action.kind in DISK_ACTIONS and {*named} & {*clients}:
        raise UsageError("a client has no disk: name a host")
    if action.kind == "start" and any(name.startswith(HOLDER) for name in named):
        raise UsageError("a process that is down holds nothing: name it, or write 'start all'")
    members = [name for name in named if name not in clients]
    if "all" in named:
        if len(members) > 1 and not (action.kind in ("latency", "bandwidth") and len(named) == 2):
            raise UsageError("'all' includes the other hosts of this action: write 'the others'")
        return
    for name in named:
        if name != "follower" and named.count(name) > 1:
            raise UsageError(f"{name!r} is named twice")
    if named == ["others"]:
        raise UsageError("'the others' needs another host in the same action: write 'all'")
    followers = named.count("follower") + named.count("followers")
    holders = sum(name.startswith(HOLDER) for name in named)  # each may be a client
    if len(members) - holders > len(hosts) or followers >= len(hosts):
        raise UsageError(f"this action names more hosts than a cluster of {len(hosts)} has")
    if action.kind == "start" and {"leader", "follower"} & set(named):
        raise UsageError("a host that is down has no role: name it, or write 'start all'")
    is_open = {"others", "followers"} & set(named)
    if action.kind == "partition" and len(members) < len(hosts) and not is_open:
        raise UsageError("a partition must place every host: add the rest, or 'the others'")


def _check_time(action: Action, duration_s: float) -> None:
    end = f"the experiment ends at {duration_s:g} s: raise `duration`"
    if action.at_s >= duration_s:
        raise UsageError(f"this action starts at {action.at_s:g} s, but {end}")
    until_s = round(action.at_s + (action.for_s or 0.0), 6)
    if until_s > duration_s:
        raise UsageError(f"this action lasts until {until_s:g} s, but {end}")


def _check_order(action: Action, earlier: Sequence[Action]) -> None:
    """Refuse an action that cannot have an effect, as far as that is known without the roles."""
    lasting = [one for one in earlier if one.for_s is None or one.at_s + one.for_s > action.at_s]
    healable = (*LINK_ACTIONS, *DISK_ACTIONS, "pause")
    if action.kind == "heal" and not any(one.kind in healable for one in lasting):
        raise UsageError(
            "there is no network fault, disk fault or pause to heal; 'start' starts a host"
        )
    down: dict[str, Action] = {}
    for one in lasting:
        if one.kind in ("kill", "stop"):
            # Like the leader, a holder is not known yet.
            down |= {"leader" if name.startswith(HOLDER) else name: one for name in one.hosts}
        elif one.kind == "start":
            everybody = set(one.hosts) & set(ROLES)
            down = {} if everybody else {k: v for k, v in down.items() if k not in one.hosts}
    if action.kind == "start":
        if not down or not {*down, *action.hosts} & set(ROLES):
            for name in action.hosts:
                if name not in down:
                    raise UsageError(f"cannot start {name!r}: it is not down at that time")
    elif action.kind in ("kill", "stop", "pause", "restart", "rolling-restart", *DISK_ACTIONS):
        for name in action.hosts:
            if name in down and name not in ROLES:
                raise UsageError(f"{name!r} is down at that time, since line {down[name].line}")
