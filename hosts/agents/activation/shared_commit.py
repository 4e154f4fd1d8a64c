"""Shared commits: one commit for several waiting turns of an agent."""

import asyncio
import math
from contextvars import Context
from copy import copy
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, Protocol, cast

from quorate.core.errors import NotCommitted, QuorateError
from quorate.core.system.tasks import start_task
from quorate.core.values.codec import Malformed
from quorate.hosts.agents.activation.failed_turns import RESENT, label_error
from quorate.hosts.agents.activation.flood import BusyAgent, FloodDetector
from quorate.hosts.agents.activation.outbox import Outbox, OutboxOwner
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import BEHIND, FENCE, FOLLOWS, Message
from quorate.hosts.agents.model.turn import ENDED, HELD, RETURNED, Turn
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.commit import SHARED_WRITES_MAX
from quorate.hosts.user_code.failures import as_agent_error

COMMIT_DELAY_MAX_S: Final = 0.005
"""A commit collects turns for half as long as the previous one took, up to this limit."""
STORED_DELAY_S: Final = 0.05
"""How long a commit collects stored tells that arrive in quick succession. Nobody waits for it."""


class CommitPhase(Enum):
    """How far a shared commit has come."""

    COLLECTING = "collecting"
    """Turns start behind it, and may add their writes."""
    SEALED = "sealed"
    """It is in flight, or about to be. No exclusive turn starts."""
    DONE = "done"
    """It has committed, or has failed with its `error`."""


COLLECTING, SEALED, DONE = CommitPhase

NEXT_PHASES: Final[dict[CommitPhase, tuple[CommitPhase, ...]]] = {
    COLLECTING: (SEALED, DONE),
    SEALED: (DONE,),
    DONE: (),
}


class CommitOwner(BusyAgent, OutboxOwner, Protocol):
    """An activation, as its shared commits see it. `Activation` describes the members."""

    state: Any
    outbox: Outbox
    last_active: float

    async def commit(self, turn: Turn, latest: float) -> None: ...
    def reply(self, message: Message, ok: bool, value: object) -> None: ...
    def on_commit_ended(self, error: QuorateError | None) -> None: ...


@dataclass(eq=False, repr=False, slots=True)
class CommitSharing:
    """Decides which turns of one activation share a commit, and has the commit that is pending."""

    _owner: CommitOwner
    pending: SharedCommit | None = None
    is_off: bool = False
    """Whether no new commit is shared, because the agent has told a bounded mailbox."""
    flood: FloodDetector | None = None
    last_ended_at: float = -math.inf
    """When the last shared commit ended."""
    _delay_s: float = COMMIT_DELAY_MAX_S
    _callers: int = 0
    """The asks that the last commit answered, and the messages that were waiting by then."""

    def may_overlap(self, message: Message) -> bool:
        """Return whether the turn of a message may overlap with a commit."""
        if message.is_stored:
            return not self._owner.degraded
        if self.pending is not None and self.pending.is_for_stored:
            is_behind = message.has_option(BEHIND)
            if not is_behind or (self.pending.has_effects and not self._is_flooded(message)):
                return False
        method = self._owner.cls.methods.get(message.method)
        if message.work is not None or method is None or method.durable is not None:
            return False
        options = message.options or {}
        is_repeat = self.pending and options.get("request_id", "") in self.pending.request_ids
        is_special = STREAM in options or RESENT in options or FOLLOWS in options
        return not (is_repeat or is_special or FENCE in options or self._owner.degraded)

    def expects_more(self, turn: Turn) -> bool:
        """Return whether a turn handles a stored tell that another is likely to follow soon."""
        if not turn.message.is_stored or self._owner.cls.cls.share_commits:
            return False
        return turn.started_at < self._owner.last_active + STORED_DELAY_S

    def hurry(self) -> None:
        """Start the pending commit now, because something waits for it."""
        if self.pending is not None:
            self.pending.seal()

    async def join(self, turn: Turn) -> bool:
        """Add a turn's writes to a shared commit, or return False once it can commit alone.

        Raises `NotCommitted` if the commit of the earlier turns fails.
        """
        owner = self._owner
        buffer = owner.state.begin(turn)
        buffer.done = True
        is_allowed = self._may_share(turn)
        while (pending := self.pending) is not None:
            is_open = is_allowed and owner.holds and pending.phase is COLLECTING
            overtakes = turn.recipients and owner.outbox.items
            if is_open and not overtakes and owner.state.can_share(buffer, pending.buffer):
                pending.absorb(turn)
                return True
            await pending.flush()
            if pending.error is not None:
                raise copy(pending.error)
        if self.is_off or not (is_allowed and owner.state.can_share(buffer, None)):
            return False
        assert self.pending is None
        # Callers that were just answered often call again. Without a short wait for them, they
        # would split into two halves, each of which waits for the other's commit.
        is_busy = owner.host.now() < self.last_ended_at + self._delay_s
        callers = self._callers if is_busy else 0
        delay_s = self._delay_s
        if self.expects_more(turn):
            delay_s = STORED_DELAY_S
            callers = SHARED_WRITES_MAX
        self.pending = SharedCommit(owner, turn, delay_s, callers)
        self.pending.absorb(turn)
        return True

    def _may_share(self, turn: Turn) -> bool:
        if turn.marks or not self.may_overlap(turn.message):
            return False
        consent = self._owner.cls.cls.share_commits
        if consent is not None or turn.message.is_stored:
            return consent is not False
        if (
            self.pending
            and self.pending.is_for_stored
            and not cast(TurnBuffer, turn.buffer).has_writes
        ):
            return True  # its reply waits for that commit either way
        return self._is_flooded(turn.message)

    def _is_flooded(self, message: Message) -> bool:
        self.flood = self.flood or FloodDetector()
        return self.flood.includes(self._owner, message, self._owner.host.now())

    def on_committed(self, asks: int, took_s: float) -> None:
        """Size the next commit by the asks that the last one answered, and by its duration."""
        self.last_ended_at = self._owner.host.now()
        self._delay_s = min(took_s / 2, COMMIT_DELAY_MAX_S)
        self._callers = asks + len(self._owner.queue)


class SharedCommit:
    """The merged writes of turns that have ended, and the outcomes that wait for them.

    A turn with only plain writes and messages adds them to the activation's shared commit, and the
    next turn starts at once and reads them. There is one such commit at a time, and no turn starts
    while it is in flight.

    Invariants: no outcome or message leaves before everything that its turn could have read is
    committed. A turn that could make the commit fail does not join it. If it fails nevertheless, so
    do its turns and the turn that runs behind it.
    """

    def __init__(self, activation: CommitOwner, first: Turn, delay_s: float, callers: int) -> None:
        """Collect turns for `delay_s`, or until it has `callers` of them and no message waits."""
        self.phase = COLLECTING
        # The events only wake the tasks that wait for a phase.
        self.sealed = asyncio.Event()
        self.ended = asyncio.Event()
        self.error: QuorateError | None = None
        self._activation = activation
        self._callers = callers
        self.is_for_stored = first.message.is_stored and not activation.cls.cls.share_commits
        """Whether only stored tells may see its writes, because they would all be repeated."""
        self.turn = Turn(activation, first.message, first.started_at, shared=False)
        """Stands for all the turns in the commit."""
        self.turn.advance(RETURNED)
        self.buffer: TurnBuffer = activation.state.begin(self.turn)
        self.outcomes: dict[Turn, tuple[bool, object]] = {}
        self.request_ids: set[str | None] = set()
        loop = activation.host.context.loop
        self._timer = loop.call_later(delay_s, self.seal)
        self.task = start_task(loop, self._commit(), context=Context())

    @property
    def has_effects(self) -> bool:
        """Whether it does more than to remove handled tells."""
        buffer = self.buffer
        is_changed = buffer.strong or buffer.has_local or buffer.undo
        return bool(is_changed) or any(value is not None for _, _, value in buffer.rows)

    def absorb(self, turn: Turn) -> None:
        """Add the writes and the messages of a turn."""
        assert self.phase is COLLECTING
        self.buffer.absorb(cast(TurnBuffer, turn.buffer))
        if turn.recipients:
            self.turn.recipients = (self.turn.recipients or {}) | turn.recipients

    def hold(self, turn: Turn, ok: bool, value: Any) -> None:
        """Keep the outcome of a turn until the commit has ended."""
        assert turn.phase is HELD
        turn.held_by = self
        # Later turns could change a remote error; a result has been copied already. `Malformed`
        # must keep its class for `_end`.
        is_remote_ask = turn.message.origin and turn.message.kind == "ask"
        if is_remote_ask and not ok and not isinstance(value, Malformed):
            value = error_of(error_parts(value))
        self.outcomes[turn] = ok, value
        self.request_ids.add((turn.message.options or {}).get("request_id"))
        if turn.message.deadline > self.turn.message.deadline:
            self.turn.message = turn.message  # one caller's short timeout must not fail the others
        self.turn.until = max(self.turn.until, turn.until or math.inf)
        has_output = self.buffer.outgoing or self.buffer.publishes or self._activation.outbox.items
        is_awaited = has_output or not ok or turn.message.kind == "ask"
        if self.is_for_stored and is_awaited:
            self._callers = 0
        if not self._activation.queue and len(self.outcomes) >= self._callers:
            self.seal()

    def seal(self) -> None:
        """Start the commit now, unless it has started."""
        if self.phase is COLLECTING:
            self._enter(SEALED)

    async def flush(self) -> None:
        """Start the commit now, and wait until it has succeeded or failed."""
        self.seal()
        await self.ended.wait()

    def abort(self, error: QuorateError) -> None:
        """Interrupt the commit, and fail its turns."""
        self.task.cancel()
        self._end(error)

    def _enter(self, phase: CommitPhase) -> None:
        assert phase in NEXT_PHASES[self.phase], (self.phase, phase)
        self.phase = phase
        self._timer.cancel()
        (self.sealed if phase is SEALED else self.ended).set()

    async def _commit(self) -> None:
        await self.sealed.wait()
        now = self._activation.host.now
        began = now()
        try:
            await self._activation.commit(self.turn, self.turn.until)
        except Exception as error:
            self._end(as_agent_error(error))
        else:
            asks = sum(turn.message.kind == "ask" for turn in self.outcomes)
            self._activation.sharing.on_committed(asks, now() - began)
            self._end(None)

    def _end(self, error: QuorateError | None) -> None:
        """Release the messages and the outcomes, or fail them if the commit has an error."""
        if self.phase is DONE:  # an aborted task may run on
            return
        activation = self._activation
        self._enter(DONE)
        if error is None:
            self.buffer.undo.clear()
        else:
            text = f"the turn was rolled back, because an earlier turn's commit failed ({error})"
            self.error = NotCommitted(f"agent {activation.name!r}: {text}")
        activation.on_commit_ended(copy(self.error))
        self.buffer.rollback()  # the running turn now reads the stored values
        if error is not None:
            for turn, (ok, _) in reversed(self.outcomes.items()):
                has_writes = ok and cast(TurnBuffer, turn.buffer).has_writes
                turn.stopped = copy(error if has_writes else self.error)
                if not has_writes or error.outcome == "not_applied":
                    turn.take_back()
        activation.outbox.drain()  # first, or a caller with a reply could overtake those messages
        for turn, (ok, value) in self.outcomes.items():
            turn.advance(ENDED)
            if error is None:
                activation.reply(turn.message, ok, value)
            else:
                activation.reply(turn.message, False, label_error(turn, turn.stopped))
        self.outcomes = {}  # the turns refer back to this object
