"""The order of messages to an agent on another host."""

from quorate.hosts.agents.messaging.send_order import HeldMessages, Route
from quorate.hosts.agents.model.message import Message


def test_a_route_is_quiet_when_everything_has_arrived() -> None:
    route = Route("b")
    assert route.quiet
    route.asks += 1
    assert not route.quiet
    route.asks -= 1
    assert route.quiet


def test_returned_messages_are_sent_before_new_ones() -> None:
    hold = HeldMessages()
    first, second, third, ended = (Message("tell", name) for name in ("1", "2", "3", "x"))
    ended.ended = True
    hold.fresh.append(third)
    hold.returned.extend((first, ended, second))
    assert [message.method for message in hold.take()] == ["1", "2", "3"]
    assert len(hold) == 0
