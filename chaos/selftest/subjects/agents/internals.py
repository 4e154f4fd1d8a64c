"""Gives the checkers access to a host's agent internals, so that only this module names them."""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.chaos.selftest.subjects.agents.history import INFINITY, AgentCall
from quorate.chaos.virtual.machine import Machine
from quorate.core.errors import QuorateError
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.directory.host_lease import HostLease
from quorate.hosts.node.engine.engine import AgentEngine


def engine_of(machine: Machine) -> AgentEngine:
    """Return the agent engine of the machine's host."""
    return machine.live_host.runtime.agents


def lease_of(machine: Machine) -> HostLease:
    """Return the lease under which the host runs agents."""
    return engine_of(machine).host_lease


def in_memory(machine: Machine) -> dict[str, Activation]:
    """Return the host's activations, by name."""
    return engine_of(machine).live


def watch_messages(machine: Machine, see: Callable[[dict[str, Any]], object]) -> None:
    """Call `see(message)` before the host's agent engine receives each message."""
    engine: Any = engine_of(machine)
    given = engine.on_message

    def on_message(peer: str, message: dict[str, Any]) -> None:
        see(message)
        given(peer, message)

    engine.on_message = on_message


def record_own_moves(machine: Machine, moves: list[AgentCall], now: Callable[[], float]) -> None:
    """Add the moves that the host's drains and rebalancing make to `moves`."""

    async def recorded(move: Any, name: str, to: str, **options: Any) -> None:
        call = AgentCall(0, "move", machine.id, name, now(), INFINITY, {"to": to})
        moves.append(call)
        try:
            await move(name, to, **options)
        except QuorateError as error:
            if error.outcome == "not_applied":
                moves.remove(call)
            raise
        call.outcome, call.returned = "ok", now()

    parts = engine_of(machine).parts
    for mover in (parts.drain, parts.placement.balancer):
        mover.move = partial(recorded, mover.move)
