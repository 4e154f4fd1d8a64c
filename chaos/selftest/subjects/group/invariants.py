"""Checks the Raft invariants that must hold at every moment, without changing any host."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from quorate.chaos.selftest.subjects.group.history import History
from quorate.chaos.virtual.transcript import Transcript
from quorate.core.raft.driver import RaftDriver
from quorate.core.raft.journal import Journal

MESSAGES_PER_S_MAX = 4_000
"""The limit for one link. A burst normally has a few hundred."""
OUTBOX_MESSAGES_MAX = 2_000
CACHE_SLACK_BYTES = 400_000
TURNS_PER_S_MAX = 20_000


@dataclass(slots=True)
class ReportedState:
    """The term, vote and entries that a host has reported, and must keep across a restart."""

    term: int = 0
    vote: str | None = None
    vote_term: int = 0
    acked_in: int = 0
    """The term of the leader it acknowledged to."""
    acked: tuple[int, int] = (0, 0)
    """(index, term) of the furthest entry it acknowledged in that term."""


@dataclass(slots=True)
class AppliedEntry:
    """One entry as the first host applied it."""

    term: int
    digest: bytes
    host: str


def _holds(journal: Journal, index: int, term: int) -> bool:
    return index <= journal.base_index or journal.term_at(index) == term


class RaftInvariants:
    """Reports each violation to `find`."""

    def __init__(
        self, history: History, transcript: Transcript, find: Callable[[str], None]
    ) -> None:
        self._history = history
        self._transcript = transcript
        self.find = find
        self.truth: dict[int, AppliedEntry] = {}
        self.leaders: dict[int, str] = {}
        self.promises: dict[str, ReportedState] = {}
        self.leader_changes = 0
        self.surprises: set[str] = set()
        """Hosts whose data folder was replaced without the leader knowing yet."""
        self._has_lost_a_disk = False
        self._commits: dict[str, int] = {}
        self._turns: dict[str, tuple[float, int]] = {}
        self._messages: dict[tuple[str, str], int] = {}

    # --- events ---------------------------------------------------------------------------------

    def on_applied(
        self, host: str, index: int, term: int, digest: bytes, results: list[tuple[int, int, Any]]
    ) -> None:
        """Check that all hosts have the same term and digest at an index as the first to apply
        it.
        """
        truth = self.truth.get(index)
        if truth is None:
            self.truth[index] = AppliedEntry(term, digest, host)
            for session, sequence, result in results:
                wrong = self._history.applied(index, session, sequence, result)
                if wrong is not None:
                    self.find(wrong)
        elif truth.term != term:
            self.find(
                f"entry {index} has term {truth.term} on {truth.host} and term {term} on {host}"
            )
        elif truth.digest != digest:
            self.find(f"{host} and {truth.host} differ after entry {index} of term {term}")

    def on_leader(self, host: str, leader: str | None, term: int) -> None:
        """Check that all hosts report the same leader for a term."""
        if leader is None:
            return
        known = self.leaders.setdefault(term, leader)
        if known != leader:
            self.find(f"{host} reports {leader} as leader of term {term}, but {known} leads it")
        elif leader == host:
            self.leader_changes += 1
            self._transcript.trace(host, "leads term", term)

    def on_started(self, host: str, journal: Journal) -> None:
        """Check that a restart keeps the term, the vote and every acknowledged entry."""
        self._commits[host] = 0
        promise = self.promises.setdefault(host, ReportedState())
        if journal.getCurrentTerm() < promise.term:
            self.find(f"{host} forgot term {promise.term} in a restart")
        vote, term = journal.getVotedForNodeId(), journal.getCurrentTerm()
        if term == promise.vote_term and promise.vote is not None and vote != promise.vote:
            self.find(f"{host} forgot its vote for {promise.vote} in term {term} in a restart")
        self._check_acked(host, journal, "in a restart")

    def on_kill(self, host: str, journal: Journal) -> None:
        """Stop requiring an entry that a newer leader replaced before the crash."""
        promise = self.promises.setdefault(host, ReportedState())
        if journal.getCurrentTerm() > promise.acked_in and not _holds(journal, *promise.acked):
            promise.acked = (0, 0)

    def _check_acked(self, host: str, journal: Journal, when: str) -> None:
        promise = self.promises[host]
        if not _holds(journal, *promise.acked):
            index, term = promise.acked
            self.find(
                f"{host} acknowledged entry {index} of term {term} to the leader of term "
                f"{promise.acked_in} and lost it {when}: its log is "
                f"{journal.base_index}..{journal.last_index}"
            )
            promise.acked = (0, 0)

    def on_sent(self, host: str, message: dict[str, Any], journal: Journal) -> None:
        """Check that an outgoing acknowledgement is durable, and record what the host promised."""
        promise = self.promises.setdefault(host, ReportedState())
        kind, term = message.get("type"), message.get("term")
        if kind in ("submit", "read_index", "pre_vote") or not isinstance(term, int):
            return
        promise.term = max(promise.term, term)
        if kind == "append_ack" and message.get("ok"):
            index = message["match"]
            if index > max(journal.durable_last, journal.base_index):
                self.find(
                    f"{host} acknowledged entry {index}, its disk ends at {journal.durable_last}"
                )
            at = journal.term_at(index)
            if at is not None and (term, index) > (promise.acked_in, promise.acked[0]):
                promise.acked_in, promise.acked = term, (index, at)
        elif kind == "vote_reply" and message.get("ok") and term == journal.getCurrentTerm():
            # A reply that waited for the disk may belong to an earlier term than the current vote.
            promise.vote, promise.vote_term = journal.getVotedForNodeId(), term

    def on_wiped(self, host: str) -> None:
        """Forget the promises of a host whose data folder was erased or replaced."""
        self.promises.pop(host, None)
        self.surprises.add(host)
        self._has_lost_a_disk = True

    def on_snapshot_installed(self, host: str, index: int, digest: bytes) -> None:
        """Check that an installed snapshot has the digest of its index."""
        self._transcript.note(host, "installed a snapshot at", index)
        truth = self.truth.get(index)
        if truth is not None and truth.digest != digest:
            self.find(f"the snapshot {host} installed differs after entry {index}")

    # --- polling ----------------------------------------------------------------------------------

    def check(self, now: float, host: str, driver: RaftDriver, cache_max: int) -> None:
        """Check one running host. Called periodically."""
        node, journal = driver.node, driver.journal
        outbox = len(node.outbox.queue)
        commit = node.commit_index
        if commit < self._commits.get(host, 0):
            self.find(f"{host}'s commit index went from {self._commits[host]} back to {commit}")
        self._commits[host] = commit
        if commit > journal.last_index:
            self.find(f"{host}'s commit index {commit} is beyond its log {journal.last_index}")
        if outbox > OUTBOX_MESSAGES_MAX:
            self.find(f"{outbox} messages wait in the outbox of {host}")
        cached = int(journal.statistics()["cache_bytes"])
        if cached > cache_max + CACHE_SLACK_BYTES:
            self.find(f"{host} keeps {cached} bytes of log in memory, {cache_max} at most")
        promise = self.promises.get(host)
        if promise is not None and promise.acked_in == node.term:
            self._check_acked(host, journal, "while it follows that leader")
        since, turns = self._turns.get(host, (now, driver.turns))
        if now - since >= 1.0 or host not in self._turns:
            if driver.turns - turns > TURNS_PER_S_MAX * max(1.0, now - since):
                self.find(f"{host} looped {driver.turns - turns} times in {now - since:.1f} s")
            self._turns[host] = (now, driver.turns)

    def check_leader(self, leader: RaftDriver, followers: Mapping[str, RaftDriver]) -> None:
        """Check that followers have the entries that the current leader counts on.

        A follower whose disk was replaced is exempt until the leader has heard from it.
        """
        for peer in list(self.surprises):
            known, host = leader.node.leadership.progress.get(peer), followers.get(peer)
            if known is None or (host is not None and known.match <= host.journal.last_index):
                self.surprises.discard(peer)
        for peer, progress in leader.node.leadership.progress.items():
            follower = followers.get(peer)
            if follower is None or progress.match == 0 or peer in self.surprises:
                continue
            term = leader.journal.term_at(progress.match)
            if term is not None and not _holds(follower.journal, progress.match, term):
                self.find(
                    f"{leader.host_id} leads term {leader.node.term} and counts entry "
                    f"{progress.match} of term {term} as replicated on {peer}, whose log is "
                    f"{follower.journal.base_index}..{follower.journal.last_index}"
                )

    def check_commit(self, leader: RaftDriver, drivers: Mapping[str, RaftDriver]) -> None:
        """Check that committed entries are on a majority of disks, unless a disk has been lost.

        A stopped host is assumed to have them.
        """
        node, index = leader.node, leader.node.commit_index
        if self._has_lost_a_disk or node.configuration_index > index:
            return
        without = [
            voter
            for voter in node.configuration.voters
            if voter in drivers
            and max(drivers[voter].journal.durable_last, drivers[voter].journal.base_index) < index
        ]
        if len(node.configuration.voters) - len(without) < node.configuration.quorum:
            self.find(
                f"{leader.host_id} committed entry {index}, which is not on the disks of "
                f"{' and '.join(without)}"
            )

    def count(self, pair: tuple[str, str], messages: int, elapsed_s: float) -> None:
        """Check a link's message rate, given its total count and the time since the last sample."""
        sent = messages - self._messages.get(pair, 0)
        if elapsed_s >= 1.0:
            self._messages[pair] = messages
        if sent > MESSAGES_PER_S_MAX * max(1.0, elapsed_s):
            self.find(f"a flood from {pair[0]} to {pair[1]}: {sent} messages in {elapsed_s:.1f} s")
