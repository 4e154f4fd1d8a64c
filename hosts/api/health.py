"""Diagnoses the cluster's health from the reports of its members."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Any, Final, Literal, NamedTuple

from quorate.core.machine.limits import REQUESTS_CROWDED_RATIO
from quorate.core.raft.slow_member import SLOW_SYNC_S
from quorate.hosts.api.partition_view import HEARD_S, is_heard
from quorate.hosts.topics import backlog, rows
from quorate.hosts.topics.backlog import Backlog

# --------------------------------------------------------------------------------------------------
# Combines the members' reports to show which hosts answer, reach each other and lag behind.
#
# Unknown values are None.

Report = dict[str, Any]
"""See `report.py`."""


@dataclass(slots=True)
class Findings:
    """The results of one survey, made by `host`."""

    host: str
    reports: dict[str, Report]
    agents: dict[str, Any] | None = None
    """See `AgentCounts.take`."""
    are_all_drained: bool = False
    """Whether there are hosts that run agents, and all of them are drained."""
    voter_problems: Sequence[DetectedProblem] = ()
    stalled: dict[str, Any] | None = None
    """See `BlockedWork.find`."""
    missing_stages: Sequence[tuple[str, str | int]] = ()
    """See `JobReads.missing_stages`."""
    backlogs: dict[str, Backlog] = field(default_factory=dict)
    old_backlogs: Sequence[tuple[str, Backlog]] = ()
    unserved: list[dict[str, Any]] = field(default_factory=list)
    """See `QueueActivity.unserved`."""
    tried: set[tuple[str, str]] = field(default_factory=set)
    """The (asked host, subject host) pairs of the requests made so far."""

    @property
    def own(self) -> Report:
        return self.reports[self.host]

    @property
    def members(self) -> list[str]:
        return [member["id"] for member in self.own["members"]]

    @property
    def voters(self) -> list[str]:
        return [member["id"] for member in self.own["members"] if member["role"] == "voter"]

    @property
    def absent(self) -> list[str]:
        """The members that gave no answer."""
        return [one for one in self.members if one not in self.reports]

    @property
    def leaving(self) -> list[str]:
        """The members that are stopping or being removed."""
        return [host for host, report in self.reports.items() if report.get("leaving")]

    @property
    def leader(self) -> str | None:
        """The leader by its own report."""
        named = [
            (report["term"], report["leader"])
            for host, report in self.reports.items()
            if any(map(report.get, ("ready", "stalled", "leaving", "verifying")))
            and not report["storage_full"]
            and report["leader"] == host
        ]
        return max(named)[1] if named else None

    def link(self, host: str, peer: str) -> dict[str, Any]:
        """Return the state of the connections between `host` and `peer`, as `host` reported it."""
        return self.reports[host]["links"].get(peer, {}) if host in self.reports else {}

    def reaches(self, source: str, target: str) -> bool | None:
        """Return whether messages from `source` reach `target`.

        Both ends must agree if both answered.
        """
        sent = self.link(source, target)
        got = self.link(target, source)
        if not sent:
            return is_heard(got) if got else None
        return sent["connected"] and got.get("inbound", True)

    def is_cut(self, source: str, target: str) -> bool:
        """Return whether messages have failed to arrive for longer than a reconnect takes."""
        return self.reaches(source, target) is False and any(
            other in self.reports[one]["away"]
            for one, other in ((source, target), (target, source))
            if one in self.reports
        )

    def talks_with(self, host: str) -> list[str]:
        """Return the hosts that answered and are connected to `host` in both directions."""
        return [one for one in self.reports if self.reaches(one, host) and self.reaches(host, one)]

    def relay_for(self, host: str) -> str | None:
        """Return whom to ask next for the report of `host`: itself, or a host connected to it."""
        own = self.link(self.host, host)
        relays = [host] if own.get("connected") and own.get("inbound") else []
        relays += [one for one in self.talks_with(host) if one != self.host]
        return next((by for by in relays if (by, host) not in self.tried), None)

    def rejection_of(self, host: str) -> str:
        """Return why the release of `host` cannot connect and what to do, or "" if it can."""
        return self._reported("rejected", host)

    def foreign_refusal(self, host: str) -> str:
        """Return the refusal that another cluster gives at the address of `host`, or ""."""
        return self._reported("refusals", host)

    def _reported(self, section: str, host: str) -> str:
        """Return the first text about `host` in that section of a report, or ""."""
        for report in self.reports.values():
            if host in report.get(section, ()):
                return report[section][host]
        return ""

    def version(self, host: str) -> str | None:
        """Return a member's release: from its report, or as it last announced it."""
        announced = {member["id"]: member["version"] for member in self.own["members"]}
        return self.reports[host]["version"] if host in self.reports else announced[host]

    def lag(self, host: str) -> int | None:
        """Return the number of committed entries that `host` has not applied.

        The reports are from different moments, so the leader's match index for the host also
        counts.
        """
        report = self.reports.get(host)
        head = self.reports.get(self.leader or self.host, self.own)
        match = next((one["match_index"] for one in head["members"] if one["id"] == host), None)
        if report is None:
            return max(0, head["commit_index"] - match) if match else None
        missing = head["commit_index"] - max(match or 0, report["commit_index"])
        return max(0, missing) + max(0, report["commit_index"] - report["applied_index"])


# --------------------------------------------------------------------------------------------------
# The result of `health()`, which hosts and clients build from the same values as the HTTP API.

Level = Literal["ok", "warning", "critical"]
LEVELS: Final[tuple[Level, ...]] = ("ok", "warning", "critical")
"""The index of a level is the exit code of `quorate health`."""


class _Reported(NamedTuple):
    text: str
    remedy: str


class Problem(_Reported):
    """A problem in the cluster, with its remedy.

    `text` and `remedy` are meant for people. Programs should use the other attributes.

    Attributes:
        text: What is wrong.
        remedy: What to do about it.
        kind: The kind of problem, such as "no_quorum" or "disk_low".
        level: "warning" or "critical".
        hosts: The IDs of the affected hosts.
    """

    kind: str = ""
    level: Level = "warning"
    hosts: tuple[str, ...] = ()


class Health(NamedTuple):
    """The health of a cluster. It is true if there is no problem.

    Attributes:
        ok: Whether there is no problem.
        text: A summary in one sentence, followed by recent evictions of agents and lost tells.
        problems: The problems, the most severe first.
    """

    ok: bool
    text: str
    problems: Sequence[Problem]

    @property
    def level(self) -> Level:
        """The level of the most severe problem, or "ok".

        "warning" means that the cluster works but needs attention. "critical" means that strong
        calls fail, that a running host has a damaged file, or that the cluster has split in two.
        """
        return self.problems[0].level if self.problems else "ok"

    def __bool__(self) -> bool:
        return self.ok


def health_of(verdict: Mapping[str, Any]) -> Health:
    """Convert the result of `evaluate`."""
    problems: list[Problem] = []
    for row in verdict["problems"]:
        problem = Problem(row["text"], row["remedy"])
        problem.kind = row["kind"]
        problem.level = row["level"]
        problem.hosts = tuple(row["hosts"])
        problems.append(problem)
    return Health(verdict["ok"], verdict["text"], problems)


# --------------------------------------------------------------------------------------------------
# Turns the members' reports into a summary and a list of problems with their remedies.
#
# A problem needs an operator's attention now and disappears once it is fixed; counts of past events
# are not problems. Each cause is reported once. An unreachable host may be dead or partitioned, and
# no message claims to know which.

BEHIND_ENTRIES: Final = 1000
BEHIND_UPDATES: Final = 10_000
LOW_BYTES: Final = 256 << 20
LOW_RATIO: Final = 0.1
ENOUGH_BYTES: Final = 10 << 30
"""This much free space is never reported as low, unless compaction needs more."""
CLOCK_APART_S: Final = 5.0
PERSISTENT_ERRORS_SHOWN: Final = 3
QUEUES_SHOWN: Final = 3
OLD_S: Final = 86_400.0
"""A dead letter or a failed undo never expires, and is reported from this age on."""

CRITICAL: Final = (
    "out_of_service",
    "no_member",
    "no_space",
    "no_quorum",
    "no_leader",
    "corrupt",
    "split_brain",
)
STATES: Final = {
    "out_of_service": "out of service",
    "no_space": "disk full",
    "no_quorum": "no quorum",
    "corrupt": "corrupt",
    "split_brain": "split brain",
    "down": "down",
    "leaving": "leaving",
    "silent": "no answer",
    "cut_off": "cut off",
    "cut": "link cut",
    "disk_full": "disk full",
    "disk_slow": "disk slow",
    "behind": "behind",
    "disk_low": "disk low",
    "certificate": "certificate",
    "token_file": "token file",
    "clock": "clock",
    "lasting_error": "failing work",
}
"""The table label for the hosts that have each kind of problem, the most severe first."""
KINDS: Final = (
    *dict.fromkeys((*CRITICAL, *STATES)),
    "old_members",
    "few_voters",
    "voters_in_one_zone",
    "keys_moving",
    "request_ids",
    "agents_unplaced",
    "agents_failed",
    "paused",
    "runs_suspended",
    "undo_waits",
    "undo_failed",
    "dead_letters_full",
    "old_dead_letters",
    "journal_full",
    "queue_unserved",
    "topic_backlog",
    "topic_old_messages",
    "messages_deleted",
)
NETWORK: Final = (
    "The network may be at fault, or a host may be too slow to keep its connections. Check the "
    "load, firewalls, routes and addresses; `quorate reachability` says why a link fails."
)


class DetectedProblem(NamedTuple):
    """A problem. The summary uses `what`, and the problem's own text adds a colon and `more`."""

    kind: str
    hosts: Sequence[str]
    what: str
    remedy: str
    more: str = ""

    def to_json(self) -> dict[str, Any]:
        return {
            "kind": self.kind,
            "level": "critical" if self.kind in CRITICAL else "warning",
            "hosts": list(self.hosts),
            "text": _sentence(f"{self.what}: {self.more}" if self.more else self.what),
            "remedy": self.remedy,
        }


def evaluate(found: Findings) -> dict[str, Any]:
    """Evaluate a survey.

    Returns:
        {ok, level, text, problems: [{kind, level, hosts, text, remedy}], host, hosts: [{id, states,
        lag, version}], command_version}
    """
    problems = list(of_the_asked(found))
    blind = bool(problems)
    if not blind:
        problems = [*_of_the_group(found), *_of_the_absent(found), *_of_links(found)]
        for host, report in sorted(found.reports.items()):
            problems += _of_host(found, host, report)
            for check in (_of_rivals, _of_certificates, _of_token_files, _of_persistent_errors):
                problems += check(host, report)
        problems += [*found.voter_problems, *_of_stores(found)]
        problems += _of_request_ids(found)
        problems += _of_agents(found)
        problems += _of_stalled_work(found.stalled or {})
        problems += _of_dead_letters(found)
        if found.own.get("paused"):
            what = "the cluster was restored with --paused, and starts no pending work"
            remedy = "Unless this is a copy of production, run `quorate resume`."
            problems.append(DetectedProblem("paused", [], what, remedy))
        else:
            problems += _of_queues(found.unserved)
            problems += _of_topics(found)
            for queue, stage in found.missing_stages[:QUEUES_SHOWN]:
                what = f"jobs of pipeline {queue!r} wait for the removed or moved stage {stage!r}"
                remedy = "Run a worker with the earlier stages until they are done, or cancel them."
                problems.append(DetectedProblem("queue_unserved", [], what, remedy))
    problems.sort(key=lambda one: KINDS.index(one.kind))
    as_json = [one.to_json() for one in problems]
    hosts: list[dict[str, Any]] = []
    for host in found.members:
        states = {STATES[one.kind]: 0 for one in problems if host in one.hosts}
        shown = list(states) or ["unknown" if blind else "ok"]
        hosts.append(
            {"id": host, "states": shown, "lag": found.lag(host), "version": found.version(host)}
        )
    return {
        "ok": not as_json,
        "level": as_json[0]["level"] if as_json else "ok",
        "text": " ".join(map(_sentence, (_summary(found, problems), *_recent_losses(found)))),
        "problems": as_json,
        "host": found.host,
        "hosts": hosts,
        "command_version": found.own.get("command_version"),
    }


def _summary(found: Findings, problems: Sequence[DetectedProblem]) -> str:
    if not problems:
        count = len(found.members)
        who = {1: "its only host answers", 2: "both hosts answer"}.get(
            count, f"all {count} hosts answer"
        )
        return f"the cluster is healthy: {who}, and host {found.leader} is the leader"
    if problems[0].kind in CRITICAL:
        return problems[0].what
    more = f" (and {_count(len(problems) - 1, 'more problem')})" if problems[1:] else ""
    return f"the cluster works, but {problems[0].what}{more}"


def _recent_losses(found: Findings) -> Iterator[str]:
    """Describe the recent evictions and lost tells. They are over, so they are not problems."""
    for host, report in sorted(found.reports.items()):
        if eviction := report.get("eviction"):
            age = _span(eviction["age_s"])
            yield f"the agents of host {host} were evicted {age} ago, because {eviction['cause']}"
        if lost_tells := report.get("lost_tells"):
            yield f"on host {host}, {lost_tells}"


# --- problems that stop strong calls --------------------------------------------------------------


def of_the_asked(found: Findings) -> Iterator[DetectedProblem]:
    """Yield the problems that keep the asked host from reporting on the others."""
    host = found.host
    own = found.own
    if not own["in_service"]:
        remedy = (
            "Fix the cause and restart the host. Ask another host about the rest of the cluster."
        )
        why = own["failure"] or own["state"]
        yield DetectedProblem(
            "out_of_service", [host], f"host {host} is out of service", remedy, why
        )
    elif own["role"] == "removed":
        remedy = f"Stop it, or run `quorate member add {host} {own['address']}` on a member."
        yield DetectedProblem("no_member", [], f"host {host} was removed from the cluster", remedy)
    elif host not in found.members:
        remedy = (
            "Start the hosts that it waits for, or add it through a member: "
            f"`quorate member add {host} {own['address']}`."
        )
        yield DetectedProblem(
            "no_member", [], f"host {host} is not a member of a cluster", remedy, own["waits_for"]
        )


def _able(found: Findings) -> list[str]:
    """Return the voters that answered and can write to disk."""
    reports = found.reports.items()
    unable = [host for host, one in reports if one["storage_full"] or one.get("disk_hangs")]
    return sorted(set(found.voters) - {*found.absent, *unable})


def _of_the_group(found: Findings) -> Iterator[DetectedProblem]:
    voters = found.voters
    able = _able(found)
    needed = len(voters) // 2 + 1
    effect = "strong reads and writes, locks and agent starts fail"
    reports = (found.own, *found.reports.values())
    copies = next(filter(None, (report.get("waits_for_copies") for report in reports)), "")
    is_refusing = any(report.get("refuses_writes") for report in reports)
    shortages = ("storage_full", "at_reserve", *(["space_limited"] if is_refusing else []))
    full = [
        host
        for host, report in sorted(found.reports.items())
        if host in voters and any(map(report.get, shortages))
    ]
    present = set(voters) - set(found.absent)
    if len(present) - len(full) < needed <= len(present):
        result = "writes that add data are refused"
        remedy = "Delete data, or enlarge the disks."
        if len(able) < needed:
            result = effect
            remedy = "Free some space, or check whether the disks hang."
        what = f"there is no disk space on {_names(full)}, so {result}"
        remedy += " Writes then resume automatically. `quorate disk usage` shows the data."
        contents = found.reports[full[0]].get("disk_contents", "")
        yield DetectedProblem("no_space", full, what, remedy, contents)
    if len(able) < needed:
        missing = sorted(set(voters) - set(able))
        some = "" if needed - len(able) == len(missing) else f"at least {needed - len(able)} of "
        what = (
            f"there is no quorum as seen from host {found.host}, with {len(able)} of "
            f"{_count(len(voters), 'voter')} available and {needed} needed"
        )
        action = "Free disk space on" if set(missing) <= set(full) else "Bring back"
        remedy = f"{action} {some}{_names(missing)}."
        is_explained = any(found.rejection_of(one) or found.foreign_refusal(one) for one in missing)
        if len(present) < needed and not is_explained:
            remedy += (
                " If the others are running, this side is cut off by a network partition: ask "
                "one of them. Only if they are permanently lost, run `quorate recover`."
            )
        yield DetectedProblem("no_quorum", able, what, remedy, copies or effect)
    elif found.leader is None and copies:
        why, _, remedy = copies.partition(". ")
        yield DetectedProblem(
            "no_leader", [], f"the cluster has no leader because {why}", f"{remedy}."
        )
    elif found.leader is None:
        remedy = "An election takes a few seconds. If this persists, read the logs of the voters."
        why = found.own["waits_for"] or effect
        yield DetectedProblem("no_leader", [], "the cluster has no leader", remedy, why)


# --- connectivity ---------------------------------------------------------------------------------


def _of_the_absent(found: Findings) -> Iterator[DetectedProblem]:
    last = found.leader is not None and len(_able(found)) == len(found.voters) // 2 + 1
    for host in found.absent:
        risk = "losing one more voter stops the cluster" if last and host in found.voters else ""
        heard = [one for one in found.reports if found.reaches(host, one)]
        reached = [one for one in found.reports if found.reaches(one, host)]
        # A link to a machine that vanished stays up for some seconds, and nothing is acknowledged.
        waits = any((found.link(one, host)["acknowledged_s"] or 0) > HEARD_S / 2 for one in reached)
        if rejection := found.rejection_of(host):
            what, _, remedy = rejection.partition(": ")
            yield DetectedProblem("down", [host], what, f"{remedy[0].upper()}{remedy[1:]}.", risk)
        elif refusal := found.foreign_refusal(host):
            what = f"the address of host {host} is answered by another cluster"
            remedy = (
                "Check which host listens there, and its `cluster` setting. If two clusters are "
                "running, stop the one that you do not need, and keep its data folders."
            )
            yield DetectedProblem("down", [host], what, remedy, refusal)
        elif waits or found.talks_with(host):
            remedy = (
                "Check whether that host is suspended, swapping or blocked, or has lost its "
                "network."
            )
            what = f"host {host} is connected but does not answer"
            yield DetectedProblem("silent", [host], what, remedy, risk)
        elif heard or reached:
            how = f"it reaches {_names(heard)}" if heard else f"it is reached by {_names(reached)}"
            what = f"host {host} is connected in one direction only"
            yield DetectedProblem(
                "cut_off", [host], what, NETWORK, f"{how}, but not the other way round"
            )
        else:
            remedy = f"See its log. Start host {host}, or repair the network connection to it."
            if found.leader is not None:
                remedy += f" If it is permanently lost, run `quorate member remove {host}`."
            yield DetectedProblem("down", [host], f"host {host} is down or cut off", remedy, risk)


def _of_links(found: Findings) -> Iterator[DetectedProblem]:
    for one, other in combinations(sorted(found.reports), 2):
        cut = [pair for pair in ((one, other), (other, one)) if found.is_cut(*pair)]
        if len(cut) == 2:
            what = f"hosts {one} and {other} cannot reach each other"
            yield DetectedProblem("cut", cut[0], what, NETWORK)
        elif cut:
            what = "host {} does not reach {}".format(*cut[0])
            yield DetectedProblem("cut", cut[0], what, NETWORK, "the other direction works")


# --- problems of hosts that answered --------------------------------------------------------------


def _of_host(found: Findings, host: str, report: Report) -> Iterator[DetectedProblem]:
    disk = report["disk"]
    contents = report.get("disk_contents", "")
    if phase := report.get("leaving"):
        remedy = "It is stopping or being removed. Stop no other host until that is over."
        yield DetectedProblem(
            "leaving", [host], f"host {host} is leaving", remedy, f"it is {phase}"
        )
    if damage := report.get("corrupt"):
        what = f"a data file of host {host} is damaged, so calls that need the damaged keys fail"
        remedy = "Replace the folders of damaged hosts one at a time, or restore a backup."
        yield DetectedProblem("corrupt", [host], what, remedy, damage)
    if report["storage_full"] or report["stores_full"]:
        remedy = (
            "Free some space, or check whether the disk hangs. The host then resumes automatically."
        )
        what = f"the disk of host {host} is full or not accepting writes"
        yield DetectedProblem("disk_full", [host], what, remedy, contents)
    else:
        yield from _of_lag(found, host, report)
        if disk and disk["free_bytes"] < _low_bytes(disk):
            what = f"the disk of host {host} has only {disk['free_bytes'] >> 20} MiB left"
            remedy = "Free some space, or enlarge the disk. `quorate disk usage` shows the data."
            yield DetectedProblem("disk_low", [host], what, remedy, contents)
    ahead_s = report.get("clock_ahead_s", 0)
    if abs(ahead_s) >= CLOCK_APART_S:
        how = f"{_span(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'}"
        what = f"the clock of host {host} is {how} that of {found.host}"
        yield DetectedProblem(
            "clock", [host], what, "Synchronize the clocks of all hosts with NTP."
        )


def _of_rivals(host: str, report: Report) -> Iterator[DetectedProblem]:
    if not (rivals := report.get("rivals")):
        return
    names = _names(sorted(rivals))
    more = f"host {host} is also a voter of another cluster, with {names}"
    if not any(rivals.values()):
        remedy = f"Stop {names}. An old member can rejoin with an empty data folder."
        yield DetectedProblem("old_members", [], "old members still run", remedy, more)
    else:
        what = "the cluster has split in two, and each part may accept writes and grant locks"
        remedy = (
            "Find out which part holds your data, and stop the hosts of the other. Keep their data "
            "folders, and start them with empty ones and `--join`."
        )
        yield DetectedProblem("split_brain", [host], what, remedy, more)


def _low_bytes(disk: dict[str, int]) -> float:
    """Return the free space below which a disk is low. Compaction must still have room then."""
    share_bytes = min(LOW_RATIO * disk["size_bytes"], ENOUGH_BYTES)
    return max(share_bytes, min(LOW_BYTES, disk["size_bytes"] / 2) + disk.get("copy_bytes", 0))


def _of_lag(found: Findings, host: str, report: Report) -> Iterator[DetectedProblem]:
    remedy = "It catches up automatically. If it does not, check its disk, load and network."
    peers = report["store_peers"].values()
    updates = sum(peer["behind_updates"] or 0 for peer in peers if peer["connected"])
    stalled = report.get("stalled")
    effect = "it runs no agents and serves no clients until it has recovered" if stalled else ""
    if (sync_s := report.get("sync_s", 0)) >= SLOW_SYNC_S or report.get("stalled_by_disk"):
        what = f"the disk of host {host} needs {sync_s:.1f} s or more for a write"
        if sync_s < SLOW_SYNC_S:
            what = f"the disk of host {host} is much slower than those of the other hosts"
        remedy = "Check the disk's load and its I/O limits, or replace it."
        yield DetectedProblem("disk_slow", [host], what, remedy, effect)
    elif stalled:
        yield DetectedProblem(
            "behind", [host], f"host {host} is stalled", remedy, f"{stalled}, so {effect}"
        )
    elif (lag := found.lag(host) or 0) >= BEHIND_ENTRIES:
        yield DetectedProblem("behind", [host], f"host {host} is {lag:,} entries behind", remedy)
    elif report["leader"] and report["waits_for"]:
        yield DetectedProblem(
            "behind", [host], f"host {host} has no vote yet", remedy, report["waits_for"]
        )
    elif report["leader"] and report.get("catching_up"):
        yield DetectedProblem("behind", [host], f"host {host} is catching up", remedy)
    elif updates >= BEHIND_UPDATES:
        what = f"the stores of host {host} are {updates:,} updates behind"
        yield DetectedProblem("behind", [host], what, remedy)


def _of_stores(found: Findings) -> Iterator[DetectedProblem]:
    removed = [host for host in found.own.get("store_owners", ()) if host not in found.members]
    if removed:
        what = f"store keys have fewer copies since the removal of {_names(removed)}"
        remedy = "They are being copied to their new owners. Wait before you stop another host."
        yield DetectedProblem("keys_moving", [], what, remedy)


def _of_request_ids(found: Findings) -> Iterator[DetectedProblem]:
    ratio = max(report.get("request_ids_ratio", 0) for report in found.reports.values())
    if ratio >= REQUESTS_CROWDED_RATIO:
        remedy = "They expire within two hours. Where `retry=` is enough, omit `request_id=`."
        yield DetectedProblem(
            "request_ids", [], f"the room for request IDs is {ratio:.0%} full", remedy
        )


def _of_certificates(host: str, report: Report) -> Iterator[DetectedProblem]:
    for key, whose in (("certificates", "host"), ("admin_certificates", "the admin API of")):
        about: dict[str, Any] = report[key] or {}
        for which in about.get("ending", ()):
            left_s = about[f"{which}_ends_at"] - report["at"]
            when = f"expires in {_span(left_s)}" if left_s > 0 else f"expired {_span(-left_s)} ago"
            what = f"the {'certificate' if which == 'own' else which} of {whose} {host} {when}"
            remedy = "Replace its file with a new one. The host reloads the file automatically."
            yield DetectedProblem(
                "certificate", [host], what, remedy, "new connections need a valid one"
            )
        if about.get("problem"):
            what = f"the changed TLS files of {whose} {host} are not used"
            remedy = "Install a matching certificate and key before the host restarts."
            yield DetectedProblem("certificate", [host], what, remedy, about["problem"])


def _of_token_files(host: str, report: Report) -> Iterator[DetectedProblem]:
    remedy = "Correct the file. Until then, it adds no tokens, and a restart may fail."
    for path, why in report.get("token_problems", {}).items():
        what = f"the token file {path} of host {host} is faulty"
        yield DetectedProblem("token_file", [host], what, remedy, why)


def _of_persistent_errors(host: str, report: Report) -> Iterator[DetectedProblem]:
    for what, remedy in report.get("deletions", ()):
        yield DetectedProblem("messages_deleted", [], what, remedy)
    if runs := report.get("full_journals"):
        what = f"the journal of {_count(len(runs), 'run')} on host {host} no longer records"
        remedy = (
            "A replay of such a run reads afresh, and may take another path. Move its loops and "
            "large reads into a step, or call `quorate.continue_as_new()`."
        )
        yield DetectedProblem("journal_full", [], what, remedy, ", ".join(map(repr, runs[:3])))
    shown = report.get("lasting_errors", [])[:PERSISTENT_ERRORS_SHOWN]
    remedy = "It is retried automatically. Fix the cause that the error names."
    for one in shown:
        client = one.get("client")
        where, hosts = (f"in client {client}", []) if client else (f"on host {host}", [host])
        what = f"{one['what']} has been failing {where} for {_span(one['for_s'])}"
        yield DetectedProblem("lasting_error", hosts, what, remedy, one["error"].rstrip("."))
    if more := report.get("lasting_errors_count", 0) - len(shown):
        what = f"host {host} has {_count(more, 'more lasting error')}"
        remedy = "Each is in the log of that host, or of one of its clients."
        yield DetectedProblem("lasting_error", [host], what, remedy)


def _of_stalled_work(stalled: dict[str, Any]) -> Iterator[DetectedProblem]:
    for missing in stalled.get("missing_classes", ()):
        cause, _, remedy = missing["reason"].partition(". ")
        runs = f" with {_count(missing['runs'], 'open run')}" if missing["runs"] else ""
        what = f"{_count(missing['agents'], 'agent')}{runs} cannot run"
        yield DetectedProblem("agents_unplaced", [], what, f"{remedy}.", cause)
    if count := stalled.get("suspended"):
        what = f"{_count(count, 'run')} {'is' if count == 1 else 'are'} suspended"
        remedy = (
            "Deploy code that can replay a suspended run, and it resumes automatically; or end "
            "it with `quorate run cancel ID`. If only arguments differ, `quorate run retry ID` "
            "keeps the recorded results. `quorate run list --status suspended` lists them all."
        )
        examples = _examples(stalled["examples"], count)
        yield DetectedProblem("runs_suspended", [], what, remedy, examples)
    if count := stalled.get("undo_waits"):
        what = f"the undo of {_count(count, 'failed run')} waits for a decision"
        remedy = (
            "Fix the cause and continue such a run with `quorate run retry ID`, or undo its steps "
            "with `quorate run cancel ID`. `quorate run list --status failed` marks them all."
        )
        examples = _examples(stalled["undo_examples"], count)
        yield DetectedProblem("undo_waits", [], what, remedy, examples)
    if count := stalled.get("undos_failed"):
        what = f"{_count(count, 'run')} ended over {_span(OLD_S)} ago with steps left to undo"
        remedy = (
            "Fix the cause and retry the undo with `quorate run cancel ID`, or undo the steps by "
            "hand and discard the run with `quorate run delete ID`."
        )
        examples = _examples(stalled["undos_failed_examples"], count)
        yield DetectedProblem("undo_failed", [], what, remedy, examples)


def _of_dead_letters(found: Findings) -> Iterator[DetectedProblem]:
    reports = found.reports.values()
    remedy = (
        "List them with `quorate agent dead-letters`, and use `quorate agent retry ID` or "
        "`quorate agent discard ID`."
    )
    for owner in sorted({one for report in reports for one in report.get("letters_full", ())}):
        what = f"tells to {owner} are refused, because the room for dead letters is full"
        yield DetectedProblem("dead_letters_full", [], what, remedy)
    ages_s = [report.get("oldest_letter_s", 0) for report in reports]
    if (age_s := max(found.own.get("oldest_stored_letter_s", 0), *ages_s)) > OLD_S:
        what = f"the oldest dead letter of an agent is {_span(age_s)} old"
        yield DetectedProblem("old_dead_letters", [], what, remedy)
    if queues := (found.stalled or {}).get("old_dead_jobs"):
        what = f"jobs of {_count(len(queues), 'queue')} have been dead for over {_span(OLD_S)}"
        remedy = (
            "Requeue them with `quorate queue retry-failed NAME`, or discard them with "
            "`quorate queue purge NAME --status failed`."
        )
        names = ", ".join(map(repr, queues[:QUEUES_SHOWN]))
        more = " and others" if queues[QUEUES_SHOWN:] else ""
        yield DetectedProblem("old_dead_letters", [], what, remedy, names + more)


def _examples(runs: Sequence[dict[str, str]], count: int) -> str:
    reasons = [f"{run['id']!r} ({run['reason']:.400})" for run in runs]
    return ", ".join(reasons) + (" and others" if count > len(reasons) else "")


def _of_topics(found: Findings) -> Iterator[DetectedProblem]:
    for topic, large in found.backlogs.items():
        state = (
            "refuses publishes" if large.share >= backlog.FULL_SHARE else "is more than half full"
        )
        what = f"topic {topic!r} {state}"
        yield DetectedProblem("topic_backlog", [], what, large.remedy, f"it keeps the {large.text}")
    for topic, old in found.old_backlogs:
        what = f"topic {topic!r} has kept {old.text} for over {_span(rows.KEPT['ttl'])}"
        yield DetectedProblem("topic_old_messages", [], what, old.remedy)


def _of_queues(unserved: Sequence[dict[str, Any]]) -> Iterator[DetectedProblem]:
    for queue in unserved[:QUEUES_SHOWN]:
        jobs = _count(sum(one["ready"] for one in queue["unserved"]), "ready job")
        what = f"queue {queue['name']!r} has {jobs} and no worker"
        if queue["options"]["stage_retries"]:
            what += " for stage " + " or ".join(str(one["stage"]) for one in queue["unserved"])
        # A backtick would end the command early, and a dash would start an option.
        is_plain = "`" not in queue["name"] and not queue["name"].startswith("-")
        name = shlex.quote(queue["name"]) if is_plain else "-- <name>"
        remedy = (
            "Start a process that calls `work()` on this queue, or delete the jobs with "
            f"`quorate queue purge {name}`."
        )
        more = f"the oldest was enqueued {_span(queue['oldest_s'])} ago"
        yield DetectedProblem("queue_unserved", [], what, remedy, more)
    if rest := unserved[QUEUES_SHOWN:]:
        what = f"ready jobs have no worker in {_count(len(rest), 'more queue')}"
        yield DetectedProblem(
            "queue_unserved", [], what, "The dashboard's Queues view marks each one."
        )


def _of_agents(found: Findings) -> Iterator[DetectedProblem]:
    agents = found.agents or {}
    without_class = (found.stalled or {}).get("without_class", 0)
    if found.are_all_drained:
        what = "no agent can be placed, because every host is drained"
        yield DetectedProblem(
            "agents_unplaced", [], what, "Run `quorate hosts undrain ID` for a host."
        )
    elif (unplaced := agents.get("unplaced", 0) - without_class) > 0:
        what = f"no host runs {_count(unplaced, 'agent')}"
        remedy = (
            "If this persists, start or undrain a host that has the class and free capacity: see "
            "`quorate hosts list` and `quorate agent classes`."
        )
        yield DetectedProblem("agents_unplaced", [], what, remedy)
    if agents.get("failed"):
        what = f"{_count(agents['failed'], 'agent')} crashed or failed to activate too often"
        names = ", ".join(map(repr, agents["failed_names"]))
        more = " and others" if agents["failed"] > len(agents["failed_names"]) else ""
        remedy = (
            "`quorate agent list --status failed` lists them all. Fix the cause, then run "
            "`quorate agent restart NAME`, which keeps the agent's state."
        )
        yield DetectedProblem("agents_failed", [], what, remedy, names + more)


# --- formatting -----------------------------------------------------------------------------------


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:]}."


def _count(number: int, thing: str) -> str:
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


def _names(hosts: Sequence[str]) -> str:
    *first, last = sorted(hosts)
    return f"hosts {', '.join(first)} and {last}" if first else f"host {last}"


def _span(seconds: float) -> str:
    for unit_s, name in ((86_400, "day"), (3600, "hour"), (60, "minute")):
        if seconds >= 2 * unit_s:
            return _count(round(seconds / unit_s), name)
    return _count(round(seconds), "second")
