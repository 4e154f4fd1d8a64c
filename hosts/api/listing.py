"""The entries that `agents.list` and `agents.find` return, and the filters of `list`."""

import asyncio
from typing import Any, Final, NamedTuple

from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page, ReadPage, cut
from quorate.core.errors import UsageError
from quorate.core.machine.agents import agent_rows
from quorate.core.structures.type_guards import is_dict, is_list_or_tuple
from quorate.core.values.typed.serialize import with_lists
from quorate.hosts.agents.model.former_names import former_kinds_of, kind_of
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.start_spec import encode_meta, meta_of

STATUSES: Final = (*agent_rows.STATUSES, "recovering")
SCAN_AGENTS: Final = 10_000
"""How many agents a filter examines before it yields to the event loop."""


class AgentInfo(NamedTuple):
    """A live agent, as shown by `agents.list` and `agents.find`."""

    name: str
    kind: str
    host: str
    """The ID of its host. Empty while the agent waits for placement."""
    epoch: int
    life: int
    status: str
    """`starting`, `placed`, `unplaced`, `failed`, or `recovering` during a failover."""
    meta: Any
    owners: tuple[str, ...]


AgentPages = LocalPages[AgentInfo]


class AgentFilter(NamedTuple):
    """Selects agents by something other than their name. None matches every agent."""

    kinds: tuple[str, ...] | None = None
    host: str | None = None
    status: str | None = None
    meta: Any = None

    @property
    def is_empty(self) -> bool:
        return all(wanted is None for wanted in self)

    def matches(self, agent: AgentInfo) -> bool:
        return (
            (self.kinds is None or agent.kind in self.kinds)
            and self.host in (None, agent.host)
            and self.status in (None, agent.status)
            and (self.meta is None or _has_meta(agent.meta, self.meta))
        )


def _has_meta(meta: Any, wanted: Any) -> bool:
    meta = with_lists(meta)
    wanted = with_lists(wanted)
    if is_dict(meta) and is_dict(wanted):
        return wanted.items() <= meta.items()
    return meta == wanted


def filter_of(kind: object, host: object, status: object, meta: Any) -> AgentFilter:
    """Validate the filters of `agents.list`. Raises `UsageError`."""
    if not isinstance(host, str | None):
        raise UsageError(f"host= takes a string, not {host!r:.60}")
    if not isinstance(status, str | None):
        raise UsageError(f"status= takes a string, not {status!r:.60}")
    if status is not None and status not in STATUSES:
        choices = ", ".join(STATUSES)
        raise UsageError(f"no agent has the status {status!r:.60}: use one of {choices}")
    kinds = None if kind is None else _kinds(kind)
    return AgentFilter(kinds, host, status, meta_of(encode_meta(meta)))  # as it would be stored


def _kinds(kind: object) -> tuple[str, ...]:
    if isinstance(kind, str):
        return (kind,)
    if is_list_or_tuple(kind):
        return tuple(name for member in kind for name in _kinds(member))
    if isinstance(kind, type) and issubclass(kind, AgentHooks):
        return kind_of(kind), *former_kinds_of(kind)
    raise UsageError(f"kind= takes an agent class, a kind or a tuple of them, not {kind!r:.60}")


async def fill(scan: ReadPage[AgentInfo], after: str, limit: int) -> Page[AgentInfo]:
    """Join the results of `scan` until the page is full or no agents are left."""
    page = await scan(after, limit)
    while True:
        rows, more = cut(page, limit)
        if more or len(rows) == limit or page.after is None:
            return Page(rows, rows[-1].name if more else page.after, page.cursor)
        await asyncio.sleep(0)
        rest = await scan(page.after, limit)
        page = Page([*rows, *rest], rest.after, page.cursor)
