"""Requests about agents and hosts that another host must answer.

Each request is one RPC method. The responsible host answers it from memory. A request that cannot
be delivered fails by its deadline.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.pagination import PageBudget
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import (
    AgentNotFound,
    Moved,
    NotFound,
    QuorateError,
    Timeout,
    Unavailable,
    UsageError,
)
from quorate.core.group.rpc import Reply
from quorate.core.structures.type_guards import is_dict
from quorate.core.system.tasks import resolve
from quorate.core.values import codec
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.agents.health.latency_targets import LatencyTargets
from quorate.hosts.agents.model.lifecycle import Status
from quorate.hosts.user_code.failures import as_agent_error
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.health.monitor import HealthMonitor
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.migration.drain import Drain
    from quorate.hosts.agents.model.context import AgentContext

DESCRIBE: Final = "agent.describe"
DRAIN: Final = "agent.drain"
GONE: Final = "agent.gone"
RESTART: Final = "agent.restart"
STATE: Final = "agent.state"
SETTINGS: Final = "agent.settings"
IS_STORED: Final = True
"""The last argument of `SETTINGS`. Without it, a host of 0.5.0 does not wait for the override."""
GONE_TIMEOUT_S: Final = 5.0
RESTART_WAIT_S: Final = 2.0
UPDATE_RETRY_S: Final = 0.2
MAILBOX_SHOWN_MESSAGES: Final = 100
ASK_SHARE_RATIO: Final = 0.9
LABELS_MAX: Final = 64
SETTING_MAX_BYTES: Final = 256 << 10
"""A stored setting that did not fit into the host's row would keep the host from joining."""
CONNECT_S: Final = 1.0
"""How long the first start that hints at a host waits for the connection to that host."""
COMING_S: Final = 2.0
"""How long to wait for a reachable host to announce that it runs agents."""


@dataclass(eq=False, repr=False)
class AgentRpc(TaskOwner):
    """Sends this host's requests about agents, and answers those of other hosts."""

    context: AgentContext
    parts: AgentParts
    health_monitor: HealthMonitor
    latency_targets: LatencyTargets
    drainer: Drain
    is_moving: Callable[[str], bool]
    check_hosts: Callable[[], None]
    """Reloads the host records and notifies their listeners."""

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "agent request")
        self._host_id = self.context.host_id
        self._awaited = {self.context.host_id}
        """Hosts whose first connection was waited for. If one is not connected now, it is down."""
        requests = self._group.requests
        requests.handle(DESCRIBE, self._on_describe)
        requests.handle(DRAIN, self._on_drain)
        requests.handle(GONE, self._on_gone)
        requests.handle(RESTART, self._on_restart)
        requests.handle(STATE, self._on_state)
        requests.handle(SETTINGS, self._on_settings)

    async def _ask(self, host: str, method: str, args: list[Any], until: float) -> Any:
        if not (left_s := self._left_s(until)):
            raise Timeout(f"host {host!r} could not be asked before the deadline")
        return await self._group.requests.ask(host, method, args, left_s)

    # --- one agent --------------------------------------------------------------------------------

    async def describe(self, name: str, record: AgentRecord, until: float) -> dict[str, Any]:
        """Fetch the agent's description from its host. Raises `AgentNotFound`, `Unavailable`."""
        answer: Any = await self._ask(record.host, DESCRIBE, [name, record.epoch], until)
        if not is_dict(answer):
            raise AgentNotFound(f"agent {name!r} does not exist")
        return answer

    def _on_describe(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._answer(self._described(str(args[0]), int(args[1])), reply)

    async def _hear_of(self, name: str, epoch: int) -> None:
        """Catch up if the requester may know more than this host's copy of the Raft group.

        The copy may lack the requester's binding, or the end of a move away from this host that the
        target has already acknowledged.
        """
        found = self.parts.activations.live.get(name) or self.parts.directory.lookup(name)
        if found is None or found.epoch < epoch or self.is_moving(name):
            await self._group.read_point("linearizable", None)

    async def _described(self, name: str, epoch: int) -> dict[str, Any] | None:
        await self._hear_of(name, epoch)
        activation = self.parts.activations.live.get(name)
        shown: dict[str, Any]
        if activation is not None:
            shown = activation.describe()
            shown["health"] = self.health_monitor.of(activation)
            if latency_targets := self.latency_targets.of(activation.cls):
                shown["goals"] = latency_targets
            shown["queued"] = [
                {
                    "method": m.method,
                    "kind": m.kind,
                    "sender": "" if m.sender is None else m.sender[1],
                }
                for m in list(activation.queue)[:MAILBOX_SHOWN_MESSAGES]
            ]
            if hasattr(activation, "state"):
                shown["state"] = activation.state.statistics()
        else:
            record = self.parts.directory.lookup(name)
            if record is None:
                return None
            status = Status.PASSIVE.value if self.parts.lease.covers(record) else "recovering"
            if record.status in ("failed", "starting"):
                status = record.status
            shown = {"name": name, "status": status, "epoch": record.epoch, "life": record.life}
            shown |= {"kind": record.kind, "mailbox": 0, "queued": []}
        if failure := self.health_monitor.last_failure(name, shown["life"]):
            shown["last_failure"] = failure
        shown["host"] = self._host_id
        return shown

    async def state(
        self, name: str, record: AgentRecord, limit: int, until: float, hold_s: int = 0
    ) -> dict[str, Any]:
        """Fetch the agent's stored state from its host. Raises `Unavailable`.

        With `hold_s`, the agent runs no further turn under the `epoch` in the answer. Unless it is
        stopped or restarted first, its host restarts it after that time. 0.5.0 ignores `hold_s`.
        """
        return await self._ask(record.host, STATE, [name, record.epoch, limit, hold_s], until)

    def _on_state(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._answer(self._inspect_state(str(args[0]), *map(int, args[1:4])), reply)

    async def _inspect_state(
        self, name: str, epoch: int, limit: int, hold_s: int = 0
    ) -> dict[str, Any]:
        await self._hear_of(name, epoch)
        activation = self.parts.activations.activation_for(name, epoch)
        found: dict[str, Any] = {}
        inspected: asyncio.Future[BaseException | None] = self.context.loop.create_future()

        async def read_state(agent: Any) -> None:
            names: list[str] = await agent.state.keys(limit=limit + 1)
            budget = PageBudget(limit)
            values: dict[str, Any] = {}
            for key in names[:limit]:
                value = await _value_of(agent.state, key)
                if not budget.take((key, value)):
                    break
                values[key] = value
            found["keys"] = values
            found["more"] = len(names) > len(values)
            found["statistics"] = activation.state.statistics()
            if agent.keep_state:
                found["keep_state"] = True
            if hold_s:
                assert activation.turn is not None
                activation.turn.until = 0
                found["epoch"] = activation.epoch
                resolve(inspected)
                await asyncio.Event().wait()  # the end of the activation cancels this turn

        ended = activation.run_turn(read_state, label="inspect")
        await asyncio.wait([inspected, ended], return_when=asyncio.FIRST_COMPLETED)
        if inspected.done():
            self._tasks.spawn(self._end_hold(activation, ended, hold_s))
        elif (error := ended.result()) is not None:
            raise as_agent_error(error)
        return found

    async def _end_hold(
        self, activation: Activation, turn: asyncio.Future[BaseException | None], hold_s: int
    ) -> None:
        """Restart a held agent. Its new epoch refuses a stop that is still on its way."""
        await asyncio.wait([turn], timeout=hold_s)
        if self.parts.activations.live.get(activation.name) is activation:
            await self.health_monitor.restarts.restart_now(activation, "it was not stopped in time")

    async def restart(self, record: AgentRecord, old_epoch: int, why: str, until: float) -> None:
        """Have the agent's host end its instance of `old_epoch`, and activate a later one.

        Raises `Unavailable` until that activation has succeeded, and `Unsupported` if the host runs
        0.5.0.
        """
        await self._ask(record.host, RESTART, [record.name, record.epoch, old_epoch, why], until)

    def _on_restart(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, epoch, old_epoch, why = args
        self._answer(self._restart(str(name), int(epoch), int(old_epoch), str(why)), reply)

    async def _restart(self, name: str, epoch: int, old_epoch: int, why: str) -> bool:
        await self._hear_of(name, epoch)
        activations = self.parts.activations
        old = activations.live.get(name)
        if old is not None and old.epoch <= old_epoch:
            if self.is_moving(name):
                raise Moved(f"agent {name!r} is moving")
            await self.health_monitor.restarts.restart_now(old, why)
        brought_up = activations.activation_for(name, epoch).brought_up
        await asyncio.wait([brought_up], timeout=RESTART_WAIT_S)
        if not brought_up.done():
            raise Timeout(f"agent {name!r} is still being activated")
        brought_up.result()
        return True

    async def wait_gone(self, record: AgentRecord, until: float) -> None:
        """Wait until a stopped agent's host knows of the stop and accepts no more messages.

        If that host cannot be reached, return anyway: its lease, or the deadline, is the bound.
        """
        if not record.host or not self.parts.directory.runs(record):
            return
        with suppress(QuorateError):
            await self._ask(record.host, GONE, [record.name, record.life], until)

    def _on_gone(self, peer: str, args: list[Any], reply: Reply) -> None:
        until = self._now() + GONE_TIMEOUT_S
        self._answer(self._wait_ended(str(args[0]), int(args[1]), until), reply)

    async def _wait_ended(self, name: str, life: int, until: float) -> bool:
        while (found := self.parts.directory.lookup(name)) and found.life == life:
            if not await self.parts.directory.wait(name, until):
                return False
        return True

    # --- hosts ------------------------------------------------------------------------------------

    async def settings(self, host: str, change: dict[str, Any], timeout: float | None) -> None:
        """Store a host's labels, capacity or draining flag, and wait until that is visible here.

        None deletes an override. Raises `NotFound`, `UsageError`, `Unavailable`.
        """
        for name in ("labels", "capacity"):
            if (entries := change.get(name)) is not None:
                _check_setting(name, entries)
        self._group.own_loop.check()
        until = self._now() + self._group.seconds(timeout)
        await self.catch_up(until)
        if host not in (members := self.context.members()):
            raise NotFound(f"host {host!r} is not a member; members are {', '.join(members)}")
        await host_overrides.store(self._group, host, change, self._left_s(until))
        with OutcomeTracker(may_be_applied=True):
            # A host that has just died keeps its row until its lease ends.
            while host in self.parts.hosts.rows and not self.context.reaches(host):
                if not await self.parts.hosts.changed.wait(until):
                    raise Timeout(f"the change is stored, but host {host!r} cannot be reached")
            if self.context.reaches(host):
                await self._ask(host, SETTINGS, [{}, self._left_ms(until), IS_STORED], until)
            await self.catch_up(until)

    async def catch_up(self, until: float) -> None:
        """Wait until this host has applied every change acknowledged earlier on any host.

        Raises `Unavailable`.
        """
        await self._group.read_point("linearizable", self._left_s(until))
        self.check_hosts()

    async def update_hosts_of(self, names: list[str], until: float) -> None:
        """Wait until no host can run these agents without the changes acknowledged so far.

        A host that gets one of them later applies those changes first. Raises `Unavailable`.
        """
        directory = self.parts.directory

        async def update(host: str, agents: list[AgentRecord]) -> None:
            while any(map(directory.runs, agents)):
                try:
                    await self._ask(host, SETTINGS, [{}, self._left_ms(until)], until)
                    return
                except Unavailable:
                    if self._left_s(until) <= UPDATE_RETRY_S:
                        raise
                    await asyncio.sleep(UPDATE_RETRY_S)

        by_host: dict[str, list[AgentRecord]] = {}
        for record in filter(None, map(directory.lookup, names)):
            by_host.setdefault(record.host, []).append(record)
        for host, agents in by_host.items():
            await update(host, agents)

    async def hear_hosts(self, until: float) -> None:
        """Make every reachable host publish its newly registered classes, and then catch up."""
        hosts = [host for host in self.context.members() if self.context.is_up(host)]
        max_wait = min(until, self._now() + COMING_S)
        await asyncio.gather(
            *(self._request_announcement(h, max_wait) for h in [self._host_id, *hosts])
        )
        await self.catch_up(until)

    async def hear_host(self, host: str, kind: str, version: int, until: float) -> None:
        """Give a member that has just started, or just registered a class, time to announce it."""
        context = self.context
        row = self.parts.hosts.get(host)
        if host not in context.members():
            return
        connects_until = min(self._now() + CONNECT_S, (self._now() + until) / 2)
        if host not in self._awaited:
            await self.parts.hosts.changed.until(
                lambda: host in self._awaited or context.is_up(host), connects_until
            )
            self._awaited.add(host)
            self.parts.hosts.changed.notify()
        if not self.context.reaches(host):
            return
        if row is None or row.classes.get(kind, 0) < version:
            await self._request_announcement(
                host, min(self._now() + COMING_S, (self._now() + until) / 2)
            )
            await self.catch_up(until)

    async def _request_announcement(self, host: str, until: float) -> None:
        with suppress(QuorateError):  # the classes of an unreachable host are of no use
            await self._ask(host, SETTINGS, [{}, self._left_ms(until)], until)

    def _left_ms(self, until: float) -> int:
        return max(1, int((until - self._now()) * 1000 * ASK_SHARE_RATIO))

    def _on_settings(self, peer: str, args: list[Any], reply: Reply) -> None:
        until = self._now() + int(args[1]) / 1000

        async def work() -> bool:
            await self.catch_up(until)
            await self.parts.lease.tell(self._left_s(until))
            return True

        self._answer(work(), reply)

    async def drain(self, host: str, timeout: float) -> int:
        """Move all agents off a host, and wait until lookups here show their new locations.

        Raises `Timeout`, `NotFound`.
        """
        until = self._now() + self._group.seconds(timeout)
        await self.settings(host, {"draining": True}, timeout)
        if host not in self.parts.hosts.rows:
            return 0
        with OutcomeTracker(may_be_applied=True):  # the host stays marked as draining
            if host == self._host_id:
                return await self.drainer.run(until)
            moved = int(await self._ask(host, DRAIN, [self._left_ms(until)], until))
            await self.catch_up(until)
        return moved

    def _on_drain(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._answer(self.drainer.run(self._now() + int(args[0]) / 1000), reply)


async def _value_of(state: Any, key: str) -> Any:
    """Return the value of a key, or a description of the problem if it cannot be read."""
    try:
        return (await state.get_entry(key, level="local")).value
    except QuorateError as error:
        return {"problem": str(error)}


def _check_setting(name: str, entries: dict[Any, Any]) -> None:
    """Raise `UsageError` unless the entries are valid as a host's labels or capacity."""
    if len(entries) > LABELS_MAX:
        raise UsageError(f"{name} must be a map of {LABELS_MAX} entries at most")
    wanted = str if name == "labels" else (int, float)
    for key, value in entries.items():
        if not isinstance(key, str) or not isinstance(value, wanted) or isinstance(value, bool):
            raise UsageError(
                f"invalid {name}[{key!r}] = {value!r}: names and label values must be "
                "strings, and capacities must be numbers"
            )
        if not isinstance(value, str) and not value >= 0:
            raise UsageError(f"capacity[{key!r}] must not be below 0, got {value!r}")
    if len(codec.encode_value(entries)) > SETTING_MAX_BYTES:
        raise UsageError(f"{name} must not exceed {SETTING_MAX_BYTES >> 10} KiB")
