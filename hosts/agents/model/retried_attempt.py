"""Stops a retried handler or step where it cannot be told whether a call is a repeat.

A retry gets the first result of a message that an earlier attempt has sent. That is wrong if the
attempt has taken the message back, or if the retry resumes in the middle of a loop. An attempt
therefore records the signs of both, and the next one raises instead of using a result in doubt.
"""

import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final, NoReturn

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.caller import Effect
from quorate.core.errors import QuorateError, Unavailable, UsageError
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.machine import commands
from quorate.core.system.fence import unfenced
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt, Recipient, stem_of
from quorate.hosts.user_code.failures import note_stored_results
from quorate.hosts.workers.crash_gate import GateTicket
from quorate.hosts.workers.doubt_records import Doubts, WorkId

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport

LISTED_CALLS_MAX: Final = 5
_CHOICES: Final = (
    'Choose delivery="exactly_once" to use the first result, or delivery="at_least_once" to call '
    "again. Name it on the calls in your code, or in the retry of this work"
)
_MAY_UNDO: Final = ", which may have taken the call back"
_NO_DOUBTS: Final = Doubts("")


class DoubtfulRepeat(UsageError):
    """A call may be a repeat or a new request, and the program has not said which."""

    _undo_waits = True


class _Sent:
    """What an attempt has sent to one target, each with its number in the order of sending."""

    __slots__ = ("doubted", "in_handling", "named", "plain")

    def __init__(self) -> None:
        self.plain: dict[str, tuple[int, Recipient]] = {}
        """By ID, the messages that name no delivery, unless they have had no effect."""
        self.named: dict[str, tuple[int, Recipient]] = {}
        """By method, the last of the other messages."""
        self.in_handling: set[str] = set()
        """The IDs of those sent while an error was handled, with "" for the named ones."""
        self.doubted: list[str] = []
        """The stems that they have put in doubt."""


def _method_key(recipient: Recipient) -> str:
    """Return the key of a message in `Doubts.methods`."""
    return f"{recipient.kind} {recipient.method}"


class RetriedAttempt(IdempotentAttempt):
    """One attempt of a job, a step or a group's message.

    Args:
        work: The work that it attempts.
        transport: Reaches the cluster of the work.
        doubts: The encoded record that earlier attempts have left, or b"".
    """

    ticket: GateTicket | None = None
    """The ticket of a job or a suspect message at the gate of its process."""
    _stop: DoubtfulRepeat | None = None
    _has_saved = False

    def __init__(self, work: WorkId, transport: GroupTransport, doubts: bytes) -> None:
        super().__init__(work.owner, work.part)
        self._work_id = work
        self._transport = transport
        self._earlier = Doubts.decode(doubts) if doubts else _NO_DOUBTS
        self._doubts = Doubts.decode(doubts) if doubts else Doubts(work.owner)
        """Also has what this attempt has added, which concerns only later attempts."""
        self._sent: dict[str, _Sent] = defaultdict(_Sent)
        self._numbers = count()
        self._effects: dict[str, int] = defaultdict(int)
        self._repeats: dict[str, str] = {}
        """By stem, the calls that have got stored results."""
        self._outer_error = sys.exception()

    # --- each message -----------------------------------------------------------------------------

    def was_plain(self, recipient: Recipient, content: Callable[[], str]) -> bool:
        calls = self._earlier.calls
        is_known = self._earlier.methods.get(_method_key(recipient), False)
        return is_known or (bool(calls) and self._stem(recipient, content()) in calls)

    def _note_kind(self, recipient: Recipient) -> None:
        if not recipient.kind:
            return
        kind = _method_key(recipient)
        methods = self._doubts.methods
        is_plain = recipient.is_plain and methods.get(kind, True)
        if kind not in self._earlier.methods and methods.get(kind) != is_plain:
            methods[kind] = is_plain
            if self._doubts.has_any:
                self._start_storing(self._save)

    def _note_ask(self, recipient: Recipient) -> None:
        if self.ticket is not None and self.ticket.crashes and recipient.kind == "ask":
            if (own_loop := self._transport.own_loop).is_current:
                self.ticket.note_ask(recipient.target)
            else:  # through a sync client, which has a loop of its own
                own_loop.call_soon(partial(self.ticket.note_ask, recipient.target))

    def _claim(self, recipient: Recipient, content: str) -> str:
        if not recipient.is_plain:
            self.on_named_message(recipient)
        elif self._stop is not None:
            raise self._stop
        elif self._earlier.choice == "at_least_once":
            content = f"{content} {self.identify().hex()}"
        self._note_ask(recipient)
        id_ = super()._claim(recipient, content)
        if self._is_checked(recipient):
            if why := self._earlier.calls.get(stem := stem_of(id_)):
                self._raise(recipient, stem, why)
            if stem in self._repeats:
                self._raise(recipient, stem, self._note_loop(recipient, stem))
            self._note_kind(recipient)
            number = self._number(recipient, id_)
            self._sent[recipient.target].plain[id_] = number, recipient
        return id_

    def _is_checked(self, recipient: Recipient) -> bool:
        return recipient.is_plain and not self._earlier.choice

    def on_named_message(self, recipient: Recipient) -> None:
        self._note_ask(recipient)
        self._note_kind(recipient)
        if sent := self._sent.get(recipient.target):
            sent.named[recipient.method] = self._number(recipient, ""), recipient

    def _number(self, recipient: Recipient, id_: str) -> int:
        """Count a message. If it is part of handling an error, a crash must not hide that."""
        handles_error = self.thread_handles_error or sys.exception() not in (
            None,
            self._outer_error,
        )
        if handles_error and not self._doubts.of_all_calls:
            why = f"an earlier attempt then called {recipient} while it handled an error"
            sent = self._sent[recipient.target]
            sent.in_handling.add(id_)
            stems = map(stem_of, sent.plain)
            if added := [stem for stem in stems if self._doubts.add(stem, why + _MAY_UNDO)]:
                sent.doubted += added
                self._start_storing(self._save)
        return next(self._numbers)

    async def _on_effect(self, recipient: Recipient, id_: str, *, is_repeat: bool) -> None:
        stem = stem_of(id_)
        if is_repeat and recipient.target:
            self._repeats[stem] = str(recipient)
        if not self._is_checked(recipient):
            return
        self._effects[stem] += 1
        if is_repeat and self._earlier.of_all_calls:
            self._raise(recipient, stem, self._earlier.of_all_calls)
        if self._effects[stem] > 1 and stem in self._repeats:
            self._raise(recipient, stem, self._note_loop(recipient, stem))
        if self._effects[stem] > 1 and not self._doubts.of_all_calls:
            self._note_loop(recipient, stem)
            await unfenced(until_answered)(self._save)  # before the code saves its position

    def _on_no_effect(self, recipient: Recipient, id_: str, error: Exception | None) -> None:
        super()._on_no_effect(recipient, id_, error)
        if isinstance(error, Unavailable) and error.outcome != "not_applied":
            return  # it may have had one
        if sent := self._sent.get(recipient.target):
            sent.plain.pop(id_, None)
            if error is None and id_ in sent.in_handling:
                self._withdraw(sent, id_)
            if not sent.plain:
                del self._sent[recipient.target]

    def _withdraw(self, sent: _Sent, id_: str) -> None:
        """Take back the doubts that only asks which proved to be reads have caused."""
        sent.in_handling.remove(id_)
        if sent.doubted and not (sent.in_handling or self._doubts.of_all_calls):
            while sent.doubted:
                self._doubts.calls.pop(sent.doubted.pop(), None)
            self._start_storing(self._save)

    def _note_loop(self, recipient: Recipient, stem: str) -> str:
        why = (
            f"this work has called {recipient} more than once with equal arguments, and may "
            "have resumed in the middle of a loop"
        )
        self._doubts.of_all_calls = self._doubts.of_all_calls or why
        self._doubts.add(stem, why)
        return why

    def _raise(self, recipient: Recipient, stem: str, why: str) -> NoReturn:
        self._doubts.calls[stem] = why
        self._stop = self._stop or DoubtfulRepeat(
            f"cannot tell whether {recipient} repeats an earlier call or is a new one: {why}. "
            + _CHOICES
        )
        raise self._stop

    def perform(self, effect: Effect) -> Awaitable[Any]:
        """A write waits for the earlier tells, because it may save a position behind them."""
        perform = partial(super().perform, effect)
        if not self.storing or effect.resource.is_own or not self.is_current():
            return perform()

        async def after_tells() -> Any:
            await self.wait_stored()
            return await perform()

        return perform() if effect.transport else after_tells()

    # --- the end of the attempt -------------------------------------------------------------------

    async def finish(self) -> None:
        """Call this when the user's code has returned. Raises what keeps the work unfinished."""
        if self.storing:
            await self.wait_stored()
        if self._stop is not None:  # the code has caught it
            raise self._stop

    async def record_failure(self, error: BaseException) -> None:
        """Call this before reporting that the attempt has failed with `error`.

        Raises:
            DoubtfulRepeat: The attempt has stopped, or its doubts cannot be stored. Report this
                error instead, so that the work is not retried.
        """
        self._doubts.has_stopped |= self._stop is not None
        for stem, why in self._followed_calls():
            self._doubts.add(stem, why)
        if self._has_saved or (self._doubts.has_any and self._doubts != self._earlier):
            try:
                await unfenced(until_answered)(self._save)
            except QuorateError as unsaved:
                self._stop = self._stop or DoubtfulRepeat(
                    f"the calls of a retry would be in doubt, which cannot be recorded: {unsaved}"
                )
        if calls := list(dict.fromkeys(self._repeats.values())):
            more = len(calls) - LISTED_CALLS_MAX
            listed = ", ".join(calls[:LISTED_CALLS_MAX]) + (f" and {more} more" * (more > 0))
            note_stored_results(self._stop or error, listed)
        if self._stop not in (None, error):
            raise self._stop from error

    def _followed_calls(self) -> list[tuple[str, str]]:
        """Return the stem of each message that one of another method has followed, and why."""
        followed: list[tuple[str, str]] = []
        for sent in self._sent.values():
            last = {one.method: (number, one) for number, one in sent.plain.values()}
            latest = sorted([*last.values(), *sent.named.values()], reverse=True)
            for id_, (number, recipient) in sent.plain.items():
                others = (pair for pair in latest if pair[1].method != recipient.method)
                if (other := next(others, None)) and other[0] > number:
                    why = f"an earlier attempt then called {other[1]} and failed"
                    followed.append((stem_of(id_), why + _MAY_UNDO))
        return followed

    async def _save(self) -> None:
        self._has_saved = True
        data = self._doubts.encode()
        command = commands.put(self._work_id.doubts_key, data, ns=RECEIPTS)
        transport = self._transport
        await transport.own_loop.bring(partial(transport.propose, command, len(data), None))
