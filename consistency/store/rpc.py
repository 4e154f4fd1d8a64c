"""Requests between the stores of different hosts: reads, updates and fetches of a key's state.

Invariants:
- A host answers from its own replica or returns an error. It never forwards a request again.
- An error keeps its class across the link.
- An update with an unknown outcome is never sent to a second host.
- An owner that stops gracefully first lets its peers collect their answers (`announce_stop`).
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.consistency.crdt.limits import MAP_DEPTH_MAX
from quorate.consistency.crdt.values import exactly
from quorate.consistency.guarantees.levels import UPDATE_LEVELS, Bounded, ReadLevel
from quorate.consistency.guarantees.tokens import Past, valid_past
from quorate.consistency.merkle.ports import AbsorbResult
from quorate.consistency.replica.key_versions import KeyVersion, version_of
from quorate.consistency.replica.states import flat, vector_from
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.forwarded_writes import ForwardedWrite
from quorate.consistency.store.keyspace import NO_PAST, Keyspace, UpdateRequest
from quorate.consistency.store.large_messages import REST, LargeMessages, is_long
from quorate.consistency.store.owner_choice import answering_owner, wait_for_answer
from quorate.consistency.store.receipts import NothingDeleted, Receipt, Version
from quorate.consistency.store.visible_state import View
from quorate.core import errors
from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    LimitExceeded,
    NotCommitted,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    StaleReplica,
    Unavailable,
    Unsupported,
    UsageError,
)
from quorate.core.group.idempotency import check_request_id
from quorate.core.group.loop_guard import fail_soon
from quorate.core.group.rpc import STORE_WRITE, Reply
from quorate.core.group.rpc import answer as answer_request
from quorate.core.group.signals import NEVER
from quorate.core.group.space_quota import RETRY_AFTER_S
from quorate.core.overload_errors import OverloadTimeout
from quorate.core.structures.dicts import totals
from quorate.core.values import codec
from quorate.core.values.value_checks import VALUE_DEPTH_MAX, fits

READ, WRITE, FETCH, KEYS = "store.read", STORE_WRITE, "store.fetch", "store.keys"
VERSION = "store.version"
LONG = "store.long"
"""Wraps another method whose arguments are so large that they must be fetched in chunks."""
METHODS = (READ, WRITE, FETCH, KEYS, VERSION)
VERSION_TIMEOUT_S = 1.0
GATHER_ATTEMPT_S = 2.0
"""After this time an owner is asked again, unless its link is found to be down."""
RELEASE = "store.release"
GATHER_BACKOFF_S = 0.05
STOPPING = "store.stopping"
STOPPING_TIMEOUT_S = 2.0
PLAIN_LEVELS_MAX = 16
"""A message may be nested 32 levels deep, including the levels of the request itself."""
CALL_LEVELS = MAP_DEPTH_MAX + 2
"""The nesting that an operation on a sequence in nested maps adds around a value."""
COUNTERS = ("g_counter", "pn_counter")
Answering = Callable[[str, list[Any]], Awaitable[Any]]
"""Maps (method, arguments) to a plain result, or raises `QuorateError`."""


class StoreRpc:
    """Sends requests to other hosts, and passes their requests to `answer`."""

    def __init__(self, plane: StoreContext, answer: Answering) -> None:
        self._plane = plane
        self._answer = answer
        self._large_messages = LargeMessages(plane, plane.group.requests.ask)
        self._counts: dict[str, int] = dict.fromkeys((*METHODS, "answered", "hinted"), 0)
        handle = plane.group.requests.handle
        for method in METHODS:
            handle(method, partial(self._on_request, method))
        self._draining = 0
        """How many stopping peers wait for the end of the updates forwarded to them."""
        self.stopping: set[str] = set()
        """The peers that have announced their stop since their link last came up or broke."""
        self._releases: dict[str, Callable[[list[str]], None]] = {}
        """One callback per owner, so that each owner gets its released IDs in one message."""
        release = plane.group.once.tracker.release
        handle(RELEASE, lambda _, ids, reply: reply(release(ids)))
        handle(STOPPING, self._on_stopping)
        handle(LONG, self._on_long)
        handle(REST, lambda _, args, reply: reply(self._large_messages.part(args)))

    # --- incoming requests ------------------------------------------------------------------------

    def _on_request(self, method: str, peer: str, args: list[Any], reply: Reply) -> None:
        self._plane.spawn(self._serve(method, args, reply), f"{method} for {peer}")

    async def _serve(self, method: str, args: list[Any], reply: Reply) -> None:
        self._counts["answered"] += 1
        try:
            answer = await self._answer(method, args)
            if method in (READ, FETCH) and is_long(answer):
                reply([True, *self._large_messages.keep(answer)])
            else:
                reply([True, answer])
        except OverloadTimeout as refusal:
            reply(refusal)  # the list below has no field for its details
        except QuorateError as error:
            reply([False, type(error).__name__, str(error)[:500], error.outcome])
        except (TypeError, ValueError, KeyError, IndexError) as error:
            reply(UsageError(f"{method}: malformed arguments ({type(error).__name__})"))

    def _on_long(self, peer: str, args: list[Any], reply: Reply) -> None:
        async def serve() -> None:
            try:
                method, reference, wait_ms = args
                if method not in METHODS:
                    raise UsageError(f"unknown store request {method!r:.40}")
                until = self._plane.after(min(int(wait_ms), 60_000) / 1000)
                whole = await self._large_messages.fetch(peer, reference, until)
            except QuorateError as error:
                reply([False, type(error).__name__, str(error)[:500], "not_applied"])
            except (TypeError, ValueError) as error:
                reply(UsageError(f"{LONG}: malformed arguments ({type(error).__name__})"))
            else:
                await self._serve(method, whole, reply)

        self._plane.spawn(serve(), f"{LONG} for {peer}")

    def _on_stopping(self, peer: str, args: list[Any], reply: Reply) -> None:
        plane = self._plane

        async def finish() -> None:
            self._draining += 1
            # Each update has its own deadline, so this wait needs none.
            await plane.notification.until(lambda: not plane.backlog.is_forwarding(peer), NEVER)
            self._draining -= 1
            plane.check()

        self.stopping.add(peer)
        plane.spawn(answer_request(finish(), reply), f"{STOPPING} for {peer}")

    # --- outgoing requests ------------------------------------------------------------------------

    async def announce_stop(self, peers: Iterable[str], left_s: float) -> None:
        """Tell peers to forward no more updates here, and wait until theirs are answered.

        Refusing them is not enough: one that is in flight when the link closes gets no answer.
        """
        ask = self._plane.group.requests.ask
        timeout_s = min(left_s, STOPPING_TIMEOUT_S)
        with suppress(QuorateError):  # a peer may be unreachable, or have no stores open
            await self._plane.gather(ask(peer, STOPPING, [], timeout_s) for peer in peers)

    async def ask(self, peer: str, method: str, args: list[Any], timeout_s: float) -> Any:
        """Send one request and return its result. Remote errors are raised here."""
        self._counts[method] += 1
        until = self._plane.after(timeout_s)
        try:
            answer = await self._send(peer, method, args, timeout_s)
        except OverloadTimeout:
            self._plane.timeouts.on_answer(peer)
            raise
        except Unsupported as error:
            raise NotCommitted(
                f"host {peer!r} has not opened its stores yet; its disk may be full"
            ) from error
        self._plane.timeouts.on_answer(peer)
        match answer:
            case [True, value]:
                return value
            case [True, number, size]:
                return await self._large_messages.fetch(peer, [number, size], until)
            case [False, name, text, outcome]:
                raise error_of(str(name), str(text), str(outcome))
            case _:
                raise OutcomeUnknown(f"host {peer!r} sent an invalid response to {method}")

    async def _send(self, peer: str, method: str, args: list[Any], timeout_s: float) -> Any:
        with suppress(LimitExceeded):  # the request was not sent, and goes in chunks instead
            return await self._plane.group.requests.ask(peer, method, args, timeout_s)
        reference = self._large_messages.keep(args)
        question = [method, reference, int(timeout_s * 1000)]
        try:
            return await self._plane.group.requests.ask(peer, LONG, question, timeout_s)
        finally:
            self._large_messages.drop(reference[0])

    async def read(
        self, core: Keyspace, peer: str, key: str, level: ReadLevel, past: Past, timeout_s: float
    ) -> tuple[View, int]:
        """Return `peer`'s view of a key, and the index of the group's log at which it was read."""
        wanted = ["bounded", *level] if isinstance(level, Bounded) else [level]
        wait_ms = int(timeout_s * 900)
        args: list[Any] = [
            core.name,
            key,
            wanted,
            flat(past.vector),
            past.strong,
            past.stamp,
            wait_ms,
        ]
        if core.among:
            args.append(list(exactly(core.among)))
        try:
            plain, index = await self.ask(peer, READ, args, timeout_s)
            return View.from_plain(plain), int(index)
        except QuorateError:
            raise
        except (TypeError, ValueError) as error:
            raise NotCommitted(f"host {peer!r} sent an invalid response to a read") from error

    async def write(
        self, core: Keyspace, key: str, call: list[Any], wanted: UpdateRequest
    ) -> Receipt | None:
        """Forward an update to the nearest owner that answers.

        Returns None if no owner accepted the update, in which case it was certainly not applied.
        Raises `Overloaded` instead if the last owner was overloaded.
        """
        plane = self._plane
        past = core.after_own_update(key, wanted.session.past if wanted.session else NO_PAST)
        # The owner may lack this host's last write of the key, and its clock may be behind.
        forwarded = plane.forwarded.last(core.name, key)
        floor = max(past.stamp, core.floor(key), forwarded.version.stamp)
        if call[0] == "op":
            call = [*call[:3], packed(call[3])]
        owners = list(filter(plane.is_member, core.homes(key)))
        needed = _needs_owner(core, call, wanted)
        refusal = None
        while peer := await answering_owner(plane, owners, wanted.until, needed=needed):
            owners.remove(peer)
            if peer in self.stopping:
                continue
            now = plane.now()
            wait_s = plane.backlog.wait_s(plane.replica, peer, now, is_forwarded=True)
            links = 2 if wanted.wait_for > 1 else 1  # the owner must replicate the update as well
            if refusal := plane.backlog.check(core.name, links * wait_s, wanted.until, now):
                continue
            left_s = plane.left(wanted.until)
            if wanted.wait_for > 1 and (refusal := plane.backlog.refusal_of(peer, left_s, now)):
                continue
            plane.timeouts.on_update(peer)
            options: list[Any] = [wanted.level, wanted.wait_for, wanted.durable, wanted.replicas]
            if wanted.request_id:
                options += wanted.request_id, wanted.fingerprint
                release = partial(plane.group.requests.notify, peer, RELEASE)
                release = self._releases.setdefault(peer, release)
                plane.group.once.tracker.add_record(wanted.request_id, release, wanted.request_id)
            args = [
                core.name,
                key,
                call,
                options,
                flat(past.vector),
                past.strong,
                floor,
                int((left_s - wait_s) * 900),  # the owner counts from the arrival
            ]
            try:
                with plane.backlog.forwarding(peer, call[-1]):
                    answer = await self.ask(peer, WRITE, args, left_s)
            except NotCommitted as error:
                if isinstance(error, StaleReplica) or not plane.left(wanted.until):
                    raise
                if refusal := error if isinstance(error, Overloaded) else None:
                    plane.backlog.on_refused(peer, refusal, left_s, plane.now())
                continue
            except Unavailable as error:
                if error.outcome == "not_applied":
                    continue
                raise
            finally:
                if self._draining:
                    plane.notification.notify()
            receipt = self.receipt(answer, wanted)
            if call[0] == "put":
                write = ForwardedWrite(peer, receipt.version, call[1], receipt.durable)
                plane.forwarded.add(core.name, key, write)
            return receipt
        if refusal is not None:
            return await fail_soon(plane.future(), refusal)
        self._counts["hinted"] += 1
        return None

    def receipt(self, answer: Any, wanted: UpdateRequest) -> Receipt:
        """Return the receipt of a write that is not strong, and add the write to its session."""
        actor, seq, stamp, replicas, durable, epoch, *is_change = answer
        if wanted.session is not None:
            wanted.session.saw({actor: seq} if durable else {}, 0, stamp)
        return (Receipt if all(is_change) else NothingDeleted)(
            wanted.level,
            "eventual" if wanted.level == "strong" else wanted.level,
            Version(actor, seq, stamp),
            None,
            None,
            tuple(replicas),
            durable,
            epoch,
            self._plane.keyring,
        )

    async def fetch(
        self, core: Keyspace, key: str, until: float, past: Past = NO_PAST, *, first: str = ""
    ) -> None:
        """Fetch a key's state from an owner that has all of `past`.

        A host that does not own the key cannot tell by itself which updates it lacks. Raises
        `NotCommitted` if no owner answers.
        """
        plane = self._plane
        plane.replica.retain(core.name, key, until)
        try:
            wire = await wait_for_answer(
                plane,
                partial(core.reachable_owners, key, first),
                lambda peer: self._state_at(peer, core, key, past, plane.left(until)),
                until,
            )
        except Unavailable as error:
            raise NotCommitted(
                f"{core.what(key)}: could not fetch the current value from any of its owners "
                f"{', '.join(core.homes(key))} ({error}); nothing was changed"
            ) from error
        if wire is not None:
            await self._absorb(core, key, wire, until)

    async def gather(self, core: Keyspace, key: str, until: float, past: Past = NO_PAST) -> None:
        """Join the key's state from every reachable owner, once each has all of `past`.

        Raises:
            NotCommitted: No owner is reachable, or one that stayed reachable did not answer.
        """
        plane = self._plane
        plane.replica.retain(core.name, key, until)
        asked = {plane.host_id} if core.is_home(key) else set[str]()
        last: QuorateError | None = None
        while peers := [peer for peer in core.nearest_owners(key) if peer not in asked]:
            wait_s = min(plane.left(until), GATHER_ATTEMPT_S)
            if not wait_s:
                break
            try:
                wire = await self._state_at(peers[0], core, key, past, wait_s)
            except Unavailable as error:
                last = error
                await plane.pause(GATHER_BACKOFF_S, until)
                continue
            if wire is not None:
                await self._absorb(core, key, wire, until)
            asked.add(peers[0])
        if peers or not asked:
            raise NotCommitted(
                f"{core.what(key)}: could not fetch the current value from its owners "
                f"{', '.join(peers or core.homes(key))}{'' if last is None else f' ({last})'}; "
                "nothing was changed"
            )

    async def _state_at(
        self, peer: str, core: Keyspace, key: str, past: Past, timeout_s: float
    ) -> Any:
        args = [core.name, key, flat(past.vector), past.strong, past.stamp, int(timeout_s * 900)]
        return await self.ask(peer, FETCH, args, timeout_s)

    async def versions(self, core: Keyspace, key: str) -> list[KeyVersion]:
        """Return the version of `key` on this host or, if it is not an owner, on the owners.

        Owners that do not answer within `VERSION_TIMEOUT_S` are omitted.
        """
        plane = self._plane
        here = version_of(core.state(key))
        if core.is_home(key):
            return [here]
        own = core.after_own_update(key, NO_PAST).vector
        answers = await plane.gather(
            self.ask(peer, VERSION, [core.name, key], VERSION_TIMEOUT_S)
            for peer in core.nearest_owners(key)
        )
        found = [KeyVersion(*map(vector_from, answer[:2])) for answer in answers]
        return [*found, here] if own or (here.context and not found) else found

    async def _absorb(self, core: Keyspace, key: str, wire: Any, until: float) -> None:
        """Merge a fetched state and wait until it is on disk. Raises `NotCommitted` at `until`."""
        plane = self._plane
        outcome: list[AbsorbResult] = []

        def absorbed(found: AbsorbResult) -> None:
            outcome.append(found)
            plane.notification.notify()

        plane.replica.absorb([[core.name, key, wire]], absorbed)
        if not await plane.notification.until(lambda: bool(outcome), until) or outcome[0].failed:
            plane.check()
            why = outcome[0].failed if outcome else "the deadline passed"
            raise NotCommitted(
                f"{core.what(key)}: the current value was fetched from an owner but could not be "
                f"written to this host's disk ({why}); nothing was changed"
            )

    def statistics(self) -> dict[str, object]:
        return totals(self._counts)


def _needs_owner(core: Keyspace, call: list[Any], wanted: UpdateRequest) -> bool:
    """Return whether an update could fail, or have another effect, without the key's state."""
    if wanted.request_id or wanted.wait_for > 1 or not core.covers(wanted.after):
        return True
    return call[1] not in COUNTERS if call[0] == "op" else core.definition.resolver != "lww"


def error_of(name: str, text: str, outcome: str) -> QuorateError:
    """Rebuild another host's error. An unknown class is mapped by its outcome."""
    kind = getattr(errors, name, None)
    if kind is Overloaded and outcome == "not_applied":
        return Overloaded(text, retry_after=FULL_RETRY_AFTER_S)
    if isinstance(kind, type) and issubclass(kind, QuorateError):
        made = kind(text)
        if isinstance(made, errors.StorageFull):
            made.retry_after = RETRY_AFTER_S
        if made.outcome == outcome:
            return made
    return NotCommitted(text) if outcome == "not_applied" else OutcomeUnknown(text)


def packed(args: list[Any], *, keeps_tuples: bool = True) -> list[Any] | bytes:
    """Prepare the arguments of an operation for a message.

    User values that are deeply nested or have unusual types are encoded as bytes, so that the
    enclosing message stays decodable. So are tuples, which it would turn into lists. Raises
    `UsageError`.
    """
    converted = set[type]() if keeps_tuples else None
    if fits(args, PLAIN_LEVELS_MAX, converted=converted) and not converted:
        return args
    return codec.encode_value(args, depth_max=VALUE_DEPTH_MAX + CALL_LEVELS)


def unpacked(args: Any) -> Any:
    """Invert `packed`. Raises `Malformed`."""
    return codec.decode_value(args) if type(args) is bytes else args


def past_of(flat: Any, strong: Any, stamp: Any) -> Past:
    """Parse a `Past` from a message. Raises `UsageError`."""
    if past := valid_past(flat, strong, stamp):
        return past
    raise UsageError("a session's history must be a list of numbers")


def wanted_of(options: Any, past: Past, until: float) -> UpdateRequest:
    """Parse the options of a forwarded update. Raises `UsageError`."""
    level, wait_for, durable, replicas, *more = options
    request_id = check_request_id(more[0]) if more else ""
    if (
        level not in UPDATE_LEVELS
        or type(wait_for) is not int
        or type(durable) is not bool
        or (replicas is not None and type(replicas) is not int)
    ):
        raise UsageError("malformed options of an update")
    wanted = UpdateRequest(
        level, until, None, wait_for, durable, "continue", replicas, past, request_id
    )
    return wanted._replace(fingerprint=bytes(more[1])) if more[1:] else wanted
