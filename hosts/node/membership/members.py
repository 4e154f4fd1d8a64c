"""Implements `host.members`, which lists and changes the members of the Raft group.

Only the leader changes the membership, one change at a time. Other hosts forward requests to it. A
change that may or may not have happened raises `OutcomeUnknown`.
"""

import asyncio
import builtins
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Literal, Protocol, Unpack

from quorate.core.calls.caller import check_read
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.coordination.kv import KV
from quorate.core.errors import (
    MembershipRefused,
    NotCommitted,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    QuorateError,
    StorageFull,
    Unavailable,
    UsageError,
)
from quorate.core.group.command_versions import NAMESPACE
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.rpc import Reply
from quorate.core.raft.members import MEMBERS_MAX, Change, Member, NotNow, address_hint
from quorate.core.system.tasks import answers_of, loop_countdown
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.bootstrap.addresses import check_dialled
from quorate.hosts.node.membership.client_redirect import ClientRedirector
from quorate.hosts.node.membership.former_members import LEAVING, REPLACED_BY, forget_host
from quorate.hosts.node.membership.joining import JoinRequests
from quorate.hosts.node.membership.leader_requests import CHANGE, RETRY_S, ask_change, ask_leader
from quorate.hosts.node.membership.replica_coverage import POLL_S
from quorate.hosts.node.membership.store_handover import HandOver, wait_for_share
from quorate.hosts.node.membership.voter_records import HAS_REMOVED_VOTER, LEARNER, RULE_KEY
from quorate.hosts.node.membership.voters import Voters
from quorate.hosts.node.membership.work_handover import WorkHandOver
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.settings.config import check_host_id
from quorate.hosts.settings.default_timeouts import REMOVE_TIMEOUT_S, SILENT_S

CHECK_REMOVAL = "check_removal"
TRANSFER = "transfer"
CHANGE_TIMEOUT_S = 10.0
TRANSFER_TIMEOUT_S = 2.0
ANNOUNCE_TIMEOUT_S = 2.0
CHECK_S = 1.0

Role = Literal["voter", "learner"]


class WaitUntil(Protocol):
    """See `Host._wait_until`."""

    async def __call__[T](self, look: Callable[[], T | None], timeout_s: float, what: str) -> T: ...


class Members(PublicApi):
    """Lists, adds, removes, replaces and promotes cluster members. Available as `host.members`.

    Any host can make a change, because it forwards the request to the leader.
    """

    _quorate_hidden = "announce check_removal clients keys maintain voters work"

    def __init__(
        self, runtime: Runtime, *, check: Callable[[], None], wait_until: WaitUntil
    ) -> None:
        self._runtime = runtime
        self._group = runtime.group
        self._me = runtime.host_id
        self._kv = KV(runtime.group, NAMESPACE)
        self._check = check
        self._wait_until = wait_until
        self._moved: dict[str, str] = {}
        """New addresses that members reported to this host, to be forwarded to the leader."""
        self.keys = HandOver(runtime)
        self.clients = ClientRedirector(runtime)
        self.work = WorkHandOver(runtime, self.clients.stay)
        self.voters = Voters(runtime)
        runtime.on_ticket = JoinRequests(runtime).on_ticket
        self._group.versions.on_rejected = runtime.changes.notify
        self._group.requests.handle(CHANGE, self._on_change)
        self._group.requests.handle(CHECK_REMOVAL, self._on_check_removal)
        self._group.requests.handle(TRANSFER, self._on_transfer)

    def list(self) -> builtins.list[Member]:
        """List the members, without contacting other hosts.

        Returns:
            The members that this host knows, sorted by ID.
        """
        check_read("members.list()")
        return list(self._runtime.configuration.members)

    def get(self, host_id: str) -> Member | None:
        """Look up a member, without contacting other hosts.

        Args:
            host_id: The ID of the member.

        Returns:
            The member, or None if this host knows no such member.
        """
        check_read("members.get()")
        return self._runtime.configuration.get(host_id)

    async def add(
        self,
        host_id: str,
        address: str,
        *,
        role: Role = "voter",
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Member:
        """Add a host to the cluster.

        Start the new host with `join=True`; it needs no `peers`. A new voter first receives the log
        without voting, and the call returns once it has caught up and can vote. It also waits for
        the voter's share of the stores and of agents' state, but for at most half of the time left.

        Repeating the call with the same address is harmless. It can give a learner a vote, but it
        never takes a vote away.

        Args:
            host_id: The ID of the new host.
            address: The "address:port" at which peers dial the new host.
            role: "voter", or "learner" for a member that replicates the log but does not vote.
                Such a learner does not get the vote of a host that leaves or is removed.
            timeout: Seconds to wait, 10 by default.
            request_id: Makes the call idempotent, so that it can be repeated after an unknown
                outcome.
            retry: The number of attempts, or a `Retry` policy. By default there is one attempt.

        Returns:
            The new member.

        Raises:
            ConfigError: The ID or the address is invalid.
            MembershipRefused: The change is not possible now, a member with this ID has another
                address, or the new host's release is too old.
            Unavailable: The change was not confirmed in time. If `outcome` is "applied", the host
                was added and is promoted automatically once it has caught up.
        """
        change: WriteKeywords = {"timeout": timeout, "request_id": request_id, "retry": retry}
        return await self._add(host_id, address, role, change, is_chosen=role == "learner")

    async def _add(
        self, host_id: str, address: str, role: Role, change: WriteKeywords, *, is_chosen: bool
    ) -> Member:
        """`is_chosen` records that the host is meant to stay a learner."""
        check_host_id(host_id)
        check_dialled(address)
        request_id = change.get("request_id")
        once = self._group.once
        thing = f"member\0{host_id}\0add"

        async def attempt(left_s: float) -> Member:
            left = loop_countdown(left_s)
            if request_id is not None:
                await self._group.read_point("linearizable", left_s)
                if once.is_done(thing, request_id):
                    return self.get(host_id) or Member(host_id, address, role)
            self._group.versions.rejected.pop(host_id, None)
            # A host that removed itself could no longer delete its overrides.
            await host_overrides.prune(self._group, self._runtime.configuration.ids, left_s)
            if (known := self.get(host_id)) is None or known.address == address:
                await self._record_choice(host_id, left_s, is_chosen=is_chosen)
            joins = "learner" if role == "learner" else "staging"
            present = None
            try:
                await self._change(Change("add", host_id, address, joins), left_s)
            except MembershipRefused:
                await self._group.read_point("linearizable", left())
                if (present := self.get(host_id)) is None or present.address != address:
                    raise
                if role == "learner":
                    return present
                if present.role == "learner":
                    await self._change(Change("renew", host_id), left())
            try:
                member = await self._wait_role(host_id, role, left())
            except MembershipRefused:
                if present is None or present.role == "staging":
                    with OutcomeTracker(may_be_applied=True):
                        await self._change(Change("remove", host_id, force=True), CHANGE_TIMEOUT_S)
                raise
            with OutcomeTracker(may_be_applied=True):
                if request_id is not None:
                    await once.first(thing, request_id, True, left())
                if role == "voter":
                    await wait_for_share(self._runtime, host_id, left() / 2)
            return member

        return await self._again(attempt, change)

    async def _record_choice(self, host_id: str, timeout_s: float, *, is_chosen: bool) -> None:
        """Record before a change whether a host is to stay a learner. A voter stays a voter."""
        is_chosen = is_chosen and not self._runtime.configuration.is_voter(host_id)
        await self._record(LEARNER + host_id, is_chosen or None, timeout_s)

    async def _record(self, key: str, value: object, timeout_s: float) -> None:
        """Store a record that precedes a change. Full disks must not keep hosts from changing."""
        try:
            with suppress(StorageFull):
                await self.voters.records.set(key, value, timeout_s)
        except OutcomeUnknown as error:
            raise NotCommitted(f"the members were not changed: {error}") from error

    async def promote(self, host_id: str, **change: Unpack[WriteKeywords]) -> Member:
        """Promote a learner to a voter. For a host that votes already, this changes nothing.

        Args:
            host_id: The ID of the learner.
            **change: `timeout` in seconds (10 by default), `request_id` and `retry`, as for `add`.

        Returns:
            The member, once it can vote.

        Raises:
            MembershipRefused: The host cannot be promoted.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """

        async def attempt(left_s: float) -> Member:
            left = loop_countdown(left_s)
            await self._record_choice(host_id, left_s, is_chosen=False)
            try:
                await self._change(Change("promote", host_id), left())
            except MembershipRefused:  # the leader may have promoted it by itself
                await self._group.read_point("linearizable", left())
                if not self._runtime.configuration.is_voter(host_id):
                    raise
            return await self._wait_role(host_id, "voter", left())

        return await self._again(attempt, change)

    async def remove(
        self,
        host_id: str,
        *,
        force: bool = False,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> None:
        """Remove a member, which may be the leader or this host.

        The leader first checks that a majority would remain. A reachable member then sends its
        clients and agents to other hosts and lets its running work finish, within half of
        `timeout`. It hands over its leadership, and the store keys that no other member has. Once
        it learns of its removal, it rejects calls. An unreachable member hands nothing over. Its
        removal is refused if it has the last copy of some keys, and otherwise loses only the
        updates that it never replicated. If fewer voters than the cluster's target remain, the
        leader then promotes learners.

        Args:
            host_id: The ID of the member.
            force: Skip the handover. Store keys and updates that only this member has
                are lost, including the eventual state of agents. If the remaining voters would lack
                a reachable majority, also demote as many unreachable voters as necessary. Until
                they have caught up, strong writes are on fewer disks and are lost with those disks.
            timeout: Seconds to wait. The default is 60, or twice `drain_timeout_s` if that is more.
            request_id: Makes the call idempotent. A repeated call does not remove a host that was
                added again in the meantime.
            retry: The number of attempts, or a `Retry` policy. By default there is one attempt.

        Raises:
            NotFound: The host is not a member.
            MembershipRefused: The change is not possible, for example because no majority of the
                remaining voters is reachable, or because it would discard the last copy of keys.
            Timeout: The store keys were not handed over in time.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        was: list[str] | None = None

        async def attempt(left_s: float) -> None:
            nonlocal was
            if request_id is not None or was is not None:
                await self._group.read_point("linearizable", left_s)
            present = self.get(host_id)
            if was is None:
                was = await self._was(host_id, request_id, left_s)
            if present is not None and was[0] in ("", present.folder):
                await self._remove(host_id, left_s, force=force)

        default_s = max(REMOVE_TIMEOUT_S, 2 * self._runtime.settings.drain_timeout_s)
        seconds = default_s if timeout is None else timeout
        await self._again(attempt, {"timeout": seconds, "request_id": request_id, "retry": retry})

    async def _remove(self, host_id: str, timeout_s: float, *, force: bool) -> None:
        left = loop_countdown(timeout_s)
        if not force:
            await self.check_removal(host_id, timeout_s)
        try:
            if not force:
                await asyncio.gather(
                    self.clients.before_removing(host_id, left() / 2),
                    self.work.before_removing(host_id, left() / 2, left()),
                )
                await self.keys.before_removing(host_id, left())
                if self._group.leader == host_id:
                    with suppress(QuorateError):  # a leader can also commit its own removal
                        await self._transfer(None, min(TRANSFER_TIMEOUT_S, left() / 2))
            if leaving := self.voters.records.get(LEAVING + host_id):
                record = {**leaving, "removed": True}
                await self._kv.put(LEAVING + host_id, record, timeout=max(RETRY_S, left()))
            if (member := self.get(host_id)) and member.role != "learner":
                await self._record(HAS_REMOVED_VOTER, True, max(RETRY_S, left()))
            await self._change(Change("remove", host_id, force=force), left())
        except QuorateError:
            self.work.after_failed_removal(host_id)
            raise
        if host_id != self._me:
            await forget_host(self._runtime, host_id, left(), has_left=False)

    async def check_removal(self, host_id: str, timeout_s: float) -> None:
        """Raise the error with which the leader would refuse to remove a voter now."""
        try:
            await ask_leader(self._group, CHECK_REMOVAL, [host_id], timeout_s, self._check)
        except OutcomeUnknown as error:
            raise NotCommitted(f"host {host_id!r} was not removed: {error}") from error

    async def _was(self, host_id: str, request_id: str | None, left_s: float) -> builtins.list[str]:
        """Return [folder ID] of the member at the request's first attempt. Raises `NotFound`."""
        present = self.get(host_id)
        was = None if present is None else [present.folder]
        if request_id is not None:
            thing = f"member\0{host_id}\0remove"
            was = await self._group.once.first(thing, request_id, was, left_s)
        if was is None:
            known = ", ".join(member.id for member in self.list())
            raise NotFound(f"host {host_id!r} is not a member; members are {known or 'none'}")
        return was

    async def readdress(self, host_id: str, address: str, **change: Unpack[WriteKeywords]) -> None:
        """Change the address at which peers dial a member.

        Working connections stay open. The member overrides this address only if its own address
        changes later.

        Args:
            host_id: The ID of the member.
            address: The new "address:port".
            **change: `timeout` in seconds (10 by default), `request_id` and `retry`, as for `add`.

        Raises:
            ConfigError: The address is a wildcard or has port 0.
            MembershipRefused: The leader rejected the change.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        check_dialled(address)
        wanted = Change("readdress", host_id, address)
        await self._again(lambda left_s: self._change(wanted, left_s), change)

    async def _again[T](self, attempt: Callable[[float], Awaitable[T]], change: WriteKeywords) -> T:
        if change.get("timeout") is None:
            change["timeout"] = CHANGE_TIMEOUT_S
        return await self._group.once.again(attempt, **change)

    async def announce(self, address: str) -> None:
        """Announce this host's new address, and retry until the group has recorded it."""
        while (own := self.get(self._me)) is not None and own.address != address:
            with self._group.error_log.attempt("the announcement of this host's address"):
                if self._group.leader is None:
                    await self._tell_everybody(address)
                else:
                    await self.readdress(self._me, address, timeout=ANNOUNCE_TIMEOUT_S)
            await asyncio.sleep(RETRY_S)

    async def _tell_everybody(self, address: str) -> None:
        """Send this host's new address to every member, because it knows no leader.

        The leader may be unable to dial this host, and therefore unable to reply. It still receives
        the address, directly or through another member.
        """
        row = ["readdress", self._me, address, ""]
        requests = self._group.requests
        await answers_of(
            self._runtime.other_members(),
            lambda peer: requests.ask(peer, CHANGE, row, ANNOUNCE_TIMEOUT_S),
        )

    async def maintain(self) -> None:
        """Keep the members' addresses and votes up to date, for as long as the host runs.

        The addresses are those of this host, of members that cannot reach the leader, and of
        members that do not know their own.
        """
        runtime = self._runtime
        while True:
            moved_to = runtime.own_address.moved_to(runtime.configuration)
            if moved_to is not None:
                await self.announce(moved_to)
            moved, self._moved = self._moved, {}
            for peer, address in {**runtime.peer_book.found(), **moved}.items():
                with self._group.error_log.attempt(f"the update of the address of host {peer}"):
                    await self.readdress(peer, address, timeout=ANNOUNCE_TIMEOUT_S)
            await self.voters.publish_zone()
            await self.voters.keep()
            await asyncio.sleep(CHECK_S)

    async def keep_voters(
        self, count: int, *, silent_s: float = SILENT_S, **change: Unpack[WriteKeywords]
    ) -> None:
        """Set the cluster's target number of voters, and have silent voters replaced.

        By default the target is three, and only a voter that leaves or is removed is replaced. With
        this setting, the leader promotes learners that have caught up while fewer voters answer. It
        then demotes the silent voters to learners. It never removes a member, or demotes a voter
        that answers.

        Args:
            count: The number of voters, or 0 for the default.
            silent_s: How long a voter may be silent before it is replaced, 30 seconds by default.
            **change: `timeout` in seconds, `request_id` and `retry`, as for `kv.put`.

        Raises:
            UsageError: `count` is not 0 or 3 to 64, or `silent_s` is below twice `election_max_s`.
            Unavailable: The cluster did not answer in time. `outcome` says whether the setting may
                have been stored.
        """
        if type(count) is not int or count not in (0, *range(3, MEMBERS_MAX + 1)):
            raise UsageError(
                f"a cluster can keep 3 to {MEMBERS_MAX} voters, not {count!r}: fewer cannot "
                "outvote a silent one. Use 0 to turn this off"
            )
        least_s = 2 * self._runtime.settings.election_max_s
        if count and not (type(silent_s) in (int, float) and least_s <= silent_s < math.inf):
            raise UsageError(
                f"silent_s must be at least {least_s:g} seconds (twice election_max_s), not "
                f"{silent_s!r}"
            )
        rule = [count, float(silent_s) if count else 0.0]
        await self._kv.put(RULE_KEY, rule, **change)

    async def replace(
        self, old: str, new: str, address: str, **change: Unpack[WriteKeywords]
    ) -> Member:
        """Replace a member by a new voter, in the order that keeps a majority.

        A reachable member is removed once the new host votes. An unreachable member is removed
        once the new host answers, and before it votes, because it counts toward the size of the
        majority. After an error, repeat the call to resume it.

        Args:
            old: The ID of the member to remove.
            new: The ID of the new host, which was started with `join=True`.
            address: The "address:port" at which peers dial the new host.
            **change: `timeout`, `request_id` and `retry`, as for `add`. They apply to each step.

        Returns:
            The new member.

        Raises:
            NotFound: `old` is not a member, and was not replaced by `new`.
            UsageError: `old` and `new` are the same.
            ConfigError: The new ID or address is invalid.
            MembershipRefused: One of the changes is not possible now.
            Unavailable: A step was not confirmed in time. The new host may already be a member.
        """
        if old == new:
            raise UsageError(
                f"host {old!r} cannot replace itself: start it with an empty data folder, and "
                "change its address with `quorate member address` if necessary"
            )
        timeout = change.get("timeout")
        retry = change.get("retry")
        await self._again(partial(self._group.read_point, "linearizable"), {**change})
        marker = REPLACED_BY + new
        if self.voters.records.get(marker) not in (old, [old]):
            await self._was(old, change.get("request_id"), self._group.seconds(timeout))

        async def remove_old() -> None:
            with suppress(StorageFull):  # a repeated call then raises `NotFound`
                await self._kv.put(marker, old, timeout=timeout, retry=retry)
            await self.remove(old, **change)

        with OutcomeTracker() as outcome:
            if self.get(old) and not self._runtime.reaches(old):
                step: WriteKeywords = {"timeout": timeout, "retry": retry}
                await self._add(new, address, "learner", step, is_chosen=False)
                outcome.may_be_applied = True
                silent = f"host {new!r} does not answer, so it has replaced no member yet"
                await self._seen(
                    lambda: self._runtime.reaches(new) or None,
                    timeout or CHANGE_TIMEOUT_S,
                    f"{silent}. {address_hint(new)}",
                )
                await remove_old()
            member = await self.add(new, address, **change)
            outcome.may_be_applied = True
            if self.get(old):
                await remove_old()
        return member

    async def transfer(
        self,
        to: str | None,
        timeout_s: float,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> str:
        """Transfer the Raft leadership; see `Host.transfer_leadership`.

        Args:
            to: The ID of the new leader, or None for the most up-to-date voter.
            timeout_s: Seconds to wait.
            request_id: Makes the call idempotent, so that it can be repeated after an unknown
                outcome.
            retry: The number of attempts, or a `Retry` policy. By default there is one attempt.

        Returns:
            The ID of the new leader.

        Raises:
            MembershipRefused: The leadership cannot be transferred to that host now.
            Unavailable: There is no leader, or the transfer was not confirmed in time.
        """
        group = self._group
        term = 0

        async def attempt(left_s: float) -> str:
            nonlocal term
            if not term:
                term = group.term
                if request_id is not None:
                    term = await group.once.first("leader", request_id, term, left_s)
            if to is None and group.term > term and group.leader is not None:
                return group.leader  # an earlier attempt made the transfer
            return await self._transfer(to, left_s)

        return await group.once.again(
            attempt, timeout=timeout_s, request_id=request_id, retry=retry
        )

    async def _transfer(self, to: str | None, timeout_s: float) -> str:
        group = self._group
        before = group.leader
        left = loop_countdown(timeout_s)
        await ask_leader(group, TRANSFER, [to], timeout_s, self._check)

        def successor() -> str | None:
            wanted = group.leader == to if to is not None else group.leader != before
            return group.leader if wanted else None

        what = f"the leader gave up its leadership, but {to or 'another host'} has not taken over"
        return await self._seen(successor, left(), what)

    async def _wait_role(self, host_id: str, role: str, timeout_s: float) -> Member:
        def found() -> Member | None:
            if host_id in self._group.versions.rejected:
                raise MembershipRefused(self._group.versions.rejected[host_id])
            member = self.get(host_id)
            return member if member is not None and member.role == role else None

        what = f"host {host_id!r} has not become a {role} yet; it will once it has caught up"
        if role == "voter":
            what += f". {address_hint(host_id)}"
        left = loop_countdown(timeout_s)
        node = self._runtime.raft.node
        while True:
            member = await self._seen(found, left(), what)
            # The role is visible from the moment when the leader appends it, and may yet be lost.
            if member in node.journal.configuration_at(node.commit_index)[1].members:
                return member
            if not left():
                raise Unavailable(what, outcome="applied")
            await asyncio.sleep(POLL_S)

    async def _seen[T](self, check: Callable[[], T | None], timeout_s: float, what: str) -> T:
        """Wait until a completed change is visible here. A timeout has the outcome "applied"."""
        try:
            return await self._wait_until(check, timeout_s, what)
        except NotCommitted as error:
            raise Unavailable(str(error), outcome="applied") from None

    # --- requests to the leader -------------------------------------------------------------------

    async def _change(self, change: Change, timeout_s: float) -> None:
        await ask_change(self._group, change, timeout_s, self._check)

    # --- handlers on the leader -------------------------------------------------------------------

    def _on_change(self, peer: str, args: builtins.list[Any], reply: Reply) -> None:
        kind, host_id, address, role, *force = args
        if kind in ("add", "readdress"):
            check_dialled(str(address))
        change = Change(kind, str(host_id), str(address), role, force=bool(force))
        # Checked here, because the leader also knows of the removals that other callers have made.
        is_guarded = kind == "remove" and not force and self._group.leads
        if is_guarded and self._runtime.stores.awaits_reports(change.id):
            reply(NotCommitted(f"the leader does not know yet which keys only {change.id!r} has"))
            return
        if is_guarded and self._runtime.stores.has_last_copy(change.id):
            reply(
                MembershipRefused(
                    f"host {change.id!r} has the last copy of some store keys, which may include "
                    "the eventual state of agents. Repeat the removal while that host is running, "
                    "so that it hands them over, or accept their loss with force=True (--force)"
                )
            )
            return

        def done(error: Exception | None) -> None:
            if isinstance(error, NotLeader) and kind == "readdress" and host_id == peer:
                self._moved[peer] = address  # this host may reach the leader when the peer cannot
            if error is None and kind == "remove" and self._me != peer == host_id:
                # It can no longer delete its own records.
                forget = forget_host(self._runtime, peer, CHANGE_TIMEOUT_S, has_left=False)
                self._runtime.tasks.spawn(forget)
            _answer(reply, error)

        self._runtime.raft.change_members(change, done)

    def _on_check_removal(self, peer: str, args: builtins.list[Any], reply: Reply) -> None:
        change = Change("remove", str(args[0]), dry_run=True)
        self._runtime.raft.change_members(change, partial(_answer, reply))

    def _on_transfer(self, peer: str, args: builtins.list[Any], reply: Reply) -> None:
        (target,) = args
        self._runtime.raft.transfer(target, partial(_answer, reply))


def _answer(reply: Reply, error: Exception | None) -> None:
    if error is None:
        reply(True)
    elif isinstance(error, NotNow):
        reply(NotCommitted(str(error)))  # the caller retries
    elif isinstance(error, QuorateError):
        reply(error)
    else:
        reply(OutcomeUnknown(str(error)))
