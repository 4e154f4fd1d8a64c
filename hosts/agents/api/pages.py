"""A row in the lists of agents. Values only."""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.core.pages import LocalPages


class AgentInfo(NamedTuple):
    """A living agent."""

    name: str
    kind: str
    host: str
    """Empty while it waits for a place."""
    epoch: int
    life: int
    status: str
    """starting, placed, unplaced, failed; recovering: its host is gone and it gets another."""
    meta: Any
    owners: tuple[str, ...]


AgentPages = LocalPages[AgentInfo]
