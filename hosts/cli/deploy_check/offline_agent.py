"""An agent without a host, for replaying its runs against a snapshot.

The agent can read its name, arguments, metadata and state, and can make proxies. Whatever needs a
running cluster raises `NeedsCluster`, so a replay cannot change a cluster.
"""

import operator
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NoReturn, cast

from quorate.consistency.events.event import STRONG, Event, decoded, from_row
from quorate.consistency.events.event import Keys as LogKeys
from quorate.consistency.store.keyspace import Among
from quorate.consistency.store.visible_state import View
from quorate.core.calls.pagination import ALL_ROWS
from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.model.classes import AgentClass, Classes, Method
from quorate.hosts.agents.model.fence import Fence
from quorate.hosts.agents.model.start_spec import meta_of, spec_of
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.agents.state.keys import Keys, scope_of
from quorate.hosts.agents.state.memory import AgentMemory
from quorate.hosts.agents.state.options import read_level
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agent_service import AgentService
from quorate.hosts.api.agents import Agents
from quorate.hosts.cli.deploy_check.backup_runs import Snapshot

Refuse = Callable[[str], NoReturn]


class NeedsCluster(BaseException):
    """Ends a replay that needs a running cluster. A body's `except Exception` does not catch it."""


class _Absent:
    """Stands in for a service. Its methods can be passed to a step, but not called."""

    def __init__(self, refuse: Refuse, what: str, **present: Any) -> None:
        self._refuse = refuse
        self._what = what
        vars(self).update(present)

    def __getattr__(self, name: str) -> _Absent:
        if name.startswith("_"):
            raise AttributeError(name)
        return _Absent(self._refuse, self._what)

    def __call__(self, *args: Any, **kwargs: Any) -> NoReturn:
        self._refuse(self._what)


class _Agents(Agents):
    """Makes proxies and handles that send nothing."""

    def __init__(self, classes: Classes, calls: _Absent, refuse: Refuse) -> None:
        self._classes = classes
        self._calls = cast(Any, calls)
        self._known_class = AgentService.known_class
        self._proxies = {}
        self._refuse = refuse

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):
            raise AttributeError(name)
        self._refuse("uses self.agents")

    def queue(self, name: str, *args: Any, **options: Any) -> Any:
        return _Absent(self._refuse, f"uses the queue {name!r}")

    def pipeline(self, name: str, *args: Any, **options: Any) -> Any:
        return self.queue(name)

    def topic(self, name: str, **options: Any) -> Any:
        return _Absent(self._refuse, f"uses the topic {name!r}")


class _State(AgentState):
    """Reads values, CRDTs and strong events from the snapshot."""

    def __init__(self, snapshot: Snapshot, keys: Keys, refuse: Refuse) -> None:
        self._snapshot = snapshot
        self._keys = keys
        self._refuse = refuse
        self.local = AgentMemory(lambda: None)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):
            raise AttributeError(name)
        self._refuse("uses self.state for more than reading a key")

    def _level(self) -> str:
        return "strong"

    async def _view(
        self, full: str, key: str, options: Any, *, crdt: bool, among: Among = None
    ) -> View:
        level = read_level(options, self._level(), key, crdt=crdt)
        return self._snapshot.view(full, strong_only=level == "linearizable")

    def events(self, name: str, **options: Any) -> Any:
        keys = LogKeys(name, self._keys.prefix)
        what = f"uses the event log {name!r}"

        async def read(
            from_: Any = 0, to: Any = None, *, level: Any = None, limit: Any = None, **more: Any
        ) -> list[Event]:
            if level != "linearizable" or more or not isinstance(from_, int):
                self._refuse(what)
            events = list[Event]()
            first = max(1, from_)
            for number in range(first, first + (limit or ALL_ROWS)):
                row = decoded(self._snapshot.view(keys.event(STRONG, number)).value)
                event = None if row is None else from_row(name, STRONG, number, row)
                if event is None or (to is not None and number > to):
                    break
                events.append(event)
            return events

        return _Absent(self._refuse, what, read=read)


def _given_name(agent: str, method: str, options: object) -> str:
    return method


class OfflineActivation:
    """Takes the place of an agent's activation. `needed`: what a replay wanted from a cluster."""

    caller = None
    degraded = False
    holds = True

    def __init__(
        self, snapshot: Snapshot, classes: Classes, cls: AgentClass, record: AgentRecord
    ) -> None:
        self.needed = ""
        self.cls = cls
        self.name, self.host_id = record.name, record.host
        self.life, self.epoch = record.life, record.epoch
        self.spec, self.meta = spec_of(record.spec), meta_of(record.meta)
        self.fence = Fence(cast(Any, self))
        keys = Keys(record.name, scope_of(record.name, record.life, kept=cls.cls.keep_state))
        self.state = _State(snapshot, keys, self._refuse)

        def method_of(name: str, method: str) -> Method | None:
            other = snapshot.machine.agent(name)
            found = None if other is None else classes.get(other.kind)
            return None if found is None else found.methods.get(method)

        # A tell has no result, so the replay takes the same path without it.
        present: dict[str, Any] = {
            "method_of": method_of,
            "tell": _ignore,
        }
        present["own_loop"] = SimpleNamespace(call=operator.call)
        calls = _Absent(self._refuse, "calls an agent", common_name=_given_name, **present)
        agents = _Agents(classes, calls, self._refuse)
        services = _Absent(self._refuse, "uses its host", agents=agents, method_of=method_of)
        self.host = SimpleNamespace(services=services)
        self.agent = cast(Agent, cls.cls.__new__(cls.cls))
        self.agent._activation = cast(Any, self)  # pyright: ignore[reportPrivateUsage]

    def request_stop(self, reason: str) -> NoReturn:
        self._refuse("stops its agent")

    def _refuse(self, what: str) -> NoReturn:
        self.needed = self.needed or what
        raise NeedsCluster(what)


def _ignore(*args: Any) -> None:
    """Drop a message."""
