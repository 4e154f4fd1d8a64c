"""Checks the invariants that no application can violate.

An agent has at most one activation, and a lock or election has no more holders than it allows. The
checks change nothing, and count only leases that their own host still considers valid.
"""

from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.virtual.world import World
from quorate.core.coordination.claims import Claim
from quorate.hosts.agents.model.lifecycle import Status

CHECK_S = 0.02


def check_activations(world: World) -> None:
    """Report each incarnation of an agent that is active on two hosts."""
    owners: dict[tuple[str, int], str] = {}
    for machine in world.serving():
        engine = machine.live_host.runtime.agents
        if engine.host_lease.remaining_s <= 0:
            continue
        for name, activation in engine.live.items():
            if activation.status is not Status.ACTIVE or activation.degraded:
                continue
            other = owners.setdefault((name, activation.life), machine.id)
            if other != machine.id:
                world.find(f"agent {name} is active on {other} and on {machine.id}")


class InvariantChecker:
    """Polls the hosts for duplicate activations and holders. Apply `changes()` while it runs."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._claims: dict[tuple[str, str], list[Any]] = {}
        self._tokens: dict[tuple[str, str], tuple[int, int]] = {}
        """For each lock, the highest token and the token of the last exclusive holder."""

    def changes(self) -> tuple[Change, ...]:
        kind: Any = Claim
        enter = kind._hold

        async def entered(claim: Any) -> None:
            await enter(claim)
            self._on_held(claim)

        return ((Claim, "_hold", entered),)

    def begin(self) -> None:
        """Start polling."""
        self._check()

    def forget_holders(self) -> None:
        """The cluster was replaced, and the new one need not know who held its locks."""
        self._claims.clear()

    def _check(self) -> None:
        check_activations(self._world)
        self._check_claims()
        self._world.queue.after(CHECK_S, self._check)

    def _on_held(self, claim: Any) -> None:
        if claim.lost:
            return
        key, token = (claim.kind, claim.name), claim._token
        highest, alone = self._tokens.get(key, (0, 0))
        before = highest if claim._slots == 1 else alone
        if token <= before:
            self._world.find(
                f"{claim.kind} {claim.name} was given with token {token}, after token {before}"
            )
        self._tokens[key] = max(highest, token), token if claim._slots == 1 else alone
        if claim not in self._claims.setdefault(key, []):
            self._claims[key].append(claim)

    def _check_claims(self) -> None:
        for (kind, name), claims in self._claims.items():
            claims[:] = [one for one in claims if not one.lost and not one._group.stopped]
            if any(len(claims) > one._slots for one in claims):
                tokens = " and ".join(str(one._token) for one in claims)
                self._world.find(f"{kind} {name} has {len(claims)} holders, with tokens {tokens}")
