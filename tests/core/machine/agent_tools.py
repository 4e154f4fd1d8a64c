"""Helpers for the tests of agents: a world with two hosts' leases, and shortcuts to start
agents.
"""

from typing import Any

from quorate.core.machine import commands as c
from quorate.core.machine.agents import agent_commands as a
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from tests.core.machine.harness import MachineHarness

ANN, BOB = 101, 102
"""The leases of the hosts `ann` and `bob`."""
SPACE = "s:q"


def two_hosts(machine_class: type[Machine] = Machine) -> MachineHarness:
    harness = MachineHarness(machine_class)
    harness.run(c.lease_grant(1000, ANN), c.lease_grant(1000, BOB))
    return harness


def start(
    harness: MachineHarness, name: str, *owners: str, lease: int = ANN, **options: Any
) -> AgentRecord:
    """Start `name` on the host of the lease (0 for none), and return its record."""
    host = {ANN: "ann", BOB: "bob", 0: ""}[lease]
    options = {"status": "placed" if lease else "unplaced", "kind": "K", **options}
    harness.do(a.agent_start(name, host=host, lease=lease, owners=owners, **options))
    return alive(harness, name)


def alive(harness: MachineHarness, name: str) -> AgentRecord:
    """Return the agent's record. Raises if the agent does not exist."""
    record = harness.machine.agent(name)
    if record is None:
        raise LookupError(f"{name} does not live")
    return record


def lives(harness: MachineHarness, *names: str) -> bool:
    """Whether exactly these agents exist."""
    return [record.name for record in harness.machine.agents()] == sorted(names)


def commit(
    harness: MachineHarness, record: AgentRecord, *marks: list[Any], value: bytes = b"v"
) -> Any:
    """Write a key named as the agent, and the marks."""
    return harness.do(
        a.agent_commit(record.name, record.epoch, [[SPACE, record.name, value, 1]], marks)
    )


def written(harness: MachineHarness, name: str) -> bool:
    """Whether a commit of the agent ever took place."""
    return harness.machine.kv_get(name, SPACE) is not None


def why(harness: MachineHarness, name: str) -> str:
    """What the last entry says of the agent."""
    return [change for who, _, change in harness.machine.agent_changes if who == name][-1]
