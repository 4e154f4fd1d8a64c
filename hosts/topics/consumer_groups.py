"""One host's part in a consumer group: it takes messages for all its members at once.

Invariants: one transaction hands a message out, advances the group and leaves a claim under the
session lease of the host. The claim is deleted when the message is done or dead-lettered, so every
message is processed at least once and none waits for one that fails. The notice that messages were
dropped is a claim too, so it is not lost with a consumer. A message that waits for a retry has a
copy, so that it outlives the topic's retention.

Processes with idle members wait in a line, and only its head claims. The line only saves commands:
claims are safe without it, and a head that does not react is passed over.
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final, NamedTuple

from quorate.core.coordination.leases import Lease
from quorate.core.errors import UsageError
from quorate.core.group.watch import AFTER_CATCH_UP
from quorate.core.machine.commands import Command
from quorate.core.machine.patterns import Pattern
from quorate.core.telemetry.error_logging import Cause
from quorate.core.values import codec
from quorate.hosts.agents.model.crashes import has_survived
from quorate.hosts.topics import attempts, dead_letters, rows
from quorate.hosts.topics.attempts import HOST_LOST, Claim, FailedAttempt
from quorate.hosts.topics.background import ROUND_BYTES, BackgroundWork
from quorate.hosts.topics.consumers import ALONE_S, BATCH_MESSAGES_MAX, Consumers, Process, Taken
from quorate.hosts.topics.group_index import GroupIndex
from quorate.hosts.topics.message_index import Log, Logs, Waiter
from quorate.hosts.topics.rows import Row
from quorate.hosts.workers.crash_gate import TIMER_SLACK_S
from quorate.hosts.workers.departure import Phase
from quorate.hosts.workers.doubt_records import DOUBTS

ROUND_WRITES: Final = 56
"""A transaction has about this many writes for claims, and as many for finished messages."""
COPIED_MESSAGES_MAX: Final = 1000
"""A group with more unfinished messages than this makes no further copies for retries."""
BATCH_BYTES: Final = 1 << 20
"""A round that has taken this much prefetches no more."""
TURN_S: Final = 0.2
"""How long a process leaves a message to each process that is before it in the line."""
COMPARED_GROUPS_MAX: Final = 500
"""A new name is compared with this many groups, because old ones have no `PATTERN` row."""
PASSED_OVER_ROWS_MAX: Final = 8
"""The number of other processes that one transaction removes from the line."""


class GroupContext(NamedTuple):
    """What consumer groups need of their host."""

    background: BackgroundWork
    logs: Logs
    session: Callable[[], Awaitable[Lease]]
    give_up: Callable[[Row, str, Cause], None]
    """Reports that a message was dead-lettered, and why."""
    process: Process
    shares: dict[tuple[str, str], GroupConsumer]
    """The shares that the host notifies of changes, by `GroupConsumer.key`."""


class Round:
    """One transaction, and what follows if it commits."""

    def __init__(self) -> None:
        self.may_copy = True
        self.copied_bytes = self.taken_bytes = 0
        self.compares: list[Command] = []
        self.writes: list[Command] = []
        self.otherwise: list[Command] = []
        """What is written instead if another process was first."""
        self.taken: list[Taken] = []
        self.dead: list[tuple[Row, str, Cause]] = []
        self.is_closed = False
        """Nothing more is handed out, because of a suspect, or to keep the order."""

    @property
    def is_full(self) -> bool:
        return len(self.writes) >= ROUND_WRITES or self.copied_bytes >= ROUND_BYTES // 8


class GroupConsumer(Consumers):
    """This host's part in one consumer group."""

    def __init__(self, host: GroupContext, topic: str, name: str, pattern: str) -> None:
        super().__init__(host.process, topic, name, pattern)
        self._host = host
        self.background = host.background
        self._group = host.background.group
        self._machine = self._group.machine
        self._pattern = Pattern(pattern)
        self.key = (topic, rows.id_of(name, pattern))
        self._key = rows.key_of(rows.GROUP, self._id)
        self._missed_key = rows.key_of(rows.MISSED, self._id)
        self._waiter: Waiter | None = None
        self._passed = 0
        """No message up to this position is still to be handed out for the first time."""
        self._loose: set[int] = set()
        """The positions whose claims may be this process's although no member holds them."""
        self._loose_of: tuple[GroupIndex, int] | None = None
        """The index and the lease for which `_loose` is complete."""
        self._is_deferring = False
        """Whether a message is available, but another process has the turn."""

    @property
    def is_stopped(self) -> bool:
        return self.background.stopped

    @property
    def is_leaving(self) -> bool:
        return self.background.context.departure.phase >= Phase.FINISHING_WORK

    def check(self) -> None:
        self.background.check()

    def check_soon(self) -> None:
        self._is_settled = False
        self._host.shares[self.key] = self
        self.background.soon(self._consume, self._topic, self._name)

    def check_within(self, seconds: float) -> None:
        self.background.within(seconds + TIMER_SLACK_S, self._consume, self._topic, self._name)

    def on_released(self, position: int) -> None:
        self._loose.add(position)
        self.check_soon()

    def on_row(self, kind: str, number: int, index: GroupIndex | None) -> None:
        """Start a round if a row of the group concerns this process. See `GroupIndex.on_row`."""
        if index is None:
            self.check_soon()
        elif kind == rows.IDLE:
            is_next = next(iter(index.line), self._lease) == self._lease
            blocks_others = not self.asking and self._lease in index.line and len(index.line) > 1
            if is_next and (self._is_deferring or blocks_others):
                self.check_soon()
        elif kind == rows.CLAIM and (claim := index.claims.get(number)):
            is_free = not claim.lease or claim.lease in index.lost
            if claim.lease and claim.lease == self._lease:
                self.on_released(number)  # the member that asked for it may have gone
            elif is_free and self.asking:
                self.check_soon()

    def on_forgotten(self) -> None:
        self._stop_waiting()
        self._passed = 0
        self.end_batch()

    def _stop_waiting(self) -> None:
        if self._waiter is not None:
            self._passed = max(self._passed, self._waiter.end())
            self._waiter = None

    def _claim_key(self, position: int) -> str:
        return rows.key_of(rows.CLAIM, self.claim_of(position))

    def _at(self, position: int) -> Command:
        return rows.put(self._key, [self._name, self._pattern.text, position])

    async def _consume(self, *_names: str) -> None:
        """Commit what the members report, and take messages for those that wait."""
        self._stop_waiting()
        if self._batch_timer is not None:
            return None
        if not self.is_leaving:
            self._lease = await self._find_lease()
            await self._group.refresh_time(None)  # a backoff starts from the present
        log, index = await self._host.logs.with_group(*self.key)
        group_row = rows.get(self._machine, self._key)
        if group_row is None and (self.asking or self.first is not None):
            try:
                await self._create(log)
            except UsageError as error:
                self.first = None
                self.refuse(error)
            return self.check_soon()
        self.first = None
        self._is_deferring = False
        plan = Round()
        self._plan_releases(index, plan)
        finished, ends = self._plan_ends()
        if group_row is not None:
            self._plan_turn(log, index, group_row, plan, is_writing=bool(ends or plan.writes))
        if plan.writes or finished:
            self._is_settled = False  # a timer may have started this round
            if await self._commit(plan, ends):
                self._hand_out(plan)
            for position in finished:
                del self.finished[position]
            if plan.dead and self._topic == rows.OWN_TOPIC:  # it cannot refuse publishes
                owner = f"group {self._name!r} of topic {self._topic!r}"
                await dead_letters.trim(self.background, self._id, index, owner)
            return self.check_soon()
        self._is_settled = True
        self.notification.notify()
        if group_row is None and not (self.asking or self.working or self.held):
            self._retire()
        elif self._has_room(plan) and not self._is_deferring:
            if self._passed < log.last:
                self.check_soon()
            else:
                self._waiter = Waiter(log, self._pattern, self.check_soon)
        return None

    def _retire(self) -> None:
        """Stop following a deleted group. `check_soon` starts again."""
        self._passed = 0
        if self._host.shares.get(self.key) is self:  # a delegated share is never listed
            del self._host.shares[self.key]

    async def _find_lease(self) -> int:
        return (await self._host.session()).id

    async def _commit(self, plan: Round, ends: list[Command]) -> bool:
        return await self.background.write(plan.compares, plan.writes + ends, plan.otherwise + ends)

    async def _create(self, log: Log) -> None:
        if self.first == AFTER_CATCH_UP:
            self.first = rows.behind(await self._group.wait_caught_up())
        first = log.last if self.first is None else self.first
        restart_key = rows.key_of(rows.RESTART, self._id)
        if restart := rows.get(self._machine, restart_key):
            first = restart[1]  # other members may have been busy since the topic was deleted
        floor = rows.still(rows.key_of(rows.FLOOR, self._topic), log.floor or None)
        newest = rows.put(rows.key_of(rows.NEWEST_GROUP, self._topic), self.background.unique())
        missed = rows.put(self._missed_key, log.floor if first < log.floor else 0)
        latest_key = rows.key_of(rows.PATTERN, self._topic, rows.id_of(self._name))
        latest = rows.get(self._machine, latest_key)
        if not restart:  # its namesakes were deleted with it, and come back too
            self._refuse_other_pattern(latest)
        unchanged = rows.still(restart_key, restart), rows.still(latest_key, latest), floor
        named = rows.put(latest_key, [self._name, self._pattern.text])
        writes = [self._at(first), rows.delete(restart_key), newest, missed, named]
        if first < log.floor:
            writes.append(rows.put(rows.key_of(self._missed_key, rows.PROTECTED), True))
        await self.background.write([rows.still(self._key, None), *unchanged], writes)

    def _refuse_other_pattern(self, latest: list[str] | None) -> None:
        """Raise `UsageError` if a group has this name. `latest` is its `PATTERN` row."""
        prefix = rows.key_of(rows.GROUP, self._topic, "")
        if latest:
            prefix += rows.id_of(*latest)
        for record in self._machine.kv_range(
            prefix=prefix, ns=rows.NAMESPACE, limit=COMPARED_GROUPS_MAX
        ):
            name, pattern, *_ = codec.loads(record.value)
            if name == self._name:
                raise UsageError(
                    f"group {name!r} of topic {self._topic!r} has the pattern {pattern!r}, not "
                    f"{self._pattern.text!r}. Use another group name, or finish its backlog "
                    f"and delete it with `await topic.forget({name!r})`"
                )

    @property
    def _is_taking(self) -> bool:
        return not (self.is_leaving or self._group.stalled or self._group.is_paused)

    def _has_room(self, plan: Round) -> bool:
        is_open = self._is_taking and not (plan.is_closed or plan.is_full)
        return is_open and (len(plan.taken) < len(self.asking) or self._may_prefetch(plan))

    def _may_prefetch(self, plan: Round) -> bool:
        wanted = min(len(self.asking) * (1 + self.prefetch_count), BATCH_MESSAGES_MAX)
        return len(plan.taken) < wanted and plan.taken_bytes < BATCH_BYTES

    def _plan_ends(self) -> tuple[list[int], list[Command]]:
        """Return finished messages, and the writes that delete their rows."""
        finished: list[int] = []
        ends: list[Command] = []
        for position in self.finished:
            if len(ends) >= ROUND_WRITES:
                break
            finished.append(position)
            ends.append(rows.delete(key := self._claim_key(position)))
            if dead_letters.copy_of(self._machine, key) is not None:
                ends += dead_letters.removed(key)
        return finished, ends

    def _plan_releases(self, index: GroupIndex, plan: Round) -> None:
        """Release this process's claims that no member holds, and count those that have started."""
        own = index.by_lease.get(self._lease, set[int]())
        self.failed = {at: failure for at, failure in self.failed.items() if at in own}
        self.notification.notify()
        self._check_suspect(plan)
        plan.may_copy = len(index.claims) <= COPIED_MESSAGES_MAX
        loose = self._loose if self._loose_of == (index, self._lease) else own
        self._loose = {at for at in loose if at in own and at not in self.held}
        self._loose_of = index, self._lease
        for position in sorted(self._loose.difference(self.finished)):
            if plan.is_full:
                break
            self._change(index, position, self._release(index.claims[position], plan), plan)
        for position in own.intersection(self.held):
            if not (claim := index.claims[position]).attempts and not plan.is_full:
                self._change(index, position, [self._put(claim._replace(attempts=1))], plan)

    def _put(self, claim: Claim) -> Command:
        return rows.put(self._claim_key(claim.position), list(claim))

    def _change(self, index: GroupIndex, position: int, writes: list[Command], plan: Round) -> None:
        plan.compares.append(rows.still(self._claim_key(position), index.stored[position]))
        plan.writes += writes

    # --- the line ---------------------------------------------------------------------------------

    def _plan_turn(
        self, log: Log, index: GroupIndex, group_row: Any, plan: Round, *, is_writing: bool
    ) -> None:
        """Take messages if this process has the turn, and keep its place in the line current."""
        ahead = index.ahead_of(self._lease) if self._uses_line else []
        is_in_line = self._lease in index.line
        writes_before = len(plan.writes)
        if self._has_room(plan):
            if not self._has_work_for(log, index, group_row):
                index.stalled = None
            elif self._has_turn(index, ahead):
                self._plan_claims(log, index, plan)
                self._plan_new(log, group_row, plan)
        if not self._uses_line:
            return
        has_acted = len(plan.writes) > writes_before
        join = rows.put(own := self._idle_key(self._lease), 0)
        if not self._is_taking or len(plan.taken) >= len(self.asking):
            # Alone in the line, it is in nobody's way, and its members may ask again soon.
            if is_in_line and (plan.writes or is_writing or len(index.line) > 1):
                plan.writes.append(rows.delete(own))
        elif is_in_line:
            if plan.taken and len(index.line) > 1:
                plan.writes.append(join)  # from the head to the end
        elif not plan.is_closed and (is_writing or has_acted or self._is_deferring):
            plan.writes.append(join)
        if not is_in_line and self.asking and (has_acted or join in plan.writes[-1:]):
            plan.otherwise.append(join)
        if plan.writes:
            gone = [*(ahead if has_acted else ()), *index.departed][:PASSED_OVER_ROWS_MAX]
            plan.writes += [rows.delete(self._idle_key(lease)) for lease in gone]

    @property
    def _uses_line(self) -> bool:
        return self._machine.lease(self._lease) is not None

    def _idle_key(self, lease: int) -> str:
        return rows.key_of(rows.IDLE, self._id, f"{lease:x}")

    def _has_turn(self, index: GroupIndex, ahead: list[int]) -> bool:
        """Return whether the processes `ahead` have had their time to take a waiting message."""
        if not ahead:
            return True
        head = (ahead[0], index.line[ahead[0]])
        now = self._now()
        if index.stalled is None or index.stalled[0] != head:
            index.stalled = head, now
        left_s = index.stalled[1] + TURN_S * len(ahead) - now
        if left_s > 0:
            self._is_deferring = True
            self.check_within(left_s)
        return left_s <= 0

    # --- taking -----------------------------------------------------------------------------------

    def _has_work_for(self, log: Log, index: GroupIndex, group_row: Any) -> bool:
        """Return whether a member could get a message now. If not, arrange to look again."""
        time = self._group.time
        if (due_ms := index.advance(time.now_ms())) is not None:
            self.check_within(time.seconds_until(due_ms))
        if index.has_ready_suspects and (wait_s := self.process.suspect_wait_s()):
            self.process.gate.on_next_change(self.check_soon)
            self.check_within(wait_s)
        self._passed = max(group_row[2], self._passed, self._missed(log))
        for entry in log.after(self._passed):
            if self._pattern.matches(entry.subject):
                return True
            self._passed = entry.position
        if log.count_to(self._passed) == len(log.entries):
            self._passed = max(self._passed, log.last)  # the last messages may have been dropped
        return group_row[2] < self._missed(log) or any(self._available(index))

    def _available(self, index: GroupIndex) -> Iterator[Claim]:
        may_isolate = index.has_ready_suspects and not self.process.suspect_wait_s()
        for claim in index.available(suspects=may_isolate):
            is_own = claim.position in self.held or claim.position in self.finished
            if not is_own and not (claim.lease and claim.lease == self._lease):
                yield claim

    def _plan_claims(self, log: Log, index: GroupIndex, plan: Round) -> None:
        """Take the claims that are free, and free those whose lease has ended."""
        for claim in self._available(index):
            if not self._has_room(plan):
                break
            if claim.lease:
                self._change(index, claim.position, self._take_over(claim, log, plan), plan)
            elif claim.attempts and len(plan.taken) >= len(self.asking):
                plan.is_closed = True  # a retry is not prefetched
            elif not claim.is_suspect or self._isolate(claim, plan):
                put = self._take(claim, self._message(log, claim.position), plan)
                self._change(index, claim.position, [put], plan)

    def _take(self, claim: Claim, row: Row | None, plan: Round) -> Command:
        """Return the write that claims a message. The attempt counts if a member waits for it."""
        count = claim.attempts + (len(plan.taken) < len(self.asking))
        group_row = self._machine.kv_get(self._key, rows.NAMESPACE)
        if row and group_row:
            row = row._replace(group_revision=group_row.create_revision)
            work = rows.work_of(self.claim_of(claim.position), row)
            if doubts := work.doubts_in(self._machine):
                row = row._replace(carried={**(row.carried or {}), DOUBTS: doubts})
        plan.taken.append((claim.position, row))
        plan.taken_bytes += len(row.value) if row else 0
        return self._put(claim._replace(lease=self._lease, attempts=count, due_ms=0))

    def _message(self, log: Log, position: int) -> Row | None:
        if entry := log.at(position):
            return log.row(entry)
        data = dead_letters.copy_of(self._machine, self._claim_key(position))
        return None if data is None else rows.decode_row(data)

    def _release(self, claim: Claim, plan: Round) -> list[Command]:
        failure = self.failed.get(claim.position)
        if failure is None:
            after = attempts.handed_back(claim)
            plan.is_closed = True  # no later message may overtake it
        else:
            claim = claim._replace(attempts=claim.attempts or 1)
            after = attempts.failed(
                claim, failure, self.background.now_ms(), self._group.rng.random()
            )
            if after is None:
                return self._dead_letter(claim, failure, plan)
        return self._put_back(after, failure.row if failure else None, plan)

    def _take_over(self, claim: Claim, log: Log, plan: Round) -> list[Command]:
        retry = next(iter(self.asking)).retry
        row = self._message(log, claim.position)
        if row is None or has_survived(self._machine, claim.lease):
            after = attempts.handed_back(claim)
        else:
            after = attempts.taken_over(
                claim, retry, self.background.now_ms(), self._group.rng.random()
            )
            if after is None:
                return self._dead_letter(claim, FailedAttempt(HOST_LOST, retry, row), plan)
        return self._put_back(after, row, plan)

    def _put_back(self, claim: Claim, row: Row | None, plan: Round) -> list[Command]:
        """Return the writes that free a claim, and that copy `row` if it has no copy yet."""
        key = self._claim_key(claim.position)
        writes = [self._put(claim)]
        if row is not None and plan.may_copy and dead_letters.copy_of(self._machine, key) is None:
            plan.copied_bytes += len(row.value)
            writes.append(dead_letters.copied(key, row))
        return writes

    def _dead_letter(self, claim: Claim, failure: FailedAttempt, plan: Round) -> list[Command]:
        row = failure.row
        cause = failure.trace or failure.cause
        now_ms = self.background.now_ms()
        entry = dead_letters.Entry(
            self._name, self._pattern.text, claim.attempts, failure.why, now_ms, len(row.value)
        )
        plan.copied_bytes += len(row.value)
        plan.dead.append((row, f"group {self._name!r} made {claim.attempts} attempts", cause))
        return dead_letters.added(self._claim_key(claim.position), entry, row)

    def _check_suspect(self, plan: Round) -> None:
        self._forget_ended_suspect()
        suspect = self.process.suspects.get(self._id)
        if suspect is not None and (left_s := suspect[1] + ALONE_S - self._now()) > 0:
            plan.is_closed = True
            self.check_within(left_s)

    def _isolate(self, claim: Claim, plan: Round) -> bool:
        """Return whether a suspect can run alone now. If not, make room for it."""
        plan.is_closed = True
        if plan.taken:
            return False
        if self.held and (left_s := max(self.held.values()) + ALONE_S - self._now()) > 0:
            self.check_within(left_s)
            return False
        self.process.start_suspect(self._id, claim.position, claim.attempts)
        return True

    def _missed(self, log: Log) -> int:
        return min(log.floor, rows.get(self._machine, self._missed_key, 0))

    def _plan_new(self, log: Log, group_row: Any, plan: Round) -> None:
        """Take messages that nobody has had yet."""
        before = len(plan.taken)
        passed = self._passed
        if self._has_room(plan) and group_row[2] < (missed := self._missed(log)):
            plan.writes.append(self._take(Claim(missed), None, plan))
        for entry in log.after(passed):
            if not self._has_room(plan):
                break
            passed = entry.position
            if self._pattern.matches(entry.subject):
                plan.writes.append(self._take(Claim(passed), log.row(entry), plan))
        if len(plan.taken) > before:
            plan.compares.append(rows.still(self._key, group_row))
            plan.writes.append(self._at(passed))

    def _hand_out(self, plan: Round) -> None:
        for row, why, cause in plan.dead:
            self._host.give_up(row, why, cause)
        self._give(plan.taken)
