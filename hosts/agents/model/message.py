"""A message to an agent, and the reporting of its outcome.

Invariants: a message ends exactly once: with a value, with an error, or as a dead letter. It
reports the outcome to a local future or to the host that sent it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from sys import getsizeof
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from quorate.core.errors import QuorateError

if TYPE_CHECKING:
    from quorate.core.telemetry.error_logging import Cause
    from quorate.hosts.agents.model.method_latency import Timing

WAITING_BYTES_MAX: Final = 256 << 20
"""The limit of each place where messages wait, such as a mailbox."""
MESSAGE_BYTES: Final = 1024
"""What a waiting message is charged in addition to its arguments."""
TELL_KEPT_S: Final = 30.0
"""A tell that cannot be routed for this long becomes a dead letter."""
UNKNOWN_OUTCOME: Final = "the outcome is unknown"
"""Begins the reason of a dead letter whose tell may have been handled."""
PATIENT: Final = "patient"
"""The option of a background ask without a timeout. It must start within the default timeout, and
then has as long again to finish."""
WAIT_S: Final = "wait_s"
"""The option of every background ask: for how many seconds its deadline may be extended while it
waits for a busy agent."""
DEGRADED: Final = True
HAS_EFFECT: Final = 2
IS_REPEAT: Final = 4
"""The flags of a reply. Only an ask with an `OWNER` gets the last two, so others see a bool."""
LEAVES_ASKS: Final = 16
"""The flag of a reply whose turn has passed its caller's `FENCE` on to asks that are unfinished."""
FENCE: Final = "fence"
"""The option of an ask whose sender holds locks. It has their claims (`core/system/fence.py`)."""
HELD: Final = "held"
"""The option of a tell that waited for a shared commit. It may exceed `mailbox_messages_max`,
because it arrives in a burst that its sender did not cause."""
FOLLOWS: Final = "follows"
"""The option of a guaranteed tell that was sent before the previous one was acknowledged. It is
that tell's number, or 0 once that tell has been handled."""
BEHIND: Final = "behind"
"""The option of a message that must not overtake its sender's stored tells. It is the key of the
last one, and the log index at which a host has that. An `on_down` notice has the sender's name."""
OWNER: Final = "owner"
"""The option of a call that names the work which may repeat it: its kind and key, NUL-separated."""
IMPLICIT: Final = "implicit"
"""The option of an ask whose request ID was derived. Its result is stored only if it had an effect.
"""
RETRY_ID: Final = "retry_id"
"""With `IMPLICIT` and `retry=`: the generated ID under which any other result is stored."""
RECEIPT: Final = "receipt"
"""The option of a tell that holds the key of its receipt."""
MIN_VERSION: Final = "min_version"
"""The option of a call that needs at least this version of its agent's class."""
POOL_SIZE: Final = "pool_size"
"""The option of an ask through a pool's handle: the size by which the member was chosen."""
NO_CODE: Final = "no_code"
"""The option of a message that waits no longer for a host with its method or its parameters."""
STRANDED: Final = "stranded"
"""The option of a message whose `MIN_VERSION` no live host has. Later messages may pass it."""
NOBODY: tuple[str, ...] = ()
NO_ARGUMENTS: dict[str, Any] = {}


class Sender(NamedTuple):
    """The sender of a message: an agent, or a program on a host, in which case `name` is empty."""

    host: str
    name: str = ""
    epoch: int = 0


class Origin(Protocol):
    """The remote host to which the reply to a message goes."""

    @property
    def host(self) -> str: ...
    def answer(self, id_: int, ok: bool, value: object, flags: int) -> None: ...


class TellObserver(Protocol):
    """Learns what becomes of a plain tell: its sender, or its proxy on another host."""

    def on_ended(self, tell: Message, /) -> None:
        """Called when the tell has ended on this host."""
        ...

    def on_unhandled(self, target: str, tell: Message, why: str, cause: Cause, /) -> None:
        """Called before that, if the tell has failed and its method is not to blame."""
        ...


Work = Callable[[Any], Awaitable[object]]


class Message:
    """One message.

    `kind` is "ask" (the sender waits for a reply), "tell" (one-way) or "call" (the host's own work
    on the agent, which has `work` instead of a method).
    """

    __slots__ = (
        "args",
        "body",
        "came_at",
        "chain",
        "deadline",
        "ended",
        "flags",
        "future",
        "hops",
        "id",
        "is_stored",
        "keeper",
        "kind",
        "kwargs",
        "level",
        "method",
        "notice",
        "on_end",
        "options",
        "origin",
        "overflows",
        "sender",
        "shared_turn",
        "stops",
        "times_back",
        "timing",
        "until",
        "work",
    )

    def __init__(
        self,
        kind: str,
        method: str,
        options: dict[str, Any] | None = None,
        sender: Sender | None = None,
    ) -> None:
        self.kind = kind
        self.method = method
        self.args: tuple[Any, ...] = ()
        self.kwargs = NO_ARGUMENTS
        self.body: bytes | None = None
        """The encoded arguments, until the turn begins. Simple local arguments are not encoded."""
        self.sender = sender
        self.chain = NOBODY
        self.deadline = 0.0
        """When the sender stops waiting, in monotonic seconds; 0 means never."""
        self.until = 0.0
        """The limit of a background ask's deadline (see `WAIT_S`). 0 for any other message."""
        self.future: asyncio.Future[Any] | None = None
        self.options = options
        self.level: str | None = None
        self.stops = False
        """Whether the turn is stopped and rolled back if the caller stops waiting."""
        if options:
            self.level = options.get("consistency")
            self.stops = options.get("on_cancel") == "stop"
        self.origin: Origin | None = None
        self.keeper: TellObserver | None = None
        self.id = 0
        """The number under which `origin` waits for the answer."""
        self.came_at = 0.0
        """When it reached the mailbox (monotonic)."""
        self.is_stored = False
        """Whether it is the work of a stored tell, which is delivered again if its commit fails."""
        self.overflows = False
        """Whether it found the mailbox full, and was allowed to wait nevertheless."""
        self.notice: tuple[object, dict[Any, None]] | None = None
        """The mailbox's refusal notice for it, and the bucket of deadlines that holds that."""
        self.timing: Timing | None = None
        """The statistics in which its outcome is recorded."""
        self.hops = 0
        self.times_back = 0
        """How often it was returned unhandled."""
        self.flags: int = False
        self.ended = False
        self.shared_turn: Any = None
        """The shared `Turn` that is handling it, if any."""
        self.work: Work | None = None
        self.on_end: Callable[[BaseException | None], object] | None = None

    def has_option(self, name: str) -> bool:
        return self.options is not None and name in self.options

    def set_option(self, name: str, value: Any) -> None:
        """Set an option in a copy, because other messages may share the dictionary."""
        self.options = {**(self.options or {}), name: value}

    def set_deadline(self, now: float, timeout_s: float) -> None:
        """Start the clock of a message that was just created or received."""
        self.deadline = now + timeout_s
        if self.options and WAIT_S in self.options:
            self.until = now + self.options[WAIT_S]

    def size_bytes(self) -> int:
        """Estimate the memory that the message takes while it waits."""
        if self.body is not None:
            return MESSAGE_BYTES + len(self.body)
        return MESSAGE_BYTES + sum(map(getsizeof, self.args))

    def end(self, ok: bool, value: object) -> None:
        """Report the outcome to the sender. Later calls do nothing."""
        if self.ended:
            return
        self.ended = True
        future = self.future
        if future is not None:
            if not future.done():
                if ok:
                    future.set_result(value)
                else:
                    future.set_exception(value)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
        elif self.keeper is not None:
            self.keeper.on_ended(self)
        elif self.origin is not None and self.kind == "ask":
            self.origin.answer(self.id, ok, value, self.flags)
        if self.on_end is not None:
            self.on_end(None if ok else value)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]

    def fail(self, error: QuorateError) -> None:
        """End with an error."""
        self.end(False, error)

    def __repr__(self) -> str:
        return f"<{self.kind} {self.method}>"
