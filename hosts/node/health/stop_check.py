"""Decides whether the cluster keeps its majority and all store data if one member stops now."""

from typing import Any

from quorate.core.errors import NotFound
from quorate.hosts.api.health import BEHIND_ENTRIES, DetectedProblem, Findings, of_the_asked
from quorate.hosts.node.health.readiness import not_ready_reason
from quorate.hosts.node.membership.replica_coverage import find_shortage
from quorate.hosts.node.runtime.runtime import Runtime


async def ok_to_stop(
    runtime: Runtime, found: Findings, host: str, timeout_s: float
) -> dict[str, Any]:
    """Return {ok, text, problems}, with problems as in `api.health.evaluate`. Raises `NotFound`."""
    problems = list(of_the_asked(found))
    if not problems:
        if host not in found.members:
            raise NotFound(f"host {host!r} is not a member; members are {', '.join(found.members)}")
        problems = _of_voters(found, host)
        others = set(found.members) - {host, *found.absent, *found.leaving}
        if short := await find_shortage(runtime, host, others, timeout_s):
            problems.append(DetectedProblem(short.kind, [host], short.what, short.remedy))
    return {
        "ok": not problems,
        "text": f"Host {host} is {'not ' if problems else ''}safe to stop.",
        "problems": [one.to_json() for one in problems],
    }


def _of_voters(found: Findings, host: str) -> list[DetectedProblem]:
    others = set(found.voters) - {host}
    needed = len(found.voters) // 2 + 1
    able = {one for one in others if is_caught_up(found, one)}
    # The next leader needs its own links to a majority.
    linked = max((sum(_are_linked(found, a, b) for b in able) for a in able), default=0)
    if linked >= needed:
        return []
    what = f"a majority needs {needed} of the voters, and {linked} would remain without host {host}"
    if len(others) < needed:
        remedy = "Add voters, or accept that the cluster is unavailable while this host is down."
    elif leaving := ", ".join(sorted(others.intersection(found.leaving))):
        remedy = f"Wait until these have stopped or left, and are back: {leaving}."
    elif missing := ", ".join(sorted(others - able)):
        remedy = f"Wait until these are up and have caught up: {missing}. See `quorate health`."
    else:
        remedy = "Repair the links between the other voters. See `quorate reachability`."
    return [DetectedProblem("no_quorum", sorted(others - able), what, remedy)]


def is_caught_up(found: Findings, host: str) -> bool:
    """Return whether a member counts for the majority that must remain."""
    report = found.reports.get(host)
    # A damaged host stops as soon as the others suffice, and cannot send snapshots.
    works = report is not None and not_ready_reason(report) is None and not report.get("corrupt")
    # The leader also sees a lag that the host has not heard of yet.
    return works and (found.lag(host) or 0) < BEHIND_ENTRIES


def _are_linked(found: Findings, one: str, other: str) -> bool:
    return one == other or bool(found.reaches(one, other) and found.reaches(other, one))
