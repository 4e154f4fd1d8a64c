"""The exceptions that quorate raises. Each has an `outcome` that says whether the update happened.

The main base classes are:

- `UsageError`: the call can never succeed as written.
- `Refused`: the cluster rejected the request, for example because a comparison failed. Nothing was
  applied, and a retry gets the same answer until the state changes.
- `Unavailable`: a network or disk failed, or there is no majority.
- `InvariantBroken`: a bug in quorate. The host stops itself because it cannot trust its state.
"""

from typing import Any, Literal

Outcome = Literal["not_applied", "unknown", "applied"]


class QuorateError(Exception):
    """The base class of every error that quorate raises deliberately."""

    outcome: Outcome = "not_applied"
    """Whether the update happened: `not_applied` (safe to retry), `unknown` or `applied`."""


# --- usage errors ---------------------------------------------------------------------------------


class UsageError(QuorateError, ValueError):
    """The call can never succeed as written. Nothing was changed."""


class Unsupported(UsageError):
    """A host does not know a call, a command or an option. Nothing was changed."""


class StepsChanged(UsageError):
    """The current code cannot replay a run, which is suspended until compatible code is
    deployed.
    """


class LimitExceeded(UsageError):
    """A key, value, batch, name or message exceeds its limit."""


class TooManySiblings(LimitExceeded):
    """A key has the maximum number of concurrent values that its store allows.

    Read them with `siblings`, and write one value to replace them.
    """


class TooManyCrashes(LimitExceeded):
    """Work was marked as failed because its host crashed or froze `Agent.crashes_max` times while
    running it.
    """


class WrongType(UsageError):
    """The value has another type than the call expects, such as a plain value instead of a
    counter.
    """


class Unreadable(UsageError):
    """This host cannot decode a stored value, because another release wrote it or it is damaged.

    A call that reads one value raises this error. A call that reads several returns it in place of
    the value, so that the others remain readable.

    Attributes:
        data: The stored bytes.
    """

    def __init__(self, text: str, data: bytes = b"") -> None:
        super().__init__(text)
        self.data = data


class UnknownClass(UsageError):
    """The agent's class is not registered, and cannot be loaded, on the host that should run it."""


class CircularAsk(UsageError):
    """Agents would deadlock: the called agent is waiting for the caller, directly or indirectly.

    Make the call from a `@shared` method, or use `tell`.
    """


class ForgedToken(UsageError):
    """A session token is truncated, altered, from another cluster, or of an unknown version."""


class ConfigError(UsageError):
    """A setting is unknown, has the wrong type, or contradicts another."""


class WrongDataFolder(UsageError):
    """The data folder is in use, or belongs to another host, cluster or file format version."""


# --- rejected requests ----------------------------------------------------------------------------


class Refused(QuorateError):
    """The cluster rejected the request, and did not apply it.

    If an earlier attempt of the same call may have been applied, `outcome` is `unknown`.
    """


class CompareFailed(Refused):
    """The key does not match what a conditional write expected.

    Attributes:
        present: The key's current version, or 0 if the key does not exist.
    """

    def __init__(self, text: str, present: int = 0) -> None:
        super().__init__(text)
        self.present = present


class Held(Refused):
    """Another caller holds the lock or the leadership.

    Attributes:
        holder: The current `Holder`, or None if the holder has left since.
    """

    def __init__(self, text: str, holder: Any = None) -> None:
        super().__init__(text)
        self.holder = holder


class NameTaken(Held):
    """The name is already registered, and the conflict policy was `fail`.

    Attributes:
        holder: The current registration.
    """


class SessionLost(Refused):
    """Updates that a store session wrote or read were lost with a removed host or a replaced disk.

    The call did nothing, and the session continues without those updates. `session_token` is the
    session's token without them, for callers that keep only the token."""

    session_token = b""


class Siblings(Refused):
    """The key has several concurrent values, so no single value can be returned.

    Read them with `siblings`, and write one value to replace them.

    Attributes:
        values: All the values, newest first.
    """

    def __init__(self, text: str, values: list[object] | None = None) -> None:
        super().__init__(text)
        self.values = values or []


class Cancelled(Refused):
    """The call was cancelled or timed out, and its turn was stopped and rolled back."""


class JobFailed(Refused):
    """The job was dead-lettered after its last attempt."""


class JobLost(Refused):
    """The job was cancelled or now belongs to another worker, so this worker's result is
    ignored.
    """


class Forbidden(Refused):
    """The token's role does not allow the operation."""


class NotFound(Refused):
    """The key, name, lease or member does not exist."""


class LeaseExpired(Refused):
    """The lease expired, was revoked, or never existed."""


class AgentNotFound(NotFound):
    """No agent with this name exists."""


class OwnerDead(Refused):
    """The intended owner of the agent does not exist, so the agent was not started."""


class StillHeld(Held):
    """The agent cannot be taken from its host, because that host's lease is still valid.

    Attributes:
        holder: The agent's current record.
    """


class LockLost(Refused):
    """A lock or leadership was lost, so its block was cancelled or its call was refused."""


class AgentLost(Refused):
    """An agent that was started with `link=True` died, so its owner's block was cancelled."""


class Compacted(Refused):
    """The history at the requested revision is no longer available, or the cluster was restored.
    Read the current state as a page, then watch with `after=page.cursor`.

    Attributes:
        oldest_revision: The earliest revision that can be watched.
    """

    def __init__(self, text: str, oldest_revision: int = 0) -> None:
        super().__init__(text)
        self.oldest_revision = oldest_revision


class MembershipRefused(Refused):
    """The membership change is not possible now.

    For example, another change is in progress, the member is unknown, or a learner is lagging.
    """


# --- errors of agents and runs --------------------------------------------------------------------


class AgentError(QuorateError):
    """An agent's method raised an exception, and its turn was rolled back.

    Attributes:
        type: The qualified name of the exception's class.
        text: The exception's message.
        traceback: The formatted traceback.
    """

    def __init__(self, text: str, *, type: str = "", traceback: str = "") -> None:
        super().__init__(f"{type}: {text}" if type else text)
        self.type = type
        self.text = text
        self.traceback = traceback


class RunStarted(QuorateError):
    """The call started a run that is still in progress, and the run's result is the call's result.

    Attributes:
        run: The run's ID, for `host.runs.get(error.run)`.
    """

    outcome: Outcome = "applied"

    def __init__(self, text: str, *, run: str = "") -> None:
        super().__init__(text)
        self.run = run


# --- availability errors --------------------------------------------------------------------------


class Unavailable(QuorateError):
    """The call failed because of a network or disk failure, overload, or a missing majority.

    Attributes:
        outcome: Whether the update happened.
        leader: The ID of the last known leader, as a hint for the retry, or None.
    """

    def __init__(
        self, text: str, *, outcome: Outcome = "not_applied", leader: str | None = None
    ) -> None:
        super().__init__(text)
        self.outcome = outcome
        self.leader = leader


class NotCommitted(Unavailable):
    """The request had no effect and never will. It is safe to retry.

    If an earlier attempt or part of the same call may have had an effect, `outcome` is `unknown`.
    """


class NoLeader(NotCommitted):
    """This host has known no leader for `leader_wait_s`, so the request was not applied."""


class NotLeader(NotCommitted):
    """The host that received the request is not the leader. `leader` may name the leader."""


class NoQuorum(NotCommitted):
    """This host cannot reach a majority."""


class Partitioned(NotCommitted):
    """This host cannot reach a majority, and the store or agent has `on_partition="pause"`."""


class StaleReplica(NotCommitted):
    """No reachable host has data fresh enough for the read's session or staleness bound.

    Retry, or read with `level="local"`.
    """


class Overloaded(NotCommitted):
    """The call would have waited past its deadline, or a queue or a rate limit has no room.

    Attributes:
        retry_after: Seconds to wait before retrying. None if waiting may not help.
    """

    retry_after: float | None = None

    def __init__(
        self,
        text: str,
        *,
        outcome: Outcome = "not_applied",
        leader: str | None = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(text, outcome=outcome, leader=leader)
        if retry_after is not None:
            self.retry_after = retry_after


class MailboxFull(Overloaded):
    """The agent's mailbox is full, so the message was rejected."""


class BreakerOpen(NotCommitted):
    """A circuit breaker is open, or an agent does not answer, so the call was not made.

    Attributes:
        retry_after: Seconds to wait before retrying; at most the time until the next probe.
    """

    def __init__(self, text: str, *, retry_after: float = 0.0) -> None:
        super().__init__(text)
        self.retry_after = retry_after


class Moved(NotCommitted):
    """The agent now runs on another host. The call had no effect.

    Attributes:
        host: The agent's host, as far as the previous host knows.
        epoch: The epoch of that placement.
    """

    def __init__(self, text: str, *, host: str = "", epoch: int = 0) -> None:
        super().__init__(text)
        self.host = host
        self.epoch = epoch


class Fenced(NotCommitted):
    """This activation of the agent is no longer the current one, or cannot confirm that it is.

    The operation had no effect.
    """


class ClusterAtCapacity(NotCommitted):
    """No host has capacity for the agent. The message says what each host lacks."""


class StartFailed(NotCommitted):
    """The agent failed to start, because its class, `on_start` or `on_activate` raised an error."""


class StorageFull(NotCommitted):
    """The disks that must store a write are full. Writes resume when there is space.

    Attributes:
        retry_after: Seconds to wait if the whole cluster refuses new data, or else None.
    """

    retry_after: float | None = None


class Stopped(NotCommitted):
    """The host is stopped or stopping, so the call was not started."""


class RemovedFromCluster(NoQuorum, NoLeader):
    """This host is no longer a member of the cluster, so it has no majority and no leader."""


class Timeout(NotCommitted, TimeoutError):
    """The deadline passed, and the call had no effect.

    The call was a read, or a write that was never sent or was always rejected. After a drain, an
    arrival at a barrier, or a start whose agent is still starting, `outcome` is `unknown`.
    """

    retry_after: float | None = None
    """For a rate limit, the expected seconds until enough is available. Otherwise None."""


class OutcomeUnknown(Unavailable, TimeoutError):
    """The deadline passed or the host stopped while a write was in flight.

    The write may have been applied, or may still be applied. Retry only with the same `request_id`,
    or read the state first.

    Attributes:
        request_id: The call's request ID, or "" if it had none.
    """

    def __init__(self, text: str, *, leader: str | None = None, request_id: str = "") -> None:
        super().__init__(text, outcome="unknown", leader=leader)
        self.request_id = request_id


class SessionExpired(Unavailable):
    """The Raft group dropped this host's session, because there are more than 4,096 newer ones.

    `outcome` is `unknown` if the command had already been sent.
    """


class StorageFailed(Unavailable):
    """A write or sync failed. The state of the disk is unknown, so the host stops itself."""


class CorruptStorage(Unavailable):
    """A record on disk fails its checksum or cannot be read, so the host refuses to use it."""


# --- bugs in quorate ------------------------------------------------------------------------------


class InvariantBroken(QuorateError):
    """An invariant of quorate was violated. The host that detects this stops serving requests."""

    outcome: Outcome = "unknown"
