"""Injected bugs in the state machine: sessions, compare-and-set, transactions, tokens and epochs.

Every host makes the same mistake, so state digests do not reveal it. The exception is a session
table that is not saved, whose test turns digests off.
"""

from collections import deque
from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    COUNTING,
    LOST_WRITE,
    STALE,
    always,
    live_only,
)
from quorate.core.machine import machine, ops, txn
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.locks import LockQueue, LockTable
from quorate.core.machine.names import Names
from quorate.core.machine.records import Registration
from quorate.core.machine.results import Result
from quorate.core.machine.sessions import Session, Sessions
from quorate.core.machine.txn import Transactions

TOKEN = 7
LATE_TRANSACTIONS = 4
PATIENT: dict[str, Any] = {"digest_interval_s": 3600.0}
"""Turns off digest comparison, so that a bug must be detected from the clients' history."""


class ForgetfulSessions(Sessions):
    """Remembers no results, so a resent command is applied again."""

    __slots__ = ()

    def use(self, id_: int, ack_low: int) -> Session | None:
        session = super().use(id_, ack_low)
        if session is not None:
            session.results.clear()
        return session


class UnsavedSessions(Sessions):
    """Does not save the session table, so it is empty after a restart."""

    __slots__ = ()

    def save(self) -> None:
        for session in self._all.values():
            session.dirty = False


class UnconditionalSwap(KvSpace):
    """Compare-and-set does not compare."""

    __slots__ = ()

    def compare_and_set(self, command: list[Any]) -> Result:
        return self.put(command[:6])


class HalfTransactions(Transactions):
    """Defers all writes of a transaction except the first until a few transactions later."""

    def __init__(self, *parts: Any) -> None:
        super().__init__(*parts)
        none_yet: list[list[list[Any]]] = [[] for _ in range(LATE_TRANSACTIONS)]
        self._late = deque(none_yet)

    def run(self, command: list[Any]) -> Result:
        for operation in self._late.popleft():
            self._fx.revision += 1
            self._run_by_op[operation[0]](operation)
        branch = command[3]
        writes = [at for at, operation in enumerate(branch) if operation[0] == ops.PUT]
        put_off = set(writes[1:])
        now = [operation for at, operation in enumerate(branch) if at not in put_off]
        result = super().run([*command[:3], now, command[4]])
        done = result[0] != "failed" and result[1]
        self._late.append([branch[at] for at in writes[1:]] if done else [])
        if done:
            for at in writes[1:]:
                result[2].insert(at, [1])
        return result


class SameToken(LockTable):
    """Every grant of a lock has the same token."""

    __slots__ = ()

    def acquire(self, command: list[Any]) -> Result:
        result = super().acquire(command)
        if self._kind == "lock" and len(result) == 3 and result[0] != "failed" and result[1]:
            return [result[0], TOKEN, result[2]]
        return result

    def _granted(self, name: str, line: LockQueue) -> None:
        if self._kind == "lock":
            line.token = TOKEN
        super()._granted(name, line)


class DoubleGrantingLocks(LockTable):
    """Grants a held lock to the next caller as well."""

    __slots__ = ()

    def acquire(self, command: list[Any]) -> Result:
        queue = self.get(command[2])
        if self._kind == "lock" and queue is not None and not queue.waiters:
            token = self._fx.next_revision()
            return [token, queue.token, 0]
        return super().acquire(command)


class SameEpoch(Names):
    """Every binding of a name has the same epoch."""

    __slots__ = ()

    def _put(self, registration: Registration) -> None:
        super()._put(registration._replace(epoch=TOKEN))

    def _answer(self, registration: Registration) -> list[Any]:
        return super()._answer(registration._replace(epoch=TOKEN))


MUTANTS = (
    live_only(
        "sessions-forgotten",
        (machine, "Sessions", ForgetfulSessions),
        bug="the state machine does not deduplicate commands",
        workload=COUNTING,
        nemesis="transfer",
        finds=("done-twice",),
    ),
    live_only(
        "sessions-not-saved",
        (machine, "Sessions", UnsavedSessions),
        bug="the table of client sessions is not part of the saved state",
        workload="register",
        nemesis="kill",
        finds=LOST_WRITE,
        settings=PATIENT,
    ),
    live_only(
        "cas-does-not-compare",
        (machine, "KvSpace", UnconditionalSwap),
        bug="compare-and-set writes without comparing",
        workload="register",
        finds=STALE,
    ),
    live_only(
        "transactions-do-not-compare",
        # Treat every comparison as true.
        (txn, "holds", always),
        bug="a transaction ignores its comparisons and takes its first branch",
        workload="append",
        finds=("lost-element", "lost-append", "G", "incompatible-order"),
    ),
    live_only(
        "transactions-in-halves",
        (machine, "Transactions", HalfTransactions),
        bug="all writes of a transaction but the first are made four transactions later",
        workload="append",
        finds=("lost-element", "lost-append", "G", "incompatible-order", "internal"),
    ),
    live_only(
        "lock-without-fencing",
        (machine, "LockTable", SameToken),
        bug="every grant of a lock has the same token",
        workload="locks",
        finds=("token",),
    ),
    live_only(
        "lock-granted-twice",
        (machine, "LockTable", DoubleGrantingLocks),
        bug="a held lock is also granted to the next caller, with the same token",
        workload="locks",
        finds=("token", "two"),
    ),
    live_only(
        "epoch-not-raised",
        (machine, "Names", SameEpoch),
        bug="every binding of a name has the same epoch",
        workload="names",
        finds=("token", "two-bindings", "epoch"),
    ),
)
