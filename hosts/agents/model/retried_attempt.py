"""Stops a retried handler or step where it cannot be told whether a call is a repeat.

A retry gets the first result of a message that an earlier attempt has sent. That is wrong if the
attempt has taken the message back, or if the retry resumes in the middle of a loop. An attempt
therefore records the signs of both, and the next one raises instead of using a result in doubt.
"""

import sys
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Final, NoReturn

from quorate.core.calls.background_calls import until_answered
from quorate.core.errors import QuorateError, Unavailable, UsageError
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.machine import commands
from quorate.core.system.fence import unfenced
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt, Recipient, stem_of
from quorate.hosts.user_code.failures import note_stored_results
from quorate.hosts.workers.doubt_records import Doubts, WorkId

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport

LISTED_CALLS_MAX: Final = 5
_CHOICES: Final = (
    'Choose delivery="exactly_once" to use the first result, or delivery="at_least_once" to call '
    "again. Name it on the calls in your code, or in the retry of this work"
)
_MAY_UNDO: Final = ", which may have taken the call back"


class DoubtfulRepeat(UsageError):
    """A call may be a repeat or a new request, and the program has not said which."""

    _undo_waits = True


class _Sent:
    """What an attempt has sent to one target, each with its number in the order of sending."""

    __slots__ = ("named", "plain")

    def __init__(self) -> None:
        self.plain: dict[str, tuple[int, Recipient]] = {}
        """By ID, the messages that name no delivery, unless they have had no effect."""
        self.named: dict[str, tuple[int, Recipient]] = {}
        """By method, the last of the other messages."""


class RetriedAttempt(IdempotentAttempt):
    """One attempt of a job, a step or a group's message.

    Args:
        work: The work that it attempts.
        transport: Reaches the cluster of the work.
        doubts: The encoded record that earlier attempts have left, or b"".
    """

    _stop: DoubtfulRepeat | None = None

    def __init__(self, work: WorkId, transport: GroupTransport, doubts: bytes) -> None:
        super().__init__(work.owner, work.part)
        self._work_id = work
        self._transport = transport
        self._earlier = Doubts.decode(doubts) if doubts else Doubts(work.owner)
        self._doubts = Doubts.decode(doubts) if doubts else Doubts(work.owner)
        """Also has what this attempt has added, which concerns only later attempts."""
        self._sent: dict[str, _Sent] = defaultdict(_Sent)
        self._numbers = count()
        self._effects = Counter[str]()
        self._repeats: dict[str, str] = {}
        """By stem, the calls that have got stored results."""
        self._outer_error = sys.exception()

    # --- each message -----------------------------------------------------------------------------

    def was_in_doubt(self, recipient: Recipient, content: Callable[[], str]) -> bool:
        calls = self._earlier.calls
        return bool(calls) and self._stem(recipient, content()) in calls

    def _claim(self, recipient: Recipient, content: str) -> str:
        if not recipient.is_plain:
            self.on_named_message(recipient)
        elif self._stop is not None:
            raise self._stop
        elif self._earlier.choice == "at_least_once":
            content = f"{content} {self.identify().hex()}"
        id_ = super()._claim(recipient, content)
        if self._is_checked(recipient):
            if why := self._earlier.calls.get(stem := stem_of(id_)):
                self._raise(recipient, stem, why)
            if stem in self._repeats:
                self._raise(recipient, stem, self._note_loop(recipient, stem))
            number = self._number(recipient)
            self._sent[recipient.target].plain[id_] = number, recipient
        return id_

    def _is_checked(self, recipient: Recipient) -> bool:
        return recipient.is_plain and not self._earlier.choice

    def on_named_message(self, recipient: Recipient) -> None:
        if sent := self._sent.get(recipient.target):
            sent.named[recipient.method] = self._number(recipient), recipient

    def _number(self, recipient: Recipient) -> int:
        """Count a message. If it is part of handling an error, a crash must not hide that."""
        handles_error = self.thread_handles_error or sys.exception() not in (
            None,
            self._outer_error,
        )
        if handles_error and not self._doubts.of_all_calls:
            why = f"an earlier attempt then called {recipient} while it handled an error"
            earlier = self._sent[recipient.target].plain
            if [id_ for id_ in earlier if self._doubts.add(stem_of(id_), why + _MAY_UNDO)]:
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
            if not sent.plain:
                del self._sent[recipient.target]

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

    # --- the end of the attempt -------------------------------------------------------------------

    async def finish(self) -> None:
        """Call this when the user's code has returned. Raises what keeps the work unfinished."""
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
        if self._doubts != self._earlier:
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
        data = self._doubts.encode()
        command = commands.put(self._work_id.doubts_key, data, ns=RECEIPTS)
        transport = self._transport
        await transport.own_loop.bring(partial(transport.propose, command, len(data), None))
