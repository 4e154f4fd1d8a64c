"""The leader's side of membership changes, following chapter 4 of Ongaro's dissertation.

Each entry holds a whole configuration. A change takes effect when it is appended, and the next one
starts only after it has committed. The base never enforces that (S4), has no learners, never
notifies a removed host, and cannot remove its leader.

A host that returns with another data folder has lost what it acknowledged. Its vote does not count.
A majority of the others demotes it to staging, and it is promoted once it has caught up.

A configuration cannot be taken back once it is in the log, so one whose majority is gone leaves the
group without a leader permanently. A change of the voters is therefore appended only after a
majority of the new voters has confirmed it: each has answered a message that was sent after the
request, from the folder that the new configuration names, and holds every committed entry.
"""

from dataclasses import dataclass, replace

from quorate.core.errors import MembershipRefused, NotLeader, OutcomeUnknown
from quorate.core.raft.entries import pack_configuration
from quorate.core.raft.leader import Leadership
from quorate.core.raft.leadership_transfer import Done, LeadershipTransfer
from quorate.core.raft.members import Change, Configuration, NotNow, changed
from quorate.core.raft.node_state import LEADER, NodeState
from quorate.core.raft.progress import Mode

FAREWELL_S = 10.0
"""How long the leader keeps trying to notify a removed host."""


@dataclass(frozen=True, slots=True)
class _Request:
    """A change that waits for a majority of the new voters to confirm it."""

    change: Change
    done: Done
    read_round: int
    """The first read round that starts after the request."""
    commit_index: int
    deadline: float


class Membership:
    """Adds, promotes, demotes and removes members while this host leads."""

    def __init__(
        self, node: NodeState, leadership: Leadership, transfer: LeadershipTransfer
    ) -> None:
        self._node = node
        self._leadership = leadership
        self._transfer = transfer
        self.request: _Request | None = None
        self.uncommitted: list[tuple[int, Done]] = []
        """The index and the callback of each change that is appended but not committed."""
        self.farewells: dict[str, tuple[int, float]] = {}
        """The removed hosts that must still be notified: the removal's index, and a deadline."""

    def check(self, now: float) -> None:
        """Do the leader's periodic checks of the membership."""
        self._advance_request(now)
        self._check_folders(now)
        self._promote_staging()
        self._leave_if_removed()
        for peer in [p for p, (_, until) in self.farewells.items() if now >= until]:
            self._forget_removed(peer)

    def on_leadership_lost(self) -> None:
        self.farewells = {}
        request, self.request = self.request, None
        if request is not None:
            request.done(NotNow("the leadership was lost before the change started; retry"))
        waiters, self.uncommitted = self.uncommitted, []
        for _, done in waiters:
            done(
                OutcomeUnknown(
                    "the leadership was lost during the change; check the list of members"
                )
            )

    def on_follower_answered(self, peer: str, now: float) -> None:
        if peer in self.farewells:
            self._send_farewell(peer)
        if self.request is not None:
            self._advance_request(now)

    def on_committed(self) -> None:
        while self.uncommitted and self.uncommitted[0][0] <= self._node.commit_index:
            self.uncommitted.pop(0)[1](None)

    def change_members(self, change: Change, done: Done) -> None:
        """Request a membership change. Calls `done(None)` once it commits, or `done(error)`."""
        node = self._node
        if node.role != LEADER:
            done(NotLeader("only the leader can change the membership", leader=node.leader))
            return
        refusal = self._change_refusal()
        if refusal is not None:
            done(NotNow(refusal))
            return
        try:
            change = self._with_folder(change)
            self._check_reachable(change, changed(node.configuration, change))
        except MembershipRefused as error:
            done(error)
            return
        now = node.clock.monotonic()
        deadline = now + node.settings.election_max_s
        self.request = _Request(
            change, done, self._leadership.reads.round + 1, node.commit_index, deadline
        )
        self._leadership.reads.ask(lambda _: None)  # every follower answers a read round
        self._advance_request(now)

    def _advance_request(self, now: float) -> None:
        """Append the waiting change once it is confirmed, or fail it at its deadline."""
        request = self.request
        if request is None or self._is_changing():
            return
        change = request.change
        after = changed(self._node.configuration, change)
        if self._is_confirmed(request, after):
            self.request = None
            self._start(change, after, request.done)
        elif change.force and self._demote_for(request, after, now):
            return
        elif now >= request.deadline:
            self.request = None
            silent = ", ".join(v for v in after.voters if not self._confirms(v, request, after))
            request.done(
                NotNow(
                    f"the members were not changed, because {silent} did not answer or has not "
                    "caught up, and the new voters would have no majority; retry later"
                )
            )

    def _is_confirmed(self, request: _Request, after: Configuration) -> bool:
        """Whether a majority of the voters in `after` is known to work."""
        if after.voters == self._node.configuration.voters:
            return True
        return sum(self._confirms(voter, request, after) for voter in after.voters) >= after.quorum

    def _confirms(self, voter: str, request: _Request, after: Configuration) -> bool:
        if voter == self._node.host_id:
            return True
        progress = self._leadership.progress[voter]
        return (
            progress.connected
            and progress.mode is Mode.REPLICATE
            and not progress.in_doubt
            and progress.read_acked >= request.read_round
            and progress.match >= request.commit_index
            and after.names(voter, progress.folder or "")
        )

    def _demote_for(self, request: _Request, after: Configuration, now: float) -> bool:
        """Take the vote from one absent voter, so that a forced removal leaves a majority.

        The demoted member is promoted again when it has caught up, whatever its folder is then.
        """
        reachable = [voter for voter in after.voters if self._may_answer(voter, after)]
        is_late = now >= request.deadline
        if len(reachable) >= after.quorum and not is_late:
            return False
        for voter in after.voters:
            if self._confirms(voter, request, after) or (voter in reachable and not is_late):
                continue
            step = changed(self._node.configuration, Change("renew", voter))
            if len(after.voters) > 1 and self._is_confirmed(request, step):
                self._node.on_notice(
                    f"host {voter} loses its vote until it has caught up, because the forced "
                    f"removal of {request.change.id} would otherwise leave no majority"
                )
                self._append(step)
                return True
        return False

    def _start(self, change: Change, after: Configuration, done: Done) -> None:
        if change.dry_run:
            done(None)
            return
        node = self._node
        index = node.journal.last_index + 1
        if change.kind == "remove" and change.id in self._leadership.progress:
            self.farewells[change.id] = (index, node.clock.monotonic() + FAREWELL_S)
        elif change.kind == "add":
            self._forget_removed(change.id)
        elif change.kind == "renew" and node.configuration.is_voter(change.id):
            node.on_notice(
                f"host {change.id} came back with another data folder: it has lost its data, and "
                "is re-added as a non-voting member until it has caught up"
            )
        self.uncommitted.append((index, done))
        self._append(after)

    def _append(self, configuration: Configuration) -> None:
        node = self._node
        index = node.journal.last_index + 1
        node.journal.add(pack_configuration(configuration), index, node.term)
        node.adopt(index, configuration)

    def _with_folder(self, change: Change) -> Change:
        """Add the folder that has caught up to a promotion."""
        if change.kind != "promote" or not self._node.configuration.group:
            return change
        progress = self._leadership.progress.get(change.id)
        is_learner = change.id in self._node.configuration.learners
        if is_learner and (progress is None or not progress.folder):
            raise NotNow(f"host {change.id!r} was not heard from yet; retry once it is connected")
        return replace(change, folder="" if progress is None else progress.folder or "")

    def _check_reachable(self, change: Change, after: Configuration) -> None:
        """Reject a change immediately if its new voters are known to have no majority."""
        if change.force or after.voters == self._node.configuration.voters:
            return
        missing = [voter for voter in after.voters if not self._may_answer(voter, after)]
        if len(after.voters) - len(missing) >= after.quorum:
            return
        if change.kind == "promote":
            raise MembershipRefused(
                f"with {change.id!r} the group has {len(after.voters)} voters and needs "
                f"{after.quorum} of them, but {', '.join(missing)} cannot be reached: nothing "
                "could be written any more. Bring them back first"
            )
        raise MembershipRefused(
            f"without {change.id!r} the group has {len(after.voters)} voters and needs "
            f"{after.quorum} of them, but {', '.join(missing)} cannot be reached or is being "
            "refilled: nothing could be written any more. Bring them back or remove them first; "
            "force=True (--force) takes their votes away until they have caught up, but leaves "
            f"writes on fewer disks and loses the store data that only {change.id!r} has"
        )

    def _may_answer(self, voter: str, after: Configuration) -> bool:
        """Return whether `voter` was heard recently, from a folder that `after` allows."""
        node = self._node
        if voter == node.host_id:
            return True
        progress = self._leadership.progress[voter]
        bound = node.clock.monotonic() - 2 * node.settings.election_max_s
        is_named = progress.folder is None or after.names(voter, progress.folder)
        return is_named and progress.connected and progress.heard_at > bound

    # --- folders ----------------------------------------------------------------------------------

    def _check_folders(self, now: float) -> None:
        """Demote a voter that has lost its folder, or assign IDs to a group that has none."""
        node = self._node
        if self._change_refusal() is not None:
            return
        if not node.configuration.group:
            self._assign_ids()
            return
        for voter in node.configuration.voters:
            progress = self._leadership.progress.get(voter)
            if (
                progress is None
                or progress.counts
                or now - progress.since < node.settings.renew_after_s
            ):
                continue
            self.change_members(Change("renew", voter), lambda _: None)
            return

    def _assign_ids(self) -> None:
        """Assign the IDs once every member has reported a folder with all that it acknowledged."""
        node = self._node
        folders = {node.host_id: node.journal.folder_id}
        for peer, progress in self._leadership.progress.items():
            if progress.match >= progress.due:
                folders[peer] = progress.folder or ""
        if all(folders.get(member.id) for member in node.configuration.members):
            group = f"{node.rng.getrandbits(64):016x}"
            self._append(node.configuration.identified(group, folders))

    def _change_refusal(self) -> str | None:
        """Return why no membership change may start now, or None (S4)."""
        node = self._node
        if node.commit_index < self._leadership.term_start:
            return "this leader has not committed an entry of its term yet; retry in a moment"
        if not node.configuration.is_voter(node.host_id):
            return "this leader has no vote and is handing over; retry with the new leader"
        if self.request is not None or self._is_changing():
            return "another membership change is not committed yet; retry when it is"
        if self._transfer.target is not None:
            return "the leadership is being transferred; retry with the new leader"
        return None

    def _is_changing(self) -> bool:
        return self._node.configuration_index > self._node.commit_index

    def _send_farewell(self, peer: str) -> None:
        """Notify a removed host once its removal is committed, and stop replicating to it."""
        node = self._node
        index, _ = self.farewells.get(peer, (None, 0.0))
        if index is not None and node.commit_index >= index:
            node.outbox.post(peer, {"type": "removed", "term": node.term, "index": index})
            self._forget_removed(peer)

    def _forget_removed(self, peer: str) -> None:
        """Stop replicating to a removed host, and discard its progress."""
        if self.farewells.pop(peer, None) is not None:
            self._leadership.untrack(peer)

    def _promote_staging(self) -> None:
        """Make voters of staging members that have caught up."""
        for member in self._node.configuration.members:
            if member.role == "staging" and self.is_caught_up(member.id):
                if self._change_refusal() is None:
                    self.change_members(Change("promote", member.id), lambda _: None)
                return

    def is_caught_up(self, peer: str) -> bool:
        """Return whether a follower answers, and is close enough to the log's end to vote."""
        node, progress = self._node, self._leadership.progress.get(peer)
        return (
            progress is not None
            and progress.mode is Mode.REPLICATE
            and self.silent_s(peer) < node.settings.election_min_s
            and node.journal.last_index - progress.match <= node.settings.staging_lag_entries_max
        )

    def silent_s(self, host_id: str) -> float:
        """Return how long a member has not answered this leader, or 0 for the leader itself."""
        progress = self._leadership.progress.get(host_id)
        return 0.0 if progress is None else self._node.clock.monotonic() - progress.heard_at

    def _leave_if_removed(self) -> None:
        """Hand over and step down if a committed configuration has taken this leader's vote."""
        node = self._node
        if node.configuration.is_voter(node.host_id) or self._is_changing():
            return
        best = max(
            node.configuration.voters, key=lambda voter: self._leadership.progress[voter].held
        )
        node.outbox.post(best, {"type": "timeout_now", "term": node.term})
        node.removed = node.host_id not in node.configuration
        node.step_down(node.term)
