"""`HandledTells`: keeps guaranteed tells in order when several are in a mailbox at once."""

from collections import OrderedDict
from typing import Any, Final

from quorate.core.errors import NotCommitted, RunStarted
from quorate.core.structures.dicts import drop_oldest
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.model.message import FOLLOWS, Message

KNOWN_TELLS_MAX: Final = 10_000
"""A tell whose predecessor has been forgotten is refused, and its sender repeats it."""


class HandledTells:
    """The numbers of the guaranteed tells that were handled last, as far as one host has seen."""

    def __init__(self) -> None:
        self._numbers: OrderedDict[int, None] = OrderedDict()

    def on_ended(self, message: Message, ok: bool, value: object) -> None:
        """Record the outcome of any message."""
        number = (message.options or {}).get(GUARANTEED)
        if number and (ok or isinstance(value, RunStarted)):
            self._numbers[number] = None
            drop_oldest(self._numbers, KNOWN_TELLS_MAX)

    def settled(self, options: dict[str, Any] | None) -> dict[str, Any] | None:
        """Return a message's options, which no longer name a predecessor that was handled.

        The message can then be forwarded to a host that has never seen that predecessor.
        """
        if options and options.get(FOLLOWS) in self._numbers:
            return {**options, FOLLOWS: 0}
        return options

    def settle(self, message: Message) -> bool:
        """Apply `settled` to a message, and return whether it follows no unhandled tell."""
        options = message.options = self.settled(message.options)
        return not (options and options.get(FOLLOWS))

    def check(self, message: Message) -> None:
        """Raise `NotCommitted` if the turn of a message would overtake an earlier tell."""
        if not self.settle(message):
            raise NotCommitted(f"{message.method}: an earlier tell has not been handled yet")
