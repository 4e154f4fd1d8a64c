"""Builds the cluster overview for the dashboard.

The health and the figures come from one survey, so they always agree.
"""

from collections.abc import Sequence
from typing import Any, Final

from quorate.hosts.api.health import Findings, evaluate

EVENTS_SHOWN: Final = 100
REPORTED_ELSEWHERE: Final = ("members", "links", "events")


def overview_of(found: Findings, agent_hosts: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return the overview, with the newest events first.

    `found` must include details. `agent_hosts` is the result of `Agents.hosts`.
    """
    verdict = evaluate(found)
    running = {row["id"]: row for row in agent_hosts}
    events = [event for report in found.reports.values() for event in report["events"]]
    return {
        "host": found.host,
        "cluster": found.own["cluster"],
        "at": found.own["at"],
        "leader": found.leader,
        "health": verdict,
        "hosts": [
            evaluated | _host(found, member, running.get(member["id"], {}))
            for member, evaluated in zip(found.own["members"], verdict["hosts"], strict=True)
        ],
        "agents": found.agents,
        "events": sorted(events, key=lambda event: event["at"])[::-1][:EVENTS_SHOWN],
    }


def _host(found: Findings, member: dict[str, Any], running: dict[str, Any]) -> dict[str, Any]:
    host = member["id"]
    report = found.reports.get(host)
    heard = (found.link(other, host).get("last_heard_s") for other in found.reports)
    return {
        "address": member["address"],
        "role": member["role"],
        "agents": running.get("agents"),
        "draining": running.get("draining", False),
        "unheard_s": min((age_s for age_s in heard if age_s is not None), default=None),
        "links": {
            peer: {
                "reaches": found.reaches(host, peer),
                **{name: found.link(host, peer).get(name) for name in ("rtt_ms", "problem")},
            }
            for peer in found.members
            if peer != host
        },
        "report": report and {key: report[key] for key in report if key not in REPORTED_ELSEWHERE},
    }
