"""Dead letters: messages, reminders and notices that were not handled.

A host keeps a letter in memory until `dead_letter_writer.py` has stored it.
`reminders/stored_dead_letters.py` has the group's list.

Invariant: only a retry or a discard removes a dead letter, unless its tell was sent at most once. A
class whose dead letters fill their limit gets no further tells instead.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from hashlib import blake2b
from itertools import chain
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import NotFound, Overloaded, Refused, UsageError
from quorate.core.group.group import Group
from quorate.core.structures.dicts import drop_oldest
from quorate.core.telemetry.error_logging import Cause
from quorate.core.values.value_checks import writable
from quorate.hosts.agents.activation.failed_turns import was_attempt
from quorate.hosts.agents.messaging.dead_letter_writer import DeadLetterWriter, LetterRow
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.model.durable_message import (
    CLIENT,
    WHY_CHARS_MAX,
    DurableMessage,
    dead_key,
)
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.message import Message, Sender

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
    """Its encoded arguments. None if they were not kept."""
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


def no_longer_dead(target: str) -> Refused:
    """Return the error for a letter that was already retried or discarded."""
    return Refused(f"the message to agent {target!r} is no longer a dead letter")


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


def oldest_first(letters: Iterable[ListedLetter | None], name: str | None) -> list[ListedLetter]:
    """Sort the dead letters of one agent, or of all. One that is being stored is listed once."""
    wanted = {
        letter.handle: letter for letter in letters if letter and name in (None, letter.target)
    }
    return sorted(wanted.values(), key=attrgetter("at"))


class DeadLetters:
    """The dead letters of a host that are not stored yet. `total` counts all that it has had.

    Those of tells that were sent at most once are never stored, and it has the last `lost_max`.
    `act_on_stored` retries or discards a stored letter by its `dead_key`.
    """

    def __init__(
        self, lost_max: int, group: Group, act_on_stored: Callable[[str, Action], Awaitable[None]]
    ) -> None:
        self._group = group
        self._act_on_stored = act_on_stored
        self.writer = DeadLetterWriter(group)
        self._process = ""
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
            self._add_notice(self.report(target, message, why, cause))
        elif has_raised and not self._is_full(target, self.full_here):
            self.add_lost(target, message, why, cause)
        else:
            message.keeper.on_unhandled(target, message, why, cause)

    def add_lost(self, target: str, message: Message, why: str, cause: Cause = "") -> None:
        """List a tell that cannot be retried."""
        host, name, epoch = message.sender or Sender(self._group.host_id)
        stored = DurableMessage(self._group.time.now_ms(), host, name, epoch, message.method, b"")
        self.keep(self.report(target, message, why, cause), stored, None)

    def _add_notice(self, letter: DeadLetter) -> None:
        async def discard(_: Action) -> None:
            if self._lost.pop(handle, None) is None:
                raise no_longer_dead(letter.target)

        self.total += 1
        handle = letter_id(f"{self._group.host_id} {self.total} {letter[:5]}")
        self._lost[handle] = ListedLetter.of(letter, handle, None, discard)
        drop_oldest(self._lost, self._lost_max)

    def _is_full(self, target: str, owners: set[str]) -> bool:
        return bool(owners) and owner_of(self._group, target) in owners

    def check_room(self, target: str, kind: str = "", *, in_group: bool = True) -> None:
        """Raise `Overloaded` if the dead letters of an agent's class fill their limit.

        `kind` is the class that the sender's proxy names, which may start the agent.
        """
        is_missing = self._group.machine.agent(target) is None
        owner = owner_of(self._group, target, kind.encode() if is_missing else None)
        if owner in self.full_here or (in_group and owner in self.full_in_group):
            raise Overloaded(
                f"the dead letters of {owner} fill their limit of "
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

    def keep(
        self, letter: DeadLetter, message: DurableMessage, send: Callable[[], None] | None
    ) -> str:
        """Add a tell, have it stored, and return its ID, which storing does not change.

        Args:
            letter: What the list shows.
            message: The tell. Its body is empty if the arguments were not kept.
            send: Retries the tell for as long as it is not stored.
        """
        message = message._replace(why=writable(letter.why[:WHY_CHARS_MAX]) or "unknown")
        message = message if message.sender else message._replace(origin=letter.sender)
        key = self._next_key(letter, message)
        listed = dead_key(message, key)
        handle = letter_id(f"{key} 1")
        owner = owner_of(self._group, letter.target)
        size_bytes = durable_message.DEAD_OVERHEAD_BYTES + len(message.body) + len(letter.why)

        def remove() -> None:
            del self._kept[handle]
            self._count(owner, -size_bytes)

        async def act(action: Action) -> None:
            await self.writer.wait_settled(key)
            if handle not in self._kept:
                await self._act_on_stored(listed, action)
                return
            if action == "retry" and send is not None:
                send()
            self.writer.withdraw(key)
            remove()

        self._count(owner, size_bytes)
        self._kept[handle] = ListedLetter.of(letter, handle, message.body or None, act)
        record = self._group.machine.agent(letter.target)
        self.writer.add(LetterRow(key, message, record.kind if record else "", remove))
        return handle

    def _next_key(self, letter: DeadLetter, message: DurableMessage) -> str:
        """Return a new key. Each sender and priority has its own line, as in `key_of`."""
        self.total += 1
        self._process = self._process or f"{self._group.new_id():016x}"
        line = CLIENT if message.origin == CLIENT else f"host{letter_id(letter.sender)}"
        priority = (message.options or {}).get("priority", "normal")
        suffix = "" if priority == "normal" else f".{priority}"
        return f"{letter.target}*{line}{suffix}*{self._process}{self.total:010x}"

    def _count(self, owner: str, size_bytes: int) -> None:
        self._sizes[owner] += size_bytes
        if self._sizes[owner] >= durable_message.DEAD_BYTES_MAX:
            self.full_here.add(owner)
        else:
            self.full_here.discard(owner)

    @property
    def unstored_count(self) -> int:
        return len(self._kept)

    def oldest_s(self) -> float:
        """Return the age of the oldest dead letter that only a person removes, or 0."""
        return next((self._now() - letter.at for letter in self._kept.values()), 0.0)

    def with_id(self, id_: str) -> list[ListedLetter]:
        """Return the dead letter with this ID, if this host keeps it in memory."""
        return [letters[id_] for letters in (self._kept, self._lost) if id_ in letters]

    def all(self) -> Iterable[ListedLetter]:
        """Return the dead letters, unsorted."""
        return chain(self._lost.values(), self._kept.values())
