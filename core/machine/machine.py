"""The replicated state machine: it applies log entries to a store and returns their results.

Invariants:

- Commands change the state only through `apply`. It decodes the whole entry before changing
  anything, gives each command one result, and ends with one event record and one digest update.
- A user's mistake becomes a result. An exception from `apply` means that the host must stop, and
  the machine then refuses to apply or flush.
- The store is flushed only between entries, directly after `before_flush`. The stored state is
  therefore exactly the state at the stored applied index.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, cycle, groupby, repeat
from operator import itemgetter
from typing import Any, Final

from quorate.core.errors import InvariantBroken
from quorate.core.machine import lease_attachments, ops
from quorate.core.machine.agents.agent_rows import AgentRows
from quorate.core.machine.agents.bindings import AgentBindings
from quorate.core.machine.agents.commit import AgentCommit
from quorate.core.machine.agents.ownership import AgentDeaths, AgentLinks, AgentOwners
from quorate.core.machine.checks import CHECKS, plain_puts
from quorate.core.machine.claim_checks import ClaimChecks
from quorate.core.machine.commands import decode_batch
from quorate.core.machine.digest import NOTHING, RollingDigest
from quorate.core.machine.jobs.job_reads import JobReads
from quorate.core.machine.jobs.jobs import JobApplier
from quorate.core.machine.jobs.table import JobTable
from quorate.core.machine.jobs.timers import DueJobs
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.leases import Leases, OnGone
from quorate.core.machine.limits import EVENTS_KEEP_REVISIONS, SESSION_RESULTS_MAX
from quorate.core.machine.locks import LockTable
from quorate.core.machine.names import Names
from quorate.core.machine.reads import MachineReads
from quorate.core.machine.request_ids import RequestIds
from quorate.core.machine.results import (
    ALREADY_ACKNOWLEDGED,
    MALFORMED,
    SESSION_EXPIRED,
    SESSION_WINDOW_FULL,
    Result,
)
from quorate.core.machine.sessions import ClosedSessionResults, Session, Sessions, when_unknown
from quorate.core.machine.store import ELECTIONS, LOCKS, META, Store
from quorate.core.machine.timekeeping import Timekeeping
from quorate.core.machine.timestamped_records import TimestampedRecords
from quorate.core.machine.tombstones import Tombstones
from quorate.core.machine.txn import Transactions
from quorate.core.machine.watch_history import EventLog
from quorate.core.machine.write_batch import CLOSED, LeaseChange, WriteBatch
from quorate.core.values import codec
from quorate.core.version import COMMAND_VERSION, GUARDED_VERSION, VERSION
lazy from quorate.core.machine.shards import ShardTable  # a client builds no machine

META_KEY: Final = b"machine"
DIGESTS_KEY: Final = b"digests"
STATE_FORMAT: Final = 1
"""Until `GUARDED_VERSION`. From then on, the format of the state is its command version."""
TOGETHER_COMMANDS_MIN: Final = 8
"""Fewer puts than this are applied one by one, because the fast path has a fixed cost."""

Applied = list[tuple[int, int, Any]]
"""[(session, sequence, result), ...] in the order of application"""


class Machine(MachineReads):
    """One host's copy of the replicated state.

    `events_keep_revisions` is how many revisions of history this host keeps for watches.
    """

    def __init__(self, store: Store, *, events_keep_revisions: int = EVENTS_KEEP_REVISIONS) -> None:
        self._events_keep_revisions = events_keep_revisions
        self.reload(store)

    # --- starting ---------------------------------------------------------------------------------

    def reload(self, store: Store | None = None) -> None:
        """Load the state from the store, at startup and after a snapshot is installed.

        Raises `InvariantBroken` for an unknown state format.
        """
        if store is not None:
            self._store = store
        data = self._store.get(META, META_KEY)
        meta: dict[str, Any] = {} if data is None else codec.loads(data)
        formats = (STATE_FORMAT, *range(GUARDED_VERSION, COMMAND_VERSION + 1))
        if meta.get("format", STATE_FORMAT) not in formats:
            raise InvariantBroken(
                f"the stored state has format {meta['format']}, which quorate {VERSION} does not "
                "know: open it with the release that wrote it"
            )
        self.applied_index: int = meta.get("applied_index", 0)
        self.applied_term: int = meta.get("applied_term", 0)
        self._applying = False
        self._saved_index = self.applied_index
        self._malformed_batches = 0
        self._build(meta)

    def _build(self, meta: dict[str, Any]) -> None:
        """Create the components, which all share one `WriteBatch`."""
        store = self._store
        fx = self._fx = self.effects = WriteBatch(store, meta.get("revision", 0))
        hung = self._attachments = Attachments(fx)
        self._kv = KvSpace(fx, hung, meta.get("keys", 0), lambda: self.command_version)
        self._kv.large.count = meta.get("large_values", 0)
        self._names = Names(fx, hung, meta.get("names", 0))
        locks = meta.get("locks", 0)
        self._locks = LockTable(fx, hung, LOCKS, "lock", lease_attachments.LOCK, locks)
        elections = meta.get("elections", 0)
        self._elections = LockTable(
            fx, hung, ELECTIONS, "election", lease_attachments.ELECTION, elections
        )
        self._build_agents(meta)
        on_gone: dict[int, OnGone] = {
            lease_attachments.KEY: self._kv.on_lease_gone,
            lease_attachments.LOCK: self._locks.on_lease_gone,
            lease_attachments.ELECTION: self._elections.on_lease_gone,
            lease_attachments.NAME: self._names.on_lease_gone,
            lease_attachments.AGENT_OWNER: self._agent_deaths.on_lease_gone,
        }
        on_key_expired = partial(self._kv.on_lease_gone, has_expired=True)
        self._leases = Leases(fx, hung, on_gone, on_key_expired, meta.get("leases", 0))
        self._sessions = Sessions(store, meta.get("use_ordinal", 0), meta.get("horizon", 0))
        self._events = EventLog(store, fx.revision, self._events_keep_revisions, meta)
        self._digest = RollingDigest(
            meta.get("digest", NOTHING), store.get(META, DIGESTS_KEY) or b""
        )
        self._request_ids = RequestIds(fx, meta.get("requests", ()), lambda: self.command_version)
        self._time = Timekeeping(
            fx, self._kv, self._request_ids, meta.get("time", ()), meta.get("log_version", 0)
        )
        table = self._job_table = JobTable(fx, store, self._kv, lambda: self.command_version)
        self._due_jobs = DueJobs(fx, table, lambda: self._time.record.ms)
        self._jobs = JobApplier(fx, table, self._due_jobs, self._kv)
        self.jobs = JobReads(store, table)
        self._fences = ClaimChecks(fx, self._locks, self._elections, self._repeat)
        self._handlers = self._handler_table()
        self._refusals = dict.fromkeys(self._handlers, self._fences.refuse)
        self._request_ids.handlers = self._kv.large.handlers = self._handlers

    def _build_agents(self, meta: dict[str, Any]) -> None:
        fx, hung = self._fx, self._attachments
        rows = self._agent_rows = AgentRows(
            fx, meta.get("agents", 0), meta.get("agent_downs", 0), meta.get("agents_dying", 0)
        )
        owners = self._agent_owners = AgentOwners(fx, hung, rows)
        self.tombstones = Tombstones(fx, self._kv, lambda: self.command_version)
        self._stamped = TimestampedRecords(fx, self._kv, self.tombstones)
        deaths = self._agent_deaths = AgentDeaths(fx, rows, owners, self._stamped.on_agent_stopped)
        self._agent_links = AgentLinks(fx, rows, deaths)
        self._agents = AgentBindings(fx, hung, rows, owners, deaths)
        self._agent_commit = AgentCommit(fx, hung, rows, self._stamped, self.large_value)

    def _handler_table(self) -> dict[int, Callable[[list[Any]], Result]]:
        return {
            ops.OPEN_SESSION: self._reopen_session,
            ops.CLOSE_SESSION: self._close_session,
            ops.PUT: self._kv.put,
            ops.DELETE: self._kv.delete,
            ops.DELETE_PREFIX: self._kv.delete_prefix,
            ops.COMPARE_AND_SET: self._kv.compare_and_set,
            ops.INCREMENT: self._kv.increment,
            ops.EXTEND: self._kv.extend,
            ops.PUT_STAMPED: self._stamped.put,
            ops.COLLECT_TOMBSTONES: self.tombstones.collect,
            ops.TXN: self._jobs.guarding(
                Transactions(
                    self._fx, self._kv, lambda: self.command_version, self._fences.holds
                ).run
            ),
            ops.LEASE_GRANT: self._leases.grant,
            ops.LEASE_REVOKE: self._leases.revoke,
            ops.LEASE_EXPIRE: self._leases.expire,
            ops.LOCK_ACQUIRE: self._locks.acquire,
            ops.LOCK_RELEASE: self._locks.release,
            ops.ELECTION_CAMPAIGN: self._elections.acquire,
            ops.ELECTION_RESIGN: self._elections.release,
            ops.ELECTION_PROCLAIM: self._elections.proclaim,
            ops.SHARDS_EXCHANGE: ShardTable(self._fx, self._attachments, self._elections).exchange,
            ops.NAME_REGISTER: self._names.register,
            ops.NAME_UNREGISTER: self._names.unregister,
            ops.NAME_UPDATE_META: self._names.update_meta,
            ops.AGENT_START: self._agents.start,
            ops.AGENT_BIND: self._agents.bind,
            ops.AGENT_STOP: self._agent_deaths.stop,
            ops.AGENT_UPDATE: self._agents.update,
            ops.AGENT_COMMIT: self._agent_commit.commit,
            ops.AGENT_OWN: self._agent_owners.own,
            ops.AGENT_LINK: self._agent_links.link,
            ops.AGENT_MONITOR: self._agent_links.monitor,
            ops.AGENT_SWEEP: self._agent_deaths.sweep,
            ops.ONCE: self._request_ids.once,
            ops.TURN_REQUESTS: self._request_ids.turn,
            ops.FORGET_REQUESTS: self._request_ids.forget,
            ops.TICK: self._tick,
            ops.PUT_CHUNK: self._kv.large.put_chunk,
            ops.WITH_UPLOADS: self._kv.large.with_uploads,
            ops.JOBS_PUT: self._jobs.put,
            ops.JOBS_DELIVER: self._jobs.deliver,
            ops.JOBS_EXCHANGE: self._jobs.exchange,
            ops.JOB_RETRY: self._jobs.retry,
            ops.JOB_CANCEL: self._jobs.cancel,
            ops.JOBS_RULES: self._jobs.set_rules,
            ops.JOBS_PURGE: self._jobs.purge,
            ops.JOBS_SWEEP: self._due_jobs.sweep,
            ops.JOBS_EXPIRE: self._due_jobs.expire_takes,
        }

    # --- applying ---------------------------------------------------------------------------------

    def apply(self, index: int, term: int, batches: list[bytes]) -> Applied:
        """Apply one committed entry, and return the results of its commands.

        Raises `UnsupportedCommand` for an entry from a newer release, or `InvariantBroken` for an
        entry out of order. Nothing is changed in either case, and the host must stop.
        """
        if index != self.applied_index + 1 and (self.applied_index or index < 1):
            raise InvariantBroken(
                f"entry {index} was handed to the machine after entry {self.applied_index}"
            )
        if self._applying:
            raise InvariantBroken(f"the machine failed inside entry {self.applied_index + 1}")
        decoded = [*map(decode_batch, batches)]
        self._applying = True
        fx = self._fx
        fx.begin(index, term)
        applied: Applied = []
        for batch in decoded:
            if batch is None:
                self._malformed_batches += 1
            elif batch[3]:
                self._apply_fenced(*batch, applied)
            else:
                self._apply_batch(batch[0], batch[1], batch[2], applied)
        self._close_entry(index, term, applied)
        self._applying = False
        return applied

    def _apply_fenced(
        self,
        session_id: int,
        ack_low: int,
        commands: list[list[Any]],
        fences: Sequence[bytes],
        applied: Applied,
    ) -> None:
        """Apply a batch with fences. No fenced command ends a claim, so one check covers a run."""
        if self._fences.all_hold(fences):
            self._apply_batch(session_id, ack_low, commands, applied)
            return
        for fence, run in groupby(zip(cycle(fences), commands), itemgetter(0)):
            is_refused, some = not self._fences.holds(fence), [command for _, command in run]
            self._apply_batch(session_id, ack_low, some, applied, is_refused=is_refused)

    def holds_claims(self, fence: bytes) -> bool:
        """Return whether all claims of a fence are held."""
        return self._fences.holds_now(fence)

    def _repeat(self, command: list[Any]) -> Result | None:
        """Return the result of a `ONCE` whose request is known, which changes nothing."""
        is_known = self._request_ids.find(command[2]) is not None
        return self._handlers[ops.ONCE](command) if is_known else None

    def _apply_batch(
        self,
        session_id: int,
        ack_low: int,
        commands: list[list[Any]],
        applied: Applied,
        *,
        is_refused: bool = False,
    ) -> None:
        session = self._sessions.use(session_id, ack_low)
        self._fx.session = session_id
        if session is None:
            session, refused, commands = when_unknown(
                commands, lambda command: self._open_session(session_id, command)
            )
            applied += [(session_id, sequence, result) for sequence, result in refused]
            if session is None:
                return
        is_many = len(commands) >= TOGETHER_COMMANDS_MIN
        if is_many and not is_refused and self._put_together(session, commands, applied):
            return
        results = session.results
        low = session.ack_low
        roomy = len(results) + len(commands) < SESSION_RESULTS_MAX and not session.carried
        fx = self._fx
        checks = CHECKS
        handlers = self._refusals if is_refused else self._handlers
        for command in commands:
            sequence = command[0]
            result = results.get(sequence)
            if result is None:
                if sequence < low:
                    result = ALREADY_ACKNOWLEDGED
                elif roomy or not session.is_full():
                    op = command[1]
                    try:
                        checks[op](command)
                    except ValueError, TypeError:
                        result = MALFORMED
                    else:
                        result = handlers[op](command)
                    if fx.carried_bytes:
                        results = self._after_unusual(session, sequence)
                        roomy = False
                    results[sequence] = result
                else:
                    result, results = self._refuse_for_room(session, sequence)
            applied.append((session_id, sequence, result))

    def _put_together(self, session: Session, commands: list[list[Any]], applied: Applied) -> bool:
        """The fast path for plain puts. For other batches, change nothing and return False."""
        first, op, count = commands[0][0], commands[0][1], len(commands)
        if op not in (ops.PUT, ops.PUT_STAMPED) or not plain_puts(commands, op):
            return False
        if not self._sessions.are_new(session.id, first, first + count, count):
            return False
        put_many = self._kv.put_many if op == ops.PUT else self._stamped.put_many
        answers, sequences = put_many(commands), range(first, first + count)
        if answers is None:
            return False
        session.results.update(zip(sequences, answers, strict=True))
        applied += zip(repeat(session.id), sequences, answers, strict=False)
        return True

    def _after_unusual(self, session: Session, sequence: int) -> dict[int, Result]:
        """Handle a result that carries values or closed the session.

        Returns the mapping in which to store results from now on.
        """
        fx = self._fx
        carried_bytes, fx.carried_bytes = fx.carried_bytes, 0
        if carried_bytes == CLOSED:
            return ClosedSessionResults()
        session.carry(sequence, carried_bytes)
        return session.results

    def _refuse_for_room(self, session: Session, sequence: int) -> tuple[Result, dict[int, Result]]:
        """Reject a command because the session's window is full, and store that as its result.

        A client that keeps sending loses its session.
        """
        if len(session.results) < 2 * SESSION_RESULTS_MAX:
            session.results[sequence] = SESSION_WINDOW_FULL
            return SESSION_WINDOW_FULL, session.results
        self._sessions.close(session.id)
        return SESSION_EXPIRED, ClosedSessionResults()

    def _close_entry(self, index: int, term: int, applied: Applied) -> None:
        fx = self._fx
        parts = fx.parts
        if fx.events:
            parts.append(codec.dumps(fx.events))
            self._events.append(fx.events, parts[-1], fx.revision, fx.stamped)
        else:
            self._events.advance(fx.revision)
        if len(applied) == 1:
            result = applied[0][2]
            parts += (bytes((len(result),)), codec.dumps(result))
        elif applied:
            results = [result for _, _, result in applied]  # flat: nested lists encode half as fast
            parts.append(bytes(map(len, results)))
            parts.append(codec.dumps(list(chain.from_iterable(results))))
        self._digest.update(index, term, parts, self._time.log_version)
        self.applied_index = index
        self.applied_term = term

    def fit_events(self, room_bytes: float) -> None:
        """Limit the history on this host only. The digest does not cover its length."""
        self._events.fit(room_bytes)

    def skip_revisions(self, trusted: int, revision: int) -> None:
        """Raise the revision to `revision`; watches cannot resume between `trusted` and there.

        This is not a replicated command. Only restore and recovery call it, on the state from
        which every member of a new group starts, and they apply one more entry before saving.
        """
        if not trusted <= self._fx.revision < revision:
            raise InvariantBroken(f"revision {self._fx.revision} cannot skip to {revision}")
        self._fx.revision = revision
        self._events.skip(trusted, revision)

    def _tick(self, command: list[Any]) -> Result:
        """Apply a tick. The one that reaches `GUARDED_VERSION` also repairs an earlier rollback.

        Release c28c9a2 opened states of later command versions. It dropped their version and their
        count of large values, and stored jobs where they were no longer read.
        """
        before = self._time.log_version
        result = self._time.tick(command)
        if not before < GUARDED_VERSION <= self._time.log_version:
            return result
        self._kv.large.recount()
        self._job_table.adopt_old_jobs()
        # If only some hosts were rolled back, their version differs, and so will their digest.
        return [*result, before]

    # --- sessions as commands ---------------------------------------------------------------------

    def _open_session(self, session_id: int, command: list[Any]) -> Session | None:
        """Open an unknown session if the command is a valid opening, or else return None."""
        if command[1] != ops.OPEN_SESSION:
            return None
        try:
            CHECKS[ops.OPEN_SESSION](command)
        except ValueError, TypeError:
            return None
        return self._sessions.open(session_id, command[2], self._fx.index)

    def _reopen_session(self, command: list[Any]) -> Result:
        """Return `[revision, session]`. The session already exists, so this only confirms it."""
        return [self._fx.revision, self._fx.session]

    def _close_session(self, command: list[Any]) -> Result:
        """Return `[revision, session]`. Later copies of this command find no session."""
        self._sessions.close(self._fx.session)
        self._fx.carried_bytes = CLOSED
        return [self._fx.revision, self._fx.session]

    # --- saving -----------------------------------------------------------------------------------

    def before_flush(self) -> None:
        """Write the in-memory state to the store. Call this between entries, just before each
        flush.

        Raises `InvariantBroken` if an entry failed partway, because the store must then not be
        flushed.
        """
        if self._applying:
            raise InvariantBroken(f"the machine failed inside entry {self.applied_index + 1}")
        if self._saved_index == self.applied_index:
            return
        self._sessions.save()
        self._events.save()
        self._job_table.save()
        version = self.command_version
        meta = {
            "format": version if version >= GUARDED_VERSION else STATE_FORMAT,
            "command_version": version,
            "applied_index": self.applied_index,
            "applied_term": self.applied_term,
            "revision": self._fx.revision,
            "digest": self._digest.value,
            "keys": self._kv.count,
            "large_values": self._kv.large.count,
            "names": self._names.count,
            "locks": self._locks.count,
            "elections": self._elections.count,
            "leases": self._leases.count,
            "agents": self._agent_rows.count,
            "agent_downs": self._agent_rows.downs,
            "agents_dying": self._agent_rows.dying,
            "requests": self._request_ids.meta(),
            "time": list(self._time.record),
            "log_version": self._time.log_version,
            "use_ordinal": self._sessions.use_ordinal,
            "horizon": self._sessions.horizon,
            **self._events.meta(),
        }
        self._store.put(META, META_KEY, codec.dumps(meta))
        self._store.put(META, DIGESTS_KEY, self._digest.encode())
        self._saved_index = self.applied_index

    @property
    def lease_changes(self) -> list[LeaseChange]:
        """What the last applied entry did to leases, for the leader's `LeaseClock.on_changes`."""
        return self._fx.lease_changes

    @property
    def entry_events(self) -> list[Any]:
        """The flattened events of the last applied entry. See `write_batch.py`."""
        return self._fx.events
