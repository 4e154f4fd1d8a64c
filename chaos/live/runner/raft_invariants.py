"""Checks Raft invariants against the status that hosts report during a test.

A term has at most one leader. Between restarts, a host's term and commit index never decrease, and
it applies nothing beyond its commit index. A host that finds a digest mismatch stops itself, which
`verdicts.check_hosts` reports.
"""

from typing import Any

from quorate.consistency.check.verdict import Anomaly, Verdict

ANOMALIES_MAX = 20
NEVER_FALL = ("term", "commit_index")


class RaftInvariants:
    """Checks the `status` events of all hosts."""

    def __init__(self) -> None:
        self._leaders: dict[int, str] = {}
        self._last: dict[str, dict[str, int]] = {}
        self._pids: dict[str, object] = {}
        self._found: dict[str, Anomaly] = {}
        self.count = 0

    def on_start(self, host: str) -> None:
        """Forget a restarted host's last status, because its unsaved state may be lost."""
        self._last.pop(host, None)

    def on_status(self, host: str, status: dict[str, Any]) -> None:
        self.count += 1
        if self._pids.get(host) != status.get("pid"):  # a status can precede the `ready` event
            self._pids[host] = status.get("pid")
            self.on_start(host)
        numbers = {
            name: int(value)
            for name, value in status.items()
            if name.endswith(("term", "_index")) and isinstance(value, int)
        }
        before = self._last.setdefault(host, {})
        for name in NEVER_FALL:
            if numbers.get(name, 0) < before.get(name, 0):
                text = f"{name} of host {host} fell from {before[name]} to {numbers[name]}"
                self._add(f"{name}-fell", text)
        if numbers.get("applied_index", 0) > numbers.get("commit_index", 1 << 62):
            self._add("applied-uncommitted", f"host {host} applied {numbers['applied_index']}")
        self._last[host] = numbers
        if status.get("role") == "leader" and "term" in numbers:
            other = self._leaders.setdefault(numbers["term"], host)
            if other != host:
                self._add("two-leaders", f"{other} and {host} led in term {numbers['term']}")

    def _add(self, kind: str, text: str) -> None:
        if len(self._found) < ANOMALIES_MAX:
            self._found.setdefault(text, Anomaly(kind, text))

    def verdict(self) -> Verdict:
        """Return the verdict, which is unknown if no host reported its status."""
        found = list(self._found.values())
        word = "broken" if found else "held" if self.count else "unknown"
        return Verdict(word, "internals", self.count, found)
