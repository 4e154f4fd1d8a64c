"""The interface of a fault: it begins, shows that it had an effect, and ends.

A fault undoes exactly what it did, and can be ended at any time after `begin` is called. It chooses
targets with the scene's random generator, and checks no invariants. A fault that shows no effect
makes the test invalid.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any, ClassVar, NamedTuple

from quorate.chaos.faults.catalogue import LIVE, Target
from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.process.errors import LabError

BETWEEN_ROUNDS_S = 0.3
ORDER_S = 12.0
LEADER_S = 5.0
Counters = Mapping[str, Mapping[str, Any]]
"""The counters of each responsive host; see `quorate.chaos.live.cluster.host_faults.counters`."""


async def inject_fault(cluster: LabCluster, host: str, which: str, **fields: Any) -> dict[str, Any]:
    """Inject a fault into a host's process.

    Args:
        cluster: The host's cluster.
        host: The ID of the host.
        which: A name from `host_faults.INJECTIONS`.
        **fields: The arguments of that fault.

    Returns:
        The host's answer.

    Raises:
        LabError: The host refused, or did not respond.
    """
    answer = await cluster.order(host, "fault", ORDER_S, which=which, **fields)
    if not answer.get("ok"):
        why = f"{answer.get('error')}: {answer.get('text')}"
        raise LabError(f"host {host!r} could not inject {which!r}: {why}")
    return answer


@dataclass(slots=True)
class FaultContext:
    """The context of a fault: the cluster, a random generator and a sleep function."""

    cluster: LabCluster
    rng: Random
    sleep: Callable[[float], Awaitable[Any]] = asyncio.sleep
    taken: set[str] = field(default_factory=set)
    """Hosts with an active fault. Others are preferred, because two faults on one host mask each
    other.
    """
    replacing: dict[Fault, str] = field(default_factory=dict)
    """The host that each active membership fault chose last, which the others must leave alone."""

    async def inject_fault(self, host: str, which: str, **fields: Any) -> dict[str, Any]:
        """Inject an in-process fault. Raises `LabError` if the host refuses or does not respond."""
        return await inject_fault(self.cluster, host, which, **fields)

    async def leader_or_any(self) -> str:
        """Return the leader, or any responsive host if there is no leader."""
        try:
            return await self.cluster.leader(LEADER_S)
        except LabError:
            return self.any_host()

    def any_host(self) -> str:
        """Choose a responsive host. Raises `LabError` if there is none."""
        answering = list(self.cluster.answering)
        if not answering:
            raise LabError("no host answers")
        return self.rng.choice([h for h in answering if h not in self.taken] or answering)

    async def leader_often(self) -> str:
        """Choose the leader half of the time, because leader faults find the most bugs."""
        if self.rng.random() < 0.5:
            leader = await self.leader_or_any()
            if leader not in self.taken:
                return leader
        return self.any_host()

    async def choose(self, target: Target | None) -> str:
        """Choose the target of a fault. Raises `LabError` if there is none."""
        if target == "leader":
            return await self.cluster.leader()
        return await self.leader_often() if target else self.any_host()


class FaultEffect(NamedTuple):
    """Whether a fault had a visible effect, and a description of the evidence."""

    ok: bool
    text: str
    nobody_there: bool = False
    """No effect could be observed, because another fault kept all affected hosts down."""


@dataclass(slots=True)
class FaultTargets:
    """The targets of a fault, as recorded in `faults.jsonl`."""

    hosts: list[str] = field(default_factory=list)
    pairs: list[Pair] = field(default_factory=list)
    facts: dict[str, Any] = field(default_factory=dict)

    def as_event(self) -> dict[str, Any]:
        return {
            "hosts": list(self.hosts),
            "pairs": [list(pair) for pair in self.pairs],
            **self.facts,
        }


class Fault(ABC):
    """One injection of a fault. Call `begin`, `shown` and `end`, in that order."""

    name: ClassVar[str]
    """The fault's name in the catalogue, which gives its target and shape."""
    does: ClassVar[str]
    cannot: ClassVar[str]
    needs: ClassVar[str] = ""
    """The feature that the workload must have: "agents", or "" for none."""
    hosts_min: ClassVar[int] = 2
    """The smallest cluster to which the fault applies."""

    def __init__(self) -> None:
        self.kind = LIVE[self.name]
        self.affected = FaultTargets()

    @abstractmethod
    async def begin(self, context: FaultContext) -> None:
        """Inject the fault, and record its hosts, links and parameters in `affected`.

        Raises `LabError` if there is no target at the moment.
        """

    @abstractmethod
    async def shown(self, context: FaultContext) -> FaultEffect:
        """Report whether the fault had an effect. Called just before `end`."""

    @abstractmethod
    async def end(self, context: FaultContext) -> None:
        """Undo the fault. This method is idempotent."""


class ActiveFault(Fault):
    """A fault that repeats an action until it ends."""

    def __init__(self) -> None:
        super().__init__()
        self.acts: int = 0
        """The number of actions that succeeded."""
        self._task: asyncio.Task[None] | None = None
        self._last_error = ""

    async def begin(self, context: FaultContext) -> None:
        await self.choose(context)
        self._task = asyncio.ensure_future(self._act(context))

    async def choose(self, context: FaultContext) -> None:
        """Choose the targets. By default, they are all hosts."""
        self.affected.hosts = list(context.cluster.hosts)

    @abstractmethod
    async def act(self, context: FaultContext) -> None:
        """Perform one round, and count successes in `acts`. It repeats even after a `LabError`."""

    async def _act(self, context: FaultContext) -> None:
        while True:
            try:
                await self.act(context)
            except LabError as error:
                self._last_error = str(error)
            await context.sleep(BETWEEN_ROUNDS_S)

    async def stop_acting(self) -> None:
        """Stop the rounds, and raise any unexpected exception from them."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled() and (error := task.exception()) is not None:
                raise error

    async def shown(self, context: FaultContext) -> FaultEffect:
        if self.acts:
            return FaultEffect(True, f"done {self.acts} times")
        return FaultEffect(
            False, f"nothing was done{': ' + self._last_error if self._last_error else ''}"
        )

    async def end(self, context: FaultContext) -> None:
        await self.stop_acting()
