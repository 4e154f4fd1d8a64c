"""Hosts that place agents, on a fake group in virtual time.

Records and bindings are real, but the agents never run.
"""

from collections.abc import Awaitable, Callable, Sequence
from types import SimpleNamespace
from typing import Any

from quorate.core.errors import NotCommitted
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine import commands
from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.directory.hosts import NAMESPACE, PREFIX, AgentHosts, HostRow, row_value
from quorate.hosts.agents.model.context import LoadSample
from quorate.hosts.agents.model.start_spec import Spec
from quorate.hosts.agents.placement import requirements
from quorate.hosts.agents.placement.placement import Placement
from quorate.hosts.agents.placement.requirements import Requirements
from tests.core.group.fake_group import HOP_S, MiniGroup, MiniHost
from tests.core.group.virtual import run_virtual

LEASE_S = 600.0
IDLE = LoadSample(0.0, 0.0, 0.2, 8000.0, 100.0, 4)


class Site:
    """One host, with its list of agent hosts and its placement components."""

    def __init__(self, harness: PlacementCluster, host: MiniHost) -> None:
        self.host = host
        self.id = host.name
        self.group = host.group
        self.bindings = Bindings(host.group)
        self.hosts = AgentHosts(host.group, lambda peer: False)
        self.reading = IDLE
        self.lease = 0
        self.row: HostRow | None = None
        self.moved: list[tuple[str, str]] = []
        loop: Any = harness.mini.loop
        me: Any = SimpleNamespace(
            host_id=self.id,
            group=host.group,
            loop=loop,
            send=lambda peer, message, lane: harness.send(self.id, peer, message),
            is_up=lambda peer: not (host.cut or harness.mini.hosts[peer].cut),
            reaches=lambda peer: peer == self.id or me.is_up(peer),
            rtt_s=lambda peer: 0.0,
            members=lambda: tuple(harness.mini.hosts),
        )
        self.placement = Placement(
            me,
            self.bindings,
            self.hosts,
            SimpleNamespace(classes={}, live={}),
            move=harness.move,
            probe=lambda: self.reading,
        )

    def shown(self) -> list[dict[str, Any]]:
        """The hosts as this one sees them."""
        return self.placement.candidates.hosts()

    def on_entry(self) -> None:
        """Do what the engine does after each applied entry."""
        machine = self.group.machine
        gone = [lease for lease, ttl_ms, _ in machine.lease_changes if ttl_ms == 0]
        if gone:
            self.hosts.on_leases_gone(gone)
            self.placement.on_hosts()
        if machine.agent_changes:
            self.placement.on_applied(list(machine.agent_changes))
        if self.hosts.refresh():
            self.placement.on_hosts()

    async def join(self, **what: Any) -> None:
        """Run agents from now on, under a new lease."""
        lease = await self.host.leases.grant(LEASE_S)
        self.lease = lease.id
        await self.tell(**what)

    async def tell(self, **what: Any) -> None:
        """Change what the host advertises about itself."""
        before = self.row or HostRow(self.id, self.lease, 1, {}, {}, {"shop": 1}, draining=False)
        self.row = before._replace(lease=self.lease, **what)
        command = commands.put(
            PREFIX + self.id, row_value(self.row), lease=self.lease, ns=NAMESPACE
        )
        await self.group.propose(command, 64, 5)


class PlacementCluster:
    """Hosts a, b, c (or others); a leads first."""

    def __init__(self, mini: MiniGroup) -> None:
        self.mini = mini
        self.sites = {name: Site(self, host) for name, host in mini.hosts.items()}
        for site in self.sites.values():
            _tell(site)
        self.said: list[dict[str, Any]] = []
        self.refuses: set[str] = set()
        """Agents that cannot be moved now."""

    @property
    def leader(self) -> Site:
        assert self.mini.leader is not None
        return self.sites[self.mini.leader]

    def start(self) -> None:
        for site in self.sites.values():
            site.placement.start()

    async def join(self, *hosts: str, **what: Any) -> None:
        for name in hosts or tuple(self.sites):
            await self.sites[name].join(**what)
        await self.settle()

    def send(self, origin: str, peer: str, message: dict[str, Any]) -> bool:
        def deliver() -> None:
            if not (self.mini.hosts[origin].cut or self.mini.hosts[peer].cut):
                self.sites[peer].placement.on_message(origin, message)

        self.said.append(message)
        self.mini.loop.call_later(HOP_S, deliver)
        return not self.mini.hosts[origin].cut

    async def move(self, name: str, to: str) -> None:
        """Have the current host bind the agent elsewhere, as the mover does."""
        record = self.leader.group.machine.agent(name)
        assert record is not None
        if name in self.refuses:
            raise NotCommitted(f"{name} has a turn that does not end")
        source = self.sites[record.host]
        source.moved.append((name, to))
        lease = self.sites[to].lease
        await source.bindings.bind(name, record.epoch, to, lease, "move", timeout=5)

    # --- actions ----------------------------------------------------------------------------------

    async def begin(
        self, names: Sequence[str], *, at: str = "a", within: float = 0.0, **needs: Any
    ) -> None:
        """Start agents concurrently from the host `at`, as `host.agents.start` does."""
        site = self.sites[at]

        async def one(name: str) -> None:
            given = {"resources": None, "hints": None, "needs": None, **needs}
            demand = requirements.demand("shop", 1, memory_mb=None, **given).to_plain()
            until = site.group.time.now_ms() / 1000 + within if within else 0.0
            spec = Spec(demand=demand, place_until=until)
            if within:
                found = site.placement.candidates.find(name, Requirements.from_plain(spec.demand))
            else:
                found = site.placement.choose(name, spec)
            place: dict[str, Any] = {}
            if found is not None:
                place = {"host": found.id, "lease": found.lease, "status": "placed"}
            await site.bindings.start(name, "shop", spec.encoded(), **place)

        for work in [self.mini.loop.create_task(one(name)) for name in names]:
            await work
        await self.settle()

    async def end(self, host: str) -> None:
        """Disconnect the host and end its lease."""
        lease = self.sites[host].lease
        self.mini.cut(host)
        if host == self.mini.leader:
            self.lead(next(name for name, one in self.mini.hosts.items() if not one.cut))
        for site in self.sites.values():
            if not site.host.cut:
                site.placement.on_peer(host, up=False)
        await self.leader.group.propose(commands.lease_revoke(lease), 16, 5)

    def lead(self, name: str) -> None:
        self.mini.lead(name)
        for site in self.sites.values():
            site.placement.on_leader()

    async def settle(self) -> None:
        await self.mini.pass_time(0.05)

    async def pass_time(self, seconds: float) -> None:
        """Advance time, ticking as an engine does."""
        until = self.mini.loop.time() + seconds
        while (left_s := until - self.mini.loop.time()) > 1e-6:
            await self.mini.pass_time(min(0.2, left_s))
            for site in self.sites.values():
                if not site.host.cut:
                    site.placement.on_beat()

    # --- observations -----------------------------------------------------------------------------

    def agents(self) -> list[AgentRecord]:
        return self.leader.group.machine.agents(limit=100_000)

    def record(self, name: str) -> AgentRecord | None:
        return self.leader.group.machine.agent(name)

    def numbers(self) -> dict[str, int]:
        """Map each host ("" for none) to the number of agents that run there under a valid
        lease.
        """
        machine = self.leader.group.machine
        found = dict.fromkeys(self.sites, 0)
        for record in self.agents():
            runs = record.lease != 0 and machine.lease(record.lease) is not None
            host = record.host if runs else ""
            found[host] = found.get(host, 0) + 1
        return {host: number for host, number in found.items() if number}

    async def stop(self) -> None:
        for site in self.sites.values():
            site.placement.stop()
            await site.placement.wait_stopped()


def _tell(site: Site) -> None:
    """Notify the site of each entry that its host applies."""
    compared = site.host.digests.on_applied

    def on_applied(index: int) -> None:
        compared(index)
        site.on_entry()

    site.host.digests.on_applied = on_applied  # type: ignore[method-assign]


def run_on_fakes(
    scenario: Callable[[PlacementCluster], Awaitable[None]], hosts: str = "abc"
) -> None:
    """Run a scenario in virtual time, and check that nothing is left running."""

    async def tell() -> None:
        async with MiniGroup(hosts) as mini:
            harness = PlacementCluster(mini)
            harness.start()
            try:
                await scenario(harness)
            finally:
                await harness.stop()

    run_virtual(tell())
