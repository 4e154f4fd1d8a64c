"""Executes the timeline of an experiment on a `Stage`, which is a real or a simulated cluster.

Roles are resolved when an action starts. Faults may overlap, and each ends on its own: a link stays
cut while any fault cuts it, delays add up, the lowest bandwidth applies, and a host stays paused
while any fault pauses it. Pauses and disk faults end when their host is killed or stopped.

The events are those of `nemesis.py`. They also have `id`, which links an end to its beginning, and
`text`, which says what the fault means. An action that cannot be applied is reported as `skipped`.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import combinations, count
from math import inf
from typing import Any, Protocol

from quorate.chaos.experiment.model import (
    DISK_ACTIONS,
    HOLDER,
    LINK_ACTIONS,
    ROLES,
    Action,
    Operation,
)
from quorate.chaos.faults.partitions import Pair, around, between
from quorate.chaos.live.cluster.links import OPEN, Condition
from quorate.chaos.process.errors import LabError
from quorate.chaos.report import units
from quorate.core.system.tasks import cancel_and_wait

LEADER_S = 5.0
"""How long an action waits for an election, if it needs to know the leader or a holder."""
HOLDER_POLL_S = 0.05
READY_S = 30.0
"""How long a rolling restart waits for a host to serve again."""
BURST_MIN_S = 1.0
"""How long the timeline waits for a burst at least, so that a late one is still sent."""
EARLY_S = 0.001
"""A fault ends this much early, so that it is over when an action for the same time starts."""
CUT = Condition("black_hole")
DOWN = ("kill", "stop", "restart", "rolling-restart")
Groups = list[list[str]]
Send = Callable[[str, Operation, int], Awaitable[None]]
"""Makes a number of calls at once on a host, and waits until they or the host have ended."""


class Stage(Protocol):
    """What a timeline can do to a cluster. The methods raise `LabError` if they fail."""

    def now(self) -> float:
        """Return the time of the history, in seconds."""
        ...

    def running(self, host: str) -> bool:
        """Return whether the host has a process, paused or not."""
        ...

    async def leader(self, within_s: float) -> str: ...
    async def set_links(self, links: Mapping[Pair, Condition]) -> None: ...
    async def set_disk(self, host: str, delay_s: float) -> None:
        """Delay each sync of a running host. 0 is a healthy disk, and infinity a stalled one."""
        ...

    async def kill(self, host: str) -> None: ...
    async def stop(self, host: str) -> None: ...
    async def start(self, host: str) -> None: ...
    async def ready(self, host: str, within_s: float) -> None: ...
    def pause(self, host: str) -> None: ...
    def resume(self, host: str) -> None: ...


@dataclass(frozen=True, slots=True)
class _Fault:
    """A fault on some links, or on one host."""

    id: int
    name: str
    text: str
    hosts: Sequence[str]
    pairs: Sequence[Pair] = ()
    condition: Condition = OPEN
    sync_delay_s: float = 0.0


class Timeline:
    """Executes actions on the `hosts` of a stage, and passes each event to `on_fault`.

    The user's `clients` are targets only by name, or as the `holder` of a name.
    """

    def __init__(
        self,
        stage: Stage,
        hosts: Sequence[str],
        on_fault: Callable[[dict[str, Any]], object],
        send: Send,
        clients: Sequence[str] = (),
        holder: Callable[[str], str] = lambda name: "",
    ) -> None:
        self._stage, self._hosts, self._on_fault = stage, tuple(hosts), on_fault
        self._send = send
        self._clients = clients
        self._holder = holder
        self.unready: set[str] = set()
        """The hosts that a rolling restart has taken out of service, as a load balancer would."""
        self._active: list[_Fault] = []
        self._ids = count(1)
        self._turns: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        """Orders the actions on each host's process, because starting and stopping take time."""
        self._sync_delays_s: dict[str, float] = {}
        """The delay that is in effect in each host's process."""
        self._duration_s = 0.0
        self.began_s = self.ended_s = stage.now()
        self.failures: list[str] = []
        """Why actions failed or had no effect. Any entry makes the experiment invalid."""

    async def run(self, actions: Sequence[Action], duration_s: float) -> None:
        """Execute the actions, wait until `duration_s`, and end the faults that remain.

        If it is cancelled, the faults stay, and the caller is expected to stop the cluster.
        """
        self._duration_s = duration_s
        tasks: list[asyncio.Task[None]] = []
        try:
            for action in actions:
                await self._until(action.at_s)
                tasks.append(asyncio.ensure_future(self._perform(action)))
            await self._until(duration_s)
            await asyncio.gather(*tasks)
        finally:
            self.ended_s = self._stage.now()
            await cancel_and_wait(tasks)
        await _together(map(self._end, list(self._active)))

    async def _until(self, at_s: float) -> None:
        await asyncio.sleep(max(0.0, self.began_s + at_s - self._stage.now()))

    # --- actions ----------------------------------------------------------------------------------

    async def _perform(self, action: Action) -> None:
        try:
            if action.kind == "heal":
                healed = [fault for fault in self._active if fault.name not in DOWN]
                await _together(map(self._end, healed))
                return
            groups, leader = await self._resolve(action)
            if action.kind in LINK_ACTIONS:
                await self._disturb_links(action, groups, leader)
            elif action.kind == "start":
                await self._start(groups[0])
            elif action.kind == "burst":
                await self._burst(action, groups[0])
            elif action.kind == "rolling-restart":
                await self._roll(action, groups[0], leader)
            else:
                hosts = self._targets(action, groups[0])
                disturb = self._disturb_disk if action.kind in DISK_ACTIONS else self._disturb_host
                await _together(disturb(action, host, leader) for host in hosts)
        except LabError as error:
            line = f"line {action.line}: " if action.line else ""
            why = f"{line}{action.kind} at {action.at_s:g} s could not be applied: {error}"
            self.failures.append(why)
            event = {"k": "fault", "name": action.kind, "phase": "skipped", "why": why}
            self._on_fault({**event, "t": self._stage.now(), "text": why})

    async def _resolve(self, action: Action) -> tuple[Groups, str]:
        """Return the hosts of each of the action's groups, and the leader if a role needs it."""
        written = action.groups or (action.hosts or ("all",),)
        wanted = [[await self._replace_holder(word) for word in group] for group in written]
        words = {word for group in wanted for word in group}
        leader = ""
        if words & {"leader", "follower", "followers"}:
            leader = await self._stage.leader(LEADER_S)
        timed = action.for_s and action.kind not in ("restart", "rolling-restart")
        has_waited = leader or wanted != [list(group) for group in written]
        if has_waited and timed and self._elapsed_s() >= action.at_s + (action.for_s or 0.0):
            raise LabError(
                f"there was no {'leader' if leader else 'holder'} before it was due to end"
            )
        running = [host for host in self._hosts if self._stage.running(host)]
        return resolve(wanted, self._hosts, running, leader), leader

    async def _replace_holder(self, word: str) -> str:
        if not word.startswith(HOLDER):
            return word
        name, until_s = word.removeprefix(HOLDER), self._stage.now() + LEADER_S
        while not (holder := self._holder(name)):
            if self._stage.now() > until_s:
                raise LabError(f"no process has recorded {name!r} with a token")
            await asyncio.sleep(HOLDER_POLL_S)
        return holder

    def _targets(self, action: Action, hosts: Sequence[str]) -> list[str]:
        """Leave out the hosts that are down, unless the action names them or nothing remains."""
        kept = [host for host in hosts if self._stage.running(host) or host in action.hosts]
        return kept or list(hosts)

    async def _disturb_links(self, action: Action, groups: Groups, leader: str) -> None:
        names = [_named(group, leader) for group in groups]
        hosts, condition = min(groups, key=len), CUT
        if action.kind == "isolate":
            pairs = [
                pair for host in hosts for pair in around([host], [*self._hosts, *self._clients])
            ]
            text = f"isolate {names[0]}"
        elif action.kind == "partition":
            pairs = [pair for sides in combinations(groups, 2) for pair in between(*sides)]
            text = f"partition {' | '.join(names)}"
        elif action.kind == "cut":
            pairs = [(sender, receiver) for sender in groups[0] for receiver in groups[1]]
            text = f"cut from {names[0]} to {names[1]}"
        elif action.kind == "bandwidth":
            pairs = between(*groups)
            condition = Condition("narrow", rate_kb_s=action.rate_kb_s)
            text = f"limit to {action.rate_kb_s} kB/s between {names[0]} and {names[1]}"
        else:
            pairs = between(*groups)
            delay_ms, jitter_ms = round(action.delay_s * 1000), round(action.jitter_s * 1000)
            condition = Condition("slow", latency_ms=delay_ms, jitter_ms=jitter_ms)
            text = f"add {delay_ms} ms between {names[0]} and {names[1]}"
        pairs = [pair for pair in dict.fromkeys(pairs) if pair[0] != pair[1]]
        pairs = [pair for pair in pairs if not {*pair} <= {*self._clients}]
        if not pairs:
            raise LabError(f"{text!r} affects no link")
        if action.kind == "partition" and sum(map(len, groups)) > len(set[str]().union(*groups)):
            raise LabError(f"{text!r} has a host on two sides")
        fault = self._begin(action.kind, text, hosts, pairs=pairs, condition=condition)
        await self._set_links(pairs)
        await self._hold(action, fault)

    async def _disturb_disk(self, action: Action, host: str, leader: str) -> None:
        disk = f"the disk of {_named([host], leader)}"
        delay_s, text = inf, f"stall {disk}"
        if action.kind == "slow-disk":
            delay_s, text = action.delay_s, f"slow {disk} by {units.seconds(action.delay_s)}"
        if host in self._clients:
            raise LabError(f"the client {host} has no disk")
        async with self._turns[host]:
            if not self._stage.running(host):
                raise LabError(f"host {host} is not running")
            fault = self._begin(action.kind, text, [host], sync_delay_s=delay_s)
            await self._set_disk(host)
        await self._hold(action, fault)

    async def _disturb_host(self, action: Action, host: str, leader: str) -> None:
        async with self._turns[host]:
            if not self._stage.running(host):
                raise LabError(f"host {host} is not running")
            verb = "restart" if action.kind == "rolling-restart" else action.kind
            fault = self._begin(action.kind, f"{verb} {_named([host], leader)}", [host])
            if action.kind == "pause":
                self._stage.pause(host)
            else:
                for ended in self._faults_of(host):
                    if ended.name not in DOWN:
                        self._active.remove(ended)
                        self._tell(ended, "end")
                if action.kind == "kill":
                    await self._stage.kill(host)
                else:
                    self._stage.resume(host)
                    await self._set_disk(host)
                    await self._stage.stop(host)
                self._sync_delays_s.pop(host, None)
        if action.kind == "restart":
            await self._until(min(self._elapsed_s() + (action.for_s or 0.0), self._duration_s))
        if verb == "restart":
            await self._end(fault)
        else:
            await self._hold(action, fault)

    async def _start(self, hosts: Sequence[str]) -> None:
        faults = [one for host in hosts for one in self._faults_of(host) if one.name in DOWN]
        if not faults:
            raise LabError(f"no action has stopped {' or '.join(hosts)}")
        await _together(map(self._end, faults))

    async def _roll(self, action: Action, hosts: Sequence[str], leader: str) -> None:
        hosts = self._targets(action, hosts)
        for number, host in enumerate(hosts):
            await self._until(action.at_s + (action.for_s or 0.0) * number / len(hosts))
            self.unready.add(host)
            try:
                await self._disturb_host(action, host, "" if number else leader)
                if host in self._hosts:
                    await self._stage.ready(host, READY_S)
            finally:
                self.unready.discard(host)

    async def _burst(self, action: Action, hosts: Sequence[str]) -> None:
        """Share the calls evenly among the hosts that are in service."""
        senders = [
            (host, operation)
            for host in hosts
            if self._stage.running(host)
            and not (host in self.unready or self._turns[host].locked())
            for operation in action.operations
            if host in operation.hosts
        ]
        if not senders:
            raise LabError("no host that issues these operations is in service")
        # It names no hosts, because the hosts of a fault do not count for expectations.
        burst = _Fault(next(self._ids), "burst", f"send a burst of {action.count} calls", ())
        self._tell(burst, "begin")
        with suppress(TimeoutError):  # a host may be paused until the timeline ends
            async with asyncio.timeout(max(BURST_MIN_S, self._duration_s - self._elapsed_s())):
                await _together(
                    self._send(*sender, (action.count + number) // len(senders))
                    for number, sender in enumerate(senders)
                )
        self._tell(burst, "end")

    def _elapsed_s(self) -> float:
        return self._stage.now() - self.began_s

    # --- faults -----------------------------------------------------------------------------------

    def _faults_of(self, host: str) -> list[_Fault]:
        return [fault for fault in self._active if not fault.pairs and host in fault.hosts]

    def _begin(self, name: str, text: str, hosts: Sequence[str], **effect: Any) -> _Fault:
        fault = _Fault(next(self._ids), name, text, hosts, **effect)
        self._active.append(fault)
        self._tell(fault, "begin")
        return fault

    async def _hold(self, action: Action, fault: _Fault) -> None:
        """End the fault when it is due, unless it lasts until the end of the experiment."""
        if action.for_s is not None and action.at_s + action.for_s <= self._duration_s:
            await self._until(action.at_s + action.for_s - EARLY_S)
            await self._end(fault)

    async def _end(self, fault: _Fault) -> None:
        """End a fault, unless it has ended already."""
        if fault not in self._active:
            return
        self._active.remove(fault)
        if fault.pairs:
            await self._set_links(fault.pairs)
        else:
            [host] = fault.hosts
            if fault.name in DOWN:
                async with self._turns[host]:
                    await self._stage.start(host)
            else:
                if not self._is_paused(host):
                    self._stage.resume(host)
                async with self._turns[host]:
                    await self._set_disk(host)
        self._tell(fault, "end")

    def _is_paused(self, host: str) -> bool:
        return any(fault.name == "pause" for fault in self._faults_of(host))

    async def _set_disk(self, host: str) -> None:
        """Apply the host's disk faults. A paused host takes no commands, so it gets them later."""
        delay_s = sum(fault.sync_delay_s for fault in self._faults_of(host))
        reachable = self._stage.running(host) and not self._is_paused(host)
        if reachable and delay_s != self._sync_delays_s.get(host, 0.0):
            await self._stage.set_disk(host, delay_s)
            self._sync_delays_s[host] = delay_s

    async def _set_links(self, pairs: Sequence[Pair]) -> None:
        await self._stage.set_links({pair: self._condition(pair) for pair in pairs})

    def _condition(self, pair: Pair) -> Condition:
        """Combine the active faults of a link."""
        active = [fault.condition for fault in self._active if pair in fault.pairs]
        if not active or CUT in active:
            return CUT if active else OPEN
        delays = [condition for condition in active if condition.kind == "slow"]
        rates = [condition.rate_kb_s for condition in active if condition.kind == "narrow"]
        if not delays:
            return Condition("narrow", rate_kb_s=min(rates))
        slow = Condition(
            "slow",
            latency_ms=sum(delay.latency_ms for delay in delays),
            jitter_ms=sum(delay.jitter_ms for delay in delays),
        )
        return replace(slow, kind="congested", rate_kb_s=min(rates)) if rates else slow

    def _tell(self, fault: _Fault, phase: str) -> None:
        event: dict[str, Any] = {"k": "fault", "name": fault.name, "phase": phase, "id": fault.id}
        event |= {"t": self._stage.now(), "text": fault.text, "hosts": list(fault.hosts)}
        event["pairs"] = [list(pair) for pair in fault.pairs]
        if fault.pairs:
            event["kinds"] = [fault.condition.kind]
        if fault.name == "slow-disk":
            event["sync_delay_s"] = fault.sync_delay_s
        self._on_fault(event)


def resolve(
    groups: Sequence[Sequence[str]], hosts: Sequence[str], running: Sequence[str], leader: str
) -> Groups:
    """Replace the roles in an action's groups by hosts; see `ROLES`.

    Raises:
        LabError: No host has a role that the action needs.
    """
    words = [word for group in groups for word in group]
    named = {leader if word == "leader" else word for word in words if word not in ROLES[1:]}
    spare = [host for host in running if host != leader and host not in named]
    wanted = words.count("follower")
    if len(spare) < wanted:
        raise LabError(f"it needs {wanted} more running follower(s), but there are {len(spare)}")
    named.update(spare[:wanted])
    followers = [host for host in hosts if host != leader]
    if "followers" in words:
        named.update(followers)
    roles = {
        "leader": [leader],
        "followers": followers,
        "others": [host for host in hosts if host not in named],
        "all": list(hosts),
    }
    found: Groups = []
    for group in groups:
        members: list[str] = []
        for word in group:
            members += [spare.pop(0)] if word == "follower" else roles.get(word, [word])
        if not members:
            raise LabError(f"no host is left for {' and '.join(group)!r}")
        found.append(list(dict.fromkeys(members)))
    return found


def _named(hosts: Sequence[str], leader: str) -> str:
    return ", ".join(f"the leader ({host})" if host == leader else host for host in hosts)


async def _together(work: Iterable[Awaitable[None]]) -> None:
    """Run everything concurrently. Raise the first error once all of it has finished."""
    for outcome in await asyncio.gather(*work, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
