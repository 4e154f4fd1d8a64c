"""The invariants that hold for the real machine must catch each injected bug."""

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from quorate.core.machine import lease_attachments, write_batch
from quorate.core.machine.locks import LockQueue, LockTable
from quorate.core.machine.machine import Applied, Machine
from quorate.core.machine.watch_history import EventLog
from quorate.core.values import codec
from tests.core.machine import properties
from tests.core.machine.model_support import check_model

SEEDS = 40


_RNG = Random(0)


class ForgetsResults(Machine):
    """No de-duplication: every copy has its effect."""

    def apply(self, index: int, term: int, batches: list[bytes]) -> Applied:
        applied = super().apply(index, term, batches)
        for session in self._sessions._all.values():  # pyright: ignore[reportPrivateUsage]
            session.results.clear()
        return applied


class ForgetsSessionsAtRestart(Machine):
    """Sessions are not saved: copies from before a restart have their effect again."""

    def before_flush(self) -> None:
        super().before_flush()
        for key, _ in self._store.scan("sessions"):
            header = self._store.get("sessions", key)
            assert header is not None
            self._store.put("sessions", key, header[:24] + b"\x82\xa0\xa0")


class DiesInAnyOrder(Machine):
    """An expiring lease's attachments are visited in an order that differs between two machines in
    one process.
    """

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        take_all = self._attachments.take_all
        rng = _RNG

        def shuffled(lease: int) -> list[tuple[int, bytes]]:
            things = take_all(lease)
            rng.shuffle(things)
            return things

        self._leases._attachments = _With(self._attachments, take_all=shuffled)  # type: ignore[assignment]


class _With:
    """An object with some attributes replaced."""

    def __init__(self, inner: Any, **replaced: Any) -> None:
        self._inner = inner
        self.__dict__.update(replaced)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)


class CountsTokens(Machine):
    """Tokens count the grants since the lock was made, so they begin again when it was free."""

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        self._locks = _Counting(self._locks)
        self._handlers = self._handler_table()


class _Counting(LockTable):
    def __init__(self, real: LockTable) -> None:
        for name in LockTable.__slots__:
            setattr(self, name, getattr(real, name))

    def _granted(self, name: str, line: LockQueue) -> None:
        before = self.get(name)
        line.token = 1 + (before.token if before else 0)
        super()._granted(name, line)


class KeepsDeadWaiters(Machine):
    """A waiter whose lease ended stays in the queue."""

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        locks = self._locks

        def only_the_holder(lease: int, key: bytes) -> None:
            queue = locks.get(key.decode())
            if queue is not None and queue.holder.lease == lease:
                locks._pass_on(key.decode(), queue)  # pyright: ignore[reportPrivateUsage]

        self._leases._on_gone[lease_attachments.LOCK] = only_the_holder  # pyright: ignore[reportPrivateUsage]


class LosesAnEvent(Machine):
    """The event for a deleted key is occasionally omitted."""

    def _close_entry(self, index: int, term: int, applied: Applied) -> None:
        flat = self._fx.events
        for at in range(0, len(flat), write_batch.EVENT_FIELDS):
            if flat[at + 1] == "kv.delete":
                del flat[at : at + write_batch.EVENT_FIELDS]
                break
        super()._close_entry(index, term, applied)


class ForgetsHistorySilently(Machine):
    """Old events are dropped silently."""

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        self._events.__class__ = _Silent


class _Silent(EventLog):
    __slots__ = ()

    def read(self, from_revision: int, limit: int) -> Any:
        return super().read(max(from_revision, self.oldest_revision), limit)


class MiscountsKeys(Machine):
    """A key that dies with its lease is still counted."""

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        kv, gone = self._kv, self._kv.on_lease_gone

        def miscount(lease: int, key: bytes) -> None:
            before = kv.count
            gone(lease, key)
            kv.count = before

        self._leases._on_gone[lease_attachments.KEY] = miscount  # pyright: ignore[reportPrivateUsage]


class ReadsAClock(Machine):
    """Something that differs between hosts goes into the state: here the machine's address in
    memory.
    """

    def _close_entry(self, index: int, term: int, applied: Applied) -> None:
        self._fx.put("meta", b"stray", str(id(self)).encode())
        super()._close_entry(index, term, applied)


class DigestsNothing(Machine):
    """A digest that does not depend on what was written."""

    def _close_entry(self, index: int, term: int, applied: Applied) -> None:
        self._fx.parts.clear()
        events, self._fx.events = self._fx.events, []
        super()._close_entry(index, term, [])
        if events:
            self._events.append(events, codec.dumps(events), self._fx.revision, self._fx.stamped)


def model_holds(machine_class: type[Machine], seed: int) -> None:
    check_model(machine_class, Random(seed), entries=30)


MUTANTS: tuple[tuple[type[Machine], Callable[[type[Machine], int], None]], ...] = (
    (ForgetsResults, properties.once),
    (ForgetsSessionsAtRestart, properties.once),
    (ForgetsSessionsAtRestart, properties.same_everywhere),
    (DiesInAnyOrder, properties.same_everywhere),
    (ReadsAClock, properties.same_everywhere),
    (DigestsNothing, properties.differs_when_the_log_differs),
    (CountsTokens, properties.tokens_grow),
    (KeepsDeadWaiters, properties.tokens_grow),
    (LosesAnEvent, properties.history_is_complete),
    (ForgetsHistorySilently, properties.never_a_gap_without_compacted),
    (MiscountsKeys, model_holds),
    (KeepsDeadWaiters, model_holds),
    (CountsTokens, model_holds),
)


@pytest.mark.parametrize(
    ("faulty", "holds"), MUTANTS, ids=lambda injected: getattr(injected, "__name__", "")
)
def test_an_injected_fault_is_caught(
    faulty: type[Machine], holds: Callable[[type[Machine], int], None]
) -> None:
    for seed in range(SEEDS):
        try:
            holds(faulty, seed)
        except AssertionError:
            return
    pytest.fail(f"{faulty.__name__} was not caught by {holds.__name__} in {SEEDS} seeds")
