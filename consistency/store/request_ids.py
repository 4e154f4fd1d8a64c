"""Deduplicates session, eventual and CRDT updates by request ID.

An ID is a register in an internal store. It is written in the same batch as its update and has the
same owners as the updated key. A host therefore has both or neither, and replication, rebalancing,
repair and backups carry the ID along. A host that has not yet received the update applies a retry
as a second update. The host that made an update deletes its ID when the caller releases it
(`core/group/request_id_release.py`), or else after an hour.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Final, NamedTuple

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import RegisterState
from quorate.consistency.ring.placement import TOGETHER, partition_of, point
from quorate.consistency.store.adoption import OWNER_WAIT_RATIO, OWNER_WAIT_S
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace, UpdateRequest
from quorate.consistency.store.receipts import Receipt, Version
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.strong_plane import thing_of
from quorate.core.errors import NotCommitted, OutcomeUnknown, Overloaded, Unavailable
from quorate.core.group.idempotency import key_of
from quorate.core.machine.limits import REQUESTS_CROWDED_RATIO, REQUESTS_SHARE_RATIO
from quorate.core.values import codec

STORE: Final = TOGETHER + "requests."
"""The name prefix of the ID stores. There is one such store for each replica count."""
KEPT_MS: Final = 3600 * 1000
SWEEP_S: Final = 600.0
STEP_S: Final = 0.1
STEP_KEYS: Final = 500
REQUESTS_MAX: Final = 1_000_000
"""The limit per host and replica count, checked against an approximate count."""
SWEEP_SHARE_RATIO: Final = REQUESTS_SHARE_RATIO / 7
"""A share, spread over the sweeps during which an ID is kept."""
ROUTES_TRIED: Final = 8192
ID_BYTES: Final = 256


@lru_cache(maxsize=8)
def routes(store: str) -> dict[int, list[str]]:
    """Map each partition to key prefixes of `store` that hash to that partition."""
    found: dict[int, list[str]] = {}
    for number in range(ROUTES_TRIED):
        text = str(number)
        found.setdefault(partition_of(point(store, text.encode())), []).append(text)
    return found


def _store_of(core: Keyspace) -> str:
    """Return the name of the store with the request IDs of `core`, which has the same owners."""
    return f"{STORE}{core.definition.replicas}"


def made_before(deps: object, floor: int) -> Update:
    """Stand in for an update whose ID was found. It is called only if the ID has since expired."""
    raise NotCommitted("the request ID expired during this call; nothing was written")


class FirstResult(NamedTuple):
    """What is stored under an ID. Below command version 12, only the version is."""

    version: Version
    is_change: bool = True
    fingerprint: bytes = b""


class RequestIds:
    """The request IDs of all stores on one host.

    `ready(name, replicas, until)` opens an internal store and returns its keyspace.
    """

    def __init__(
        self, plane: StoreContext, ready: Callable[[str, int, float], Awaitable[Keyspace]]
    ) -> None:
        self._plane = plane
        self._ready = ready
        self._counts: dict[str, int] = {}
        """The approximate number of IDs in each ID store on this host."""
        self._added = defaultdict[str, Counter[str]](Counter)
        """The IDs that each store or topic has added to each ID store since its last sweep."""

    @property
    def used_ratio(self) -> float:
        """The part of the limit that the fullest ID store uses."""
        return max(self._counts.values(), default=0) / REQUESTS_MAX

    async def request(
        self, wanted: UpdateRequest, attempt: Callable[[UpdateRequest], Awaitable[Receipt]]
    ) -> Receipt:
        """Run `attempt` under the retry policy, with the same request ID each time."""
        group = self._plane.group
        request_id = group.once.name(wanted.request_id or None, wanted.retry) or ""

        def once(left_s: float) -> Awaitable[Receipt]:
            until = self._plane.after(left_s)
            return attempt(wanted._replace(until=until, request_id=request_id, retry=None))

        timeout_s = self._plane.left(wanted.until)
        retry = wanted.retry
        return await group.once.again(once, timeout=timeout_s, request_id=request_id, retry=retry)

    async def find(self, core: Keyspace, key: str, wanted: UpdateRequest) -> FirstResult | None:
        """Return the result of the update with this request ID, if this host has it."""
        name = _store_of(core)
        if name not in self._counts:
            await self._ready(name, core.definition.replicas, wanted.until)
            self._counts[name] = 0
            self._plane.group.scheduler.call_later(SWEEP_S, partial(self._sweep, name))
        return self.peek(core, key, wanted.request_id)

    def peek(self, core: Keyspace, key: str, request_id: str) -> FirstResult | None:
        """Like `find`, but synchronous. The ID store must already be open."""
        state = self._plane.replica.read(*self._place(core, key, request_id))
        if not isinstance(state, RegisterState) or not state.entries:
            return None
        if (kept := state.entries[-1].value) is None:
            return None
        fields = codec.loads(kept)
        return FirstResult(Version(*fields[:3]), *fields[3:5])

    async def fetch(self, core: Keyspace, key: str, wanted: UpdateRequest, rpc: StoreRpc) -> None:
        """Copy the ID from an owner of the key, if one answers soon."""
        plane = self._plane
        name, id_key = self._place(core, key, wanted.request_id)
        if plane.replica.announcements.is_used(name):
            ids = await self._ready(name, core.definition.replicas, wanted.until)
            wait_s = min(OWNER_WAIT_S, plane.left(wanted.until) * OWNER_WAIT_RATIO)
            if plane.lacks_keys():  # the first attempt may have been made on this host's lost disk
                await rpc.fetch(ids, id_key, wanted.until)
            else:
                with suppress(Unavailable):
                    await rpc.fetch(ids, id_key, plane.until(wait_s))

    def known(self, core: Keyspace, key: str, request_id: str) -> bool:
        """Return whether this host has the ID, without creating the store of IDs."""
        exists = _store_of(core) in self._plane.replica.key_states.stores
        return exists and self.peek(core, key, request_id) is not None

    def admit(self, core: Keyspace, key: str, request_id: str) -> None:
        """Check that an update and its ID fit in one batch, and raise an error if not."""
        name = _store_of(core)
        if self._counts[name] >= REQUESTS_MAX:
            raise Overloaded("this host has reached its hourly limit of request IDs; retry later")
        scope = f"topic {key!r}" if core.called == "topic" else f"store {core.name!r}"
        if self._counts[name] >= REQUESTS_MAX * REQUESTS_CROWDED_RATIO:
            # Every owner admits its part of the share, and receives the others by replication.
            used = self._added[name][scope] * len(core.homes(key))
            if used >= REQUESTS_MAX * SWEEP_SHARE_RATIO:
                raise Overloaded(f"{scope} has used its share of request IDs; retry later")
        self._plane.replica.admit(2, ID_BYTES)
        self._counts[name] += 1
        self._added[name][scope] += 1
        record = (*self._place(core, key, request_id), scope)
        self._plane.group.once.tracker.add_record(request_id, self._forget, record)

    def _forget(self, records: list[tuple[str, str, str]]) -> None:
        for name, key, scope in records:
            self._plane.replica.put(name, key, None)
            self._counts[name] -= 1
            self._added[name][scope] -= 1

    def keep(self, core: Keyspace, key: str, request_id: str, result: FirstResult) -> None:
        """Store the ID. Call it in the same event loop iteration as the update."""
        fields = [*result.version, *result[1:]]
        self._plane.replica.put(*self._place(core, key, request_id), codec.dumps(fields))

    async def heard(
        self, core: Keyspace, key: str, version: Version, wanted: UpdateRequest
    ) -> tuple[str, ...]:
        """Wait until an earlier update is on this disk and on `wait_for` hosts, and list them."""
        plane = self._plane
        past = Past({version.actor: version.seq})
        own = plane.replica.actor
        maker = plane.replica.actors.get(version.actor, "")
        holders: list[str] = []
        while plane.left(wanted.until):
            if core.covers(past) or (plane.lacks_keys() and version.actor != own):  # just fetched
                holders = [plane.host_id, maker]
                if version.actor == own:
                    holders = plane.replica.holders(core.name, key, version.seq)
                if len(holders) >= wanted.wait_for:
                    return tuple(dict.fromkeys(filter(None, holders)))
            await plane.wait_for_ack(wanted.until)
            plane.check()
        raise OutcomeUnknown(
            f"{core.what(key)}: host {maker!r} has already made the update with this request ID, "
            "but by the deadline it was confirmed on disk only by: "
            f"{', '.join(holders) or 'no host'}"
        )

    def _place(self, core: Keyspace, key: str, request_id: str) -> tuple[str, str]:
        """Return the (store, key) of an ID, in the same partition as the updated key."""
        name = _store_of(core)
        request = key_of(thing_of(core.name, key), request_id)
        prefixes = routes(name)[self._plane.replica.partition_of(core.name, key)]
        return name, f"{prefixes[request[0] % len(prefixes)]}/{request.hex()}"

    # --- expiry -----------------------------------------------------------------------------------

    def _sweep(self, name: str, left: list[str] | None = None, kept: int = 0) -> None:
        """Delete this host's IDs after one hour and other IDs after two, in batches."""
        plane = self._plane
        if plane.group.stopped:
            return
        pause_s = SWEEP_S
        what = f"the cleanup of old request IDs in store {name!r}"
        with plane.group.error_log.attempt(what, every_s=SWEEP_S):
            keys = list(plane.replica.keys(name)) if left is None else left
            # Stamps are Unix times. One wrong clock, this host's included, must not age them.
            time = plane.group.time
            now_ms = min(plane.replica.hlc.now_ms(), time.to_wall_ms(time.now_ms()))
            kept += sum(self._expire(name, key, now_ms) for key in keys[-STEP_KEYS:])
            left = keys[:-STEP_KEYS]
            if left:
                pause_s = STEP_S
            else:
                self._counts[name], left, kept = kept, None, 0
                self._added[name].clear()
        plane.group.scheduler.call_later(pause_s, partial(self._sweep, name, left, kept))

    def _expire(self, name: str, key: str, now_ms: int) -> bool:
        """Delete the ID if it has expired, and return whether it remains."""
        replica = self._plane.replica
        state = replica.read(name, key)
        if not isinstance(state, RegisterState) or state.is_dead:
            return False
        age_ms = now_ms - (state.stamp >> 16)
        own = state.entries[-1].actor == replica.actor
        if age_ms < (KEPT_MS if own else 2 * KEPT_MS):
            return True
        replica.put(name, key, None)
        return False
