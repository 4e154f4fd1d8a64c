"""The state that all parts of a Raft node read, kept in PySyncObj's `SyncObj` ("the base").

The base holds the role, term, vote, leader, commit and applied index, members and command queue.
This module gives it quorate's journal, outbox, clock and random generator, and has no Raft rules.
"""

# The base is untyped, and its private fields are reached by their mangled names only here.
# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
import random
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from quorate.core.errors import InvariantBroken
from quorate.core.raft.config import RaftConfig
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration
from quorate.core.raft.outbox import Outbox
from quorate.core.raft.pysyncobj_pin import FAIL_REASON, Node, SyncObj, SyncObjConf
from quorate.core.raft.reject_reasons import FROM_FAIL_REASON, Refusal
from quorate.core.system.clock import Clock

FOLLOWER, CANDIDATE, LEADER = 0, 1, 2
ROLE_NAMES = {FOLLOWER: "follower", CANDIDATE: "candidate", LEADER: "leader"}

_Waiting = tuple[bytes, Callable[[object, int], None]]
"""A command batch, and the callback for its refusal."""


def _alias(name: str) -> Any:
    """Return a property by which `SyncObj` reaches an attribute of the node as its own field."""
    return property(attrgetter(name), lambda self, value: setattr(self, name, value))


class NodeState(SyncObj, ABC):
    """The variables of the Raft paper's figure 2 that a member has in every role."""

    # The base's constructor reads every attribute before it sets these.
    role: int = FOLLOWER
    term: int = 0
    commit_index: int = 0
    applied_index: int = 0
    vote: str | None = None
    leader: str | None = None
    """The ID of the leader known to this host."""
    election_deadline: float = 0.0

    _SyncObj__raftState = _alias("role")
    _SyncObj__raftCurrentTerm = _alias("term")
    _SyncObj__votedForNodeId = _alias("vote")
    _SyncObj__raftCommitIndex = _alias("commit_index")
    _SyncObj__raftLastApplied = _alias("applied_index")
    _SyncObj__raftElectionDeadline = _alias("election_deadline")

    @property
    def _SyncObj__raftLeader(self) -> Node | None:
        return None if self.leader is None else Node(self.leader)

    @_SyncObj__raftLeader.setter
    def _SyncObj__raftLeader(self, node: Node | None) -> None:
        self.leader = None if node is None else node.id

    def __init__(
        self,
        *,
        host_id: str,
        journal: Journal,
        config: RaftConfig,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self.host_id = host_id
        self.settings = config
        self.journal = journal
        self.outbox = Outbox(journal)
        self.connected_peers: set[str] = set()
        self.learners: set[str] = set()
        """The members that are not about to become voters."""
        self.clock = clock
        self.rng = rng
        self.storage_full = False
        self.removed = False
        self.on_configuration: Callable[[Configuration], None] = lambda _: None
        self.on_notice: Callable[[str], None] = lambda _: None
        index, configuration = journal.configuration_at(journal.last_index)
        self.configuration_index, self.configuration = index, configuration
        super().__init__(
            Node(host_id),
            [Node(voter) for voter in configuration.voters if voter != host_id],
            self._base_settings(config),
            transport=self.outbox,
        )
        self._waiting: deque[_Waiting] = self.__dict__["_SyncObj__commandsQueue"]._FastQueue__queue
        """The base's bounded queue of command batches. Only one thread uses it."""
        self._SyncObj__raftLog = journal
        self.term = journal.getCurrentTerm()
        self.vote = journal.getVotedForNodeId()
        self.commit_index = journal.getRaftCommitIndex()
        self.applied_index = journal.base_index
        self._set_configuration(index, configuration)
        self.reset_election_timer()
        if configuration.voters == (host_id,):  # there is no leader to wait for
            self.election_deadline = clock.monotonic()

    @staticmethod
    def _base_settings(config: RaftConfig) -> SyncObjConf:
        return SyncObjConf(
            autoTick=False,
            useFork=False,
            appendEntriesUseBatch=True,
            dynamicMembershipChange=False,
            pollerType="select",
            raftMinTimeout=config.election_min_s,
            raftMaxTimeout=config.election_max_s,
            appendEntriesPeriod=config.heartbeat_s,
            connectionTimeout=config.election_max_s,
            leaderFallbackTimeout=config.election_max_s,
            commandsQueueSize=config.queue_batches_max,
            commandsWaitLeader=False,
        )

    # --- what a part may ask of `RaftNode`, which notifies the other parts ------------------------

    @abstractmethod
    def step_down(self, term: int) -> None: ...
    @abstractmethod
    def follow(self, leader: str, term: int) -> None: ...
    @abstractmethod
    def forget_leader(self) -> None: ...
    @abstractmethod
    def become_candidate(self) -> None: ...
    @abstractmethod
    def become_leader(self) -> None: ...
    @abstractmethod
    def adopt(self, index: int, configuration: Configuration) -> None: ...
    @abstractmethod
    def on_follower_answered(self, peer: str, now: float) -> None: ...
    @abstractmethod
    def on_committed(self) -> None: ...

    # --- roles ------------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return self.role == LEADER

    @property
    def is_voter(self) -> bool:
        """Whether this host is a voter, and has the data folder that the configuration names."""
        return (
            self.configuration.is_voter(self.host_id)
            and self.configuration.names(self.host_id, self.journal.folder_id)
            and not self.removed
        )

    def is_majority(self, voters: set[str]) -> bool:
        return len(voters.intersection(self.configuration.voters)) >= self.configuration.quorum

    def unanimity_suffices(self) -> bool:
        """Return whether all voters together know every term, even if some folders are in doubt.

        A voter whose removal is not committed may be the only one that remembers a later leader.
        The last voter is an exception, because one of two cannot have been elected without it.
        """
        is_committed = self.configuration_index <= self.commit_index
        return is_committed or len(self.configuration.voters) == 1 or not self._may_have_shrunk()

    def _may_have_shrunk(self) -> bool:
        """Return whether the last change removed a voter, or the earlier voters are unknown."""
        _, before = self.journal.configuration_at(self.configuration_index - 1)
        return not before.voters or not set(before.voters).issubset(self.configuration.voters)

    # --- helpers ----------------------------------------------------------------------------------

    def election_timeout(self) -> float:
        low, high = self.settings.election_min_s, self.settings.election_max_s
        return low + (high - low) * self.rng.random()

    def reset_election_timer(self) -> None:
        self.election_deadline = self.clock.monotonic() + self.election_timeout()

    def _SyncObj__generateRaftTimeout(self) -> float:
        """Replaced: the base uses the global random generator, which a simulation cannot replay."""
        return self.election_timeout()

    def set_term(self, term: int, vote: str | None) -> None:
        self._SyncObj__setCurrentTerm(term, vote)  # pyright: ignore[reportAttributeAccessIssue]

    def _set_role(self, role: int) -> None:
        self._SyncObj__setState(role)  # pyright: ignore[reportAttributeAccessIssue]

    def _begin_own_term(self) -> None:
        """Take the leader's role, and append the no-op entry of the new term."""
        self._SyncObj__onBecomeLeader()  # pyright: ignore[reportAttributeAccessIssue]

    def _SyncObj__sendAppendEntries(self) -> None:
        """Replaced: the base sends during its transitions, but here only the driver sends."""

    def broken(self, text: str) -> InvariantBroken:
        return InvariantBroken(
            f"{text} (host {self.host_id}, term {self.term}, "
            f"log {self.journal.base_index}..{self.journal.last_index}, "
            f"commit {self.commit_index}, applied {self.applied_index})"
        )

    def _set_configuration(self, index: int, configuration: Configuration) -> None:
        """Make `configuration`, from log position `index`, the active one."""
        self.configuration_index, self.configuration = index, configuration
        self.learners = {member.id for member in configuration.members if member.role == "learner"}
        others = set(configuration.voters) - {self.host_id}
        self._SyncObj__otherNodes = {Node(peer) for peer in others}
        self._SyncObj__readonlyNodes = {
            Node(peer) for peer in configuration.learners if peer != self.host_id
        }
        if self.host_id in configuration:
            self.removed = False
        self.on_configuration(configuration)

    # --- commands that wait to be appended --------------------------------------------------------

    def _enqueue(self, batch: bytes, on_refused: Callable[[Refusal], None]) -> None:
        """Add a command batch to the base's bounded queue, or refuse it."""

        def refused(_: object, reason: int) -> None:
            on_refused(FROM_FAIL_REASON[reason])

        self._applyCommand(batch, refused)

    def _take_batches(self, bytes_max: int) -> list[bytes]:
        """Dequeue about `bytes_max` bytes of batches, oldest first. One batch always fits."""
        batches: list[bytes] = []
        size = 0
        while size < bytes_max and self._waiting:
            batches.append(self._waiting.popleft()[0])
            size += len(batches[-1])
        return batches

    def _refuse_waiting(self, reason: int = FAIL_REASON.NOT_LEADER) -> None:
        while self._waiting:
            self._waiting.popleft()[1](None, reason)
