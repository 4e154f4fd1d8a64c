"""What an idle leader sends to one follower does not depend on the number of hosts."""

from typing import Any

import pytest

import quorate
from quorate.core.coordination import lease_keeper
from tests.chaos.virtual.support import sent_by_leader, started

HOSTS = 12
SECONDS = 2
MESSAGES_PER_S_MAX = 20


class Resting(quorate.Agent):
    kind = "idle.Resting"


@pytest.mark.parametrize("injected", [False, True])
def test_renewals_share_their_confirmation(injected: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Injected bug: each renewal starts its own round."""
    if injected:
        monkeypatch.setattr(lease_keeper, "ROUND_GAP_S", 0.0)
    world = started(HOSTS)
    machines: list[Any] = list(world.machines.values())
    for machine in machines:
        machine.incarnation.run(lambda host=machine.host: host.agents.register(Resting))
        world.go(0.5 / HOSTS)  # so that the hosts do not renew at the same moment
    world.go(2)
    before = sent_by_leader(world)
    world.go(SECONDS)
    most = max((sent_by_leader(world) - before).values())
    assert (most / SECONDS > MESSAGES_PER_S_MAX) == injected
    for machine in machines:
        lease = machine.host.runtime.agents.host_lease.statistics()
        assert (lease["state"], lease["doubtful_total"]) == ("held", 0)
    assert not world.findings
    world.end()


@pytest.mark.heavy_if(lambda voters: voters == 5)
@pytest.mark.parametrize("voters", [1, 3, 5])
def test_only_voters_confirm_the_leader(voters: int) -> None:
    world, reads, done = started(voters + 1, 1), 200, list[bool]()
    leader: Any = world.leader()

    async def read() -> None:
        for _ in range(reads):
            await leader.host.kv.get("k")
        done.append(True)

    before = sent_by_leader(world)
    leader.spawn(read())
    assert world.go_until(lambda: bool(done), 5)
    sent = sent_by_leader(world) - before
    assert sent.pop(f"h{voters}", 0) < reads / 10
    assert len(sent) == voters - 1
    assert sent.total() >= reads * (voters // 2)  # with the leader, a majority for each read
    world.end()
