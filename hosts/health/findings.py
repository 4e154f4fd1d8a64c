"""Combines the members' reports to show which hosts answer, reach each other and lag behind.

Unknown values are None. `verdict.py` turns these facts into messages.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from quorate.hosts.partition.view import is_heard

Report = dict[str, Any]
"""See `report.py`."""


@dataclass(slots=True)
class Findings:
    """The results of one survey, made by `host`."""

    host: str
    reports: dict[str, Report]
    older: dict[str, dict[str, Any]] = field(default_factory=dict[str, dict[str, Any]])
    """Hosts of a release without health reports, with their links if they returned them."""
    agents: dict[str, Any] | None = None
    """See `Census.take`."""
    are_all_drained: bool = False
    """Whether there are hosts that run agents, and all of them are drained."""
    stalled: dict[str, Any] | None = None
    """See `StalledWork.find`."""
    unserved: list[dict[str, Any]] = field(default_factory=list[dict[str, Any]])
    """See `QueueActivity.unserved`."""
    tried: set[tuple[str, str]] = field(default_factory=set[tuple[str, str]])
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
        return [one for one in self.members if one not in self.reports and one not in self.older]

    @property
    def leader(self) -> str | None:
        """The leader by its own report, or by its followers' if its release has no reports."""
        named = [
            (report["term"], report["leader"])
            for host, report in self.reports.items()
            if (report["ready"] or (report.get("stalled") and not report["storage_full"]))
            and (report["leader"] == host or report["leader"] in self.older)
        ]
        return max(named)[1] if named else None

    def link(self, host: str, peer: str) -> dict[str, Any]:
        """Return the state of the connections between `host` and `peer`, as `host` reported it."""
        links = self.reports[host]["links"] if host in self.reports else self.older.get(host, {})
        return links.get(peer, {})

    def reaches(self, source: str, target: str) -> bool | None:
        """Return whether messages from `source` reach `target`.

        Both ends must agree if both answered.
        """
        sent, got = self.link(source, target), self.link(target, source)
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

    def way_to(self, host: str) -> str | None:
        """Return the next host to ask for the report of `host`: that host, or one connected to
        it.
        """
        own = self.link(self.host, host)
        ways = [host] if own.get("connected") and own.get("inbound") else []
        ways += [one for one in self.talks_with(host) if one != self.host]
        return next((by for by in ways if (by, host) not in self.tried), None)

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
