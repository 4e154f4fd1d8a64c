"""Non-voting members of a simulated cluster. They join once the voters have elected a leader."""

from contextlib import suppress

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError

ADMIT_S = 20.0


def configure(world: World, count: int) -> list[Machine]:
    """Exclude the last `count` machines from bootstrap and return them. Call before any starts."""
    machines = list(world.machines.values())
    voters, learners = machines[: len(machines) - count], machines[len(machines) - count :]
    if learners:
        for machine in voters:
            machine.settings["peers"] = {one.id: f"{one.id}:1" for one in voters}
        for machine in learners:
            machine.settings |= {"join": True, "peers": {}}
    return learners


def admit(world: World, learner: Machine) -> None:
    """Add a started machine as a learner, and let time pass until it knows that it is a member."""
    asking: list[Machine] = []

    async def add(leader: Machine) -> None:
        with suppress(QuorateError):
            await leader.live_host.members.add(learner.id, f"{learner.id}:1", role="learner")
        asking.clear()

    def admitted() -> bool:
        host, leader = learner.host, world.leader()
        if host is not None and host.state == "running" and host.configuration.get(learner.id):
            return True
        if leader is not None and not asking:
            asking.append(leader)
            leader.spawn(add(leader))
        return False

    if world.go_until(admitted, ADMIT_S):
        world.reached("learner admitted")
    elif not world.findings:
        world.find(f"learner {learner.id} is not a member {ADMIT_S:g} s after it was added")
