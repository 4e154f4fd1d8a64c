"""Performs updates at each consistency level and builds their receipts.

Invariants:
- A non-strong update is applied, logged and synced before it is acknowledged, unless the caller
  passes `durable=False`. A strong update is committed by the Raft group.
- An update with an unknown outcome is retried only under a request ID. Otherwise the caller gets
  `OutcomeUnknown`.
- An update that was certainly not applied may be retried on another owner or, with
  `on_partition="degraded"`, at a weaker level.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.consistency.guarantees.levels import UpdateLevel
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import GROUP, CrdtState, Vector, joined
from quorate.consistency.store.adoption import may_be_weak_elsewhere
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace, UpdateRequest
from quorate.consistency.store.options import refuse_local_options
from quorate.consistency.store.receipts import (
    NothingDeleted,
    Receipt,
    Version,
    new_receipt,
    new_version,
)
from quorate.consistency.store.request_ids import FirstResult, RequestIds, made_before
from quorate.consistency.store.rpc import StoreRpc, unpacked
from quorate.consistency.store.strong_writes import StrongWrites
from quorate.consistency.store.visible_state import siblings_error
from quorate.consistency.strong_plane import StrongWrite, raise_refusal, thing_of
from quorate.core.coordination.read_modify_write import Modify
from quorate.core.errors import (
    NoLeader,
    NoQuorum,
    NotLeader,
    Partitioned,
    StaleReplica,
    Timeout,
    UsageError,
)
from quorate.core.group.fenced_commands import refuse_weak_write
from quorate.core.group.fingerprints import reuse_error
from quorate.core.group.loop_guard import fail_soon
from quorate.core.group.submitter import Applied
from quorate.core.machine.request_ids import is_repeat
from quorate.core.machine.results import FAILED
from quorate.core.overload_errors import OverloadTimeout

# --------------------------------------------------------------------------------------------------
# Delays the first updates after a restart briefly, so that the host can keep its actor.
#
# Safety does not depend on this wait: an update that does not wait is made under a new actor (see
# `replica/identity.py`). The wait keeps version vectors from growing with each restart.

WAIT_SHARE_RATIO = 0.25
"""The share of a call's remaining time that the wait may take."""


async def wait_for_actor(plane: StoreContext, until: float) -> None:
    """Wait until all members have vouched for this host's folder, or until it is time to go on.

    Args:
        plane: The stores of this host.
        until: The deadline of the call, in monotonic seconds.

    Raises:
        Stopped: The host stopped during the wait.
    """
    actor_selector = plane.replica.actor_selector
    if actor_selector.pending:
        share_ends = plane.after(plane.left(until) * WAIT_SHARE_RATIO)
        await plane.notification.until(
            lambda: not actor_selector.pending, min(actor_selector.wait_until, share_ends)
        )
        plane.check()


# --------------------------------------------------------------------------------------------------
# The short path of the common updates: no session, no request ID and the default durability.
#
# Each call either does exactly what `Writes` would do, or returns None before it has changed
# anything. The caller then takes the general path, which also reports all invalid options.

OPTION_NAMES: Final = frozenset(("consistency", "timeout"))
"""The only options that a direct update may have."""
_CRDT_LEVELS: Final = ("crdt", "eventual", "session")


class DirectWrites:
    """The direct updates of one store on one host. The store's definition must be agreed."""

    def __init__(self, core: Keyspace) -> None:
        self._core = core
        self._name = core.name
        self._plane = plane = core.plane
        self._group = plane.group
        self._replica = plane.replica
        self._writer = plane.replica.writer
        self._holders: tuple[int, tuple[str, ...]] = 0, ()
        """A log index, and the hosts known to have it. The writes of one entry share them."""

    def put_strongly(
        self, key: str, value: bytes, timeout: float | None
    ) -> Awaitable[Applied] | None:
        """Start to write an encoded value. The caller must await the result at once."""
        if self._plane.is_stopped or not (self._group.leader and self._group.quorum_reachable):
            return None
        if not self._core.whole and may_be_weak_elsewhere(self._core, key):
            return None
        state = self._replica.read(self._name, key)
        if self._writer.clock_error or isinstance(state, CrdtState):
            return None
        stamp = self._replica.hlc.now(state.stamp if state else 0)
        return self._plane.strong.propose(self._name, key, value, stamp, -1, timeout)

    def put(
        self, key: str, value: bytes, level: Any, timeout: float | None
    ) -> Awaitable[Receipt] | None:
        """Like `put_strongly`, for a weak level."""
        core = self._core
        if not core.whole and not core.is_home(key):
            return None
        self._plane.check()
        if (
            level not in ("eventual", "session")
            or self._writer.before_first_update
            or self._writer.is_behind
        ):
            return None
        seconds = self._group.seconds(timeout)
        refuse_weak_write(self._group, self._name)
        update = self._replica.put(self._name, key, value, floor=core.floor(key))
        return self._durable(update[2], update[3], level, seconds)

    def operate(
        self, key: str, kind: str, op: str, args: list[Any], level: Any, timeout: float | None
    ) -> Awaitable[Receipt] | None:
        """Start a CRDT operation. The caller must await the result at once."""
        core = self._core
        if not core.whole and not core.is_home(key):
            return None
        if level not in _CRDT_LEVELS or self._writer.before_first_update or self._writer.is_behind:
            return None
        self._plane.check()
        seconds = self._group.seconds(timeout)
        floor = core.floor(key)
        if floor:
            core.refuse_strong(key, kind)
        refuse_weak_write(self._group, self._name)
        update = self._replica.operate(self._name, key, kind, op, args, floor=floor)
        return self._durable(update[2], update[3], level, seconds)

    async def _durable(self, seq: int, stamp: int, level: UpdateLevel, seconds: float) -> Receipt:
        """Wait until the update is on this host's disk, and return its receipt."""
        plane = self._plane
        actor = self._writer.actor
        await plane.durable.wait(seq, plane.now() + seconds)
        version = new_version((actor, seq, stamp))
        return new_receipt(
            (level, level, version, None, None, plane.me, True, plane.epoch, plane.keyring)
        )

    def strong_receipt(self, key: str, applied: Applied) -> Receipt:
        """Return the receipt of a strong put, or raise its refusal."""
        plane, (index, term, answer) = self._plane, applied
        if answer[0] == FAILED:
            raise_refusal(self._name, key, answer)
        if self._holders[0] != index:
            self._holders = index, plane.context.strong_holders(index)
        version = new_version((GROUP, answer[1], answer[2]))
        holders = self._holders[1]
        return new_receipt(
            ("strong", "strong", version, term, index, holders, True, plane.epoch, plane.keyring)
        )


# --------------------------------------------------------------------------------------------------
# Performs updates at each consistency level and builds their receipts.

Make = Callable[[Vector | None, int], Update]
"""Called with (deps, floor) to apply the update to this host's replica."""

CUT_OFF = (NoQuorum, NoLeader, NotLeader, Partitioned, Timeout)
"""The errors of a strong update that could not reach the group and was not applied."""
STRONG_SHARE_RATIO = 0.7
"""The share of the timeout for the strong attempt, if a weaker level may follow."""


class Writes:
    """The updates of one store on one host."""

    def __init__(self, core: Keyspace, forward: StoreRpc, requests: RequestIds) -> None:
        self._core = core
        self.requests = requests
        self._forward = forward
        self._plane = core.plane
        self._group = StrongWrites(core, forward)

    def made_locally(self, key: str, request_id: str) -> bool:
        """Return whether this host knows a session, eventual or CRDT update with this ID."""
        return bool(request_id) and self.requests.known(self._core, key, request_id)

    def _refuse_strong_id(self, key: str, wanted: UpdateRequest) -> None:
        """Raises `UsageError` if a strong write of the key was made under the request ID."""
        if wanted.request_id and wanted.level != "strong":
            once = self._plane.group.once
            name = self._core.name
            if any(once.is_done(thing_of(name, key, n), wanted.request_id) for n in (-1, 0)):
                raise UsageError(
                    f"{self._core.what(key)}: request ID {wanted.request_id!r} was already used at "
                    "'strong'; nothing was written. Repeat the call at that level, or use a new ID"
                )

    # --- plain values -----------------------------------------------------------------------------

    async def put(self, key: str, value: bytes | None, wanted: UpdateRequest) -> Receipt:
        """Write an encoded value; None deletes."""
        locally = partial(self.local, key, self._putting(key, value), ["put", value])
        if wanted.level == "strong":
            return await self._strong(key, wanted, partial(self._group.put, key, value), locally)
        self._refuse_strong_id(key, wanted)
        return await locally(wanted)

    def _putting(self, key: str, value: bytes | None) -> Make:
        return lambda deps, floor: self._plane.replica.put(
            self._core.name,
            key,
            value,
            deps=deps,
            floor=max(floor, self._core.floor(key)),
        )

    async def update(self, key: str, modify: Modify, wanted: UpdateRequest) -> Receipt:
        """Read, apply `modify` and write: atomically on this host, or cluster-wide if strong."""
        locally = partial(self._update_locally, key, modify)
        if wanted.level == "strong":
            return await self._strong(
                key, wanted, partial(self._group.update, key, modify), locally
            )
        return await locally(wanted)

    async def _update_locally(self, key: str, modify: Modify, wanted: UpdateRequest) -> Receipt:
        core = self._core
        core.refuse_crdt(key, "update")
        self._refuse_strong_id(key, wanted)
        await core.refuse_cut_off(wanted.on_partition, key, wanted.until)
        if core.is_home(key):
            await self.caught_up(key, wanted.after, wanted.until)
        if not core.is_home(key):  # also if the key moved away during that wait
            await core.wait_for_owner(key, wanted.until)
            past = wanted.after
            write = self._plane.forwarded.last(core.name, key)
            # Only a durable write on a reachable host is certain to arrive at the other owners.
            if write.is_durable and self._plane.context.is_up(write.owner):
                actor, seq, _ = write.version
                past = past._replace(vector=joined(dict(past.vector), {actor: seq}))
            await self._forward.fetch(core, key, wanted.until, past)
            if wanted.request_id:
                await self.requests.fetch(core, key, wanted, self._forward)
            await self.caught_up(key, wanted.after, wanted.until)
        if wanted.request_id and await self.requests.find(core, key, wanted) is not None:
            return await self.make_here(key, made_before, wanted)
        self.refuse_missing(key, wanted.after)
        view = core.view(key)
        if view.conflict:
            raise siblings_error(core.what(key), view)
        return await self.make_here(key, self._putting(key, modify(view.value)), wanted)

    # --- the strong level -------------------------------------------------------------------------

    async def _strong(
        self,
        key: str,
        wanted: UpdateRequest,
        attempt: Callable[[UpdateRequest], Awaitable[StrongWrite]],
        fallback: Callable[[UpdateRequest], Awaitable[Receipt]],
    ) -> Receipt:
        """Attempt a strong write, and fall back to a local one if the policy is `degraded`."""
        core = self._core
        refuse_local_options(core.what(key), wanted)
        core.refuse_crdt(key, "a strong update")
        await core.refuse_cut_off(wanted.on_partition, key, wanted.until)
        degraded = wanted.on_partition == "degraded"
        if wanted.request_id and may_be_weak_elsewhere(core, key):
            await self.requests.fetch(core, key, wanted, self._forward)
        if self.made_locally(key, wanted.request_id):
            return await self.make_here(key, made_before, wanted)
        try:
            await core.refuse_without_majority(key, wanted.until)
            share = self._plane.after(self._plane.left(wanted.until) * STRONG_SHARE_RATIO)
            write = await attempt(
                wanted._replace(until=share, has_timeout=True) if degraded else wanted
            )
            return self.receipt_of(wanted, write)
        except CUT_OFF as error:
            # A group that is only busy is no reason to weaken an update.
            if not degraded or error.outcome != "not_applied" or isinstance(error, OverloadTimeout):
                raise
        return await fallback(wanted)

    def receipt_of(self, wanted: UpdateRequest, write: StrongWrite) -> Receipt:
        """Record a strong write in the request's session, and return its receipt."""
        if wanted.session is not None:
            wanted.session.saw({}, write.index, write.stamp)
        return (Receipt if write.is_change else NothingDeleted)(
            wanted.level,
            "strong",
            Version(GROUP, write.version, write.stamp),
            write.term,
            write.index,
            self._plane.context.strong_holders(write.index),
            True,
            self._plane.epoch,
            self._plane.keyring,
        )

    async def cas(
        self, key: str, value: bytes | None, version: int, wanted: UpdateRequest
    ) -> Receipt:
        """Write strongly if the key has this version (0: does not exist). Raises `Refused`."""
        core = self._core
        core.refuse_crdt(key, "cas")
        await core.refuse_cut_off(wanted.on_partition, key, wanted.until)
        await core.refuse_without_majority(key, wanted.until)
        write = await self._group.cas(key, value, version, wanted)
        return self.receipt_of(wanted, write)

    async def promote(self, key: str, wanted: UpdateRequest) -> Receipt:
        """Write strongly what a local read shows, unless the group has something newer."""
        await self._core.refuse_without_majority(key, wanted.until)
        return self.receipt_of(wanted, await self._group.promote(key, wanted))

    # --- CRDTs ------------------------------------------------------------------------------------

    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], wanted: UpdateRequest
    ) -> Receipt:
        """Apply one operation of a CRDT."""
        core = self._core
        core.refuse_strong(key, kind)

        def make(deps: Vector | None, floor: int) -> Update:
            return self._plane.replica.operate(
                core.name,
                key,
                kind,
                op,
                args,
                deps=deps,
                floor=max(floor, core.floor(key)),
            )

        return await self.local(key, make, ["op", kind, op, args], wanted)

    async def for_another(self, key: str, call: Any, wanted: UpdateRequest) -> Receipt:
        """Apply an update that another host has forwarded, without forwarding it again."""
        if not self._core.is_home(key) or not self._plane.is_member(self._plane.host_id):
            raise self._core.not_owner_error(key)
        self._plane.group.once.tracker.track(wanted.request_id, is_remote=True)
        if call[0] == "op":
            _, kind, op, args = call
            return await self.operate(key, kind, op, unpacked(args), wanted)
        name, value = call
        if name != "put" or not (value is None or type(value) is bytes):
            raise UsageError("malformed update from another host")
        return await self.local(key, self._putting(key, value), call, wanted)

    # --- local updates ----------------------------------------------------------------------------

    async def local(self, key: str, make: Make, call: list[Any], wanted: UpdateRequest) -> Receipt:
        """Apply an update here or on the nearest owner. If no owner is reachable, store it here."""
        core = self._core
        await core.refuse_cut_off(wanted.on_partition, key, wanted.until)
        if not core.is_home(key):
            refuse_weak_write(self._plane.group, core.name)
            if (receipt := await self._forward.write(core, key, call, wanted)) is not None:
                return receipt
            if self._plane.lacks_keys():  # it may have lost the request ID, or a set's elements
                raise self._plane.refill_error()
        reached = core.is_home(key) or bool(core.nearest_owners(key))
        await self.caught_up(key, wanted.after, wanted.until)
        if not reached and core.nearest_owners(key):
            # A host that has just started connects to the owners during that wait.
            receipt = await self._forward.write(core, key, call, wanted)
            if receipt is not None:
                return receipt
        return await self.make_here(key, make, wanted, is_delete=_is_delete(call))

    def refuse_missing(self, key: str, past: Past) -> None:
        """Refuse to build on this owner's state of `key` if its value is on unreachable hosts.

        Raises:
            StaleReplica: The key may have a value, or an update in `past`, that is not here.
        """
        core = self._core
        if core.whole:
            return
        core.refuse_orphaned(key)
        if core.may_miss(key, past):
            hosts = ", ".join(sorted(self._plane.unheard(*core.shard(key))))
            raise StaleReplica(
                f"{core.what(key)}: its value may exist only on hosts that are unreachable "
                f"({hosts}). Start them, or remove them from "
                "the cluster if they are lost; nothing was written"
            )

    async def caught_up(self, key: str, past: Past, until: float) -> None:
        """Wait until this host has `past`, so that the update follows the session's history."""
        core = self._core
        plane = self._plane
        if plane.replica.writer.is_behind:  # not later: `update` must read and write in one step
            await plane.wait_for_disk(until)
        if plane.replica.actor_selector.pending:
            await wait_for_actor(plane, until)
        if not core.covers(past) and not await core.wait_to_cover(past, until):
            plane.check()
            raise StaleReplica(
                f"{core.what(key)}: host {plane.host_id!r} did not receive this session's earlier "
                "updates before the deadline; nothing was written"
            )

    async def make_here(
        self, key: str, make: Make, wanted: UpdateRequest, *, is_delete: bool = False
    ) -> Receipt:
        plane = self._plane
        past = wanted.after
        if not wanted.durable:
            await plane.may_be_volatile(wanted.until)
        own = plane.replica.actor  # the sequence number implies this actor's earlier updates
        deps = {actor: seq for actor, seq in past.vector.items() if actor != own}
        if past.strong:
            deps[GROUP] = past.strong
        request_id = wanted.request_id
        done = await self.requests.find(self._core, key, wanted) if request_id else None
        again = done is not None
        if again:
            if not is_repeat(done.fingerprint, wanted.fingerprint):
                raise reuse_error(self._core.what(key), request_id)
        else:
            if wanted.wait_for > 1:
                await self._admit_replication(key, wanted)
            self._core.refuse_deleted()
            refuse_weak_write(plane.group, self._core.name)
            if request_id:
                self.requests.admit(self._core, key, request_id)
            is_change = not is_delete or self._core.view(key).exists
            update = make(deps or None, past.stamp)
            done = FirstResult(
                Version(own, update.seq, update.stamp), is_change, wanted.fingerprint
            )
            if request_id:
                self.requests.keep(self._core, key, request_id, done)
        version = done.version
        replicas = plane.me
        if not wanted.durable:
            await plane.breathe()
        elif again:
            replicas = await self.requests.heard(self._core, key, version, wanted)
        elif wanted.wait_for == 1:
            await plane.durable.wait(version.seq, wanted.until)
        else:
            replicas = await self._core.wait_held(key, version.seq, wanted.wait_for, wanted.until)
        answer = (*version, replicas, wanted.durable, plane.epoch, done.is_change)
        return self._forward.receipt(answer, wanted)

    async def _admit_replication(self, key: str, wanted: UpdateRequest) -> None:
        """Raise `Overloaded` if enough owners would not have an update by its deadline."""
        plane = self._plane
        replica = plane.replica
        now = plane.now()
        owners = self._core.homes(key)
        peers = [p for p in replica.outgoing.peers.values() if p.greeted and p.host in owners]
        waits_s = sorted(
            plane.backlog.wait_s(replica, peer.host, now, is_forwarded=False) for peer in peers
        )
        wait_s = max(waits_s[: wanted.wait_for - 1], default=0.0)
        if refusal := plane.backlog.check(self._core.name, wait_s, wanted.until, now):
            await fail_soon(plane.future(), refusal)


def _is_delete(call: list[Any]) -> bool:
    return call[1] is None if call[0] == "put" else call[2] == "reset"
