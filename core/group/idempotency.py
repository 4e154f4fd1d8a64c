"""Makes commands idempotent with request IDs. An ID applies to one scope, such as a key.

The ID is part of the command (`core/machine/request_ids.py`), so all attempts from all hosts are
the same request.
"""

from collections.abc import Awaitable, Callable, Hashable
from functools import lru_cache, partial
from hashlib import blake2b
from operator import methodcaller
from random import Random
from typing import Any, Final, Protocol, TypedDict, cast

from quorate.core.calls.background_calls import call_context, resend
from quorate.core.calls.caller import digest
from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import (
    OutcomeUnknown,
    SessionExpired,
    UsageError,
)
from quorate.core.group import fingerprints
from quorate.core.group.request_id_release import FORGET_TIMEOUT_S, Forget, RequestTracker
from quorate.core.group.submitter import Applied, Submitter
from quorate.core.machine import commands, ops, results
from quorate.core.machine.commands import Command
from quorate.core.machine.limits import REQUEST_KEY_BYTES
from quorate.core.machine.machine import Machine
from quorate.core.machine.request_ids import DIGEST_BYTES, with_timeless
from quorate.core.system.clock import Clock, Scheduler
from quorate.core.values import codec
from quorate.core.values.value_checks import check_text

REQUEST_ID_CHARS_MAX: Final = 256
RECENT_REQUESTS_MAX: Final = 4096
"""How many requests a process remembers, to notice that one attempt reuses an ID."""
ONCE_OVERHEAD_BYTES: Final = 24

NAMESPACE: Final = "quorate.once"
VALUE: Final = "value"
"""The key that `first` writes and deletes within one command."""


class WriteKeywords(TypedDict, total=False):
    """The keyword arguments of every call that changes something."""

    timeout: float | None
    request_id: str | None
    retry: Retry | int | None


class ProposalTransport(Protocol):
    """The part of a group transport that this module uses."""

    def seconds(self, timeout: float | None) -> float: ...
    async def propose(
        self, command: Command, size_bytes: int, timeout: float | None
    ) -> Applied: ...


class RequestTransport(ProposalTransport, Protocol):
    """What a member and a client provide for calls under request IDs."""

    clock: Clock
    scheduler: Scheduler
    rng: Random

    def new_id(self) -> int: ...


class IdempotencyGroup(RequestTransport, Protocol):
    """The part of `Group` that this module uses."""

    submitter: Submitter

    @property
    def machine(self) -> Machine: ...


def key_of(scope: str, request_id: str) -> bytes:
    """Return the state machine's key for a request ID in a scope.

    All releases must compute the same key.
    """
    identity = f"{len(scope)}\0{scope}\0{request_id}".encode()
    return blake2b(identity, digest_size=REQUEST_KEY_BYTES).digest()


def check_request_id(request_id: object) -> str:
    """Return the request ID, or raise `UsageError` if it is invalid."""
    if not isinstance(request_id, str) or not 0 < len(request_id) <= REQUEST_ID_CHARS_MAX:
        raise UsageError(
            f"a request id must be a string of 1 to {REQUEST_ID_CHARS_MAX} characters, not "
            f"{request_id!r:.60}"
        )
    return check_text(request_id, "a request id")


def _first_value(answer: Any, request_id: str) -> Any:
    _, _, (_, kept, _) = results.raise_for(answer, f"request {request_id!r}")
    return codec.decode_value(results.raise_for(kept, f"request {request_id!r}")[0])


def _no_call_yet(*request: Hashable) -> dict[str, object]:
    return {}


class IdempotentProposer:
    """Proposes commands under request IDs, on a member or a client.

    `forget` deletes the group's records of released IDs, given their keys.
    """

    def __init__(self, transport: RequestTransport, forget: Forget) -> None:
        self._transport = transport
        self._forget = forget
        self.tracker = RequestTracker(transport.scheduler)
        self._first_call = lru_cache(RECENT_REQUESTS_MAX)(_no_call_yet)

    def fingerprint(
        self, scope: str, request_id: str, intent: object, caller: bytes | None = None
    ) -> bytes:
        """Return the fingerprint to store with a request ID, and to pass to `is_repeat`.

        Args:
            scope: What the ID applies to, such as a key.
            request_id: The caller's own ID.
            intent: The plain values that a repeat cannot change. Pass an encoded value through
                `codec.canonical`.
            caller: The result of `fingerprints.caller()` where the call was made, if elsewhere.
        """
        caller = fingerprints.caller() if caller is None else caller
        if caller == fingerprints.UNKNOWN_CALLER:
            return b""
        arguments = digest(intent)
        first = self._first_call(scope, request_id, caller) if caller else {}
        is_second = first.setdefault("arguments", arguments) != arguments
        return arguments + caller + bytes(is_second)

    async def propose(
        self,
        scope: str,
        command: Command,
        size_bytes: int,
        timeout: float | None,
        request_id: str | None,
        retry: Retry | int | None = None,
        *,
        shape: int | None = None,
        intent: object = None,
        timeless: object = None,
    ) -> Applied:
        """Like `Group.propose`, but all attempts with this ID take effect once.

        Without `request_id`, an ID is generated if there is a `retry`, and otherwise none is used.
        The index, term and result are those of the first application. `shape` (see `commands.once`)
        defaults to the command's operation. With an `intent` (see `fingerprint`), a different
        request under the caller's own ID raises `UsageError`. If the command has TTLs, `timeless`
        is its intent without them, and a request that shares either is a repeat.
        """
        if (name := self.name(request_id, retry)) is None:
            return await self._transport.propose(command, size_bytes, timeout)
        op = command[2][0] if command[0] == ops.WITH_UPLOADS else command[0]
        fingerprint = b""
        if request_id is not None and intent is not None:
            commands.validate(command)  # or the intent might not be encodable
            fingerprint = self.fingerprint(scope, name, intent)
        forms = [fingerprint]
        if fingerprint and timeless is not None:
            # Only the plain form lets another attempt of the same work change the arguments.
            forms = [with_timeless(fingerprint, digest(timeless))]
            forms += [fingerprint] * (len(fingerprint) == 3 * DIGEST_BYTES)
        key = key_of(scope, name)
        kind: int = op if shape is None else shape
        onces = [commands.once(key, kind, command, form) for form in forms]
        attempt = partial(self._attempt, onces, size_bytes + ONCE_OVERHEAD_BYTES, name)
        return await self.again(attempt, timeout=timeout, request_id=name, retry=retry)

    def name(self, request_id: str | None, retry: Retry | int | None) -> str | None:
        """Return the ID for all attempts of a call, or None if it has no ID and no retries.

        A generated ID is released when the first `again`, `propose` or `tracker.using` with it
        ends, so all of the call's commands must be inside that one.
        """
        if request_id is not None:
            return check_request_id(request_id)
        if retry is not None:
            self.tracker.track(request_id := f"{self._transport.new_id():016x}")
        return request_id

    async def again[R](
        self,
        attempt: Callable[[float], Awaitable[R]],
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> R:
        """Retry `attempt(seconds left)`, which must be idempotent by itself.

        The request ID is reported in an `OutcomeUnknown`. A generated one is released at the end.
        """
        seconds = self._transport.seconds(timeout)
        name = self.name(request_id, retry)
        if call_context.get():
            call = cast("Callable[..., Awaitable[R]]", self.again)
            with self.tracker.using(name):
                return await resend(call, attempt, timeout=timeout, request_id=name, retry=retry)
        if name is None:
            return await attempt(seconds)
        again = retry_of(retry) or Retry(1)

        async def tracked(left_s: float) -> R:
            with self.tracker.using(name):  # an unknown outcome counts even if a retry succeeds
                return await attempt(left_s)

        with self.tracker.using(name):
            return await again.request(
                tracked, request_id=name, timeout_s=seconds, chance=self._transport.rng.random
            )

    def forget_soon(self, key: bytes) -> None:
        """Delete the record of a request with the next batch."""
        self.tracker.forget_soon(self._forget, key)

    async def first(self, scope: str, request_id: str, value: Any, timeout: float | None) -> Any:
        """Record `value` under the request ID, and return what its first call recorded."""
        data = codec.encode_value(value)
        operations = (
            commands.put(VALUE, data, ns=NAMESPACE),
            commands.get(VALUE, NAMESPACE),
            commands.delete(VALUE, NAMESPACE),
        )
        _, _, answer = await self.propose(
            scope, commands.txn((), operations), len(data) + len(scope), timeout, request_id
        )
        return _first_value(answer, request_id)

    async def _attempt(
        self, onces: list[Command], size_bytes: int, request_id: str, left_s: float
    ) -> Applied:
        """Propose a request. If its fingerprint is refused, propose its second form, if any."""
        once, now = onces[0], self._transport.clock.monotonic
        until = now() + left_s
        try:
            _, _, answer = await self._transport.propose(once, size_bytes, max(0.0, left_s))
            if len(onces) > 1 and answer == results.REQUEST_REUSED:
                return await self._attempt(onces[1:], size_bytes, request_id, until - now())
            _, index, term, first = results.raise_for(answer, f"request {request_id!r}")
        except SessionExpired as error:
            raise OutcomeUnknown(str(error), request_id=request_id) from error
        self.tracker.add_record(request_id, self._forget, once[1])
        return index, term, first


class HostIdempotentProposer(IdempotentProposer):
    """Proposes commands under request IDs on a member, which can read their records."""

    def __init__(self, group: IdempotencyGroup) -> None:
        super().__init__(group, self.forget)
        self._group = group

    def forget(self, keys: list[bytes]) -> None:
        """Start to delete the records of requests."""
        if keys:
            self.submit_deletion(commands.forget_requests(keys), len(keys) * ONCE_OVERHEAD_BYTES)

    def submit_deletion(self, command: Command, size_bytes: int) -> None:
        """Start to delete released records. A later failure is ignored, since they also expire."""
        sent: Any = self._group.submitter.submit_nowait(command, size_bytes, FORGET_TIMEOUT_S)
        sent.waiter.add_done_callback(methodcaller("exception"))

    def is_done(self, scope: str, request_id: str) -> bool:
        """Return whether this host has applied the request."""
        return self._group.machine.knows_request(key_of(scope, request_id))

    def known_first(self, scope: str, request_id: str) -> Any | None:
        """Return what `first` stored, from this host's copy of the state; None if it is unknown."""
        answer = self._group.machine.request_answer(key_of(scope, request_id))
        return None if answer is None else _first_value(answer, request_id)
