"""Dead letters: messages, reminders and notices that were not handled.

This module has the list that a host keeps in memory. `reminders/stored_dead_letters.py` has the
group's list.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Iterable
from hashlib import blake2b
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple

from quorate.core.errors import NotFound, Refused, UsageError
from quorate.core.group.group import Group
from quorate.core.telemetry.error_logging import Cause
from quorate.hosts.agents.activation.failed_turns import was_attempt
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import Message

LOSSES_SHOWN_S: Final = 600.0
"""Lost tells are counted together and shown by health until none was lost for this long."""


class DeadLetter(NamedTuple):
    """A message, a firing of a reminder or an `on_down` notice that was not handled."""

    at: float
    """When it became a dead letter, as a Unix timestamp."""
    target: str
    method: str
    kind: str
    """`"tell"`, `"reminder"` or `"down"`."""
    sender: str
    """The agent that sent it, or the host or client of the program."""
    why: str

    @property
    def id(self) -> str:
        """The ID for a retry over HTTP or on the command line. Empty if the message was not
        kept.
        """
        return ""

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments of the call, as plain values, if the message was kept."""
        return ()

    @property
    def kwargs(self) -> dict[str, Any]:
        """The keyword arguments of the call, as plain values, if the message was kept."""
        return {}

    async def retry(self) -> None:
        """Deliver the message again with a reset attempt count, and remove it from the list.

        Raises:
            UsageError: The message was not kept: it named `at_most_once`, or its method raised and
                it was a plain tell from outside a strong turn.
            Refused: It was already retried.
        """
        raise UsageError(
            f"{self.method} to agent {self.target!r} was sent at most once and was not kept: send "
            'it with options(delivery="exactly_once") to have it kept'
        )


class RetryableLetter(DeadLetter):
    """A dead letter that can be retried."""

    body: bytes
    _id: str
    _again: Callable[[], Awaitable[None]]

    @classmethod
    def of(
        cls, letter: DeadLetter, id_: str, body: bytes, again: Callable[[], Awaitable[None]]
    ) -> RetryableLetter:
        """Return the letter with its ID, its encoded arguments and the function that retries it."""
        kept = cls(*letter)
        kept._id = id_
        kept.body = body
        kept._again = again
        return kept

    @property
    def id(self) -> str:
        """See `DeadLetter.id`."""
        return self._id

    @property
    def args(self) -> tuple[Any, ...]:
        """See `DeadLetter.args`."""
        return tuple(decode_call(self.body)[0])

    @property
    def kwargs(self) -> dict[str, Any]:
        """See `DeadLetter.kwargs`."""
        return decode_call(self.body)[1]

    async def retry(self) -> None:
        """See `DeadLetter.retry`."""
        await self._again()


def letter_id(unique: str) -> str:
    """Return a short ID for the letter that this string identifies."""
    return blake2b(unique.encode(), digest_size=8).hexdigest()


def find_letter(letters: Iterable[DeadLetter], id_: str) -> DeadLetter:
    """Return the letter with this ID. Raises `NotFound`."""
    for letter in letters:
        if id_ and letter.id == id_:
            return letter
    raise NotFound(f"this host has no dead letter {id_!r:.60}: it may have been retried already")


def owner_of(group: Group, target: str, stored_kind: bytes | None = None) -> str:
    """Describe the class whose limit applies to a dead letter: the stored one, or its agent's."""
    record = group.machine.agent(target)
    kind = stored_kind.decode() if stored_kind else record and record.kind
    return f"class {kind!r}" if kind else "agents that do not exist"


def oldest_first(letters: Iterable[DeadLetter | None], name: str | None) -> list[DeadLetter]:
    """Sort the dead letters of one agent, or of all."""
    wanted = (letter for letter in letters if letter and name in (None, letter.target))
    return sorted(wanted, key=attrgetter("at"))


class DeadLetters:
    """The dead letters of a host, with only the last `kept_max` lost tells. `total` counts all."""

    def __init__(self, kept_max: int, group: Group) -> None:
        self._group = group
        self._retryable: defaultdict[str, dict[str, RetryableLetter]] = defaultdict(dict)
        """By `owner_of` and ID, oldest first."""
        self._sizes: Counter[str] = Counter()
        self._now = group.clock.wall
        self._failures = group.failures
        self._kept: deque[DeadLetter] = deque(maxlen=kept_max)
        self.total = 0
        self._last_loss: DeadLetter | None = None
        self._losses = 0

    def add(self, target: str, message: Message, why: str, cause: Cause = "") -> None:
        """Record a tell that could not be delivered, or whose handling failed.

        A kept tell goes back to its sender, unless its own method has failed.
        """
        has_raised = isinstance(cause, BaseException) and was_attempt(cause)
        if message.keeper is None or has_raised:
            self.add_lost(target, message, why, cause)
        else:
            message.keeper.on_unhandled(target, message, why, cause)

    def add_lost(self, target: str, message: Message, why: str, cause: Cause = "") -> None:
        """List a tell that cannot be retried."""
        self.total += 1
        self._kept.append(self.report(target, message, why, cause))

    def report(self, target: str, message: Message, why: str, cause: Cause) -> DeadLetter:
        """Log the failure of a tell, show it in the host's health, and return its dead letter."""
        sender = message.sender
        who = "" if sender is None else sender.name or f"host {sender.host}"
        letter = DeadLetter(self._now(), target, message.method, message.kind, who, why)
        self._losses = self._losses + 1 if self._has_recent_loss() else 1
        text = f"tell {message.method} to agent {target!r} was lost or failed"
        self._failures.failed("messages", text, why if cause == "" else cause)
        self._last_loss = letter
        return letter

    def _has_recent_loss(self) -> bool:
        return self._last_loss is not None and self._now() - self._last_loss.at < LOSSES_SHOWN_S

    def describe_losses(self) -> str:
        """Describe the tells of which `report` has recently learned. Empty if there are none."""
        last = self._last_loss
        if last is None or not self._has_recent_loss():
            return ""
        count = "1 tell was" if self._losses == 1 else f"{self._losses:,} tells were"
        latest = f"{last.method} to agent {last.target!r}: {last.why}"
        return f"{count} lost or failed, most recently {latest}"

    def keep(self, letter: DeadLetter, body: bytes, send: Callable[[], None]) -> str:
        """Add a tell that can be retried, and return its ID. `send` retries it."""

        async def again() -> None:
            if id_ not in letters:
                raise Refused(f"the message to agent {letter.target!r} is no longer a dead letter")
            send()
            self._sizes[owner] -= _size_of(letters.pop(id_))

        self.total += 1
        owner = owner_of(self._group, letter.target)
        id_ = letter_id(f"{self.total} {letter[:5]}")
        letters = self._retryable[owner]
        letters[id_] = RetryableLetter.of(letter, id_, body, again)
        self._sizes[owner] += _size_of(letters[id_])
        while self._sizes[owner] > durable_message.DEAD_BYTES_MAX:
            self._sizes[owner] -= _size_of(letters.pop(next(iter(letters))))
            self._failures.dead_letters_deleted(owner, self._group.clock.monotonic())
        return id_

    @property
    def retryable_count(self) -> int:
        return sum(map(len, self._retryable.values()))

    def with_id(self, id_: str) -> list[DeadLetter]:
        """Return the dead letter with this ID, if this host keeps it in memory."""
        return [letters[id_] for letters in self._retryable.values() if id_ in letters]

    def all(self) -> Iterable[DeadLetter]:
        """Return the dead letters, unsorted."""
        return chain(self._kept, *(letters.values() for letters in self._retryable.values()))


def _size_of(letter: RetryableLetter) -> int:
    return durable_message.DEAD_OVERHEAD_BYTES + len(letter.body) + len(letter.why)
