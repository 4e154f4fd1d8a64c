"""The steps that transfer one large state in parts, and shared helpers for received states.

One part is in flight at a time, and the last is answered once all are durable. The sender omits
what the receiver has already seen. An interrupted transfer therefore resumes where it stopped, and
one new element of a large set costs only that element.
"""

from dataclasses import dataclass
from typing import Any

from quorate.consistency.crdt.delta_chunks import START, Place
from quorate.consistency.merkle import messages
from quorate.consistency.merkle.ports import AbsorbResult, Message
from quorate.consistency.merkle.steps import STATES_MAX_KEYS, Next, Round, Step, Stop
from quorate.core.values import codec
from quorate.core.values.codec import Malformed


@dataclass
class FetchStep:
    """Fetches the unknown parts of a large state. The steps in `rest` follow the last part."""

    what = "part"

    store: str
    key: str
    rest: list[Step]
    _after: Place = START
    _seen: bytes | None = None

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        if self._after == START:
            self._seen = seen_here(whole, self.store, self.key)
        body = {"store": self.store, "key": self.key, "seen": self._seen, "after": self._after}
        return body, None

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        state = messages.plain_of(answer, "state")
        after = messages.place_of(answer, "next")
        if after is not None and after <= self._after:
            raise Malformed("an exchange response makes no progress")
        entries = [] if state is None else [[self.store, self.key, state]]
        if after is None:
            absorb(whole, self.store, entries, self.rest, then, stop)
            return
        self._after = after
        if entries:
            size_bytes = len(messages.bytes_of(answer, "state"))
            whole.data.absorb_part(entries[0], size_bytes, lambda _: then([self]))
        else:
            then([self])


@dataclass
class ContextStep:
    """Fetches the peer's context of a large state, so that only the rest is sent."""

    what = "seen"

    store: str
    key: str
    beside: Step | None

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        return {"store": self.store, "key": self.key}, self.beside

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        then([UploadStep(self.store, self.key, messages.plain_of(answer, "seen"), None)])


@dataclass
class UploadStep:
    """Sends the parts of a large state that the peer has not seen."""

    what = "push"

    store: str
    key: str
    seen: Any | None
    beside: Step | None
    _after: Place | None = START

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        beside, self.beside = self.beside, None
        if self._after is None:
            return None, beside
        found = whole.data.part(self.store, self.key, whole.part_bytes, self._after, self.seen)
        if found is None:
            return None, beside
        state, self._after = found
        body = {"store": self.store, "states": [[self.key, codec.dumps(state)]]}
        return {**body, "gone": [], "cut": {}, "more": self._after is not None}, beside

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        last = self._after is None
        pushed(whole, self.store, int(last), answer, [] if last else [self], then, stop)


def seen_here(whole: Round, store: str, key: str) -> bytes | None:
    """Encode this host's context of a key. Return None if there is none or it is too large."""
    seen = whole.data.known(store, key) if store in whole.data.stores() else None
    if seen is None or len(data := codec.dumps(seen)) > messages.SEEN_BYTES_MAX:
        return None
    return data


def pushed(
    whole: Round,
    store: str,
    count: int,
    answer: Message,
    steps: list[Step],
    then: Next,
    stop: Stop,
) -> None:
    """Handle the response to a push of `count` states, and continue with `steps`."""
    dead = messages.strings_of(answer, "gone")
    cut = messages.vector_of(answer, "cut")
    if answer.get("failed") is not None:
        stop(messages.text_of(answer, "failed"))
        return
    whole.keys_sent += count
    if not dead:
        then(steps)
        return

    def buried(result: AbsorbResult) -> None:
        then(steps) if result.failed is None else stop(result.failed)

    whole.data.absorb([[store, key, ["gone", cut]] for key in dead], buried)


@dataclass
class CollectedStep:
    """Tells the peer that these keys were deleted and collected here."""

    what = "push"

    store: str
    keys: list[str]
    cut: Any

    def request(self, whole: Round) -> tuple[dict[str, Any] | None, Step | None]:
        return {"store": self.store, "states": [], "gone": self.keys, "cut": self.cut}, None

    def on_answer(self, whole: Round, answer: Message, then: Next, stop: Stop) -> None:
        pushed(whole, self.store, 0, answer, [], then, stop)


def absorb(
    whole: Round,
    store: str,
    entries: list[list[Any]],
    steps: list[Step],
    then: Next,
    stop: Stop,
) -> None:
    """Merge received states, and call `then` once they are durable.

    Keys that were already collected here add a `CollectedStep` to `steps`.
    """

    def absorbed(result: AbsorbResult) -> None:
        if result.failed is not None:
            stop(result.failed)
            return
        whole.keys_changed += result.changed
        if dead := [key for _, key in result.gone]:
            steps.append(CollectedStep(store, dead, dict(result.cut)))
        then(steps)

    whole.keys_received += len(entries)
    if entries:
        whole.data.absorb(entries, absorbed)
        whole.data.settle(STATES_MAX_KEYS)  # otherwise a later call settles all of them at once
    else:
        then(steps)
