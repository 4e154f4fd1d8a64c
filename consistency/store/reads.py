"""Serves reads at each consistency level.

A read meets the guarantee of its level or raises an error; it never silently returns older data.
Freshness is determined by replication progress (log positions and the applied index), never by
heartbeats or another host's clock.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from quorate.consistency.guarantees.levels import (
    STRONG_READ_LEVELS,
    Bounded,
    OnPartition,
    ReadLevel,
)
from quorate.consistency.guarantees.session import Session
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.definitions import check_key
from quorate.consistency.replica.states import RegisterEntry, RegisterState
from quorate.consistency.store.keyspace import NO_PAST, Keyspace
from quorate.consistency.store.options import ReadOptions
from quorate.consistency.store.owner_choice import first_answer, wait_for_answer
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.store.session_repair import heads_of, probe, refuse_after_loss
from quorate.consistency.store.strong_reads import StrongReads
from quorate.consistency.store.visible_state import View, seen_of
from quorate.consistency.store.writes import CUT_OFF
from quorate.core.errors import NotCommitted, StaleReplica, Unavailable

MAX_WAIT_S = 0.03
"""How long a session waits for its own host before it asks another one."""
CHECK_AGAIN_S = 0.05
"""The pause before other owners are asked again. They do not report that they have caught up."""
ATTEMPT_S = 2.0
SESSION_ONLY = {"level", "session"}


class ReadResult(NamedTuple):
    """The result of a read."""

    view: View
    host: str
    """The host that served the read."""
    degraded: bool = False
    seen_at: int | None = None
    """The applied index on the host that served the read, or None to use this host's."""
    unreachable: tuple[str, ...] = ()
    """For a degraded bounded read, the members whose writes the bound does not cover."""


class Reads:
    """The reads of one store on one host. `until`: the deadline in monotonic seconds."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward
        self._plane = core.plane
        self._strong = StrongReads(core, forward)

    def asked_for(self, elements: Sequence[bytes]) -> Reads:
        """Return a reader for only this part of a CRDT. A remote host may return more."""
        return Reads(self._core.asked_for(elements), self._forward)

    async def read(
        self,
        key: str,
        level: ReadLevel,
        session: Session | None,
        on_partition: OnPartition,
        until: float,
        *,
        needs_version: bool = False,
    ) -> ReadResult:
        """Read a key at `level`. Raises `StaleReplica` or another `NotCommitted` error.

        For `needs_version`, see `StrongReads.latest`.
        """
        past = session.past if session else NO_PAST
        crdt = self._core.crdt(key) if level == "latest" else None
        if level == "local" or (crdt is not None and not crdt.is_dead):  # a CRDT needs no majority
            seen = await self._local(key, until)
        elif level in STRONG_READ_LEVELS:
            try:
                if level == "latest":
                    view = await self._strong.latest(key, past, until, needs_version=needs_version)
                else:
                    view = await self._strong.linearizable(key, until)
                seen = ReadResult(view, self._plane.host_id)
            except CUT_OFF:
                if on_partition != "degraded":
                    raise
                seen = (await self._local(key, until))._replace(degraded=True)
        elif isinstance(level, Bounded):
            seen = await self._bounded(key, level, on_partition, until)
        else:
            seen = await self._elsewhere_or_here(key, level, past, until)
        if session is not None:
            refuse_after_loss(self._plane, session)  # a loss may have been reported during the read
            index = self.strong_index(key) if seen.seen_at is None else seen.seen_at
            session.saw(seen.view.saw, index, seen.view.stamp)
        return seen

    async def after(self, key: str, session: Session, until: float, *, first: str) -> ReadResult:
        """Read at the session level, asking the owner `first` before the others."""
        seen = await self._elsewhere_or_here(key, "session", session.past, until, first)
        refuse_after_loss(self._plane, session)
        return seen

    def at_once(self, key: str, options: ReadOptions) -> RegisterEntry | None:
        """Serve a session read without waiting, or return None if the caller must use `read`.

        This fast path needs a single plain value on a host that has every key of the store. The
        value and the session's past must both be on disk.
        """
        session = options.get("session")
        if type(session) is not Session or not options.keys() <= SESSION_ONLY:
            return None
        plane = self._plane
        core = self._core
        if options.get("level", "session") != "session" or not core.whole:
            return None
        check_key(key)
        plane.check()
        if plane.strong.has_any(core.name):
            return None
        state = core.state(key)
        if type(state) is not RegisterState or state.lsn > plane.replica.synced_lsn:
            return None
        entries = state.entries
        if len(entries) != 1 or not session.is_read or plane.lost_keys.unknown_to(session.past):
            return None
        if not session.is_known_covered(plane):
            past = session.past
            if not core.covers(past):
                return None
            session.covered(plane, past)
        entry = entries[0]
        session.saw(seen_of(entries), 0, entry.stamp)
        return entry

    def strong_index(self, key: str) -> int:
        """Return the log index that a read of this key has observed, or 0 if there is none."""
        strong = self._plane.strong
        return strong.applied_index if strong.last_version(self._core.name, key) else 0

    async def here(self, key: str, level: ReadLevel, past: Past, until: float) -> View:
        """Serve a read from this replica, without forwarding it."""
        core = self._core
        if not core.is_home(key):
            raise core.not_owner_error(key)
        if isinstance(level, Bounded):
            await self._fresh(key, level, until)
        elif level == "session" and not await self._covered(key, past, until):
            raise self._stale(key)
        if not core.is_home(key):
            raise self._stale(key)  # the key moved during the wait
        core.refuse_orphaned(key)
        return core.view(key)

    async def _there(
        self, key: str, level: ReadLevel, past: Past, share_s: float, until: float, peer: str
    ) -> ReadResult:
        """Read from `peer`, and give it at most `share_s` seconds."""
        wait_s = min(self._plane.left(until), share_s)
        if share_s and not wait_s:  # a local read with `timeout=0` still asks
            raise self._stale(key)
        view, index = await self._forward.read(self._core, peer, key, level, past, wait_s)
        return ReadResult(view, peer, seen_at=index)

    # --- local ------------------------------------------------------------------------------------

    async def _local(self, key: str, until: float) -> ReadResult:
        core = self._core
        plane = self._plane
        if core.is_home(key):
            core.refuse_orphaned(key)
            return ReadResult(core.view(key), plane.host_id)
        await core.wait_for_owner(key, until)
        past = core.after_own_update(key, NO_PAST)
        level: ReadLevel = "session" if past.vector else "local"
        # If this host's own update does not arrive there soon, its copy is the better answer.
        share_s = MAX_WAIT_S * 4 if past.vector else plane.left(until)
        try:
            read = partial(self._there, key, level, past, share_s, until)
            retry_until = until if core.view(key).version is None else 0
            return await wait_for_answer(
                plane, partial(core.nearest_owners, key), read, retry_until
            )
        except Unavailable as error:
            view = core.view(key)
            if plane.lacks_keys():
                raise plane.refill_error() from error
            if view.version is None:
                raise StaleReplica(
                    f"{core.what(key)}: none of its owners {', '.join(core.homes(key))} can be "
                    f"reached, and this host has no copy ({error})"
                ) from error
        return ReadResult(view, plane.host_id)

    # --- session and bounded ----------------------------------------------------------------------

    async def _elsewhere_or_here(
        self, key: str, level: ReadLevel, past: Past, until: float, first: str = ""
    ) -> ReadResult:
        """Read here if this host catches up soon enough, and otherwise from another owner."""
        core = self._core
        plane = self._plane
        if not await plane.wait_for_ring(until):
            raise self._stale(key)  # without a ring, this host does not know what it owns
        home = core.is_home(key)
        if home and level == "session" and self._shows_all(key, past) and core.synced(key):
            core.refuse_orphaned(key)
            return ReadResult(core.view(key), plane.host_id)
        last: Exception | None = None
        here: StaleReplica | None = None
        while True:
            left_s = plane.left(until)
            if home:
                max_wait = until if isinstance(level, Bounded) else plane.after(MAX_WAIT_S, until)
                try:
                    return ReadResult(await self.here(key, level, past, max_wait), plane.host_id)
                except StaleReplica as stale:
                    here = stale
            read = partial(self._there, key, level, past, max(MAX_WAIT_S * 4, left_s / 4), until)
            try:
                return await first_answer(plane, core.nearest_owners(key, first), read)
            except Unavailable as error:
                last = error
                if not home and isinstance(error, StaleReplica):
                    here = error  # an owner's reason, which names the hosts to start
            plane.check()
            if not plane.left(until) or (isinstance(level, Bounded) and self._unreachable()):
                raise here or self._stale(key) from last
            await plane.notification.wait(plane.after(CHECK_AGAIN_S, until))
            home = core.is_home(key)

    def _shows_all(self, key: str, past: Past) -> bool:
        """Return whether this host has `past` and the causal dependencies of the key's state."""
        core = self._core
        if not core.whole and core.may_miss(key, past):
            return False
        return core.covers(past) and core.whole_with_past(key)

    async def _covered(self, key: str, past: Past, until: float) -> bool:
        """Wait until `past`, the key's state and its dependencies are on this host's disk.

        A session must not observe state that a crash could lose.
        """
        shows_all = partial(self._shows_all, key, past)
        is_shown = await self._plane.notification.until(shows_all, until)
        return is_shown and await self.synced(key, until)

    async def synced(self, key: str, until: float) -> bool:
        """Wait until the key's local state is on disk. Return False at the deadline."""
        return await self._plane.notification.until(lambda: self._core.synced(key), until)

    def _stale(self, key: str) -> StaleReplica:
        return StaleReplica(
            f"{self._core.what(key)}: no reachable host was up to date for this read before the "
            "deadline; nothing older was served"
        )

    # --- bounded ----------------------------------------------------------------------------------

    async def _bounded(
        self, key: str, bound: Bounded, on_partition: OnPartition, until: float
    ) -> ReadResult:
        """Meet the bound for all members or, on the majority side, for the reachable ones."""
        plane = self._plane
        while True:
            unreachable = () if on_partition == "pause" else self._unreachable()
            try:
                now = plane.now()
                if not unreachable or (self._core.is_home(key) and self._within(bound, now)):
                    return await self._elsewhere_or_here(key, bound, NO_PAST, until)
                return await self._among_reachable(key, bound, unreachable, until)
            except StaleReplica:
                await plane.pause(CHECK_AGAIN_S, until)
                if not plane.left(until):
                    raise

    def _unreachable(self) -> tuple[str, ...]:
        """The members whose links are down; none in a minority, where no bound is promised."""
        plane = self._plane
        down = tuple(host for host in plane.replica.others() if not plane.context.is_up(host))
        return () if not down or plane.placement is None or plane.context.cut_off() else down

    async def _among_reachable(
        self, key: str, bound: Bounded, unreachable: tuple[str, ...], until: float
    ) -> ReadResult:
        """Read all writes of the reachable members, and what reachable owners have of others."""
        core = self._core
        plane = self._plane
        await self._strongly_fresh(key, bound, plane.now(), until)
        asked = [host for host in plane.replica.others() if host not in unreachable]
        heads = await heads_of(plane, asked, until)
        if heads is None:
            raise self._too_old(key, bound)
        makers = plane.replica.actors
        here = {*asked, plane.host_id}
        past = Past({actor: seq for actor, seq in heads.items() if makers.get(actor) in here})
        # A member may fail before its updates arrive, so each attempt has a time limit.
        limit = plane.after(ATTEMPT_S, until)
        try:
            await self._forward.gather(core, key, limit, past)
        except NotCommitted as error:
            raise self._too_old(key, bound) from error
        if core.is_home(key) and not await core.wait_to_cover(past, limit):
            raise self._too_old(key, bound)
        return ReadResult(core.view(key), plane.host_id, True, None, unreachable)

    def _within(self, bound: Bounded, started: float) -> bool:
        """Whether this host has the updates of all members, up to the bound."""
        freshness = self._plane.replica.freshness
        others = self._plane.replica.others()
        if bound.ms is not None and freshness.fresh_at(others) < started - bound.ms / 1000:
            return False
        if bound.versions is None:
            return True
        lag = freshness.lag(others, started)
        return lag is not None and lag <= bound.versions

    async def _fresh(self, key: str, bound: Bounded, until: float) -> None:
        """Wait until what this host has is within the bound. Raises `StaleReplica`."""
        plane = self._plane
        started = plane.now()
        await self._strongly_fresh(key, bound, started, until)
        while not self._within(bound, started):
            if self._unreachable() or not await probe(plane, started, until):
                raise self._too_old(key, bound)

    async def _strongly_fresh(self, key: str, bound: Bounded, started: float, until: float) -> None:
        """Wait until this host's strong records are within the bound. Raises `StaleReplica`."""
        plane = self._plane
        since = (
            started
            if bound.ms is None or bound.versions is not None
            else (started - bound.ms / 1000)
        )
        if plane.strong_fresh_at >= since:
            return
        try:
            await plane.group.reads.wait_read_point(plane.left(until))
        except CUT_OFF as error:
            raise self._too_old(key, bound) from error
        plane.strong_fresh_at = max(plane.strong_fresh_at, started)

    def _too_old(self, key: str, bound: Bounded) -> StaleReplica:
        return StaleReplica(
            f"{self._core.what(key)}: host {self._plane.host_id!r} cannot guarantee {bound}: a "
            "member has not reported its progress, or its updates have not arrived yet"
        )
