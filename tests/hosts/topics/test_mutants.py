"""Guarantees that the chaos tests do not check. Each scenario detects an injected bug."""

import pytest

from quorate.hosts.agents.reminders.durable_messages import DurableMessages
from quorate.hosts.topics.publisher import Publisher
from quorate.hosts.topics.retention import Retention
from quorate.hosts.topics.subject_index import SubjectIndex
from tests.hosts.topics import test_agents, test_consumer_groups, test_packs, test_watches


async def tells_nobody(self, topic, going):
    return None


def never_gives_up(self, delivery, error):
    self._put_off(delivery)


def compares_all(self, subject):
    everyone = [one for ends in self._ends.values() for one in ends.all()]
    return [thing for pattern, thing in everyone if pattern.matches(subject)]


def loses_the_last(self, topic, drafts, pack=Publisher._pack):
    return pack(self, topic, drafts[:-1])


def swaps_two(self, topic, drafts, pack=Publisher._pack):
    return pack(self, topic, [drafts[1], drafts[0], *drafts[2:]])


MUTANTS = {
    (Publisher, "_pack", loses_the_last): (
        test_packs.test_concurrent_messages_share_rows_and_keep_their_order
    ),
    (Publisher, "_pack", swaps_two): (
        test_packs.test_concurrent_messages_share_rows_and_keep_their_order
    ),
    (Retention, "_tell_groups", tells_nobody): (
        test_consumer_groups.test_a_group_is_notified_of_its_own_dropped_messages
    ),
    (DurableMessages, "_on_failure", never_gives_up): (
        test_agents.test_a_handler_that_always_fails_does_not_stop_what_is_behind_it
    ),
    (SubjectIndex, "of", compares_all): (
        test_watches.test_listeners_of_other_subjects_and_topics_cost_nothing
    ),
}


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant[2].__name__)
def test_an_injected_bug_fails_its_scenario(plant, monkeypatch):
    monkeypatch.setattr(*plant)
    with pytest.raises((AssertionError, pytest.fail.Exception), match=r"assert|DID NOT RAISE"):
        MUTANTS[plant]()
