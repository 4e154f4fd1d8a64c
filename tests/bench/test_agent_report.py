"""The agent figures in the report."""

from typing import Any

from quorate.bench.report.summary_stats import summary
from tests.bench.support import lines_of


def found() -> dict[str, Any]:
    kill = {
        "system": "quorate",
        "kills": 6,
        "agents": 6_000,
        "back_ms": summary([1500.0, 1900.0]),
        "missing": 0,
        "lost": 0,
        "failures": 12,
        "answers": 9,
    }
    drain = {
        "system": "quorate",
        "drains": 3,
        "agents": 3_000,
        "seconds": summary([2.0]),
        "stayed": 0,
        "failures": 0,
        "lost": 0,
    }
    return {
        "agents_failover": {"kills": [kill], "drains": [drain]},
    }


def test_the_report_shows_kills_and_drains() -> None:
    kills, drains = lines_of(found())
    assert "6,000 agents in all: each answers again" in kills
    assert "3 drains, 3,000 agents in all: 2.00 s each" in drains
    assert lines_of({}) == []
