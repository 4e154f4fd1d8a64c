"""Each injected bug fails a scenario that passes without it."""

from collections.abc import Callable
from typing import Any

import pytest

from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.ownership.agent_monitors import DownNotices
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.ownership.ownership import Ownership
from quorate.hosts.agents.ownership.program_monitors import NOT_FOUND, Monitor, Monitors
from quorate.hosts.agents.reminders.due_queue import Delivery
from quorate.hosts.api.agent import Agent
from tests.hosts.agents.ownership import fake_cluster, test_downs, test_owners


class NeverAcknowledges(DownNotices):
    """Delivered twice."""

    async def _run(self, delivery: Delivery, agent: Agent) -> None:
        await super()._run(delivery, agent)
        turn = current_turn.get()
        assert turn is not None
        turn.marks.clear()


class AcknowledgesWhateverHappens(DownNotices):
    """A notice is acknowledged even if its handler raises."""

    async def _run(self, delivery: Delivery, agent: Agent) -> None:
        try:
            await super()._run(delivery, agent)
        except ValueError:
            return


class OnlyWhatIsNew(DownNotices):
    """Never delivered: what the former host did not deliver is forgotten."""

    def on_applied(self, changes: Any, downs: Any) -> None:
        super().on_applied([], downs)


class OwnersLiveForEver(OwnerLeases):
    """An owner that dies while the agent is being started is not noticed."""

    def _check(self, owner: Any) -> None:
        return None

    def _follow(self, owner: Any) -> None:
        return None


class KeepsTheLease(OwnerLeases):
    """The end of an owner is not reported."""

    async def _end(self, owner: Any) -> None:
        self._held.pop(owner, None)


class AnswersFromMemory(Monitors):
    """An agent that is unknown on this host is assumed not to exist."""

    async def find(self, monitor: Monitor) -> None:
        monitor.end(NOT_FOUND)


class HearsOfNoReplacement(Monitors):
    """Another incarnation with the same name is mistaken for the original."""

    def on_applied(self, changes: Any) -> None:
        last = {name: (name, record, why) for name, record, why in changes}
        super().on_applied(list(last.values()))


def with_part(**parts: Any) -> type[Ownership]:
    class Mutated(Ownership):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            agents: Any = args[0]
            for name, part in parts.items():
                given = {
                    "downs": (agents, self._this_host),
                    "leases": (agents.group, agents.host_id),
                }
                made = part(*given.get(name, (agents,)))
                setattr(self, name, made)

    return Mutated


MUTANTS: dict[str, tuple[type[Ownership], Callable[..., Any]]] = {
    what: (with_part(**{part: fault}), scenario)
    for what, part, fault, scenario in (
        (
            "down delivered twice",
            "downs",
            NeverAcknowledges,
            test_downs.test_a_death_is_heard_once_with_its_reason_and_acknowledged,
        ),
        (
            "down lost by a crash of the handler",
            "downs",
            AcknowledgesWhateverHappens,
            test_downs.test_a_handler_that_raises_hears_it_again,
        ),
        (
            "down never delivered after a failover",
            "downs",
            OnlyWhatIsNew,
            test_downs.test_an_undelivered_down_notice_follows_the_watcher_to_its_next_host,
        ),
        (
            "owner death during start ignored",
            "leases",
            OwnersLiveForEver,
            test_owners.test_an_owner_that_dies_while_the_agent_is_being_started,
        ),
        (
            "the end of a session ends nothing",
            "leases",
            KeepsTheLease,
            test_owners.test_a_session_owns_from_its_first_agent_until_it_is_closed,
        ),
        (
            "a monitor that believes its own memory",
            "monitors",
            AnswersFromMemory,
            test_downs.test_a_monitor_asks_the_group_about_a_locally_unknown_agent,
        ),
        (
            "a monitor that takes the next life for the same",
            "monitors",
            HearsOfNoReplacement,
            test_downs.test_a_monitor_distinguishes_incarnations_of_a_name,
        ),
    )
}


@pytest.mark.parametrize("what", MUTANTS)
def test_the_fault_is_found(what: str) -> None:
    ownership, scenario = MUTANTS[what]
    test_downs.heard.clear()
    test_downs.failing.clear()
    with pytest.raises(AssertionError):
        fake_cluster.run_on_fakes(scenario, ownership)
