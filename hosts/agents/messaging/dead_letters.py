"""Dead letters: messages, reminders and notices that were not handled.

This module has the list that a host keeps in memory. `reminders/stored_dead_letters.py` has the
group's list.

Invariant: only a retry or a discard removes a dead letter, unless its tell was sent at most once. A
class whose dead letters fill their limit gets no further tells instead.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from hashlib import blake2b
from itertools import chain
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import NotFound, Overloaded, Refused, UsageError
from quorate.core.group.group import Group
from quorate.core.structures.dicts import drop_oldest
from quorate.core.telemetry.error_logging import Cause
from quorate.hosts.agents.activation.failed_turns import was_attempt
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import Message

LOSSES_SHOWN_S: Final = 600.0
"""Lost tells are counted together and shown by health until none was lost for this long."""
Action = Literal["retry", "discard"]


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
        kept, so that it can only be discarded.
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
            Refused: It was already retried or discarded.
        """
        raise UsageError(
            f"{self.method} to agent {self.target!r} was sent at most once and was not kept: send "
            'it with options(delivery="exactly_once") to have it kept'
        )

    async def discard(self) -> None:
        """Remove the dead letter from the list, without delivering its message.

        Raises:
            Refused: It was already retried or discarded.
            UsageError: A host of the previous release has listed it.
        """
        raise UsageError(f"upgrade the host to discard the dead letter of agent {self.target!r}")


class ListedLetter(DeadLetter):
    """A dead letter as a list has it."""

    handle: str
    """Identifies it, even if it cannot be retried."""
    body: bytes | None
    """Its encoded arguments. None if they were not kept, and empty if they were not fetched."""
    act: Callable[[Action], Awaitable[None]]

    @classmethod
    def of(
        cls,
        letter: DeadLetter,
        handle: str,
        body: bytes | None,
        act: Callable[[Action], Awaitable[None]],
    ) -> ListedLetter:
        """Return the letter with its arguments and the function that retries or discards it."""
        listed = cls(*letter)
        listed.handle = handle
        listed.body = body
        listed.act = act
        return listed

    @property
    def id(self) -> str:
        """See `DeadLetter.id`."""
        return "" if self.body is None else self.handle

    def _call(self) -> tuple[tuple[Any, ...], dict[str, Any]]:
        if self.body == b"":
            raise UsageError(
                f"the arguments of dead letter {self.id} are too large to be listed here: read "
                "them on the host that has sent the tell"
            )
        return ((), {}) if self.body is None else decode_call(self.body)

    @property
    def args(self) -> tuple[Any, ...]:
        """See `DeadLetter.args`."""
        return tuple(self._call()[0])

    @property
    def kwargs(self) -> dict[str, Any]:
        """See `DeadLetter.kwargs`."""
        return self._call()[1]

    async def retry(self) -> None:
        """See `DeadLetter.retry`."""
        await (super().retry() if self.body is None else self.act("retry"))

    async def discard(self) -> None:
        """See `DeadLetter.discard`."""
        await self.act("discard")


def letter_id(unique: str) -> str:
    """Return a short ID for the letter that this string identifies."""
    return blake2b(unique.encode(), digest_size=8).hexdigest()


def find_letter(letters: Iterable[ListedLetter], id_: str) -> ListedLetter:
    """Return the letter with this ID. Raises `NotFound`."""
    for letter in letters:
        if letter.handle == id_:
            return letter
    raise NotFound(f"there is no dead letter {id_!r:.60}: it may have been retried or discarded")


def owner_of(group: Group, target: str, stored_kind: bytes | None = None) -> str:
    """Describe the class whose limit applies to a dead letter: the stored one, or its agent's."""
    record = group.machine.agent(target)
    kind = stored_kind.decode() if stored_kind else record and record.kind
    return f"class {kind!r}" if kind else "agents that do not exist"


def oldest_first[L: DeadLetter](letters: Iterable[L | None], name: str | None) -> list[L]:
    """Sort the dead letters of one agent, or of all."""
    wanted = (letter for letter in letters if letter and name in (None, letter.target))
    return sorted(wanted, key=attrgetter("at"))


class DeadLetters:
    """The dead letters of a host. `total` counts all that it has had.

    Of the tells that were sent at most once, it has only the last `lost_max`.
    """

    def __init__(self, lost_max: int, group: Group) -> None:
        self._group = group
        self._kept: dict[str, ListedLetter] = {}
        """By handle, oldest first."""
        self._lost: dict[str, ListedLetter] = {}
        self._lost_max = lost_max
        self._sizes: Counter[str] = Counter()
        """The bytes in `_kept`, by `owner_of`."""
        self.full_here: set[str] = set()
        """The owners whose dead letters fill their limit on this host."""
        self.full_in_group: set[str] = set()
        self._now = group.clock.wall
        self._failures = group.failures
        self.total = 0
        self._last_loss: DeadLetter | None = None
        self._losses = 0

    def add(self, target: str, message: Message, why: str, cause: Cause = "") -> None:
        """Record a tell that could not be delivered, or whose handling failed.

        A kept tell goes back to its sender, unless its own method has failed. It also does if this
        host has no room for its letter, so that the sender fills up and refuses further tells.
        """
        has_raised = isinstance(cause, BaseException) and was_attempt(cause)
        if message.keeper is None:
            letter = self.report(target, message, why, cause)
            self._list(self._lost, letter, None, None, lambda: None)
            drop_oldest(self._lost, self._lost_max)
        elif has_raised and not self._is_full(target, self.full_here):
            self.add_lost(target, message, why, cause)
        else:
            message.keeper.on_unhandled(target, message, why, cause)

    def add_lost(self, target: str, message: Message, why: str, cause: Cause = "") -> None:
        """List a tell that cannot be retried."""
        self.keep(self.report(target, message, why, cause), None, None)

    def _is_full(self, target: str, owners: set[str]) -> bool:
        return bool(owners) and owner_of(self._group, target) in owners

    def check_room(self, target: str, *, in_group: bool = True) -> None:
        """Raise `Overloaded` if the dead letters of an agent's class fill their limit."""
        if self._is_full(target, self.full_here) or (
            in_group and self._is_full(target, self.full_in_group)
        ):
            raise Overloaded(
                f"the dead letters of {owner_of(self._group, target)} fill their limit of "
                f"{durable_message.DEAD_BYTES_MAX} bytes, so the tell to agent {target!r} was not "
                "sent: retry or discard some of `agents.dead_letters()`",
                retry_after=FULL_RETRY_AFTER_S,
            )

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

    def keep(self, letter: DeadLetter, body: bytes | None, send: Callable[[], None] | None) -> str:
        """Add a tell, and return its ID. `send` retries it, if its arguments were kept."""
        owner = owner_of(self._group, letter.target)
        size_bytes = durable_message.DEAD_OVERHEAD_BYTES + len(body or b"") + len(letter.why)
        self._count(owner, size_bytes)
        return self._list(self._kept, letter, body, send, partial(self._count, owner, -size_bytes))

    def _count(self, owner: str, size_bytes: int) -> None:
        self._sizes[owner] += size_bytes
        if self._sizes[owner] >= durable_message.DEAD_BYTES_MAX:
            self.full_here.add(owner)
        else:
            self.full_here.discard(owner)

    def _list(
        self,
        letters: dict[str, ListedLetter],
        letter: DeadLetter,
        body: bytes | None,
        send: Callable[[], None] | None,
        on_removed: Callable[[], None],
    ) -> str:
        async def act(action: Action) -> None:
            if handle not in letters:
                raise Refused(f"the message to agent {letter.target!r} is no longer a dead letter")
            if action == "retry" and send is not None:
                send()
            del letters[handle]
            on_removed()

        self.total += 1
        handle = letter_id(f"{self._group.host_id} {self.total} {letter[:5]}")
        letters[handle] = ListedLetter.of(letter, handle, body, act)
        return handle

    @property
    def retryable_count(self) -> int:
        return sum(letter.body is not None for letter in self._kept.values())

    def oldest_s(self) -> float:
        """Return the age of the oldest dead letter that only a person removes, or 0."""
        return next((self._now() - letter.at for letter in self._kept.values()), 0.0)

    def with_id(self, id_: str) -> list[ListedLetter]:
        """Return the dead letter with this ID, if this host keeps it in memory."""
        return [letters[id_] for letters in (self._kept, self._lost) if id_ in letters]

    def all(self) -> Iterable[ListedLetter]:
        """Return the dead letters, unsorted."""
        return chain(self._lost.values(), self._kept.values())
